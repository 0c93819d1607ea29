"""Derives the state of each node from its heartbeats, and from probes of its host. The caller passes the time.

A node that misses ``GRACE`` heartbeats is given up at once only with evidence that its host is lost. A probe is a
TCP connection to the host, which its kernel accepts or refuses however slow its processes are:

    the host has stopped answering probes         down at once
    it answers none: a firewall or NAT            down after ``RESTART_GRACE_S``
    it answers                                    down after ``SLOW_GRACE_S``
    the daemon has exited                         down after ``RESTART_GRACE_S``

A leader that is behind suspects no node, and waits twice as long for one whose host answers no probes.

The period grows with the number of nodes, so that the leader answers a bounded number of heartbeats per second,
whatever the size of the cluster.
"""

import math
from collections import deque
from collections.abc import Iterator
from datetime import datetime
from enum import Enum, auto

import msgspec
from msgspec.structs import replace

from pyswarm.common.compatibility.node_formats import PLUGIN_TYPE
from pyswarm.common.security.credentials import as_reported
from pyswarm.common.types import Node, NodeAvailability, NodeDescription, NodeState, NodeStatus
from pyswarm.common.types.node import SUSPECT_MESSAGE

GRACE = 3
#: Time for the delays of a loaded host, on top of the periods.
JITTER_S = 0.5
MAX_HEARTBEATS_PER_S = 200
#: How long the leader waits for a node whose agent closed its connection, or about whose host it knows nothing.
#: Its daemon most likely restarts: its tasks still run, and need not be moved.
RESTART_GRACE_S = 15.0
#: How long it waits for a silent node whose host answers. A host that is frozen for good may answer too.
SLOW_GRACE_S = 30.0
#: How long a host that was just admitted may take to report for the first time.
ADMISSION_GRACE_S = 60.0
#: A host on the same network answers within milliseconds; one lost packet is repeated after a second.
PROBE_LIMIT_S = 1.5
#: The time between the starts of two probes of a silent node's host.
PROBE_INTERVAL_S = 1.0
#: After how many periods a worker that is heard is probed again, as its firewall may have changed. A firewall may
#: log what it drops, so a host that does not answer is probed less and less often.
REPROBE_PERIODS, MAX_REPROBE_PERIODS = 10, 300
#: From this many last heartbeats the leader tells whether it is behind.
RECENT_HEARTBEATS = 8
SILENT_MESSAGE = "heartbeat failure"
LEFT_MESSAGE = "left the swarm"
HUNG_UP_MESSAGE = "the node's daemon closed its connection; waiting for it to return"


def heartbeat_period_s(configured_s: float, nodes: int) -> float:
    """Returns the seconds between two heartbeats of an agent."""
    return max(configured_s, nodes / MAX_HEARTBEATS_PER_S)


def is_down_on_purpose(node: Node, *, has_data: bool) -> bool:
    """Whether the node is down after it was drained or has left, and no slot waits for its data."""
    is_planned = node.spec.availability is NodeAvailability.DRAIN or node.status.message == LEFT_MESSAGE
    return node.status.state is NodeState.DOWN and is_planned and not has_data


class LivenessVerdict(Enum):
    """What the leader concludes about a node."""

    #: It is not overdue.
    ALIVE = auto()
    #: It is overdue, but the leader is behind, and may just not have got to its heartbeats.
    UNDECIDED = auto()
    #: It is overdue, and still has time.
    SUSPECT = auto()
    #: Its daemon has exited, and still has time.
    EXITED = auto()
    #: Its time has run out.
    LOST = auto()


class _Peer(msgspec.Struct):
    """What the leader knows about one node."""

    #: When it was last heard, or the wait for it began.
    heard_s: float
    period_s: float
    #: The least time that it gets without evidence.
    grace_s: float
    #: Where a worker is probed; empty if nowhere.
    host: str = ""
    #: Whether this leader has not heard it yet.
    is_expected: bool = False
    #: How many of its calls wait for the leader. It sends no heartbeats meanwhile.
    calls: int = 0
    #: When it is lost whatever probes say: its daemon has exited, or it was given up.
    until_s: float | None = None
    #: When the last probe began; whether it is under way.
    probed_s: float = -math.inf
    is_probed: bool = False
    #: When its host last answered while the node was silent.
    answered_s: float = -math.inf
    #: Whether its host answers probes while it is up.
    is_testable: bool = False
    #: Whether the last probe failed, and the node was not heard since.
    is_unanswered: bool = False
    #: Whether it is a manager whose port is closed. A manager ends with its daemon, and had no session to close.
    is_restarting: bool = False
    reprobe_periods: int = 1


