"""``stack diff`` against the real gateway and manager, for stacks of both clients."""

import re
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from support.compose_swarm import ComposeSwarm, compose_swarm
from support.env import require_binary
from support.programs import run

pytestmark = pytest.mark.slow

FILE = ("--resolve-image", "never", "-c", "compose.yaml")
TOP: dict[str, Any] = {
    "version": "3.9",
    "volumes": {"data": {"labels": {"tier": "db"}}},
    "networks": {"back": {"internal": True}},
    "secrets": {"key": {"file": "key"}},
    "configs": {"conf": {"file": "conf"}},
}
SERVICES: dict[str, Any] = {
    "db": {
        "image": "db",
        "volumes": ["data:/data", "/etc/localtime:/etc/localtime:ro", {"type": "tmpfs", "target": "/run"}],
        "networks": {"back": {"aliases": ["sql"]}},
        "secrets": ["key"],
        "healthcheck": {"test": "true", "interval": "5s"},
        "logging": {"driver": "json-file", "options": {"max-size": "1m"}},
        "ulimits": {"nofile": 1024},
        "sysctls": {"net.core.somaxconn": 1024},
        "cap_drop": ["NET_RAW"],
        "deploy": {"placement": {"constraints": ["node.role==worker"]}, "resources": {"limits": {"cpus": "1"}}},
    },
    "web": {
        "image": "web:1",
        "command": "serve --port 80",
        "environment": {"MODE": "live", "EMPTY": ""},
        "ports": ["8080:80", "81"],
        "networks": ["default", "back"],
        "configs": ["conf"],
        "depends_on": ["db"],
        "extra_hosts": ["mail:192.0.2.1"],
        "dns": ["192.0.2.2"],
        "deploy": {
            "replicas": 2,
            "update_config": {"order": "start-first"},
            "rollback_config": {"parallelism": 0},
            "restart_policy": {"delay": "1s"},
        },
    },
    "agent": {"image": "agent", "restart": "always", "deploy": {"mode": "global"}},
    "migrate": {"image": "once", "deploy": {"mode": "replicated-job"}},
}


