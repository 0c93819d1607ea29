"""Derives the state of each node from its heartbeats, and from probes of its host. The caller passes the time.

A probe is a TCP connection to the host, which its kernel accepts or refuses however slow its processes are. A node
is *overdue* once it has missed ``GRACE`` heartbeats. The times below are the usual ones. For example, a node that
has just joined gets more time, and ``silence.py`` gives up the primary of a DRBD-replicated volume sooner if its
standby has lost it too.

- An overdue node whose host used to answer probes, and has stopped, is down once the last answer is ``GRACE``
  heartbeat periods old too. So a host that fails suddenly is down as soon as it is overdue.
- A worker whose host never answers probes, because of a firewall or NAT, is down after ``RESTART_GRACE_S`` of
  silence.
- A node whose host still answers is down after ``SLOW_GRACE_S`` of silence.
- A node whose daemon has exited is down after ``RESTART_GRACE_S``, or after ``GRACE`` longer heartbeat periods.
- An overdue node that is not down yet, and whose daemon is not known to have exited, is *suspect*, and users see
  it as disconnected.
- A leader that is itself behind with heartbeats suspects no node, and waits twice as long for a worker whose host
  never answers probes.
- The heartbeat period grows with the number of nodes, so that the leader answers at most ``MAX_HEARTBEATS_PER_S``.
"""

import math
from collections import deque
from collections.abc import Iterator
from datetime import datetime
from enum import Enum, auto

import msgspec
from msgspec.structs import replace

from pyswarm.common.causes import Caused, NodeCause
from pyswarm.common.compatibility.node_formats import PLUGIN_TYPE
from pyswarm.common.security.credentials import as_reported
from pyswarm.common.types import Node, NodeAvailability, NodeDescription, NodeRole, NodeState, NodeStatus

GRACE = 3
#: Extra time on top of the heartbeat periods, for the delays of a loaded host.
JITTER_S = 0.5
MAX_HEARTBEATS_PER_S = 200
#: How long the leader waits for a node whose agent closed its connection, or about whose host it knows nothing.
#: Its daemon most likely restarts: its tasks still run, and need not be moved.
RESTART_GRACE_S = 15.0
#: How long the leader waits for a silent node whose host answers probes. The wait is limited, because a host that
#: is frozen for good may answer too.
SLOW_GRACE_S = 30.0
#: How long a host that was just admitted may take to report for the first time.
ADMISSION_GRACE_S = 60.0
#: The timeout of a probe. A host on the same network answers within milliseconds, and a lost packet is sent again
#: after a second.
PROBE_LIMIT_S = 1.5
#: The time between the starts of two probes of a silent node's host.
PROBE_INTERVAL_S = 1.0
#: After how many heartbeat periods a healthy worker is probed again, because its firewall may have changed. A
#: firewall may log what it drops, so a host that does not answer is probed less and less often, down to the second
#: number.
REPROBE_PERIODS, MAX_REPROBE_PERIODS = 10, 300
#: The number of recent heartbeats from which the leader tells whether it is behind.
RECENT_HEARTBEATS = 8
SUSPECT_MESSAGE = Caused("no heartbeats; waiting, as its host may only be slow", NodeCause.SUSPECT)
SILENT_MESSAGE = Caused("heartbeat failure", NodeCause.SILENT)
LEFT_MESSAGE = Caused("left the swarm", NodeCause.LEFT)
HUNG_UP_MESSAGE = "the node's daemon closed its connection; waiting for it to return"


def heartbeat_period_s(configured_s: float, nodes: int) -> float:
    """Returns the seconds between two heartbeats of an agent: ``configured_s``, or more if that many ``nodes``
    would together send more than ``MAX_HEARTBEATS_PER_S``.
    """
    return max(configured_s, nodes / MAX_HEARTBEATS_PER_S)


def is_down_on_purpose(node: Node, *, has_data: bool) -> bool:
    """Returns whether the node is a worker that is down after it was drained or has left. Returns False with
    ``has_data``, which says that a task still needs a volume on that node.
    """
    is_planned = node.spec.availability is NodeAvailability.DRAIN or node.status.cause is NodeCause.LEFT
    is_worker = node.spec.role is NodeRole.WORKER
    return node.status.state is NodeState.DOWN and is_worker and is_planned and not has_data


class LivenessVerdict(Enum):
    """The leader's conclusion about whether a node is alive, from its heartbeats and from TCP probes to its
    host.
    """

    #: The node's heartbeats are not overdue.
    ALIVE = auto()
    #: The node is not known yet, or it is overdue while the leader is behind and may not have read its heartbeats.
    UNDECIDED = auto()
    #: The node's heartbeats are overdue, but its grace period has not ended.
    SUSPECT = auto()
    #: The node's daemon has exited, but its grace period has not ended.
    EXITED = auto()
    #: The node's grace period has ended, so it counts as down.
    LOST = auto()