class _Backlog:
    """Tells whether the leader itself is behind: it was paused, most heartbeats come late, or those of all nodes
    have stopped, which include its own host's."""

    def __init__(self) -> None:
        #: The sender of each of the last heartbeats, and whether it came late.
        self._recent: deque[tuple[str, bool]] = deque(maxlen=RECENT_HEARTBEATS)
        self._keeps_up_until_s = self._paused_until_s = -math.inf

    def heard(self, node_id: str, next_by_s: float, *, is_late: bool) -> None:
        self._recent.append((node_id, is_late))
        if 2 * sum(late for _, late in self._recent) > len(self._recent):
            self._keeps_up_until_s = -math.inf
        elif all(sender == node_id for sender, _ in self._recent):
            self._keeps_up_until_s = math.inf  # the silence of the only node says nothing about the leader
        else:
            self._keeps_up_until_s = min(self._keeps_up_until_s, next_by_s) if is_late else next_by_s

    def paused(self, until_s: float) -> None:
        self._paused_until_s = until_s

    def is_behind(self, now_s: float) -> bool:
        return not self._paused_until_s <= now_s <= self._keeps_up_until_s


class Liveness:
    """Holds what was heard of each node and its host, and says what follows from it."""

    def __init__(self, jitter_s: float = JITTER_S, restart_grace_s: float = RESTART_GRACE_S) -> None:
        self._jitter_s = jitter_s
        self._restart_grace_s = restart_grace_s
        self._peers: dict[str, _Peer] = {}
        self._backlog = _Backlog()

    def limit_s(self, period_s: float) -> float:
        """How long a node may be silent before it is overdue."""
        return GRACE * period_s + self._jitter_s

    # --- what happens ---

    def expect(self, node_id: str, now_s: float, period_s: float, grace_s: float = 0.0, host: str = "") -> None:
        """Waits for a node that has not sent anything to this leader yet: it was there under an earlier one, or
        was just admitted."""
        self._peers[node_id] = _Peer(now_s, period_s, max(grace_s, self._restart_grace_s), host, is_expected=True)

    def heard(self, node_id: str, now_s: float, period_s: float) -> None:
        """Notes a heartbeat or another message of the node."""
        peer = self._peers.setdefault(node_id, _Peer(now_s, period_s, self._restart_grace_s))
        self._backlog.heard(node_id, now_s + period_s + self._jitter_s, is_late=not self._is_fresh(peer, now_s))
        peer.is_testable = peer.is_testable and not peer.is_unanswered
        peer.heard_s, peer.period_s, peer.grace_s = now_s, period_s, self._restart_grace_s
        peer.is_expected = peer.is_unanswered = peer.is_restarting = False
        peer.until_s = None

    def opened(self, node_id: str, host: str) -> None:
        """Notes a new session, and has ``host`` probed at once. The former session may have closed meanwhile."""
        if (peer := self._peers.get(node_id)) is not None:
            peer.until_s, peer.is_testable = None, peer.is_testable and host == peer.host
            peer.host, peer.probed_s, peer.reprobe_periods = host, -math.inf, 1

    def called(self, node_id: str) -> None:
        """Notes that the node waits for a reply that may take long, until ``replied``."""
        if (peer := self._peers.get(node_id)) is not None:
            peer.calls += 1

    def replied(self, node_id: str, now_s: float) -> None:
        """Counts the node's silence from now."""
        if (peer := self._peers.get(node_id)) is not None and peer.calls:
            peer.calls, peer.heard_s = peer.calls - 1, now_s

    def hung_up(self, node_id: str, now_s: float) -> None:
        """Notes that a node's connection closed, as an operating system does for a process that has ended.

        This counts only while its last heartbeat is fresh: the connection of a host that is lost or slow ends,
        too, once the sending side gives up.
        """
        if (peer := self._peers.get(node_id)) is not None and self._is_fresh(peer, now_s):
            peer.until_s = now_s + peer.grace_s

    def give_up(self, node_id: str) -> None:
        """Counts the node as lost until it is heard again."""
        self._peers[node_id].until_s = -math.inf

    def forget(self, node_id: str) -> None:
        """Stops expecting heartbeats of the node."""
        self._peers.pop(node_id, None)

    def postpone(self, by_s: float, now_s: float, period_s: float) -> None:
        """Gives all nodes ``by_s`` seconds more, because this process did not run and could not receive
        heartbeats."""
        self._backlog.paused(now_s + self.limit_s(period_s))
        for peer in self._peers.values():
            peer.heard_s = min(peer.heard_s + by_s, now_s)
            peer.answered_s = min(peer.answered_s + by_s, now_s)
            if peer.until_s is not None:
                peer.until_s += by_s

    # --- probes ---

    def host(self, node_id: str) -> str:
        """Where the node is probed unless it is a manager; empty if nowhere."""
        return self._peers[node_id].host

    def begin_probe(self, node_id: str, now_s: float, *, is_manager: bool) -> float | None:
        """If the node's host is to be probed now, returns for how long. Call ``end_probe`` with the result."""
        peer = self._peers[node_id]
        if peer.is_probed or peer.until_s is not None or now_s < self._probe_at_s(peer, is_manager=is_manager):
            return None
        peer.probed_s, peer.is_probed = now_s, True
        return self._probe_limit_s(peer)

    def end_probe(self, node_id: str, now_s: float, *, is_manager: bool, answered: bool, refused: bool) -> None:
        """Notes whether the host has answered, and whether it did so by refusing the connection."""
        peer = self._peers.get(node_id)
        if peer is None:
            return
        peer.is_probed, peer.is_unanswered = False, not answered
        peer.reprobe_periods = 1 if answered else min(2 * peer.reprobe_periods, MAX_REPROBE_PERIODS)
        # Every node must be able to connect to a manager.
        peer.is_testable = peer.is_testable or answered or is_manager
        if answered and peer.probed_s >= self._doubted_s(peer):
            peer.answered_s = now_s
        peer.is_restarting = is_manager and refused and peer.is_expected

    def _probe_limit_s(self, peer: _Peer) -> float:
        return min(PROBE_LIMIT_S, (GRACE - 1) * peer.period_s)

    def _doubted_s(self, peer: _Peer) -> float:
        """When a probe has to begin so that its result is there before the node is overdue."""
        return self._overdue_s(peer) - self._probe_limit_s(peer) - self._jitter_s / 2

    def _probe_at_s(self, peer: _Peer, *, is_manager: bool) -> float:
        doubted_s = self._doubted_s(peer)
        if peer.probed_s >= doubted_s:
            return peer.probed_s + PROBE_INTERVAL_S
        if is_manager or peer.is_expected:
            return doubted_s
        periods = REPROBE_PERIODS if peer.is_testable else peer.reprobe_periods
        return min(doubted_s, peer.probed_s + periods * peer.period_s)

    # --- what follows ---

    def knows(self, node_id: str) -> bool:
        """Whether the node was heard or is expected."""
        return node_id in self._peers

    def verdict(self, node_id: str, now_s: float) -> LivenessVerdict:
        """What the node's silence means by now."""
        peer = self._peers.get(node_id)
        if peer is None:
            return LivenessVerdict.UNDECIDED
        if peer.until_s is not None:
            return LivenessVerdict.EXITED if now_s < peer.until_s else LivenessVerdict.LOST
        if peer.calls or now_s < self._overdue_s(peer):
            return LivenessVerdict.ALIVE
        if now_s >= self._deadline_s(peer, now_s):
            return LivenessVerdict.LOST
        if peer.is_restarting:
            return LivenessVerdict.EXITED
        return LivenessVerdict.UNDECIDED if self._backlog.is_behind(now_s) else LivenessVerdict.SUSPECT

    def verdicts(self, now_s: float) -> dict[str, LivenessVerdict]:
        """The verdict on each node that was heard or is expected."""
        return {node_id: self.verdict(node_id, now_s) for node_id in self._peers}

    def there(self, now_s: float) -> Iterator[str]:
        """Returns the nodes that are waited for before a task stops, also those without a session: their hosts go
        on as before and may send clients to tasks."""
        return (
            each
            for each in self._peers
            if self.verdict(each, now_s) not in (LivenessVerdict.SUSPECT, LivenessVerdict.LOST)
        )

    def next_in(self, now_s: float) -> float:
        """Returns the seconds until a verdict changes or a silent node is to be probed, unless it is heard."""
        times = (
            at_s
            for peer in self._peers.values()
            for at_s in (
                self._probe_at_s(peer, is_manager=True),
                self._overdue_s(peer),
                self._deadline_s(peer, now_s) if peer.until_s is None else peer.until_s,
            )
        )
        return min((at_s - now_s for at_s in times if at_s > now_s), default=math.inf)

    def _is_fresh(self, peer: _Peer, now_s: float) -> bool:
        return now_s <= peer.heard_s + peer.period_s + self._jitter_s

    def _overdue_s(self, peer: _Peer) -> float:
        return peer.heard_s + self.limit_s(peer.period_s)

    def _deadline_s(self, peer: _Peer, now_s: float) -> float:
        limit_s = self.limit_s(peer.period_s)
        grace_s = max(limit_s, peer.grace_s)
        if peer.answered_s > peer.heard_s and not peer.is_restarting:
            grace_s = max(grace_s, SLOW_GRACE_S)
        elif self._backlog.is_behind(now_s):
            grace_s = max(grace_s, 2 * self._restart_grace_s)
        latest_s = peer.heard_s + grace_s
        if peer.is_testable and peer.is_unanswered:
            return min(latest_s, max(peer.heard_s, peer.answered_s) + limit_s)
        return latest_s


