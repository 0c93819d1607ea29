"""Stored texts without causes get them.

Never change a line of the golden file. Stored data has these texts.
"""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from pyswarm.common.causes import DecisionCause, ErrorCause
from pyswarm.common.compatibility import old_causes
from pyswarm.common.services.project_texts import operation_title
from pyswarm.common.services.task_texts import health_outputs
from pyswarm.common.services.update_messages import facts_from_json, message_of
from pyswarm.common.types import (
    Cluster,
    Node,
    NodeDescription,
    NodeStatus,
    Service,
    Task,
    TaskEvent,
    TaskState,
    TaskStatus,
    UpdateStatus,
    Volume,
)
from pyswarm.common.types.notify import Notifications, NotifyTarget
from pyswarm.common.types.operation import Operation
from pyswarm.common.types.replication import Replication
from pyswarm.common.types.sync_status import SyncStatus
from pyswarm.common.types.task import MADE_BY_REBALANCE, PastFailure
from pyswarm.manager.tasks.orchestrator import actions as act

GOLDEN = json.loads((Path(__file__).parents[2] / "golden" / "older_texts.json").read_text())


# --- what earlier releases have written


def test_the_status_of_a_task() -> None:
    for message, error, causes in GOLDEN["task statuses"]:
        status = TaskStatus(message=message, err=error)
        task = old_causes.of_task(Task(id="t", status=status, past_failures=(PastFailure(status=status),)))
        assert list(task.status.causes) == list(task.past_failures[0].status.causes) == causes, (message, error)
    assert health_outputs('task t1 failed: the health check printed "busy"') == ["busy"]


def test_the_reasons_of_the_leader() -> None:
    for text, cause in GOLDEN["decisions"].items():
        task = old_causes.of_task(Task(id="t", reason=text, stop_reason=text, history=(TaskEvent(why=text),)))
        assert task.cause == task.stop_cause == cause, text
        assert task.history[0].cause == (cause if cause == DecisionCause.TAKES_ROOM else None)


def test_the_messages_of_nodes() -> None:
    for text, cause in GOLDEN["nodes"].items():
        stored = Node(id="n", status=NodeStatus(message=text), description=NodeDescription(engine_error=text))
        node = old_causes.of_node(stored)
        assert node.status.cause == node.description.engine_cause == cause, text


def test_the_steps_and_errors_of_operations() -> None:
    for text, stage in GOLDEN["steps"].items():
        assert old_causes.of_operation(Operation(id="o", step=text)).stage == stage, text
    # The other causes of errors matter only to the caller of a request, and not for a stored operation.
    lasting = (ErrorCause.NO_ROOM, ErrorCause.NO_ANSWER, ErrorCause.NO_PAUSE, ErrorCause.DAMAGE)
    for text, causes in GOLDEN["errors"].items():
        found = old_causes.of_operation(Operation(id="o", error=text)).causes
        assert list(found) == [cause for cause in causes if cause in lasting], text


def test_the_details_of_standbys() -> None:
    for text, cause in GOLDEN["synchronous standbys"].items():
        volume = old_causes.of_volume(Volume(id="v", replication=Replication(sync_status=SyncStatus(detail=text))))
        assert volume.replication.sync_status == SyncStatus(detail=text, cause=cause)


def test_the_messages_of_updates() -> None:
    for state, message, facts in GOLDEN["updates"]:
        status = UpdateStatus(state=state, message=message)
        service = old_causes.of_service(Service(id="s", update_status=status))
        assert service.update_status == replace(status, facts=facts_from_json(facts)), message


def test_the_texts_that_name_something() -> None:
    copied = "its WireGuard key a+b= is a copy of that of node h1; have this node leave the swarm and join again"
    node = old_causes.of_node(Node(id="n", description=NodeDescription(wireguard_error=copied)))
    assert node.description.refused_key == "a+b="
    target = NotifyTarget(name="mail", error="a message was given up: it is too large")
    cluster = old_causes.of_cluster(Cluster(id="c", notifications=Notifications(targets=(target,))))
    assert cluster.notifications.targets[0].has_lost_message


def test_a_stored_status_gets_its_causes() -> None:
    assert old_causes.of_status(TaskStatus(state=TaskState.RUNNING, message="paused")).is_paused


@pytest.mark.parametrize(("state", "message", "facts"), GOLDEN["updates"])
def test_the_facts_of_an_update_give_its_former_message(
    state: str, message: str, facts: dict[str, object]
) -> None:
    assert message_of(state, facts_from_json(facts)) == message


def test_the_keywords_of_the_api_stay() -> None:
    assert (act.SCALE, act.RESTART, act.UPDATE, MADE_BY_REBALANCE) == ("scale", "restart", "update", "rebalance")
    assert operation_title("backup", "h1/data") == "backup of h1/data"
