"""The commands that ``pyswarm stack`` shares with ``pyswarm compose``, against the real gateway and manager."""

import json
import re
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from msgspec.structs import replace
from support.compose_swarm import ComposeSwarm, compose_swarm
from support.env import require_binary
from support.programs import run
from support.raft_cluster import eventually

from pyswarm.common.types import ContainerStatus
from pyswarm.manager.consensus.state import Transaction

pytestmark = pytest.mark.slow

DEPLOY = ("stack", "deploy", "--resolve-image", "never", "-c", "stack.yml")
QUICK = {"update_config": {"monitor": "50ms"}}
STACK = {
    "version": "3.9",
    "services": {
        "db": {"image": "db", "deploy": QUICK},
        "web": {"image": "web", "ports": ["80"], "deploy": {**QUICK, "replicas": 2}},
        "migrate": {"image": "once", "deploy": {"restart_policy": {"condition": "none"}}},
    },
}
RUNNING = ["shop_db.1", "shop_web.1", "shop_web.2"]
#: A call of each command that needs deployed services, with ``{}`` for the stack.
CALLS = (
    "cp {} web:/etc/hostname copy", "events --until 0s {}", "exec {} web true", "images {}", "kill {}", "logs {}",
    "port {} web 80", "promote {}", "restart {}", "start {}", "stats --no-stream {}", "stop {}", "top {}",
    "wait {} web",
)  # fmt: skip


