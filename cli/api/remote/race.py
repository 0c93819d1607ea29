"""Finds a manager that answers, by trying several at once, as "Happy Eyeballs" (RFC 8305) does with addresses."""

import queue
import threading
import time
from collections.abc import Callable, Sequence
from enum import Enum, auto
from typing import TYPE_CHECKING, TypeAlias

from pyswarm.cli.api.endpoint import KnownManager
from pyswarm.cli.api.remote.probe import ManagerList, ManagerProbe, Refused
from pyswarm.cli.api.remote.ssh import LoginFailed, SshTransport
from pyswarm.cli.api.remote.ssh_logins import LOGIN_CHECK_TIMEOUT_S

if TYPE_CHECKING:
    from pyswarm.cli.api.remote.tcp import TcpTransport

#: The first manager has this long before the others are tried too. A login over SSH mostly takes less.
_HEAD_START_S = 1.0
#: How long the search goes on for a manager with a leader, once it has found a manager without one. That has to
#: cover a login, and usually the start of an idle gateway.
_LEADERLESS_WAIT_S = 5.0

Remote: TypeAlias = "SshTransport | TcpTransport"


class AttemptOutcome(Enum):
    """The result of trying one address: whether a manager of the swarm answers there, and whether it has a
    leader.
    """

    PENDING = auto()
    READY = auto()
    LEADERLESS = auto()
    OTHER_SWARM = auto()
    NO_MANAGER = auto()
    UNREACHABLE = auto()


class Attempt:
    """Checks in a thread whether a manager of the swarm ``swarm_id`` answers at one address. The caller's first
    HTTP request, ``request``, is sent along with the check to save a round trip. With an empty ``swarm_id``, any
    swarm is accepted.
    """

    def __init__(self, manager: KnownManager, transport: Remote, swarm_id: str, request: bytes, timeout_s: float):
        self.manager, self.transport = manager, transport
        self._swarm_id, self._request, self._timeout_s = swarm_id, request, timeout_s
        self.outcome = AttemptOutcome.PENDING
        self.report = ManagerList([], has_leader=False)
        self.error: Exception | None = None
        self._lock = threading.Lock()
        self._probe: ManagerProbe | None = None
        self._is_abandoned = False

    def start(self, on_end: Callable[["Attempt"], None]) -> None:
        """Starts checking the manager in a background thread, which calls ``on_end`` when the check has ended."""
        threading.Thread(target=self._run, args=(on_end,), name=self.manager.url, daemon=True).start()

    def take(self) -> ManagerProbe | None:
        """Hands over the connection that this attempt has opened to a manager, and on which it has sent the
        caller's HTTP request. Returns None if no manager of the swarm has answered on it, or if it was taken
        before.

        An attempt that is still running closes its connection when it ends.
        """
        with self._lock:
            self._is_abandoned = True
            probe, self._probe = self._probe, None
        return probe

    def _run(self, on_end: Callable[["Attempt"], None]) -> None:
        outcome = AttemptOutcome.UNREACHABLE
        try:
            outcome = self._examine()
        except Refused as exc:
            outcome, self.error = AttemptOutcome.NO_MANAGER, exc
        except (OSError, ValueError) as exc:  # ValueError: the transport was closed meanwhile
            self.error = exc
        finally:
            self.outcome = outcome
            on_end(self)

    def _examine(self) -> AttemptOutcome:
        # Node IDs are random, so a list that has the known one is from the same swarm.
        is_recognized = bool(self.manager.node_id) and self._connect(with_ids=False)
        if not is_recognized and not self._connect(with_ids=True):
            self.error = Refused("it is in another swarm")
            return AttemptOutcome.OTHER_SWARM
        return AttemptOutcome.READY if self.report.has_leader else AttemptOutcome.LEADERLESS

    def _connect(self, *, with_ids: bool) -> bool:
        """Connects to the host, and returns whether its answer shows that it is in the expected swarm. If so, the
        connection is kept for the caller to ``take``.

        With ``with_ids``, the swarm's id is compared. Otherwise the host must list the expected node among its
        managers.
        """
        probe = ManagerProbe(self.transport.open(self._timeout_s))
        try:
            self.report = probe.ask(with_ids=with_ids, then=self._request)
            if with_ids:
                is_member = self._swarm_id in ("", self.report.swarm_id)
            else:
                is_member = any(node.get("ID") == self.manager.node_id for node in self.report.nodes)
            with self._lock:
                if is_member and not self._is_abandoned:
                    self._probe = probe
                    return True
        except BaseException:
            probe.close()
            raise
        probe.close()
        return is_member


