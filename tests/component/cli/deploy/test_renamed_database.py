"""Two database servers never run on one data directory after a service of a Compose project was renamed."""

import shlex
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from support.compose_swarm import ComposeSwarm, compose_swarm
from support.fake_agents import FakeAgents

from pyswarm.cli.deploy.planning.plan import Planner
from pyswarm.common.command_lines import QUOTED_COMMAND
from pyswarm.common.types import Task
from pyswarm.manager.resources.volume_records.start_gate import StartGate

pytestmark = pytest.mark.slow

DATA = "data:/var/lib/postgresql/data"
REFUSAL = "app_postgres would share app_data with app_db, which the files no longer define"


@pytest.fixture
async def swarm(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[ComposeSwarm]:
    """Yields a swarm in which the database ``db`` runs, and takes a while to shut down."""
    async with compose_swarm(tmp_path, monkeypatch) as made:
        await up(made, {"db": service()})
        made.agents.stop_s = 0.5
        yield made


@pytest.fixture(params=["with-gate", "without-gate"])
def overlaps(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Returns a list that gets the name of each task that starts while another task runs."""
    if request.param == "without-gate":
        # The leader's gate would hide a client that does not wait for the old database.
        monkeypatch.setattr(StartGate, "refusal", lambda *_: "")
    names, start = list[str](), FakeAgents._start

    def watched(agents: FakeAgents, task: Task) -> None:
        if agents.containers:
            names.append(task.name)
        start(agents, task)

    monkeypatch.setattr(FakeAgents, "_start", watched)
    return names


def service(volume: str = DATA, **keys: Any) -> dict[str, Any]:
    deploy = {"update_config": {"monitor": "10ms"}, **keys.pop("deploy", {})}
    return {"image": "postgres", "pull_policy": "never", "volumes": [volume], "deploy": deploy, **keys}


async def up(swarm: ComposeSwarm, services: dict[str, Any], *options: str, code: int = 0) -> str:
    swarm.write(services, volumes={"data": None})
    return await swarm.compose("up", *options, code=code)


def names(swarm: ComposeSwarm) -> set[str]:
    return {found.spec.name for found in swarm.store.view.services.values()}


async def test_up_is_refused_and_its_remedy_stops_the_old_service_first(
    swarm: ComposeSwarm, overlaps: list[str]
) -> None:
    before = swarm.running()
    for options in (["--keep-data"], ["--no-recreate"], ["postgres"]):
        said = await up(swarm, {"postgres": service(), "web": service("/tmp")}, *options, code=1)
        assert REFUSAL in said
    assert REFUSAL in await swarm.compose("diff")
    assert (names(swarm), swarm.running()) == ({"app_db"}, before)

    remedy = QUOTED_COMMAND.search(said)
    assert remedy is not None
    await swarm.pyswarm(*shlex.split(remedy[0][1:-1])[3:])
    assert (names(swarm), list(swarm.running()), overlaps) == ({"app_postgres"}, ["app_postgres.1"], [])


async def test_a_stopped_orphan_counts_because_it_could_be_started_again(swarm: ComposeSwarm) -> None:
    await swarm.compose("stop")
    assert REFUSAL in await up(swarm, {"postgres": service()}, code=1)


async def test_a_rollback_stops_the_new_service_before_the_old_one_starts(
    swarm: ComposeSwarm, overlaps: list[str]
) -> None:
    await up(swarm, {"postgres": service()}, "--remove-orphans")
    await swarm.compose("rollback")
    assert (names(swarm), list(swarm.running()), overlaps) == ({"app_db"}, ["app_db.1"], [])


async def test_a_database_that_changes_its_mode_ends_before_it_is_created_again(
    swarm: ComposeSwarm, overlaps: list[str]
) -> None:
    (task,) = swarm.agents.containers.values()
    placement = {"constraints": [f"node.id=={task.node_id}"]}
    await up(swarm, {"db": service(deploy={"mode": "global", "placement": placement})})
    assert (len(swarm.running()), overlaps) == (1, [])


async def test_a_database_that_may_run_on_a_lost_node_is_not_replaced(swarm: ComposeSwarm) -> None:
    await up(swarm, {"postgres": service()}, "--remove-orphans")
    (task,) = swarm.agents.containers.values()
    await swarm.agents.lose(task.node_id)
    assert "app_postgres.1 may still write to its database on h" in await swarm.compose("rollback", code=1)
    assert (names(swarm), swarm.service("postgres").stopped) == ({"app_postgres"}, None)


async def test_a_pair_of_an_earlier_release_is_deployed_only_while_the_orphan_is_stopped(
    swarm: ComposeSwarm, monkeypatch: pytest.MonkeyPatch, overlaps: list[str]
) -> None:
    await swarm.compose("stop")
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr(Planner, "guard_databases", lambda *_: None)
        await up(swarm, {"postgres": service()})
    await up(swarm, {"postgres": service(environment={"A": "1"})})
    assert "app_db would share app_data with app_postgres" in await up(swarm, {"db": service()}, code=1)
    await swarm.compose("up", "--remove-orphans")
    assert (list(swarm.running()), overlaps) == (["app_db.1"], [])


async def test_jobs_tools_and_other_services_start_beside_an_orphaned_database(swarm: ComposeSwarm) -> None:
    services = {
        "job": service(image="once", deploy={"mode": "replicated-job"}),
        "reader": service(f"{DATA}:ro"),
        "archiver": service("data:/source"),
        "shell": service(command="sleep infinity"),
        "postgres": service(profiles=["later"]),
    }
    await up(swarm, services)
    assert names(swarm) == {"app_db", "app_job", "app_reader", "app_archiver", "app_shell"}
