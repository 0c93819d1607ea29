"""Which nodes are silent, and which state is stored for them."""

import pytest
from msgspec.structs import replace

from pyswarm.common.compatibility.node_formats import reported_format, with_format
from pyswarm.common.types import (
    EngineDescription,
    Node,
    NodeDescription,
    NodeState,
    NodeStatus,
    Resources,
    timestamp,
)
from pyswarm.manager.tasks.dispatcher.liveness import (
    RESTART_GRACE_S,
    Liveness,
    LivenessVerdict,
    described,
    heartbeat_period_s,
    status_due,
)

NOW = timestamp(1_700_000_000)
LATER = timestamp(1_700_000_060)
WHOLE = NodeDescription(
    hostname="a",
    resources=Resources(memory_bytes=1 << 30),
    engine=EngineDescription(engine_version="24.0.7", labels={"disk": "ssd"}),
)


def test_a_node_is_suspect_after_three_missed_heartbeats() -> None:
    liveness = Liveness(jitter_s=0.5)
    liveness.heard("a", now_s=100.0, period_s=1.0)
    assert liveness.verdicts(103.4) == {"a": LivenessVerdict.ALIVE}
    assert liveness.verdicts(103.5) == {"a": LivenessVerdict.SUSPECT}
    liveness.heard("a", now_s=103.6, period_s=1.0)
    assert liveness.verdicts(106.0) == {"a": LivenessVerdict.ALIVE}
    liveness.forget("a")
    assert not liveness.verdicts(1000.0)


def test_a_new_leader_that_has_heard_only_one_of_its_nodes_may_be_behind() -> None:
    liveness = Liveness()
    for node_id in ("first", "second"):
        liveness.expect(node_id, 0.0, 1.0)
    liveness.heard("first", 1.0, 1.0)
    assert liveness.verdict("first", 5.0) is LivenessVerdict.UNDECIDED


def test_a_message_right_after_a_late_one_does_not_show_that_the_leader_keeps_up() -> None:
    liveness = Liveness()
    for node_id, now_s in (("waiting", 0.0), ("late", 0.0), ("late", 8.0), ("late", 8.0)):
        liveness.heard(node_id, now_s, 1.0)
    assert liveness.verdict("waiting", 8.0) is LivenessVerdict.UNDECIDED


def test_the_last_node_is_suspect_as_soon_as_an_only_node() -> None:
    liveness = Liveness()
    liveness.expect("lost", 0.0, 1.0)
    liveness.give_up("lost")
    liveness.heard("last", 100.0, 1.0)
    assert liveness.verdict("last", 103.5) is LivenessVerdict.SUSPECT


def test_a_pause_of_the_leader_does_not_count_as_silence() -> None:
    liveness = Liveness(jitter_s=0.5)
    liveness.heard("a", now_s=0.0, period_s=1.0)
    liveness.postpone(10.0, now_s=11.0, period_s=1.0)
    times_s = (13.4, 13.5, 14.5, 24.9, 25.0)
    verdicts = [
        LivenessVerdict.ALIVE,
        LivenessVerdict.UNDECIDED,
        LivenessVerdict.SUSPECT,
        LivenessVerdict.SUSPECT,
        LivenessVerdict.LOST,
    ]
    assert [liveness.verdict("a", at_s) for at_s in times_s] == verdicts


def test_the_time_for_which_a_node_waits_for_the_leader_does_not_count_as_silence() -> None:
    liveness = Liveness(jitter_s=0.5)
    liveness.heard("a", now_s=0.0, period_s=1.0)
    liveness.called("a")
    assert liveness.verdict("a", 5.0) is LivenessVerdict.ALIVE
    liveness.replied("a", 5.0)
    assert [liveness.verdict("a", at_s) for at_s in (8.4, 8.5)] == [LivenessVerdict.ALIVE, LivenessVerdict.SUSPECT]


@pytest.mark.parametrize(("nodes", "period_s"), [(1, 1.0), (200, 1.0), (400, 2.0), (1000, 5.0)])
def test_the_period_grows_with_the_cluster(nodes: int, period_s: float) -> None:
    assert heartbeat_period_s(1.0, nodes) == period_s


@pytest.mark.parametrize(
    ("state", "verdict", "present", "written"),
    [
        (NodeState.READY, LivenessVerdict.LOST, False, NodeState.DOWN),
        (NodeState.UNKNOWN, LivenessVerdict.LOST, False, NodeState.DOWN),
        (NodeState.DOWN, LivenessVerdict.LOST, False, None),
        (NodeState.DOWN, LivenessVerdict.ALIVE, True, NodeState.READY),
        (NodeState.UNKNOWN, LivenessVerdict.ALIVE, True, NodeState.READY),
        (NodeState.READY, LivenessVerdict.ALIVE, True, None),
        (NodeState.READY, LivenessVerdict.ALIVE, False, None),
        (NodeState.READY, LivenessVerdict.SUSPECT, True, NodeState.DISCONNECTED),
        (NodeState.READY, LivenessVerdict.EXITED, False, NodeState.DISCONNECTED),
        (NodeState.DOWN, LivenessVerdict.SUSPECT, True, None),
        (NodeState.READY, LivenessVerdict.UNDECIDED, True, None),
        (NodeState.DISCONNECTED, LivenessVerdict.UNDECIDED, True, None),
    ],
)
def test_the_state_of_a_node_follows_its_heartbeats(
    state: NodeState, verdict: LivenessVerdict, present: bool, written: NodeState | None
) -> None:
    due = status_due(Node(id="a", status=NodeStatus(state=state)), NOW, verdict, present=present)
    assert (due and due.state) == written
    assert due is None or (due.since, due.is_suspect) == (NOW, verdict is LivenessVerdict.SUSPECT)


