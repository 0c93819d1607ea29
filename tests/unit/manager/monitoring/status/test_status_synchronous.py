"""What ``status``, ``service why`` and the events say about a volume with a synchronous standby."""

import pytest
from support.status_world import ago, node, service, status_of, titles, unplaced, view_of, volume

from pyswarm.common.types import Volume
from pyswarm.common.types.replication import Replication
from pyswarm.common.types.status import Severity
from pyswarm.common.types.sync_status import Condition, SyncStatus
from pyswarm.common.types.synchronous import Roles, Stage, Synchronous
from pyswarm.common.types.volume import VolumeSettings
from pyswarm.manager.monitoring.events.changes import event_for_change
from pyswarm.manager.monitoring.status.nodes import NoLeader
from pyswarm.manager.monitoring.status.synchronous import service_notes
from pyswarm.manager.volume_data.roles.decisions import Doubt

DB = service("db")
MANAGERS = [node(name, is_manager=True) for name in ("h1", "h2", "h3")]


def data(condition: Condition, out_of_sync_bytes: int = 0) -> Volume:
    roles = Roles(stage=Stage.PAIRED, primary_id="h3", standby_id="h2")
    status = SyncStatus(condition=condition, since=ago(30), out_of_sync_bytes=out_of_sync_bytes)
    settings = VolumeSettings(size_bytes=2**30, standby=1, is_synchronous=True)
    return volume(
        "h3", settings=settings, replication=Replication(synchronous=Synchronous(roles), sync_status=status)
    )


def test_each_doubt_is_a_condition() -> None:
    assert {doubt.value for doubt in Doubt if doubt} <= {condition.value for condition in Condition}


@pytest.mark.parametrize("condition", Condition)
def test_each_condition_but_the_sound_ones_is_a_problem(condition: Condition) -> None:
    problems = status_of(*MANAGERS, data(condition)).problems
    assert len(problems) == (condition not in (Condition.PENDING, Condition.CURRENT))


def test_a_volume_that_waits_is_the_cause_of_its_services_trouble() -> None:
    objects = (DB, unplaced(DB), data(Condition.PRIMARY_RESTARTED))
    status = status_of(*objects)
    assert titles(status) == {"Volume data on h3 waits": ("db",)}
    assert status.problems[0].commands == ("pyswarm volume failover h3/data",)
    assert "only the standby on h2 can tell" in next(service_notes(view_of(*objects), "db"))


def test_a_standby_on_the_only_manager_is_a_warning() -> None:
    (problem,) = status_of(node("h2", is_manager=True), data(Condition.CURRENT)).problems
    assert (problem.severity, problem.commands) == (Severity.WARNING, ("pyswarm node promote h1 h3",))
    assert "writes to the volume hang" in problem.cause


def test_writes_may_wait_if_the_standby_was_lost_with_the_quorum() -> None:
    lost = NoLeader("no manager leads", ago(30))
    status = status_of(*MANAGERS, data(Condition.CURRENT), no_leader=lost, unreachable_managers={"h1", "h2"})
    assert "Volume data on h3 may be waiting" in titles(status)


def test_a_new_condition_is_an_event_and_progress_is_none() -> None:
    assert event_for_change(data(Condition.RESYNCHRONIZING, 2), data(Condition.RESYNCHRONIZING, 1), 0) is None
    event = event_for_change(data(Condition.RESYNCHRONIZING), data(Condition.CURRENT), 0)
    assert event is not None
    assert (event.type, event.attributes) == (
        "standby",
        {"name": "data", "node.id": "h3", "mode": "sync", "state": "current", "standby.id": "h2"},
    )
