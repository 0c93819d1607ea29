"""Stored texts without causes get them, and the present release still writes those texts.

Never change a line of the golden file. Stored data has these texts, and hosts of release 0.9 decide by them.
"""

import json
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace
from support.repository import ROOT, git

from pyswarm.agent.engine import ContainerInfo
from pyswarm.agent.engine.errors import NoSuchImage
from pyswarm.agent.leader.session import decoded
from pyswarm.agent.tasks import transitions
from pyswarm.common import older_texts
from pyswarm.common.backupstores.damage import DamagedFile
from pyswarm.common.backupstores.requests import StoreRequest
from pyswarm.common.causes import DecisionCause, ErrorCause, NodeCause, Stage, TaskCause, UpdateCause
from pyswarm.common.compatibility import old_causes
from pyswarm.common.errors import causes_of
from pyswarm.common.nodes.disk_error import disk_error
from pyswarm.common.services.project_texts import operation_title
from pyswarm.common.services.task_texts import health_outputs, quoted_health_output
from pyswarm.common.services.update_messages import facts_from_json, message_of
from pyswarm.common.types import (
    EPOCH,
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
from pyswarm.common.types.notify import GIVEN_UP, Notifications, NotifyTarget
from pyswarm.common.types.operation import Operation
from pyswarm.common.types.replication import Replication
from pyswarm.common.types.sync_status import SyncStatus
from pyswarm.common.types.task import MADE_BY_REBALANCE, PastFailure
from pyswarm.gateway.docker_json import service_views, views
from pyswarm.manager.tasks.dispatcher import liveness
from pyswarm.manager.tasks.dispatcher.wire import decode_status
from pyswarm.manager.tasks.orchestrator import actions as act
from pyswarm.manager.tasks.scheduler import scheduler
from pyswarm.manager.tasks.scheduler.filters import no_suitable_node
from pyswarm.manager.volume_data.operations.stages import words_of
from pyswarm.manager.volume_data.synchronous.conditions import TASKS_STOPPING
from pyswarm.proto.errors import role_refusal
from pyswarm.proto.v1 import dispatcher_pb2 as pb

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


# --- what hosts of release 0.9 send without causes

PAUSED_TASK = Task(id="t", status=TaskStatus(state=TaskState.RUNNING, message="paused"))


def test_an_agent_adds_the_causes_to_an_assigned_task() -> None:
    task = decoded(pb.AssignmentChange(kind="task", id="t", object=msgspec.msgpack.encode(PAUSED_TASK)))
    assert isinstance(task, Task)
    assert task.status.is_paused


def test_the_leader_adds_the_causes_to_a_reported_status() -> None:
    assert decode_status(msgspec.msgpack.encode(PAUSED_TASK.status), EPOCH).is_paused


def test_the_gateway_adds_the_causes_to_the_answers_of_the_leader() -> None:
    assert service_views.task(PAUSED_TASK, {})["Status"]["Pyswarm"] == {"Causes": ["paused"]}
    node = Node(id="n", status=NodeStatus(message="left the swarm"))
    assert views.node(node, {})["Status"]["Pyswarm"] == {"Cause": NodeCause.LEFT}
    service = Service(id="s", update_status=UpdateStatus(state="rollback_started", message="rollback resumed"))
    assert service_views.service(service)["UpdateStatus"] == {
        "State": "rollback_started",
        "Message": "rollback resumed",
        "Pyswarm": {"Cause": UpdateCause.RESUMED},
    }


# --- what the present release writes


def statuses_of_agents() -> Iterator[TaskStatus]:
    starting, running = TaskStatus(state=TaskState.STARTING), TaskStatus(state=TaskState.RUNNING)
    runs = ContainerInfo(id="c", name="web", task_id="t", started=True, running=True)
    sick, ended = replace(runs, health="unhealthy", complaint="busy"), replace(runs, running=False, exit_code=3)
    yield transitions.observed(running, replace(runs, paused=True), "web", EPOCH)
    yield transitions.attached(running, ended, EPOCH)
    yield transitions.awaiting_port(starting, "80", runs, is_overdue=True)
    yield transitions.awaiting_health(starting, sick)
    yield transitions.awaiting_network(starting, "vpn")
    yield transitions.finished(transitions.disconnected(running, ["back"], EPOCH), ended, EPOCH)
    yield transitions.exited(running, EPOCH)
    yield transitions.finished(running, replace(ended, health="unhealthy", oom_killed=True), EPOCH)
    yield transitions.interrupted(running, ended, "a user stopped it", EPOCH)
    yield transitions.evicted(running, 2, 1, EPOCH)
    error = NoSuchImage("app:1", "unauthorized")
    yield transitions.failed(starting, str(error), EPOCH, *transitions.causes_of_failure(error))


def test_the_words_of_an_agents_statuses_say_what_their_causes_say() -> None:
    for status in statuses_of_agents():
        assert status.causes
        assert older_texts.task_causes(status.message, status.err) == status.causes, status


def test_the_words_of_the_managers_say_what_their_causes_say() -> None:
    for text, cause in (
        *(act.NODE_FITS, act.DEPENDENCY_RECOVERED, act.ENDED, act.not_restarted("it completed")),
        *(act.SERVICE_STOPPED, act.SERVICE_STARTED, act.VOLUME_ADOPTED),
        *(scheduler.SIDECAR_UNFIT, scheduler.GROUP_ELSEWHERE),
    ):
        assert GOLDEN["decisions"][text] == cause
    for text, cause in (liveness.SUSPECT_MESSAGE, liveness.SILENT_MESSAGE, liveness.LEFT_MESSAGE):
        assert GOLDEN["nodes"][text] == cause
    assert [GOLDEN["steps"][words_of(stage)] for stage in Stage] == list(Stage)
    assert GOLDEN["synchronous standbys"][TASKS_STOPPING.text] == TASKS_STOPPING.cause
    assert older_texts.task_causes("", no_suitable_node([])) == (TaskCause.NO_SUITABLE_NODE,)
    assert older_texts.is_lost_message(GIVEN_UP)


def test_the_words_of_nodes_and_of_errors_say_what_their_causes_say() -> None:
    assert older_texts.node_cause(disk_error("it is full")) is NodeCause.DISK_NOT_WRITABLE
    assert quoted_health_output("busy") == 'the health check printed "busy"'
    for error in (role_refusal("worker", "ListNodes"), DamagedFile(StoreRequest("get", "config"), "missing")):
        assert list(causes_of(error)) == GOLDEN["errors"][str(error)]


@pytest.mark.parametrize(("state", "message", "facts"), GOLDEN["updates"])
def test_the_facts_of_an_update_give_its_former_message(
    state: str, message: str, facts: dict[str, object]
) -> None:
    assert message_of(state, facts_from_json(facts)) == message


def test_the_source_still_has_the_words_that_no_test_here_can_make() -> None:
    names = git("ls-files", "agent", "common", "gateway", "manager", "proto").split()
    paths = (ROOT / name for name in names if name.endswith(".py") and name != "common/older_texts.py")
    source = "".join(path.read_text() for path in paths)
    # No feature is refused because of a worker's release, so nothing has this text.
    needed = set(GOLDEN["words that the source must keep"]) - {"needs a newer release of pyswarm on every node"}
    assert [words for words in needed if words not in source] == []


def test_the_keywords_of_the_api_stay() -> None:
    assert (act.SCALE, act.RESTART, act.UPDATE, MADE_BY_REBALANCE) == ("scale", "restart", "update", "rebalance")
    assert operation_title("backup", "h1/data") == "backup of h1/data"