def described(node: Node, given: NodeDescription, at: datetime, *, is_locked: bool = False) -> Node:
    """Returns the node with the description that its agent just sent. ``is_locked``: the manager there is."""
    known, given = node.description, as_reported(given, node.description, is_locked=is_locked)
    if given.engine_error and not given.engine.engine_version and known.engine.engine_version:
        # An agent that started while its engine is away cannot tell what resources the host has. That is no reason
        # to move its tasks. What it says about itself is news all the same.
        own = [plugin for plugin in given.engine.plugins if plugin.type == PLUGIN_TYPE]
        others = [plugin for plugin in known.engine.plugins if plugin.type != PLUGIN_TYPE]
        engine = replace(known.engine, plugins=(*others, *own))
        given = replace(given, platform=known.platform, resources=known.resources, engine=engine)
    return replace(node, description=given, status=status_heard(node.status, given, at))


def status_heard(known: NodeStatus, about: NodeDescription, at: datetime) -> NodeStatus:
    """Returns the status of a node whose agent reports: ready, but down while its engine is lost.

    Its agent measures how long the engine is away, so that it does not depend on who leads. A node that was down
    has no tasks to lose, and is ready only once its engine answers.
    """
    if about.engine_lost or (about.engine_error and known.state is NodeState.DOWN):
        return known.turned(NodeState.DOWN, about.engine_error, at, engineless=True)
    return known.turned(NodeState.READY, "", at)


def status_due(node: Node, at: datetime, verdict: LivenessVerdict, *, present: bool) -> NodeStatus | None:
    """Returns the status to store for a node; None when the stored one is right. ``present``: it has a session."""
    known = due = node.status
    if verdict is LivenessVerdict.LOST:
        due = known.turned(NodeState.DOWN, SILENT_MESSAGE, at)
    elif verdict is LivenessVerdict.ALIVE and present:
        due = status_heard(known, node.description, at)
    elif verdict is LivenessVerdict.SUSPECT and known.state is NodeState.READY:
        due = known.turned(NodeState.DISCONNECTED, SUSPECT_MESSAGE, at)
    elif verdict is LivenessVerdict.EXITED and known.state is NodeState.READY:
        due = known.turned(NodeState.DISCONNECTED, HUNG_UP_MESSAGE, at)
    return due if (due.state, due.engineless) != (known.state, known.engineless) else None
