"""``compose up``, ``diff``, ``ps`` and ``down`` against a real manager."""

import asyncio
import base64
import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from support.compose_swarm import ComposeSwarm, compose_swarm

from pyswarm.cli.specs.digests import FailedLookup, ImageResolver

UP_TO_DATE = "Project app is up to date"
NOTHING = "Nothing to change in project app, but"
QUICK = {"restart_policy": {"delay": "50ms"}, "update_config": {"monitor": "50ms"}}
AFTER_MIGRATION = {"migrate": {"condition": "service_completed_successfully"}}
SECRET = {"token": {"file": "token.txt"}}


def service(image: str = "web", **keys: Any) -> dict[str, Any]:
    return {"image": image, "pull_policy": "never", **keys, "deploy": {**QUICK, **keys.get("deploy", {})}}


@pytest.fixture
async def swarm(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[ComposeSwarm]:
    async with compose_swarm(tmp_path, monkeypatch) as swarm:
        (swarm.directory / "token.txt").write_text("first-password")
        yield swarm


async def test_an_unchanged_project_writes_nothing(swarm: ComposeSwarm) -> None:
    web = service(
        command="serve --all",
        environment={"A": "1", "EMPTY": "", "UNSET": None},
        ports=["8080:80", "90", "53:53/udp", "127.0.0.1:9000:9000"],
        secrets=["token"],
        configs=[{"source": "conf", "target": "/etc/conf", "mode": 0o400}],
        volumes=["data:/data"],
        tmpfs=["/tmp"],
        networks=["default", "back"],
        depends_on=AFTER_MIGRATION,
        cap_drop=["NET_RAW", "CHOWN"],
        ulimits={"nofile": 100},
        healthcheck={"test": "true", "interval": "1s"},
        init=False,
        mem_limit="64m",
        stop_grace_period="0s",
    )
    swarm.write(
        {
            "web": web,
            "migrate": {"image": "once", "secrets": ["token"]},
            "agent": service(deploy={"mode": "global"}),
        },
        secrets=SECRET,
        configs={"conf": {"content": "text"}},
        volumes={"data": None},
        networks={"back": {"internal": True}},
    )
    assert "+ service app_web" in await swarm.compose("diff", "--exit-code", code=1)
    assert not list(swarm.store.view.services.values())
    output = await swarm.compose("up")
    for line in ("app_web: 1/1 running\n", "app_migrate: 1/1 completed\n", "app_agent: 2/2 running\n", ":8080\n"):
        assert line in output
    writes = swarm.api.cluster.raft.proposed
    for argv in (("up",), ("up", "-d"), ("diff", "--exit-code"), ("up", "migrate")):
        output = await swarm.compose(*argv)
        assert (NOTHING if "migrate" in argv else UP_TO_DATE) in output
        assert "WARNING" not in output
    assert swarm.api.cluster.raft.proposed == writes


async def test_a_new_secret_updates_only_its_services_and_is_never_shown(swarm: ComposeSwarm) -> None:
    swarm.write({"web": service(secrets=["token"]), "db": service()}, secrets=SECRET)
    await swarm.compose("up")
    before = swarm.running()
    (swarm.directory / "token.txt").write_text("second-password")
    assert (await swarm.compose("diff")).endswith(
        "~ secret app_token\n~ service app_web\n    ~ new content of secret app_token\n"
    )
    assert len(list(swarm.store.view.secrets.values())) == 1
    assert "password" not in await swarm.compose("up")
    assert {name for name, task in swarm.running().items() if before[name] != task} == {"app_web.1"}
    assert UP_TO_DATE in await swarm.compose("diff")


@pytest.mark.long
async def test_an_operator_cannot_test_a_guess_at_another_stacks_secret(swarm: ComposeSwarm) -> None:
    swarm.write({"web": service(secrets=["token"])}, secrets=SECRET)
    await swarm.compose("up", "-d")
    files = await swarm.api.new_user("ann", "operator", "--stack", "shop")
    api = swarm.api.client(files)
    answers = set()
    for guess in (b"first-password", b"wrong"):
        body = {"Secrets": [{"Name": "app_token", "Data": base64.b64encode(guess).decode()}]}
        answer = await asyncio.to_thread(api.post, f"{api.base_url}/pyswarm/stacks/compare", json=body)
        answers.add((answer.status_code, answer.json()["message"]))
    assert answers == {(404, "secret app_token not found")}


@pytest.mark.long
async def test_up_undoes_changes_by_hand_and_removes_what_the_file_dropped(swarm: ComposeSwarm) -> None:
    swarm.write({"db": service(), "web": service(depends_on=["db"], shm_size="1m", environment={"A": "1"})})
    await swarm.compose("up", "--scale", "web=2")
    swarm.write({"db": service(), "web": service(environment={"A": "2"})})
    assert NOTHING in await swarm.compose("up", "--no-recreate")
    output = await swarm.compose("diff")
    for line in ("~ Env.A: 1 -> 2", "~ Replicas: 2 -> 1", "- DependsOn.app_db", "- ShmSize"):
        assert f"\n    {line}" in output
    assert "service app_db" not in output
    await swarm.compose("up")
    assert UP_TO_DATE in await swarm.compose("diff")


@pytest.mark.long
async def test_named_services_are_started_with_their_dependencies_and_forced_without(swarm: ComposeSwarm) -> None:
    swarm.write({"web": service(depends_on=["db"]), "db": service(), "other": service()})
    await swarm.compose("up", "web")
    before = swarm.running()
    assert before.keys() == {"app_web.1", "app_db.1"}
    assert "WARNING" not in await swarm.compose("up", "--force-recreate", "web")
    assert {name for name, task in swarm.running().items() if before[name] != task} == {"app_web.1"}
    assert "app_db" not in await swarm.compose("up", "--no-deps", "web")


@pytest.mark.long
async def test_no_deps_neither_waits_for_a_missing_dependency_nor_updates_its_secret(swarm: ComposeSwarm) -> None:
    swarm.write({"web": service(depends_on=["db"]), "db": service(secrets=["token"])}, secrets=SECRET)
    await swarm.compose("up", "--no-deps", "web")
    web = swarm.running()
    assert web.keys() == {"app_web.1"}
    await swarm.compose("up")
    assert swarm.running().items() > web.items()
    (swarm.directory / "token.txt").write_text("second-password")
    assert NOTHING in await swarm.compose("up", "--no-deps", "web")


@pytest.mark.long
async def test_credentials_do_not_run_a_completed_job_again(
    swarm: ComposeSwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DOCKER_CONFIG", str(swarm.directory))
    swarm.write({"web": service(depends_on=AFTER_MIGRATION), "migrate": {"image": "once"}})
    await swarm.compose("up")
    output = await swarm.compose("up", "-d", "--with-registry-auth")
    assert "Updating service app_web" in output
    assert "app_migrate" not in output


@pytest.mark.long
async def test_a_registry_that_does_not_answer_is_named(
    swarm: ComposeSwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    answers = {"web:latest": {"Descriptor": {"digest": f"sha256:{'1' * 64}"}}}
    monkeypatch.setattr(
        ImageResolver, "_look_up", lambda _self, image, _auth: answers.get(image, FailedLookup("down"))
    )
    swarm.write({"web": service(pull_policy="daily"), "local": service("local", pull_policy="daily")})
    await swarm.compose("up", "-d")
    answers.clear()
    output = await swarm.compose("up", "-d")
    assert "WARNING: image web:latest could not be accessed on a registry" in output
    assert "local:latest" not in output


@pytest.mark.long
async def test_a_port_moves_to_another_service(swarm: ComposeSwarm) -> None:
    swarm.write({"web": service(ports=["8080:80"])})
    await swarm.compose("up", "-d")
    swarm.write({"proxy": service(ports=["8080:80"]), "web": service()})
    await swarm.compose("up", "-d")
    swarm.write({"renamed": service(ports=["8080:80"]), "web": service()})
    assert "--remove-orphans removes it" in await swarm.compose("up", "-d", code=1)
    await swarm.compose("up", "-d", "--remove-orphans")


@pytest.mark.long
async def test_projects_share_a_secret_or_network_only_if_it_is_external(swarm: ComposeSwarm) -> None:
    def write(network: dict[str, Any], secret: dict[str, Any]) -> None:
        networks, secrets = {"default": {"name": "proxy", **network}}, {"token": {"name": "tls", **secret}}
        swarm.write({"web": service(secrets=["token"])}, networks=networks, secrets=secrets)

    external = {"external": True}
    write({}, SECRET["token"])
    await swarm.compose("up", "-d")
    (swarm.directory / "token.txt").write_text("second-password")
    assert "network proxy exists outside" in await swarm.compose("-p", "other", "up", "-d", code=1)
    write(external, SECRET["token"])
    assert "secret tls exists outside" in await swarm.compose("-p", "other", "up", "-d", code=1)
    assert [each.spec.data for each in swarm.store.view.secrets.values()] == [b"first-password"]
    write(external, external)
    await swarm.compose("-p", "other", "up", "-d")
    output = await swarm.compose("down")
    assert "WARNING: not removed: secret 'tls' is in use" in output
    assert "WARNING: not removed: network proxy is in use" in output


@pytest.mark.long
async def test_an_operator_who_cannot_remove_volumes_removes_nothing(swarm: ComposeSwarm) -> None:
    swarm.write({"web": service()})
    await swarm.compose("up", "-d")
    files = await swarm.api.new_user("ann", "operator", "--stack", "app")
    as_ann = (
        *("-H", f"tcp://127.0.0.1:{swarm.api.port}", "--tlsverify", "--tlscacert", str(files / "ca.pem")),
        *("--tlscert", str(files / "cert.pem"), "--tlskey", str(files / "key.pem"), "compose", "down"),
    )
    assert "only an admin" in await swarm.pyswarm(*as_ann, "-v", code=1)
    assert "Removing service app_web" in await swarm.pyswarm(*as_ann)


@pytest.mark.long
async def test_a_service_that_becomes_a_job_is_replaced(swarm: ComposeSwarm) -> None:
    swarm.write({"migrate": {"image": "once"}})
    assert "app_migrate: 1/1 completed" in await swarm.compose("up")
    swarm.write({"migrate": {"image": "once"}, "web": service(depends_on=AFTER_MIGRATION)})
    await swarm.compose("up")
    assert swarm.service("migrate").spec.mode.is_job


@pytest.mark.long
async def test_orphans_are_removed_only_on_request(swarm: ComposeSwarm) -> None:
    swarm.write({"web": service(), "old": service(), "debug": service(profiles=["debug"])})
    await swarm.compose("--profile", "debug", "up", "-d")
    swarm.write({"web": service(), "debug": service(profiles=["debug"])})
    assert "WARNING: the files no longer define app_old;" in await swarm.compose("up", "-d")
    assert (await swarm.compose("diff", "--remove-orphans")).endswith("\n- service app_old\n")
    await swarm.compose("up", "-d", "--remove-orphans")
    assert {each.spec.name for each in swarm.store.view.services.values()} == {"app_web", "app_debug"}


async def test_a_stack_or_service_that_up_did_not_make_is_left_alone(swarm: ComposeSwarm) -> None:
    swarm.write({"web": {"image": "web"}})
    await swarm.pyswarm("stack", "deploy", "--resolve-image", "never", "-c", "compose.yaml", "app")
    await swarm.pyswarm("service", "create", "-d", "--no-resolve-image", "--name", "other_web", "web")
    swarm.write({"web": service()})
    versions = [each.spec for each in swarm.store.view.services.values()]
    assert "--take-over" in await swarm.compose("up", code=1)
    assert "pyswarm stack rm app" in await swarm.compose("down", code=1)
    assert "other_web exists outside the project" in await swarm.compose("-p", "other", "up", code=1)
    assert [each.spec for each in swarm.store.view.services.values()] == versions
    await swarm.compose("up", "--take-over")
    assert UP_TO_DATE in await swarm.compose("up")


@pytest.mark.long
async def test_nothing_is_made_if_a_part_is_refused(swarm: ComposeSwarm) -> None:
    swarm.write({"web": service(secrets=["token"]), "root": service(privileged=True)}, secrets=SECRET)
    output = await swarm.compose("up", code=1)
    assert "compose.yaml:" in output
    assert "pyswarm swarm update --allow privileged" in output
    view = swarm.store.view
    assert not [*view.services.values(), *view.secrets.values(), *view.networks.values()]


@pytest.mark.parametrize(
    ("broken", "reason"),
    [
        (service("crash"), "failed: task app_bad.1 on h"),
        (service("missing"), "it rejected"),
        (service("once"), "exited with 0, although it is meant to keep running"),
        ({"image": "crash", "restart": "no"}, "it failed"),
        ({"image": "crash", "restart": "no", "deploy": {"mode": "replicated-job"}}, "not restarted"),
        (
            service(deploy={"placement": {"constraints": ["node.labels.a==b"]}}),
            "cannot start: 0/1 running, no suit",
        ),
        (service(deploy={"mode": "global", "placement": {"constraints": ["node.labels.a==b"]}}), "no node takes"),
    ],
)
@pytest.mark.long
async def test_up_ends_with_the_reason_why_a_service_does_not_run(
    swarm: ComposeSwarm, monkeypatch: pytest.MonkeyPatch, broken: dict[str, Any], reason: str
) -> None:
    if "placement" in broken.get("deploy", {}):
        monkeypatch.setattr("pyswarm.cli.deploy.waiting.health.BLOCKED_TIMEOUT_S", 0.3)
    # The fixture verifies for no time, so a poll in the moment in which a task runs would end the wait.
    for name in ("CLIENT_STABLE_S", "CLIENT_STABLE_AFTER_FAILURE_S"):
        monkeypatch.setattr(f"pyswarm.cli.deploy.waiting.health.{name}", 60.0)
    swarm.write({"bad": broken})
    for _ in range(2):
        errors = (await swarm.compose("up", code=1)).partition("Error: service app_bad ")[2]
        assert reason in errors
    assert ("app_bad" in await swarm.compose("ps")) == ("restart" not in broken and "no node" not in reason)


@pytest.mark.parametrize(("action", "said"), [("rollback", "its update was rolled back"), ("pause", "is paused")])
@pytest.mark.long
async def test_a_failed_update_is_reported_and_the_next_up_recovers(
    swarm: ComposeSwarm, action: str, said: str
) -> None:
    config = {"monitor": "50ms", "failure_action": action}
    deploy = {"update_config": config, "rollback_config": {"monitor": "50ms"}}
    swarm.write({"web": service(deploy=deploy)})
    await swarm.compose("up")
    swarm.write({"web": service("missing", deploy=deploy)})
    assert f"{said}: task app_web.1 on h" in await swarm.compose("up", code=1)
    swarm.write({"web": service(deploy=deploy)})
    await swarm.compose("up")
    swarm.write({"web": service("missing", deploy=deploy)})
    await swarm.compose("up", code=1)
    swarm.agents.missing.clear()
    await swarm.compose("up")
    assert [task.spec.container_spec.image for task in swarm.agents.containers.values()] == ["missing:latest"]


@pytest.mark.long
async def test_detach_does_not_wait_and_a_wait_can_be_limited(swarm: ComposeSwarm) -> None:
    swarm.agents.start_s = 3600
    swarm.write({"db": service(), "web": service(depends_on=["db"])})
    await swarm.compose("up", "-d")
    output = await swarm.compose("up", "-d", "--wait", "--wait-timeout", "1", code=1)
    assert "Error: service app_db is not up after 1s" in output
    assert "Error: service app_web" not in output


async def test_ps_lists_tasks_and_down_removes_everything(swarm: ComposeSwarm) -> None:
    web = service(ports=["8080:80"], secrets=["token"], depends_on=AFTER_MIGRATION, deploy={"replicas": 2})
    swarm.write({"web": web, "migrate": {"image": "once"}}, secrets=SECRET)
    await swarm.compose("up")
    (swarm.directory / "compose.yaml").unlink()
    assert await swarm.compose("-p", "app", "ps", "--services") == "web\n"
    rows = [
        json.loads(line)
        for line in (await swarm.compose("-p", "app", "ps", "-a", "--format", "json")).splitlines()
    ]
    assert [(row["Name"], row["State"], row["Ports"]) for row in rows] == [
        ("app_migrate.0", "exited", ""),
        ("app_web.1", "running", "*:8080->80/tcp"),
        ("app_web.2", "running", "*:8080->80/tcp"),
    ]
    assert "no such service: db" in await swarm.compose("-p", "app", "ps", "db", code=1)
    assert await swarm.compose("-p", "app", "down", "migrate") == "Removing service app_migrate\n"
    await swarm.compose("-p", "app", "down")
    view = swarm.store.view
    assert not [*view.services.values(), *view.secrets.values(), *swarm.running()]
    assert view.networks.by_name("app_default") is None


async def test_up_undoes_an_image_that_service_update_has_set(swarm: ComposeSwarm) -> None:
    swarm.write({"web": service("shop:2")})
    await swarm.compose("up", "-d")
    await swarm.pyswarm("service", "update", "-d", "--no-resolve-image", "--image", "shop:3", "app_web")
    assert "shop:3" in await swarm.compose("diff", "--exit-code", code=1)
    await swarm.compose("up", "-d")
    assert [deployed.spec.image for deployed in swarm.store.view.services.values()] == ["shop:2"]
