"""Lengthens the election timeout while leaders stall, so that they are not deposed again and again.

- A leader that loses its leadership, and soon finds the next leader, has *stalled*. It tells the next leader so.
  A dead leader tells nobody, so its loss lengthens nothing.
- It is no stall if the leader has handed its leadership over, or if a member's process has just ended.
- The first stall adds four seconds to the timeouts, and the second ``LONGEST_EXTENSION_S``.
- The stalls are forgotten once no leader has stalled for ``quiet_s``. A pause that the leader survives only thanks
  to the longer timeouts starts that time again.
- The leader sends its list of stalls to the followers, so that all use the same timeouts. Nothing is stored.

These rules decide only when an election begins. Raft is safe with any timeouts, also if members disagree on them.
"""

from collections.abc import Callable

from pyswarm.common.election_times import LONGEST_ELECTION_S, LONGEST_EXTENSION_S
from pyswarm.common.runtime.log import get_logger
from pyswarm.manager.consensus.raft.messages import Message, Stalls
from pyswarm.manager.consensus.raft.stock import LEADER, StockEngine

log = get_logger("raft")

#: What is added to the timeouts after no stall, after one, and after more.
_EXTENSIONS_S = (0.0, 4.0, LONGEST_EXTENSION_S)
_SEND_EVERY_S = 1.0
#: The most stalls that are remembered, which bounds the size of the message.
_MAX_STALLS = 100


class StallTracker:
    """Keeps one node's list of the leaders' recent stalls, and exchanges it with the other members."""

    def __init__(self, engine: StockEngine, send: Callable[[str, Message], None]) -> None:
        self._engine = engine
        self._send = send
        #: The terms whose leaders have stalled since the last quiet time. Any thread may read it.
        self.terms: tuple[int, ...] = ()
        self._stalled_at = float("-inf")
        self._led_term = 0
        #: The term in which this node has stalled as the leader, until the next leader knows of it.
        self._unreported: int | None = None
        self._deposed_at = self._excused_until = self._send_at = float("-inf")

    @property
    def extension_s(self) -> float:
        """The seconds that are added to the timeouts now. Any thread may read it."""
        return _EXTENSIONS_S[min(len(self.terms), len(_EXTENSIONS_S) - 1)]

    def leadership_began(self) -> None:
        """Notes the term in which this node leads."""
        self._led_term = self._engine.term

    def excuse(self, now: float) -> None:
        """Notes that this node may soon lose its leadership for another reason than a stall."""
        self._excused_until = now + 2 * self._engine.config.quorum_timeout_s + self.extension_s

    def leadership_ended(self, now: float) -> None:
        """Notes the end of this node's leadership, which counts as a stall unless it was excused."""
        if now > self._excused_until:
            self._unreported, self._deposed_at = self._led_term, now

    def tick(self, now: float, ran_at: float) -> None:
        """Forgets the stalls after a quiet time, and sends the messages that are due. ``ran_at`` is the time of
        the engine's previous tick.
        """
        engine = self._engine
        if now - self._deposed_at > LONGEST_ELECTION_S or self._unreported in self.terms:
            # A node that has found no leader for so long was cut off, which no timeout would have bridged.
            self._unreported = None
        if engine.state == LEADER:
            if self._unreported is not None:
                self._add(self._unreported, now)
            if engine.others and now - ran_at > engine.config.election_min_s:
                self._stalled_at = now
        if self.terms and now - self._stalled_at > engine.config.quiet_s:
            log.info("no leader has stalled for a while; the election timeout is short again")
            self.terms = ()
        if now >= self._send_at:
            self._send_stalls(now)

    def _send_stalls(self, now: float) -> None:
        """Sends a leader's list to its followers, or a former leader's own stall to the present leader."""
        engine = self._engine
        if engine.state == LEADER and self.terms:
            receivers, terms, age_s = [node.id for node in engine.others], self.terms, now - self._stalled_at
        elif engine.leader_id is not None and self._unreported is not None:
            receivers, terms, age_s = [engine.leader_id], (self._unreported,), 0.0
        else:
            return
        self._send_at = now + _SEND_EVERY_S
        for node_id in receivers:
            self._send(node_id, Stalls(engine.config.addr, engine.term, terms, age_s))

    def receive(self, sender: str, message: Stalls) -> None:
        """Adds a member's own stall to the leader's list, or adopts the leader's list on a follower."""
        engine, now = self._engine, self._engine.monotonic()
        if message.term != engine.term:
            return
        if engine.state == LEADER and engine.is_member(sender):
            for term in message.terms:
                self._add(term, now)
        elif sender == engine.leader_id:
            self.terms, self._stalled_at = message.terms, now - message.age_s

    def _add(self, term: int, now: float) -> None:
        if term in self.terms:
            return
        self.terms = (*self.terms, term)[-_MAX_STALLS:]
        self._stalled_at = self._send_at = now
        log.warning("a leader was deposed although it was alive", term=term, timeout_extension_s=self.extension_s)
