"""``swarm export``, ``diff`` and ``apply`` against a real gateway and manager."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
import yaml
from msgspec.structs import replace
from support.bind import ZONE
from support.compose_swarm import ComposeSwarm, compose_swarm
from support.dns_providers import TOKEN, Cloudflare, serving
from support.s3_server import ACCESS_KEY, SECRET_KEY, s3_server

from pyswarm.cli.api.client import Client
from pyswarm.cli.shared.errors import NoDaemon
from pyswarm.common.backupstores.keys import new_recovery_key, swarm_id
from pyswarm.common.backupstores.swarm_backups import SWARMS_DIRECTORY
from pyswarm.common.docker.labels import MOVED_IN_LABEL
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types.backup import Backup, BackupSpec, ForeignBackup, Snapshot
from pyswarm.common.types.backup_store import Repository
from pyswarm.manager.control.backup_stores import BackupStoreControl
from pyswarm.manager.control.context import ControlContext
from pyswarm.manager.volume_data.backupstores.buckets import Buckets
from pyswarm.manager.volume_data.recovery.sync import StoreSync

UNCHANGED = "Nothing to do: the swarm matches the file."
COMMANDS = """\
swarm update --allow privileged --allow-on device:node.labels.gpu==1 --volume-trash 2d --cert-expiry 100h
swarm update --log-driver json-file --log-opt max-size=1m --heartbeat-url https://ping.test/hunter2
node update h1 --label-add disk=ssd --label-add pyswarm.ssh=root@h1
network create -d overlay --attachable --subnet 10.44.0.0/24 --label tier=edge -o isolate -o shared=web proxy
secret create db_password secrets/db_password
config create --template-driver golang site.conf site.conf
user create ann --role operator --stack shop --allow bind --domain *.shop.test --secret db_password
notify add ops json://hooks.test/hunter2
login -u robot -p hunter2 registry.test
service create -d --name web --replicas 2 --network proxy -p 8080:80 -e DB=hunter2 --secret db_password \
--config site.conf --limit-memory 64m --restart-delay 90s --mount source=data,target=/data web:1 \
serve --password hunter2 --price $5
service create -d --name probe --mode global --privileged --depends-on web:started probe:1
"""
VARIABLES = {
    "NOTIFY_HEARTBEAT_URL": "https://ping.test/hunter2",
    "NOTIFY_OPS_URL": "json://hooks.test/hunter2",
    "REGISTRY_REGISTRY_TEST_PASSWORD": "hunter2",
    "SERVICE_WEB_DB": "hunter2",
    "SERVICE_WEB_ARGS_3": "hunter2",
}


def listing_stores(
    shared: ControlContext, buckets: Buckets, _statuses: object, *others: Any
) -> BackupStoreControl:
    """Returns handlers that list the stores, although these managers lack the loop that saves the swarm there."""
    sync = StoreSync(shared.store, SystemClock(), buckets, mock.Mock(), mock.Mock())
    return BackupStoreControl(shared, buckets, sync.statuses, *others)


@pytest.fixture
async def swarm(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[ComposeSwarm]:
    monkeypatch.setattr("support.managers.BackupStoreControl", listing_stores)
    async with compose_swarm(tmp_path, monkeypatch) as made:
        yield made


async def run(swarm: ComposeSwarm, line: str, code: int = 0) -> str:
    return await swarm.pyswarm(*line.split(), code=code)


def write_values() -> None:
    Path("secrets").mkdir()
    Path("secrets/db_password").write_text("hunter2")
    Path(".env").write_text("".join(f"{name}={value}\n" for name, value in VARIABLES.items()))


async def fill(swarm: ComposeSwarm) -> str:
    """Gives the swarm objects of most kinds and a project, and returns its export, which is in ``swarm.yml``."""
    write_values()
    Path("site.conf").write_text("server {\n  proxy_pass http://$host;\n}\n")
    for line in COMMANDS.splitlines():
        await run(swarm, line)
    swarm.write({"db": {"image": "db:1", "networks": ["proxy"]}}, networks={"proxy": {"external": True}})
    await swarm.compose("up", "-d")
    Path("swarm.yml").write_text(text := await run(swarm, "swarm export"))
    return text


def write(**sections: Any) -> None:
    Path("swarm.yml").write_text(yaml.safe_dump(sections, sort_keys=False))


def stored(swarm: ComposeSwarm) -> list[object]:
    """Returns all that ``apply`` can change."""
    view = swarm.store.view
    specs = (view.nodes, view.networks, view.secrets, view.configs, view.services, view.zones)
    assert view.cluster is not None
    cluster = (view.cluster.spec, view.cluster.access, view.cluster.registries, view.cluster.notifications.targets)
    return [cluster, *({found.id: found.spec for found in table.values()} for table in specs)]


async def test_a_new_swarm_gets_the_same_export(
    swarm: ComposeSwarm, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    await fill(swarm)
    async with serving(Cloudflare()) as provider:
        Path("secrets/dns").write_text(TOKEN)
        await run(swarm, "secret create dns secrets/dns")
        zone = {"Name": ZONE, "Provider": "cloudflare", "Secret": "dns", "Server": provider.url}
        await asyncio.to_thread(Client(swarm.api.rig.host).post, "/pyswarm/zones", zone)
        text = await run(swarm, "swarm export")
        assert "hunter2" not in text
        assert "app_" not in text
        assert "pyswarm.ssh" not in text
        assert "  proxy_pass http://$$host;\n" in text

        (tmp_path / "b").mkdir()
        async with compose_swarm(tmp_path / "b", monkeypatch) as second:
            Path("swarm.yml").write_text(text.replace("  h1:", "  h7:"))
            before = stored(second)
            refusal = await run(second, "swarm apply --force swarm.yml", code=1)
            for lack in (*VARIABLES, "./secrets/db_password", "./secrets/dns", "nodes.h7"):
                assert lack in refusal
            assert stored(second) == before

            write_values()
            Path("secrets/dns").write_text(TOKEN)
            Path("swarm.yml").write_text(text)
            plan = await run(second, "swarm diff --exit-code swarm.yml", code=1)
            assert (await run(second, "swarm apply --force swarm.yml")).startswith(plan)
            assert await run(second, "swarm export") == text
            for name in ("web", "probe"):
                first, copy = (side.store.view.services.find(name).spec.task_template for side in (swarm, second))
                assert copy.container_spec.env == first.container_spec.env
                assert copy.container_spec.args == first.container_spec.args
            assert second.store.view.secrets.find("db_password").spec.data == b"hunter2"

            before = stored(second)
            assert UNCHANGED in await run(second, "swarm apply --prune --force swarm.yml")
            assert stored(second) == before


async def test_another_swarms_bucket_is_added_read_only(
    swarm: ComposeSwarm, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("STORE_OFFSITE_CREDENTIALS", f"{ACCESS_KEY}:{SECRET_KEY}")
    with s3_server(tmp_path / "s3") as s3:
        options = {"DriverConfig": {"Options": {"backup-to": "offsite"}}}
        write(
            backup_stores={"offsite": {"url": s3.url, "credentials": "$STORE_OFFSITE_CREDENTIALS"}},
            services={
                "db": {"Image": "db:1", "Mounts": [{"Source": "data", "Target": "/d", "VolumeOptions": options}]}
            },
        )
        assert await run(swarm, "swarm diff swarm.yml") == "+ backup store offsite\n+ service db\n"
        write(backup_stores={"offsite": {"url": s3.url, "credentials": "$STORE_OFFSITE_CREDENTIALS"}})
        assert (await run(swarm, "swarm apply -f swarm.yml")).startswith("+ backup store offsite\n")
        assert not swarm.store.view.secrets
        text, key = await run(swarm, "swarm export"), (await run(swarm, "backup key -q")).strip()
        saved = s3.bucket_dir / SWARMS_DIRECTORY / swarm_id(key) / "swarm-20300101-000000.backup"
        saved.parent.mkdir(parents=True, exist_ok=True)
        saved.write_bytes(b"a backup")
        s3.restart()

        (tmp_path / "b").mkdir()
        async with compose_swarm(tmp_path / "b", monkeypatch) as second:
            Path("swarm.yml").write_text(text)
            assert "STORE_OFFSITE_RECOVERY_KEY is not set" in await run(second, "swarm diff swarm.yml", code=1)
            monkeypatch.setenv("STORE_OFFSITE_RECOVERY_KEY", new_recovery_key())
            assert "wrong recovery key" in await run(second, "swarm diff swarm.yml", code=1)
            monkeypatch.setenv("STORE_OFFSITE_RECOVERY_KEY", key)
            assert "+ backup store offsite: read-only" in await run(second, "swarm apply -f swarm.yml")
            assert UNCHANGED in await run(second, "swarm diff --prune --exit-code swarm.yml")
            assert (await run(second, "swarm export")).replace("    read_only: true\n", "") == text

            backup = Backup(
                "b", Snapshot("a" * 64), spec=BackupSpec(name="data"), repository=Repository("offsite")
            )
            foreign = ForeignBackup(id="offsite/b", backup=replace(backup, is_foreign=True))
            await second.store.update(lambda tx: tx.create(foreign))
            write(services={"db": {"Image": "db:1", "Mounts": [{"Source": "data", "Target": "/data"}]}})
            assert "'pyswarm volume restore --replace BACKUP data'" in await run(
                second, "swarm apply -f swarm.yml"
            )


async def test_values_that_the_swarm_has_need_not_be_given(swarm: ComposeSwarm) -> None:
    text = await fill(swarm)
    Path(".env").unlink()
    Path("secrets/db_password").unlink()
    assert await run(swarm, "swarm diff --prune --exit-code swarm.yml") == f"{UNCHANGED}\n"

    Path("swarm.yml").write_text(text.replace("Replicas: 2", "Replicas: 3").replace("disk: ssd", "disk: nvme"))
    template = swarm.store.view.services.find("web").spec.task_template
    assert (await run(swarm, "swarm apply -f swarm.yml")).splitlines()[:4] == [
        "~ node h1",
        "    ~ labels.disk: ssd -> nvme",
        "~ service web",
        "    ~ Replicas: 2 -> 3",
    ]
    assert swarm.store.view.services.find("web").spec.task_template == template
    assert "root@h1" in await run(swarm, "node inspect h1")

    Path("swarm.yml").write_text(text.replace("Image: web:1", "Image: web:${TAG}"))
    warning = "services.web.Image stays as it is, because the variable TAG is not set"
    assert warning in await run(swarm, "swarm diff swarm.yml")

    # An argument is known only by its position, and a new login needs its password.
    Path("swarm.yml").write_text(text.replace("- serve\n", "- serve\n      - -v\n").replace("robot", "other"))
    refusal = await run(swarm, "swarm diff swarm.yml", code=1)
    assert "SERVICE_WEB_ARGS_3 is not set" in refusal
    assert "REGISTRY_REGISTRY_TEST_PASSWORD is not set" in refusal


async def test_new_secret_values_are_applied_and_never_shown(swarm: ComposeSwarm) -> None:
    await fill(swarm)
    Path("secrets/db_password").write_text("swordfish")
    Path(".env").write_text("SERVICE_WEB_DB=swordfish\nSERVICE_WEB_ARGS_3=swordfish\n")
    output = await run(swarm, "swarm apply -f swarm.yml")
    assert "~ secret db_password\n    ~ new content\n" in output
    assert "    ~ Env.DB: (hidden) -> (hidden)\n" in output
    assert "swordfish" not in output
    assert "hunter2" not in output
    assert swarm.store.view.services.find("web").spec.task_template.container_spec.env == ("DB=swordfish",)
    assert UNCHANGED in await run(swarm, "swarm diff swarm.yml")


async def test_only_pruning_removes_and_only_in_the_files_sections(swarm: ComposeSwarm) -> None:
    await fill(swarm)
    write(settings={}, nodes={}, users={"ann": {}}, services={}, configs={}, notifications={}, registries={})
    before = stored(swarm)
    output = await run(swarm, "swarm apply -f swarm.yml")
    assert "node h1 (labels.disk)" in output
    assert "user ann (allow, domains, secrets)" in output
    assert stored(swarm) == before

    await run(swarm, "swarm apply -f --prune swarm.yml")
    left = yaml.safe_load(await run(swarm, "swarm export"))
    assert [section for section, objects in left.items() if objects] == [
        "settings",
        "networks",
        "secrets",
        "users",
    ]
    assert left["users"] == {"ann": {"role": "operator", "stacks": ["shop"]}}
    assert left["settings"]["volume_trash"] == "2d"
    assert swarm.service("db")

    write(networks={})
    assert "which the service app_db uses" in await run(swarm, "swarm apply -f --prune swarm.yml", code=1)


async def test_a_diff_hides_free_form_texts_from_variables(swarm: ComposeSwarm) -> None:
    await run(swarm, "service create -d --name web -l a=1 -l b=1 web:1 serve hunter2")
    Path(".env").write_text("WORD=swordfish\nTAG=2\n")
    service = {"Image": "web:$TAG", "Args": ["serve", "$WORD"], "Labels": {"a": "$WORD", "b": "$$2"}}
    write(services={"web": service})
    assert (await run(swarm, "swarm diff swarm.yml")).splitlines()[-4:] == [
        "    ~ Labels.a: (hidden) -> (hidden)",
        "    ~ Labels.b: 1 -> $2",
        "    ~ Args: (hidden) -> (hidden)",
        "    ~ Image: web:1 -> web:2",
    ]


async def test_scaling_with_prune_keeps_the_tasks(swarm: ComposeSwarm) -> None:
    await run(swarm, "service create -d --name web -e Z=1 -e A=2 web:1")
    template = swarm.store.view.services.find("web").spec.task_template
    Path("swarm.yml").write_text((await run(swarm, "swarm export")).replace("Replicas: 1", "Replicas: 2"))
    assert "Replicas: 1 -> 2" in await run(swarm, "swarm apply -f --prune swarm.yml")
    assert swarm.store.view.services.find("web").spec.task_template == template


async def test_a_setting_keeps_the_keys_that_the_file_lacks(swarm: ComposeSwarm) -> None:
    await run(swarm, "swarm update --allow-on device:node.labels.gpu==1 --log-driver local --log-opt max-size=1m")
    write(settings={"allow_on": {"privileged": ["node.role==worker"]}, "log_opt": {"max-file": "2"}})
    assert "allow_on.device" in await run(swarm, "swarm apply -f swarm.yml")
    settings = yaml.safe_load(await run(swarm, "swarm export"))["settings"]
    assert settings["allow_on"] == {"device": ["node.labels.gpu==1"], "privileged": ["node.role==worker"]}
    assert settings["log_opt"] == {"max-file": "2", "max-size": "1m"}
    await run(swarm, "swarm apply -f --prune swarm.yml")
    assert yaml.safe_load(await run(swarm, "swarm export"))["settings"]["log_opt"] == {"max-file": "2"}


async def test_an_external_network_that_a_move_has_made_is_exported(swarm: ComposeSwarm) -> None:
    await run(swarm, f"network create -d overlay --label {MOVED_IN_LABEL}=app proxy")
    Path("swarm.yml").write_text(text := await run(swarm, "swarm export"))
    assert sorted(yaml.safe_load(text)["networks"]["proxy"]) == ["gateway", "subnet"]
    assert await run(swarm, "swarm diff --prune swarm.yml") == f"{UNCHANGED}\n"


async def test_an_admin_is_not_locked_out(swarm: ComposeSwarm, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DOCKER_CERT_PATH", str(await swarm.api.new_user("ann", "admin")))
    monkeypatch.setenv("DOCKER_TLS_VERIFY", "1")
    before = stored(swarm)
    for users in ({}, {"ann": {"role": "viewer"}}):
        write(users=users)
        command = f"-H tcp://127.0.0.1:{swarm.api.port} swarm apply -f --prune swarm.yml"
        assert "would lock you out, as you are ann" in await run(swarm, command, code=1)
        assert stored(swarm) == before


REFUSED: list[tuple[dict[str, Any], str]] = [
    ({"networks": {"proxy": {"subnet": "10.45.0.0/24"}}}, "6: networks.proxy.subnet: this cannot be changed"),
    ({"networks": {"other": {"subnet": "10.44.0.0/25"}}}, "5: networks.other: "),
    ({"networks": {"ingress": {"ip_range": "x"}}}, "5: networks.ingress: "),
    ({"services": {"web": {"Mode": "global"}}}, "6: services.web.Mode: this cannot be changed"),
    ({"services": {"app_db": {"Image": "db:2"}}}, "belongs to a stack"),
    ({"services": {"new": {"Image": "a", "Networks": [{"Target": "back"}]}}}, "there is no network back"),
    ({"services": {"new": {"Image": "a", "Ports": [{"TargetPort": 1, "PublishedPort": 8080}]}}}, "8080"),
    ({"services": {"new": {"Image": "a", "PidMode": "host"}}}, "not allowed by this swarm's policy"),
    ({"services": {"new": {"Image": "a", "Mode": "global", "Replicas": 2}}}, "Replicas needs the mode"),
    ({"settings": {"data_path_port": 4790}}, "5: settings.data_path_port: only 'pyswarm swarm init'"),
    ({"settings": {"cert_expiry": "1m"}}, "minimum certificate expiry"),
    ({"users": {"bob": {"role": "admin", "stacks": ["shop"]}}}, "5: users.bob: an admin may do everything"),
    ({"users": {"bob": {}}}, "must have role"),
    ({"nodes": {"h1": {"labels": {"pyswarm.dns": "maybe"}}}}, "pyswarm.dns"),
    ({"notifications": {"mail": {"url": "nonsense"}}}, "invalid URL"),
    ({"zones": {"shop.test": {"provider": "hetzner", "secret": "none"}}}, "there is no secret none"),
]


async def test_a_refusal_comes_before_any_change(swarm: ComposeSwarm) -> None:
    await fill(swarm)
    before = stored(swarm)
    for sections, message in REFUSED:
        write(configs={"first": {"content": "x"}}, **sections)
        assert message in await run(swarm, "swarm apply -f swarm.yml", code=1)
        assert stored(swarm) == before
    swarm.api.rig.engine.login_answer = 401, {"message": "wrong password"}
    write(configs={"first": {"content": "x"}}, registries={"other.test": {"username": "a", "password": "b"}})
    assert "registries.other.test: wrong password" in await run(swarm, "swarm apply -f swarm.yml", code=1)
    write(configs={"first": {"content": "x"}})
    assert "Are you sure" in await run(swarm, "swarm apply swarm.yml", code=1)
    assert stored(swarm) == before


async def test_short_spellings_settle_and_an_interrupted_run_can_be_repeated(
    swarm: ComposeSwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("KEY", "k")
    service = {
        "Image": "web",
        "Networks": [{"Target": "back"}],
        "Secrets": [{"SecretName": "key"}],
        "Mounts": [{"Source": "data", "Target": "/data"}],
        "Ports": [{"TargetPort": 80}],
        "Env": {"PORT": 80},
    }
    write(
        settings={"allow_on": {"device": ["node.labels.gpu==1"]}, "drill_every": "1w", "volume_trash": 0},
        networks={"back": None},
        secrets={"key": {"environment": "KEY"}},
        users={"ann": {"role": "operator", "stacks": ["b", "a"], "domains": ["Shop.Test."]}},
        registries={"https://registry.test/v2": {"username": "robot", "password": "$KEY"}},
        services={"web": service, "once": {"Image": "job", "Mode": "replicated-job", "TotalCompletions": 2}},
    )
    post = Client.post

    def post_and_fail(client: Client, path: str, *args: Any, **query: Any) -> Any:
        answer = post(client, path, *args, **query)
        if path.endswith(("/create", "/update", "/login")):
            raise NoDaemon("the connection broke")
        return answer

    with monkeypatch.context() as patch:
        patch.setattr(Client, "post", post_and_fail)
        for _ in range(7):
            assert "the connection broke" in await run(swarm, "swarm apply -f swarm.yml", code=1)
    assert UNCHANGED in await run(swarm, "swarm diff --prune swarm.yml")