@pytest.fixture
async def swarm(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[ComposeSwarm]:
    async with compose_swarm(tmp_path, monkeypatch) as made:
        for name in ("key", "conf"):
            Path(name).write_text("hidden")
        made.write(SERVICES, **TOP)
        yield made


async def diff(swarm: ComposeSwarm, *options: str, code: int) -> str:
    return await swarm.pyswarm("stack", "diff", "--exit-code", *FILE, *options, "app", code=code)


@pytest.mark.parametrize("client", ["docker", "pyswarm"])
async def test_an_untouched_stack_shows_nothing_and_a_change_by_hand_shows(
    swarm: ComposeSwarm, client: str
) -> None:
    deploy = ("stack", "deploy", *FILE, "app")
    if client == "docker":
        require_binary(client)
        done = await run(client, "-H", swarm.api.rig.host, *deploy, DOCKER_CONFIG="/nonexistent")
        assert done[0] == 0, done
    else:
        await swarm.pyswarm(*deploy)
    assert "Stack app is up to date" in await diff(swarm, code=0)

    await swarm.pyswarm("service", "update", "-d", "--replicas", "3", "--env-add", "MODE=debug", "app_web")
    said = await diff(swarm, code=1)
    assert [line for line in said.splitlines() if line.lstrip().startswith("~")] == [
        "~ service app_web",
        "    ~ Replicas: 3 -> 2",
        "    ~ Env.MODE: debug -> live",
    ]


async def test_keys_that_dockers_client_ignores_differ_only_once_pyswarm_has_deployed(swarm: ComposeSwarm) -> None:
    plain = {"image": "db", "volumes": ["data:/data"], "deploy": {"replicas": 0}}
    db = {
        **plain,
        "volumes": [
            "data:/data",
            {"type": "bind", "source": "/a", "target": "/a", "bind": {"propagation": "rslave"}},
        ],
        "tmpfs": ["/run"],
        "ports": ["127.0.0.1:5432:5432"],
        "privileged": True,
        "shm_size": "1g",
        "security_opt": ["no-new-privileges"],
        "entrypoint": [],
        "labels": {"pyswarm.domain": "db.test"},
    }
    agent = {"image": "agent", "network_mode": "host", "pid": "host", "devices": ["/dev/fuse"]}
    top: dict[str, Any] = {"version": "3.9", "volumes": {"data": {"labels": {"pyswarm.backup-every": "1h"}}}}
    swarm.write({"db": db, "agent": agent}, **top)
    require_binary("docker")
    done = await run(
        "docker", "-H", swarm.api.rig.host, "stack", "deploy", *FILE, "app", DOCKER_CONFIG="/nonexistent"
    )
    assert done[0] == 0, done
    said = await diff(swarm, code=0)
    assert "Stack app is up to date" in said
    assert re.search("app_db: .* what Docker's client ignores: .*Mounts", said)
    swarm.write({"db": {**db, "image": "db:2"}, "agent": agent}, **top)
    assert "~ service app_db\n" in (said := await diff(swarm, code=1))
    assert "/run" not in said

    swarm.write({"db": plain}, volumes={"data": {}})
    await swarm.pyswarm("stack", "deploy", *FILE, "--prune", "--no-backup", "app")
    swarm.write({"db": {**plain, "tmpfs": ["/run"]}}, volumes={"data": {}})
    assert "+ Mounts./run.Type: tmpfs" in await diff(swarm, code=1)


async def test_a_diff_changes_nothing_and_shows_no_content(swarm: ComposeSwarm) -> None:
    assert "+ secret app_key\n" in await diff(swarm, code=1)
    assert not swarm.store.view.services.values()
    await swarm.pyswarm("stack", "deploy", *FILE, "app")

    Path("key").write_text("rotated")
    swarm.write({name: SERVICES[name] for name in ("db", "web")}, **TOP)
    said = await diff(swarm, code=1)
    assert "~ service app_db\n    ~ new content of secret app_key\n" in said
    assert "the files do not define app_agent, app_migrate" in said
    assert "rotated" not in said
    assert "- service app_agent\n" in await diff(swarm, "--prune", code=1)
    assert (len(swarm.store.view.secrets), len(swarm.store.view.services)) == (1, 4)


async def test_a_new_service_is_shown_with_its_values_and_an_image_is_shown_once(swarm: ComposeSwarm) -> None:
    web = {"image": "web:1", "environment": {"MODE": "live"}, "ports": ["8080:80"], "deploy": {"replicas": 2}}
    swarm.write({"web": web})
    assert (await diff(swarm, code=1)).splitlines() == [
        "+ network app_default",
        "+ service app_web",
        "    + Image: web:1",
        "    + Env.MODE: (hidden)",
        "    + Mode: replicated",
        "    + Networks.app_default.Aliases: web",
        "    + Networks.app_default.Target: app_default",
        "    + Ports: 8080:80",
        "    + Replicas: 2",
    ]
    await swarm.pyswarm("stack", "deploy", *FILE, "app")
    swarm.write({"web": {**web, "image": "web:2"}})
    assert await diff(swarm, code=1) == "~ service app_web\n    ~ Image: web:1 -> web:2\n"

    # The label alone differs, and a deployment would change it.
    await swarm.pyswarm("service", "update", "-d", "--no-resolve-image", "--image", "web:2", "app_web")
    assert await diff(swarm, code=1) == "~ service app_web\n    ~ Labels.com.docker.stack.image: web:1 -> web:2\n"


async def test_a_diff_shows_no_password_of_a_new_service(
    swarm: ComposeSwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PASSWORD", "hunter2")
    cache = {
        "image": "cache",
        "command": "redis-server --requirepass ${PASSWORD}",
        "environment": {"PGPASSWORD": "${PASSWORD}"},
        "labels": {"backup.url": "https://ann:${PASSWORD}@example.org", "tier": "back"},
    }
    swarm.write({"cache": cache})
    for said in (await diff(swarm, code=1), await swarm.compose("diff")):
        assert "hunter2" not in said
        assert "    + ContainerLabels.tier: back\n" in said