@pytest.fixture
async def swarm(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[ComposeSwarm]:
    async with compose_swarm(tmp_path, monkeypatch) as made:
        Path("stack.yml").write_text(json.dumps(STACK))
        # No command of a stack may read the project in the working directory.
        Path("compose.yaml").write_text("invalid: [")
        yield made


@pytest.fixture
def entered(monkeypatch: pytest.MonkeyPatch) -> mock.Mock:
    """Stands in for what ``exec`` and ``cp`` do in a container, which agents in memory do not have."""
    calls = mock.Mock()
    monkeypatch.setattr("pyswarm.cli.commands.compose.exec.execute", calls.execute)
    monkeypatch.setattr("pyswarm.cli.commands.compose.containers.cp.copy_into", calls.copy_into)
    return calls


async def deploy(swarm: ComposeSwarm, name: str, client: str = "pyswarm") -> None:
    """Deploys the stack, waits until it runs, and gives its tasks the IDs of containers."""
    if client == "docker":
        require_binary(client)
        done = await run(client, "-H", swarm.api.rig.host, *DEPLOY, name, DOCKER_CONFIG="/nonexistent")
        assert done[0] == 0, done
    else:
        await swarm.pyswarm(*DEPLOY, name)
    await swarm.pyswarm("stack", "start", "--wait", name, "db", "web")

    def give_containers(tx: Transaction) -> None:
        for task in list(tx.view.tasks.values()):
            container = ContainerStatus(container_id=task.id.encode().hex().ljust(64, "0"))
            tx.update(replace(task, status=replace(task.status, container_status=container)))

    await swarm.store.update(give_containers)


async def stack(swarm: ComposeSwarm, line: str, *options: str, code: int = 0) -> str:
    """Runs ``pyswarm stack`` with the words of ``line``. The ``options`` are those of ``pyswarm`` itself."""
    return await swarm.pyswarm(*options, "stack", *line.split(), code=code)


async def as_user(swarm: ComposeSwarm, *words: str) -> list[str]:
    """Creates a user, and returns the options of ``pyswarm`` that act as that user."""
    folder = await swarm.api.new_user(*words)
    files = [f"--tlscacert={folder}/ca.pem", f"--tlscert={folder}/cert.pem", f"--tlskey={folder}/key.pem"]
    return ["-H", f"tcp://127.0.0.1:{swarm.api.port}", "--tlsverify", *files]


def specs(swarm: ComposeSwarm) -> dict[str, Any]:
    return {service.spec.name: service.spec for service in swarm.store.view.services.values()}


@pytest.mark.parametrize("client", ["docker", "pyswarm"])
async def test_a_stack_of_either_client_is_stopped_started_and_restarted(swarm: ComposeSwarm, client: str) -> None:
    await deploy(swarm, "shop", client)
    assert "exited with status code 0" in await stack(swarm, "wait shop migrate")
    deployed = specs(swarm)
    assert " Container shop_web.2 Stopped " in await stack(swarm, "stop shop")
    assert (swarm.running(), specs(swarm)) == ({}, deployed)
    refusal = await stack(swarm, "exec shop web true", code=1)
    assert refusal == "service \"web\" is not running; see 'pyswarm stack ps shop'"

    (suggested,) = re.findall("it is stopped: 'pyswarm (.*?)'", await swarm.pyswarm("service", "why", "shop_web"))
    await swarm.pyswarm(*suggested.split())
    await eventually(lambda: sorted(swarm.running()) == RUNNING[1:])
    await stack(swarm, "start shop")
    await eventually(lambda: sorted(swarm.running()) == RUNNING)
    before = swarm.running()
    await stack(swarm, "restart shop web")
    assert {name for name, task_id in swarm.running().items() if task_id == before[name]} == {"shop_db.1"}

    assert " Container shop_db.1 Killed " in await stack(swarm, "kill shop db")
    assert sorted(swarm.running()) == RUNNING[1:]
    assert "~ service shop_db: start" in await stack(swarm, "diff --resolve-image never -c stack.yml shop")


@pytest.mark.parametrize("client", ["docker", "pyswarm"])
async def test_the_tasks_of_a_stack_of_either_client_are_found(
    swarm: ComposeSwarm, entered: mock.Mock, client: str
) -> None:
    await deploy(swarm, "shop", client)
    await deploy(swarm, "blog")
    (port,) = swarm.store.view.services.find("shop_web").endpoint.ports
    assert await stack(swarm, "port shop web 80") == f"0.0.0.0:{port.published_port}\n"

    await stack(swarm, "exec -T --index 2 shop web ls -l --help")
    _, tasks, process = entered.execute.call_args.args
    assert ([task.name for task in tasks], process.words) == (["shop_web.2"], ("ls", "-l", "--help"))
    await stack(swarm, "cp shop stack.yml web:/tmp")
    assert [task.name for task in entered.copy_into.call_args.args[2]] == RUNNING[1:]

    for task in swarm.store.view.tasks.values():
        path = f"/containers/{task.status.container_status.container_id}"
        swarm.api.rig.engine.answers[f"{path}/top"] = {"Titles": ["CMD"], "Processes": [[task.name]]}
    assert (await stack(swarm, "top shop web")).split()[3:] == ["web", "1", "shop_web.1", "web", "2", "shop_web.2"]
    assert (await stack(swarm, "stats --no-stream --format {{.Name}} shop")).split() == RUNNING


async def test_a_service_of_a_stack_may_be_given_by_its_full_name(swarm: ComposeSwarm, entered: mock.Mock) -> None:
    await deploy(swarm, "shop")
    await deploy(swarm, "blog")
    label = "com.docker.stack.namespace=shop"
    await swarm.pyswarm("service", "create", "-d", "--no-resolve-image", "--name", "cache", "-l", label, "cache")
    await stack(swarm, "exec shop shop_db true")
    assert [task.name for task in entered.execute.call_args.args[1]] == ["shop_db.1"]
    await stack(swarm, "stop shop shop_db cache")
    stopped = {service.spec.name for service in swarm.store.view.services.values() if service.stopped}
    assert stopped == {"shop_db", "cache"}
    for line in ("stop shop blog_db", "exec shop blog_db true", "logs shop blog_db"):
        refusal = await stack(swarm, line, code=1)
        assert refusal == "no such service: blog_db. Stack shop has cache, db, migrate, web"


async def test_a_stack_that_does_not_exist_is_an_error(swarm: ComposeSwarm) -> None:
    for call in CALLS:
        refusal = await stack(swarm, call.format("shop"), code=1)
        assert refusal == "stack shop has no services in the swarm: 'pyswarm stack ls' lists the stacks", call
    assert await swarm.pyswarm("stack", "stop", "", code=1) == 'invalid stack name: ""'


async def test_a_limited_user_reaches_only_the_own_stack(swarm: ComposeSwarm) -> None:
    await deploy(swarm, "shop")
    await deploy(swarm, "blog")
    operator = await as_user(swarm, "ann", "operator", "--stack", "shop")
    viewer = await as_user(swarm, "bob", "viewer", "--stack", "shop")
    before = swarm.running()
    for call in CALLS:
        absent = await stack(swarm, call.format("nothing"), *operator, code=1)
        assert await stack(swarm, call.format("blog"), *operator, code=1) == absent.replace("nothing", "blog")
    for line in ("stop shop", "restart shop", "kill shop", "exec -T shop web true"):
        assert "role viewer" in await stack(swarm, line, *viewer, code=1), line
    for line in ("exec -T shop web true", "kill -s HUP shop"):
        assert "--allow exec" in await stack(swarm, line, *operator, code=1), line
    assert "needs the role admin" in await stack(swarm, "cp shop web:/etc/hostname copy", *operator, code=1)
    assert swarm.running() == before

    rows = json.loads(await stack(swarm, "images --format json shop db web", *viewer))
    assert [row["ContainerName"] for row in rows] == RUNNING
    for line in ("stop shop", "start shop db web", "restart shop web"):
        await stack(swarm, line, *operator)
    assert {name for name, task_id in swarm.running().items() if task_id != before[name]} == set(RUNNING)


async def test_the_events_of_a_stack_are_those_of_its_tasks(swarm: ComposeSwarm) -> None:
    swarm.api.cluster.owner.spawn(swarm.api.cluster.managers[0].events.run(), "events")
    await deploy(swarm, "shop")
    await deploy(swarm, "blog")
    for name in ("web", "shop_web"):
        lines = (await stack(swarm, f"events --json --since 1h --until 0s shop {name}")).splitlines()
        started = [event["attributes"]["name"] for event in map(json.loads, lines) if event["action"] == "start"]
        assert sorted(name[: len("shop_web.1")] for name in started) == RUNNING[1:]


async def test_a_failed_start_names_the_stack(swarm: ComposeSwarm) -> None:
    await deploy(swarm, "shop")
    await stack(swarm, "stop shop db")
    swarm.agents.missing.add("db")
    assert "Stack shop: shop_db " in await stack(swarm, "start --wait --wait-timeout 1 shop db", code=1)
