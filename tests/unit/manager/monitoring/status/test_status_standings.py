"""The states of nodes, services and stacks agree with the status's problems and counts."""

from msgspec.structs import replace
from support.status_world import ago, crashing, failed, node, running, service, starting, status_of, unplaced

from pyswarm.common.types import NodeAvailability, NodeSpec, NodeState, NodeStatus
from pyswarm.common.types.status import Level, StackStanding, Standing, Standings, TaskCount
from pyswarm.manager.consensus.state import Stored

WEB, DB, BLOG = service("web"), service("db"), service("blog", stack="blog")
HEALTHY = Standing(Level.OK, "healthy")
CRASH_LOOP = Standing(Level.ERROR, "error", "Service web is in a crash loop")


def standings_of(*objects: Stored) -> Standings:
    status = status_of(*objects)
    assert status.standings is not None
    levels = [standing.level for standing in status.standings.services.values()]
    assert len(levels) - levels.count(Level.ERROR) == status.summary.services.healthy
    return status.standings


def test_a_stack_has_the_state_of_its_worst_service() -> None:
    found = standings_of(*crashing(WEB), DB, running(DB), BLOG, running(BLOG))
    assert found.services == {"web": CRASH_LOOP, "db": HEALTHY, "blog": HEALTHY}
    assert found.stacks == {
        "shop": StackStanding(CRASH_LOOP, 2, TaskCount(1, 2)),
        "blog": StackStanding(HEALTHY, 1, TaskCount(1, 1)),
    }


def test_a_crash_loop_stays_marked_while_its_task_runs_for_a_moment() -> None:
    tasks = failed(WEB, age_s=20), failed(WEB, age_s=10), running(WEB, age_s=1, restarts=2)
    assert standings_of(WEB, *tasks).services == {"web": CRASH_LOOP}


def test_a_service_that_starts_is_neither_healthy_nor_broken() -> None:
    found = standings_of(WEB, starting(WEB, age_s=5), DB, running(DB))
    assert found.stacks["shop"].standing == Standing(Level.BUSY, "starting")


def test_a_lost_node_is_the_reason_for_its_services() -> None:
    found = standings_of(node("h1", is_down=True), DB, running(DB))
    assert found.nodes["h1"] == Standing(Level.ERROR, "down", "Node h1 is down")
    assert found.nodes["h2"] == Standing(Level.OK, "ready")
    assert found.services["db"] == Standing(Level.ERROR, "error", "Node h1 is down")


def test_a_drained_node_has_an_error_only_if_a_service_waits_for_it() -> None:
    drained = [replace(node(name), spec=NodeSpec(availability=NodeAvailability.DRAIN)) for name in ("h1", "h2")]
    pinned = service("pinned", on="h2")
    found = standings_of(*drained, pinned, unplaced(pinned)).nodes
    assert found["h1"] == Standing(Level.OK, "ready")
    assert found["h2"] == Standing(Level.ERROR, "ready, with a problem", "Node h2 is drained")


def test_a_node_that_is_not_ready_is_not_healthy_even_without_a_problem() -> None:
    restarting = replace(node("h1"), status=NodeStatus(state=NodeState.DISCONNECTED, since=ago(1)))
    retired = replace(node("h2", is_down=True), spec=NodeSpec(availability=NodeAvailability.DRAIN))
    found = standings_of(restarting, retired).nodes
    assert found["h1"] == Standing(Level.WARNING, "disconnected")
    assert found["h2"] == Standing(Level.IDLE, "drained and off")
