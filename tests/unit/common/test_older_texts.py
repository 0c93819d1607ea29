"""The texts of releases up to 0.8 keep their causes, and the present release still writes those texts.

Never change a line of the golden file. Stored data has these texts, and older nodes decide by them.
"""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.repository import ROOT, git

from pyswarm.agent.engine import ContainerInfo
from pyswarm.agent.engine.errors import NoSuchImage
from pyswarm.agent.tasks import transitions
from pyswarm.agent.volumes.paths.inspection import NO_ANSWER
from pyswarm.cli.api import causes as of_client
from pyswarm.common import older_texts
from pyswarm.common.backupstores.damage import DamagedFile
from pyswarm.common.backupstores.requests import StoreRequest
from pyswarm.common.causes import DecisionCause, NodeCause, Stage, TaskCause
from pyswarm.common.errors import causes_of, error_from_code
from pyswarm.common.nodes.disk_error import disk_error
from pyswarm.common.services.project_texts import operation_title
from pyswarm.common.services.task_texts import health_outputs, quoted_health_output
from pyswarm.common.services.update_messages import facts_from_json, message_of
from pyswarm.common.types import (
    EPOCH,
    NodeDescription,
    NodeStatus,
    Task,
    TaskEvent,
    TaskState,
    TaskStatus,
    UpdateStatus,
)
from pyswarm.common.types.hosts import PathInfo
from pyswarm.common.types.notify import GIVEN_UP, NotifyTarget
from pyswarm.common.types.operation import NodeJobStatus, Operation
from pyswarm.common.types.paths import PathKind
from pyswarm.common.types.sync_status import SyncStatus
from pyswarm.common.types.task import MADE_BY_REBALANCE
from pyswarm.manager.tasks.dispatcher import liveness
from pyswarm.manager.tasks.orchestrator import actions as act
from pyswarm.manager.tasks.scheduler import scheduler
from pyswarm.manager.tasks.scheduler.filters import no_suitable_node
from pyswarm.manager.volume_data.operations.stages import words_of
from pyswarm.manager.volume_data.synchronous.conditions import TASKS_STOPPING
from pyswarm.proto.errors import role_refusal

GOLDEN = json.loads((Path(__file__).parents[2] / "golden" / "older_texts.json").read_text())


# --- what earlier releases have written


def test_the_status_of_a_task() -> None:
    for message, error, causes in GOLDEN["task statuses"]:
        assert list(TaskStatus(message=message, err=error).causes) == causes, (message, error)
        assert of_client.task_causes({"Status": {"Message": message, "Err": error}}) == set(causes)
    assert health_outputs('task t1 failed: the health check printed "busy"') == ["busy"]


def test_the_reasons_of_the_leader() -> None:
    for text, cause in GOLDEN["decisions"].items():
        task = Task(id="t", reason=text, stop_reason=text)
        assert task.cause == task.stop_cause == TaskEvent(why=text).cause == cause, text
        is_given_up = of_client.has_stop_cause({"Pyswarm": {"StopReason": text}}, DecisionCause.NOT_RESTARTED)
        assert is_given_up == (cause == "not-restarted")


def test_the_messages_of_nodes() -> None:
    for text, cause in GOLDEN["nodes"].items():
        assert NodeStatus(message=text).cause == NodeDescription(engine_error=text).engine_cause == cause, text
        assert of_client.node_cause({"Status": {"Message": text}}) == cause


def test_the_steps_of_operations_and_the_details_of_standbys() -> None:
    assert {text: Operation(id="o", step=text).stage for text in GOLDEN["steps"]} == GOLDEN["steps"]
    details = GOLDEN["synchronous standbys"]
    assert {text: SyncStatus(detail=text).cause for text in details} == details


def test_errors() -> None:
    for text, causes in GOLDEN["errors"].items():
        assert list(causes_of(error_from_code("unavailable", text))) == causes, text
        assert list(Operation(id="o", error=text).causes) == list(NodeJobStatus(error=text).causes) == causes


def test_the_messages_of_updates() -> None:
    for state, message, facts in GOLDEN["updates"]:
        assert UpdateStatus(state=state, message=message).facts == facts_from_json(facts), message
        assert of_client.update_facts({"State": state, "Message": message}) == facts_from_json(facts)


def test_the_texts_that_name_something() -> None:
    copied = "its WireGuard key a+b= is a copy of that of node h1; have this node leave the swarm and join again"
    assert NodeDescription(wireguard_error=copied).refused_key == "a+b="
    assert PathKind(("vxlan", "wireguard"), "no answer over wireguard").failing == ("wireguard",)
    assert PathInfo(refusal="does not answer").is_silent
    assert NotifyTarget(name="mail", error="a message was given up: it is too large").has_lost_message
    refusal = "port '80' is already in use by service 'shop_web' (s1) as an ingress port"
    assert older_texts.service_in_the_way(refusal) == "shop_web"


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
        assert status.noted_causes
        assert older_texts.task_causes(status.message, status.err) == status.noted_causes, status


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
    assert older_texts.is_silent_path(NO_ANSWER)
    assert quoted_health_output("busy") == f'{older_texts.HEALTH_CHECK_PRINTED}"busy"'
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
    assert [words for words in GOLDEN["words that the source must keep"] if words not in source] == []


def test_the_keywords_of_the_api_stay() -> None:
    assert (act.SCALE, act.RESTART, act.UPDATE, MADE_BY_REBALANCE) == ("scale", "restart", "update", "rebalance")
    assert operation_title("backup", "h1/data") == "backup of h1/data"
