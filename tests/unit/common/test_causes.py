"""A cause travels with its text, and ends with it."""

import errno
from pathlib import Path

import msgspec
import pytest
from support.state_objects import add
from support.store import local_store
from support.virtual_clock import VirtualClock

from pyswarm.cli.api import causes as of_client
from pyswarm.common.causes import (
    Caused,
    DecisionCause,
    ErrorCause,
    NodeCause,
    Stage,
    TaskCause,
    UpdateCause,
    UpdateFacts,
)
from pyswarm.common.errors import FailedPrecondition, Unavailable, causes_of, decode_causes
from pyswarm.common.types import (
    EPOCH,
    Cluster,
    Node,
    NodeState,
    NodeStatus,
    Service,
    Task,
    TaskEvent,
    TaskState,
    TaskStatus,
    UpdateStatus,
)
from pyswarm.common.types.operation import Operation
from pyswarm.common.types.task import PastFailure
from pyswarm.gateway.docker_json import service_views, views
from pyswarm.manager.consensus.state import entry

GOLDEN = Path(__file__).parents[2] / "golden" / "state" / "causes_v9.hex"

# None of these words are those of a release.
PAUSED = TaskStatus(state=TaskState.RUNNING).with_message("frozen", TaskCause.PAUSED)
TASK = Task(
    id="t",
    status=PAUSED.with_error("cut off", TaskCause.DISCONNECTED),
    history=(TaskEvent(why="in its place", cause=DecisionCause.TAKES_ROOM),),
    past_failures=(PastFailure(status=TaskStatus().with_error("too big", TaskCause.EVICTED)),),
).with_stop_reason(Caused("over", DecisionCause.NOT_RESTARTED))
NODE = Node(id="n", status=NodeStatus().turned(NodeState.DOWN, Caused("gone", NodeCause.LEFT), EPOCH))
FACTS = UpdateFacts(UpdateCause.NO_PROGRESS, "late", "t1", "web.1: slow", "db@1", "t2", 2)
SERVICE = Service(id="s", update_status=UpdateStatus(state="paused", message="stuck", facts=FACTS))
OPERATION = Operation(id="o", step="busy", error="full", stage=Stage.COPYING, causes=(ErrorCause.NO_ROOM,))
OBJECTS = (TASK, NODE, SERVICE, OPERATION)


def test_a_cause_is_replaced_with_its_own_text() -> None:
    assert TASK.status.causes == (TaskCause.PAUSED, TaskCause.DISCONNECTED)
    assert TASK.status.with_error("").causes == (TaskCause.PAUSED,)
    assert TASK.status.with_message("running").causes == (TaskCause.DISCONNECTED,)
    assert TASK.with_stop_reason("scaled down").stop_cause is None
    assert NODE.status.turned(NodeState.READY, "", EPOCH).cause is None


async def test_causes_are_stored_whatever_format_the_swarm_has_recorded() -> None:
    store, _ = local_store(VirtualClock())
    await add(store, Cluster(id="c"), NODE)
    assert store.view.nodes.find("n").status == NODE.status


def test_the_encoding_has_not_changed() -> None:
    for obj, line in zip(OBJECTS, GOLDEN.read_text().split(), strict=True):
        assert entry.decode_object(entry.kind_of(obj), msgspec.Raw(bytes.fromhex(line))) == obj


def test_the_client_gets_the_causes_from_the_gateway() -> None:
    task = service_views.task(TASK, {})
    assert of_client.task_causes(task) == set(TASK.status.causes)
    assert of_client.task_causes(task | task["Pyswarm"]["PastFailure"]) == {TaskCause.EVICTED}
    assert of_client.has_stop_cause(task, DecisionCause.NOT_RESTARTED)
    assert of_client.node_cause(views.node(NODE, {})) is NodeCause.LEFT
    assert of_client.update_facts(service_views.service(SERVICE, None, defaults=False)["UpdateStatus"]) == FACTS


def test_a_cause_of_a_later_release_does_not_spoil_a_report() -> None:
    report = msgspec.msgpack.encode({"NotedCauses": ["paused", "later"]})
    assert msgspec.msgpack.decode(report, type=TaskStatus).causes == (TaskCause.PAUSED, TaskCause.UNKNOWN)
    assert decode_causes("later,damage") == (ErrorCause.UNKNOWN, ErrorCause.DAMAGE)


@pytest.mark.parametrize(
    ("inner", "text", "causes"),
    [
        (Unavailable("silent", ErrorCause.NO_ANSWER), "h1: silent", (ErrorCause.NO_ANSWER,)),
        (Unavailable("silent", ErrorCause.NO_ANSWER), "try again", ()),
        (OSError(errno.ENOSPC, "full", "/data"), "cannot write: full", (ErrorCause.NO_ROOM,)),
    ],
)
def test_an_error_has_the_causes_of_an_error_that_it_quotes(
    inner: Exception, text: str, causes: tuple[ErrorCause, ...]
) -> None:
    outer = FailedPrecondition(text)
    outer.__cause__ = inner
    assert causes_of(outer) == causes


def test_an_error_that_quotes_a_refused_call_does_not_count_as_refused() -> None:
    refused = Unavailable("this manager does not know node n1 yet", ErrorCause.UNKNOWN_CALLER)
    quoting = Unavailable(f"h2: {refused}")
    quoting.__cause__ = refused
    assert causes_of(quoting) == ()