class Prompts(Enum):
    """Says when ssh may prompt for a password or for trust in a host key during a search for a manager. It prompts
    for one manager at a time.
    """

    #: ssh may prompt for the first manager, and for the others if no manager with a leader is found otherwise.
    FIRST = auto()
    #: ssh may prompt only if no manager with a leader is found without a prompt.
    LAST = auto()
    NEVER = auto()


class Race:
    """One search for a usable manager: the first candidate gets a head start, and then all others are tried in
    parallel. ``attempt_at`` creates the attempt for a manager, and is told whether ssh may prompt.
    """

    def __init__(self, attempt_at: Callable[[KnownManager, bool], Attempt]) -> None:
        self._attempt_at = attempt_at
        #: All attempts, in the order in which they began.
        self.attempts: list[Attempt] = []
        self._ended: queue.SimpleQueue[Attempt] = queue.SimpleQueue()
        self._pending: set[Attempt] = set()
        self._leaderless: Attempt | None = None

    def run(self, managers: Sequence[KnownManager], prompts: Prompts) -> Attempt | None:
        """Tries to connect to the managers, and returns the first attempt that has found a manager with a leader.
        Failing that, returns an attempt that has found a manager without a leader, or None. ``prompts`` says when
        ssh may ask for a password.
        """
        first = self._start(managers[0], may_prompt=prompts is Prompts.FIRST)
        if ready := self._wait_for_head_start(first.transport):
            return ready
        for manager in managers[1:]:
            self._start(manager, may_prompt=False)
        if ready := self._wait(_LEADERLESS_WAIT_S if self._leaderless else None):
            return ready
        if prompts is Prompts.NEVER or (prompts is Prompts.FIRST and first in self._pending):
            return self._leaderless
        unprompted = self.attempts[1:] if prompts is Prompts.FIRST else self.attempts[:]
        for failed in unprompted:
            if isinstance(failed.error, LoginFailed):
                self._pending.clear()
                self._start(failed.manager, may_prompt=True)
                if ready := self._wait(None):
                    return ready
        return self._leaderless

    def _start(self, manager: KnownManager, *, may_prompt: bool) -> Attempt:
        attempt = self._attempt_at(manager, may_prompt)
        self.attempts.append(attempt)
        self._pending.add(attempt)
        attempt.start(self._ended.put)
        return attempt

    def _wait_for_head_start(self, transport: Remote) -> Attempt | None:
        """Returns the first attempt, which uses ``transport``, if it finds a manager with a leader within its head
        start. The head start is extended while an earlier SSH login is checked, because that login also goes
        silent when this machine moves to another network.
        """
        ready = self._wait(_HEAD_START_S)
        if not ready and isinstance(transport, SshTransport) and transport.is_checking_login:
            return self._wait(LOGIN_CHECK_TIMEOUT_S)
        return ready

    def _wait(self, timeout_s: float | None) -> Attempt | None:
        """Waits for a connection attempt to find a manager with a leader, and returns that attempt. Returns None
        once all attempts have ended, or after the timeout. If ``timeout_s`` is None, a timeout of
        ``_LEADERLESS_WAIT_S`` starts when the search finds its first manager without a leader.
        """
        until_s = None if timeout_s is None else time.monotonic() + timeout_s
        while self._pending:
            try:
                attempt = self._ended.get(timeout=None if until_s is None else max(until_s - time.monotonic(), 0))
            except queue.Empty:
                break
            self._pending.discard(attempt)
            if attempt.outcome is AttemptOutcome.READY:
                return attempt
            if attempt.outcome is AttemptOutcome.LEADERLESS and self._leaderless is None:
                self._leaderless = attempt
                until_s = until_s or time.monotonic() + _LEADERLESS_WAIT_S
        return None