class _Peer(msgspec.Struct):
    """The leader's record of one node's heartbeats, and of the TCP probes to its host."""

    #: When the node was last heard, or when the wait for it began.
    heard_s: float
    period_s: float
    #: The least time for which the node may be silent, without evidence that its host is lost.
    grace_s: float
    #: The address at which a worker is probed; empty if it cannot be probed.
    host: str = ""
    #: Whether this leader has not heard from the node yet.
    is_expected: bool = False
    #: Whether the node's last heartbeat came late.
    was_late: bool = False
    #: How many of the node's calls wait for the leader's reply. The node sends no heartbeats meanwhile.
    calls: int = 0
    #: When the node counts as lost regardless of probes. It is set once the daemon has exited, or the node was
    #: given up.
    until_s: float | None = None
    #: When the last probe began, and whether that probe is still under way.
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
    """Tells whether the leader itself is behind with reading heartbeats, so that a node's silence may be the
    leader's fault.

    The leader is behind for a while after its process was paused, while most heartbeats come late, and while the
    heartbeats of several nodes have all stopped, including those of its own host.
    """

    def __init__(self) -> None:
        #: For each of the last heartbeats, whether it came late.
        self._recent: deque[bool] = deque(maxlen=RECENT_HEARTBEATS)
        self._keeps_up_until_s = self._paused_until_s = -math.inf

    def heard(self, next_by_s: float, *, is_late: bool, is_only_node: bool) -> None:
        self._recent.append(is_late)
        if 2 * sum(self._recent) > len(self._recent):
            self._keeps_up_until_s = -math.inf
        elif is_only_node:
            self._keeps_up_until_s = math.inf  # the silence of the only node says nothing about the leader
        else:
            self._keeps_up_until_s = min(self._keeps_up_until_s, next_by_s) if is_late else next_by_s

    def paused(self, until_s: float) -> None:
        self._paused_until_s = until_s

    def is_behind(self, now_s: float) -> bool:
        return not self._paused_until_s <= now_s <= self._keeps_up_until_s