def test_a_node_that_closed_its_connection_is_waited_for() -> None:
    liveness = Liveness(jitter_s=0.5)
    liveness.heard("a", 0.0, 1.0)
    liveness.hung_up("a", 1.0)
    assert liveness.verdict("a", 1.0 + RESTART_GRACE_S - 0.1) is LivenessVerdict.EXITED
    assert liveness.verdict("a", 1.0 + RESTART_GRACE_S) is LivenessVerdict.LOST
    liveness.heard("a", 5.0, 1.0)
    assert liveness.verdict("a", 5.0) is LivenessVerdict.ALIVE


def test_a_long_heartbeat_period_gives_a_daemon_that_has_exited_as_much_time_as_a_silent_one() -> None:
    liveness = Liveness(jitter_s=0.5)
    liveness.heard("a", 0.0, 40.0)
    liveness.hung_up("a", 1.0)
    assert liveness.verdict("a", 121.0) is LivenessVerdict.EXITED
    assert liveness.verdict("a", 121.5) is LivenessVerdict.LOST


def test_a_connection_that_ends_after_a_silence_is_no_sign_of_a_restart() -> None:
    liveness = Liveness(jitter_s=0.5)
    liveness.heard("a", 0.0, 1.0)
    liveness.hung_up("a", 3.0)
    assert liveness.verdict("a", 3.5) is LivenessVerdict.SUSPECT


def test_a_node_is_down_while_its_engine_counts_as_lost() -> None:
    node = Node(id="a", description=WHOLE, status=NodeStatus(state=NodeState.READY, addr="192.0.2.1", since=NOW))
    away = replace(WHOLE, engine_error="cannot connect")
    node = described(node, away, LATER)
    assert node.status == NodeStatus(state=NodeState.READY, addr="192.0.2.1", since=NOW)
    node = described(node, replace(away, engine_lost=True), LATER)
    lost = NodeStatus(
        state=NodeState.DOWN, message="cannot connect", addr="192.0.2.1", since=LATER, engineless=True
    )
    assert node.status == lost
    assert status_due(node, LATER, LivenessVerdict.ALIVE, present=True) is None
    # The node's daemon was restarted, and counts from the start.
    assert described(node, away, LATER).status == lost
    assert described(node, WHOLE, LATER).status == NodeStatus(state=NodeState.READY, addr="192.0.2.1", since=LATER)


def test_a_node_without_engine_that_falls_silent_too_is_marked_as_away() -> None:
    node = Node(id="a", status=NodeStatus(state=NodeState.DOWN, since=NOW, engineless=True))
    assert not node.status.is_away
    due = status_due(node, LATER, LivenessVerdict.LOST, present=False)
    assert due is not None
    assert (due.is_away, due.since) == (True, NOW)


def test_a_node_keeps_its_known_resources_while_its_engine_does_not_answer_yet() -> None:
    node = Node(id="a", description=WHOLE, status=NodeStatus(state=NodeState.READY))
    first = NodeDescription(hostname="b", engine_error="the engine has not answered yet")
    assert described(node, first, NOW).description == replace(
        WHOLE, hostname="b", engine_error="the engine has not answered yet"
    )
    own = described(node, with_format(first, 10), NOW).description
    assert reported_format(own) == 10, "what the agent says of itself is new"
    smaller = replace(WHOLE, resources=Resources(memory_bytes=1), engine_error="cannot connect")
    assert described(node, smaller, NOW).description == smaller
    assert described(Node(id="new"), first, NOW).description == first


def test_a_node_without_a_session_is_there_until_it_is_suspect_or_lost() -> None:
    """Its host goes on sending clients to tasks, so it is asked before one of them stops."""
    liveness = Liveness(jitter_s=0.5)
    liveness.expect("an earlier leader's", now_s=100.0, period_s=1.0)
    liveness.heard("a", now_s=100.0, period_s=1.0)
    liveness.heard("b", now_s=100.0, period_s=1.0)
    liveness.hung_up("b", now_s=101.0)
    liveness.heard("c", now_s=103.0, period_s=1.0)
    assert set(liveness.live_node_ids(103.0)) == {"an earlier leader's", "a", "b", "c"}
    assert set(liveness.live_node_ids(103.5)) == {"b", "c"}, "a suspect node would hold up each task of an update"
    assert "b" not in set(liveness.live_node_ids(101.0 + RESTART_GRACE_S))