class Liveness:
    """Records each node's heartbeats and the probes to its host, and decides for example whether the node is
    alive, is suspect or is lost.
    """

    def __init__(self, jitter_s: float = JITTER_S, restart_grace_s: float = RESTART_GRACE_S) -> None:
        self._jitter_s = jitter_s
        self._restart_grace_s = restart_grace_s
        self._peers: dict[str, _Peer] = {}
        self._backlog = _Backlog()

    def limit_s(self, period_s: float) -> float:
        """Returns for how many seconds a node with the heartbeat period ``period_s`` may be silent before its
        heartbeats count as overdue: ``GRACE`` periods, plus a margin for delays.
        """
        return GRACE * period_s + self._jitter_s

    # --- what happens ---

    def expect(self, node_id: str, now_s: float, period_s: float, grace_s: float = 0.0, host: str = "") -> None:
        """Starts waiting for the heartbeats of a node, and forgets what was heard from the node before.

        Usually the node was known to an earlier leader, or has just joined. ``grace_s`` can lengthen the wait, and
        ``host`` is the address at which to test by a TCP connection whether the node's host is up.
        """
        self._peers[node_id] = _Peer(now_s, period_s, max(grace_s, self._restart_grace_s), host, is_expected=True)

    def heard(self, node_id: str, now_s: float, period_s: float) -> None:
        """Notes a heartbeat or another message of the node."""
        peer = self._peers.setdefault(node_id, _Peer(now_s, period_s, self._restart_grace_s))
        # A message right after a late one has probably waited for the leader too, so it is no sign of recovery.
        if not peer.was_late or now_s - peer.heard_s >= period_s / 2:
            next_by_s, peer.was_late = now_s + period_s + self._jitter_s, not self._is_fresh(peer, now_s)
            self._backlog.heard(next_by_s, is_late=peer.was_late, is_only_node=self._is_only_node(peer))
        peer.is_testable = peer.is_testable and not peer.is_unanswered
        peer.heard_s, peer.period_s, peer.grace_s = now_s, period_s, self._restart_grace_s
        peer.is_expected = peer.is_unanswered = peer.is_restarting = False
        peer.until_s = None

    def opened(self, node_id: str, host: str) -> None:
        """Notes that the node has opened a session. ``host`` becomes the address at which a TCP connection tests
        whether a worker's host is up, and such a test is due at once.

        It also cancels the deadline that the closing of the node's former session may have set.
        """
        if (peer := self._peers.get(node_id)) is not None:
            peer.until_s, peer.is_testable = None, peer.is_testable and host == peer.host
            peer.host, peer.probed_s, peer.reprobe_periods = host, -math.inf, 1

    def called(self, node_id: str) -> None:
        """Notes that the node has made a call whose reply may take long. Until ``replied`` is called, missing
        heartbeats do not make the node overdue.
        """
        if (peer := self._peers.get(node_id)) is not None:
            peer.calls += 1

    def replied(self, node_id: str, now_s: float) -> None:
        """Notes that a call announced with ``called`` was answered, and counts the node's silence from now."""
        if (peer := self._peers.get(node_id)) is not None and peer.calls:
            peer.calls, peer.heard_s = peer.calls - 1, now_s

    def hung_up(self, node_id: str, now_s: float) -> None:
        """Notes that the node's connection was closed, which suggests that its daemon has exited, and starts the
        grace period after which the node counts as lost.

        This counts only while the node's next heartbeat is not late yet, because the connection of a lost or slow
        host also ends once the sending side gives up.
        """
        if (peer := self._peers.get(node_id)) is not None and self._is_fresh(peer, now_s):
            peer.until_s = now_s + max(peer.grace_s, self.limit_s(peer.period_s))

    def give_up(self, node_id: str) -> None:
        """Counts the node as lost until it is heard again."""
        self._peers[node_id].until_s = -math.inf

    def forget(self, node_id: str) -> None:
        """Stops expecting heartbeats of the node."""
        self._peers.pop(node_id, None)

    def postpone(self, by_s: float, now_s: float, period_s: float) -> None:
        """Moves the heartbeat deadlines of all nodes up to ``by_s`` seconds later, because this process did not
        run for that long and could not receive heartbeats.
        """
        self._backlog.paused(now_s + self.limit_s(period_s))
        for peer in self._peers.values():
            peer.heard_s = min(peer.heard_s + by_s, now_s)
            peer.answered_s = min(peer.answered_s + by_s, now_s)
            if peer.until_s is not None:
                peer.until_s += by_s

    # --- probes ---

    def host(self, node_id: str) -> str:
        """Returns the address at which a TCP connection tests whether a worker's host is up, or an empty string if
        there is none. Managers are tested at their own manager address instead.
        """
        return self._peers[node_id].host

    def begin_probe(self, node_id: str, now_s: float, *, is_manager: bool) -> float | None:
        """Marks a probe to the node's host as begun and returns its timeout in seconds, or returns None if no
        probe is due.

        Call ``end_probe`` with the result of the probe.
        """
        peer = self._peers[node_id]
        if peer.is_probed or peer.until_s is not None or now_s < self._probe_at_s(peer, is_manager=is_manager):
            return None
        peer.probed_s, peer.is_probed = now_s, True
        return self._probe_limit_s(peer)

    def end_probe(self, node_id: str, now_s: float, *, is_manager: bool, answered: bool, refused: bool) -> None:
        """Records the result of a probe to the node's host: whether the host answered, and whether it did so by
        refusing the connection.
        """
        peer = self._peers.get(node_id)
        if peer is None:
            return
        peer.is_probed, peer.is_unanswered = False, not answered
        peer.reprobe_periods = 1 if answered else min(2 * peer.reprobe_periods, MAX_REPROBE_PERIODS)
        # Every node must be able to connect to a manager.
        peer.is_testable = peer.is_testable or answered or is_manager
        if answered and peer.probed_s >= self._first_probe_at_s(peer):
            peer.answered_s = now_s
        peer.is_restarting = is_manager and refused and peer.is_expected

    def _probe_limit_s(self, peer: _Peer) -> float:
        return min(PROBE_LIMIT_S, (GRACE - 1) * peer.period_s)

    def _first_probe_at_s(self, peer: _Peer) -> float:
        """Returns when a probe to a silent node's host must begin, so that its result arrives before the node's
        heartbeats count as overdue.
        """
        return self._overdue_s(peer) - self._probe_limit_s(peer) - self._jitter_s / 2

    def _probe_at_s(self, peer: _Peer, *, is_manager: bool) -> float:
        """Returns the time at which the next probe to the node's host is due."""
        first_probe_at_s = self._first_probe_at_s(peer)
        if peer.probed_s >= first_probe_at_s:
            return peer.probed_s + PROBE_INTERVAL_S
        if is_manager or peer.is_expected:
            return first_probe_at_s
        periods = REPROBE_PERIODS if peer.is_testable else peer.reprobe_periods
        return min(first_probe_at_s, peer.probed_s + periods * peer.period_s)

    # --- what follows ---

    def knows(self, node_id: str) -> bool:
        """Returns whether the node's heartbeats are being tracked: the node was heard from or is expected to
        report, and was not forgotten since.
        """
        return node_id in self._peers

    def verdict(self, node_id: str, now_s: float) -> LivenessVerdict:
        """Returns the conclusion about the node at the time ``now_s``.

        - ALIVE: its heartbeats are not overdue, or it waits for a reply of the leader.
        - SUSPECT: its heartbeats are overdue, but its grace period has not ended.
        - EXITED: its daemon seems to have exited, but its grace period has not ended.
        - LOST: it counts as down.
        - UNDECIDED: it is not tracked, or it is overdue while the leader itself is behind with reading heartbeats.
        """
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
        """Returns the conclusion, such as ALIVE or LOST, about each node whose heartbeats are tracked, by node
        ID.
        """
        return {node_id: self.verdict(node_id, now_s) for node_id in self._peers}

    def live_node_ids(self, now_s: float) -> Iterator[str]:
        """Yields the IDs of the tracked nodes that are neither suspect nor lost.

        These nodes must take a task out of load balancing before the task stops. Nodes without a session are
        included, because their hosts keep sending clients to tasks.
        """
        return (
            node_id
            for node_id in self._peers
            if self.verdict(node_id, now_s) not in (LivenessVerdict.SUSPECT, LivenessVerdict.LOST)
        )

    def next_in(self, now_s: float) -> float:
        """Returns the seconds until the nodes must be checked again if none is heard first: until a node becomes
        overdue or lost, or a test connection to a silent node's host is due. Returns infinity if no such time lies
        ahead.
        """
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

    def _is_only_node(self, peer: _Peer) -> bool:
        """Returns whether all other nodes have been given up."""
        return all(other is peer or other.until_s == -math.inf for other in self._peers.values())

    def _is_fresh(self, peer: _Peer, now_s: float) -> bool:
        """Returns whether the node's next heartbeat is not late yet."""
        return now_s <= peer.heard_s + peer.period_s + self._jitter_s

    def _overdue_s(self, peer: _Peer) -> float:
        return peer.heard_s + self.limit_s(peer.period_s)

    def _deadline_s(self, peer: _Peer, now_s: float) -> float:
        """Returns the time at which the node counts as lost if it stays silent.

        The time is later if the node's host still answers test TCP connections, and earlier if the host used to
        answer and has stopped.
        """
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
    """Returns the node with the description that its agent has just sent, and with the status that follows from
    it: ready, or down if its Docker Engine is lost.

    ``is_locked`` says that the manager on that node waits for the swarm's unlock key. If the agent has not reached
    its engine since it started, the node keeps its known platform, resources and engine details.
    """
    known, given = node.description, as_reported(given, node.description, is_locked=is_locked)
    if given.engine_error and not given.engine.engine_version and known.engine.engine_version:
        # An agent that started while its engine is unreachable cannot tell what resources the host has. That is no
        # reason to move its tasks, so the known values stay. What the agent reports about itself is still taken
        # over.
        own = [plugin for plugin in given.engine.plugins if plugin.type == PLUGIN_TYPE]
        others = [plugin for plugin in known.engine.plugins if plugin.type != PLUGIN_TYPE]
        engine = replace(known.engine, plugins=(*others, *own))
        given = replace(given, platform=known.platform, resources=known.resources, engine=engine)
    return replace(node, description=given, status=status_heard(node.status, given, at))


def status_heard(known: NodeStatus, about: NodeDescription, at: datetime) -> NodeStatus:
    """Returns the status of a node whose agent reports: ready, or down if the node's description ``about`` says
    that its Docker Engine has been unreachable for too long. ``known`` is the stored status.

    The agent measures how long the engine is unreachable, so that the result does not depend on who leads. A node
    that was down has no tasks to lose, and becomes ready only once its engine answers.
    """
    if about.engine_lost or (about.engine_error and known.state is NodeState.DOWN):
        return known.turned(NodeState.DOWN, Caused(about.engine_error, about.engine_cause), at, engineless=True)
    return known.turned(NodeState.READY, "", at)


def status_due(node: Node, at: datetime, verdict: LivenessVerdict, *, present: bool) -> NodeStatus | None:
    """Returns the status (ready, disconnected or down) to store for a node after the ``verdict`` on its
    heartbeats, or None if the stored status stays.

    ``present`` says that the node has a session, without which it does not become ready.
    """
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
