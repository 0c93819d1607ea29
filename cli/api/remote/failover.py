"""Connects to the swarm of a Docker context through whichever of its managers answers.

- A command starts with the manager that the context has stored as the last one used, or else with the context's
  own URL.
- The first request also fetches the swarm's managers, which are stored in the context.
- If that manager is slow to answer, is unreachable, has no leader or is not a usable manager of the swarm, the
  other known managers are tried.
- A manager with a leader is preferred to a manager without one.
- When a read gets no data for a while and other managers are known, the manager is probed. If it does not answer
  or has no leader, the client searches for a better manager.
"""

from __future__ import annotations

import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from io import BufferedReader, RawIOBase
from typing import TYPE_CHECKING, Any, Literal

from pyswarm.cli.api.context_store import StoredContext, store_swarm
from pyswarm.cli.api.endpoint import KnownManager, KnownSwarm
from pyswarm.cli.api.http import ConnectionClosed, ConnectionFailed, NoManager
from pyswarm.cli.api.remote.managers import managers_of
from pyswarm.cli.api.remote.probe import ManagerProbe, NoLongerManager, Refused
from pyswarm.cli.api.remote.race import Attempt, AttemptOutcome, Prompts, Race, Remote
from pyswarm.cli.api.remote.ssh import SshTransport
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.pacing import rounds
from pyswarm.common.text import escaped

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Node

#: The timeout for connecting if other managers could be tried instead.
_CONNECT_TIMEOUT_S = 5
#: The longest timeout for a probe of a manager, unless the probe is one at which ssh would be allowed to prompt.
_PROBE_TIMEOUT_S = 10.0
#: After this time without data, a read checks its manager. The manager has the same time again to answer the
#: check.
_SILENCE_S = 2.0
_LEADER_POLL_S = 0.25


class Failover:
    """Opens the connections for a Docker context: it connects to one manager of the context's swarm, and switches
    to another when that one fails.

    It starts with the manager that the previous command has used, and learns the swarm's managers with its first
    request. The constructor raises CliError for an invalid address or unusable TLS files.
    """

    def __init__(self, context: StoredContext) -> None:
        self._endpoint, self._known = context.endpoint, context.swarm
        #: The address of the manager in use.
        self.url = self._known.current or self._endpoint.url
        self._transport = self._new_transport(self.url)
        self.max_parallel = self._transport.max_parallel
        #: The transports of all managers that were ever chosen. An earlier transport may still carry a shell or an
        #: upload.
        self._used: set[Remote] = set()
        #: One thread at a time checks or chooses the manager.
        self._lock = threading.RLock()
        self._is_chosen = False
        self._checked_at_s = float("-inf")
        #: When the last search ended without a manager that has a leader.
        self._failed_at_s = float("-inf")
        self._failure: OSError = ConnectionClosed()
        self._checker: ManagerProbe | None = None

    @property
    def own_node_id(self) -> str:
        """The node id of the host with which the Docker context was created, if that id is known and this or an
        earlier command has switched to another manager; otherwise empty.
        """
        return self._known.own_node_id if self.url != self._endpoint.url else ""

    @property
    def transport(self) -> Remote:
        """The transport to the manager in use."""
        return self._transport

    @property
    def has_alternatives(self) -> bool:
        """Whether there is another manager to try."""
        return len(self._candidates()) > 1

    def open(self, timeout_s: float, is_reading: Callable[[], bool] = lambda: False) -> FailoverConnection:
        """Returns a connection to a manager, which connects when its first request is sent. That request must only
        read, because it may be sent to several managers.

        ``is_reading`` says whether the connection's current request only reads. If so, waiting for the answer
        fails once the manager has gone silent and the client has switched to another manager.
        """
        return FailoverConnection(self, timeout_s, is_reading)

    def close(self) -> None:
        """Ends the connections to all managers."""
        for transport in {*self._used, self._transport}:
            transport.close()

    def connect(self, request: bytes, timeout_s: float) -> tuple[str, ManagerProbe]:
        """Opens a connection to the current manager and sends ``request`` on it, after choosing a manager if none
        is chosen yet. Returns the manager's URL and the connection. Raises OSError.
        """
        began_at_s = time.monotonic()
        with self._lock:
            if not self._is_chosen and self._failed_at_s > began_at_s:  # another thread has just searched
                raise self._failure
            probe = None if self._is_chosen else self._choose(request, timeout_s, Prompts.FIRST)
            url, transport = self.url, self._transport
        if probe is None:
            probe = ManagerProbe(transport.open(timeout_s))
            try:
                probe.stream.sendall(request)
            except OSError:
                probe.close()
                raise
        return url, probe

    def replace(self, url: str, timeout_s: float) -> bool:
        """Searches for another manager after the manager at ``url`` has failed. Returns whether a different
        manager is now in use. There is no search if the manager was replaced already, if no other is known, or if
        a search has failed within the last ``_SILENCE_S``.
        """
        with self._lock:
            if self.url == url and self.has_alternatives and time.monotonic() - self._failed_at_s > _SILENCE_S:
                self._is_chosen = False
                with suppress(OSError):
                    self._choose_again(timeout_s, Prompts.LAST)
            return self.url != url

    def is_replaced(self, url: str) -> bool:
        """Checks the manager at ``url``, on which a read has been silent, and searches for another manager if it
        does not answer or has no leader. Returns whether a different manager is now in use. The check is skipped
        if the manager was replaced already, or if a check has ended within the last ``_SILENCE_S``.
        """
        with self._lock:
            if self.url == url and time.monotonic() - self._checked_at_s >= _SILENCE_S:
                if not self._has_leader() and self.has_alternatives:
                    with suppress(OSError):
                        self._choose_again(_PROBE_TIMEOUT_S, Prompts.NEVER)
                self._checked_at_s = time.monotonic()
            return self.url != url

    def learn(self, nodes: list[Node], node_id: str = "", swarm_id: str = "") -> None:
        """Stores the URLs of the managers ``nodes``, which the current manager has listed, in the Docker context's
        file. ``node_id`` and ``swarm_id`` are those of the current manager and its swarm, if it has reported them.
        Nothing is stored while the swarm's id is unknown.
        """
        with self._lock:
            known = self._known
            reached = KnownManager(self.url, node_id or self._manager_at(self.url).node_id)
            is_own = self.url == self._endpoint.url and reached.node_id
            own = reached if is_own else KnownManager(self._endpoint.url, known.own_node_id)
            managers = managers_of(nodes, reached, self._transport.resolved, own, known.managers)
            if swarm_id := swarm_id or known.id:
                self._store(KnownSwarm(swarm_id, own.node_id, self.url, managers))

    def _store(self, known: KnownSwarm) -> None:
        if known != self._known:
            self._known = known
            # The command still works if the file cannot be written, as with a read-only home directory.
            with suppress(CliError):
                store_swarm(self._endpoint, known)

    def _has_leader(self) -> bool:
        """Returns whether the current manager answers and knows a leader, waiting up to ``_SILENCE_S`` for an
        election to end. If so, and the manager lists itself, the managers that it lists are stored in the Docker
        context.
        """
        try:
            self._checker = self._checker or ManagerProbe(self._transport.open(_SILENCE_S))
            for _ in rounds(_LEADER_POLL_S, _SILENCE_S):
                if (report := self._checker.ask()).has_leader:
                    break
            else:
                return False
        except (OSError, Refused):
            self._close_checker()
            return False
        if any(node["ID"] == self._manager_at(self.url).node_id for node in report.nodes):
            self.learn(report.nodes)
        return True

    def _close_checker(self) -> None:
        if self._checker is not None:
            self._checker.close()
        self._checker = None

    def _manager_at(self, url: str) -> KnownManager:
        return next((manager for manager in self._known.managers if manager.url == url), KnownManager(url))

    def _candidates(self) -> list[KnownManager]:
        """Returns the managers to try, each URL once: the current manager, the managers stored in the Docker
        context, and the host with which the context was created.
        """
        urls = (self.url, *(manager.url for manager in self._known.managers), self._endpoint.url)
        return [self._manager_at(url) for url in dict.fromkeys(urls)]

    def _new_transport(self, url: str) -> Remote:
        has_others = any(manager.url != url for manager in self._known.managers)
        limit = {"connect_timeout_s": _CONNECT_TIMEOUT_S} if has_others else {}
        if url.startswith("ssh://"):
            return SshTransport(url, like=self._endpoint.url, **limit)
        # Imported here, as TLS takes long to load.
        from pyswarm.cli.api.remote.tcp import TcpTransport

        return TcpTransport(url, self._endpoint.tls, **limit)

    def _choose_again(self, timeout_s: float, prompts: Prompts) -> None:
        self._close_checker()
        if probe := self._choose(b"", timeout_s, prompts):
            probe.close()

    def _choose(self, request: bytes, timeout_s: float, prompts: Prompts) -> ManagerProbe | None:
        """Tries the known managers, and makes the best one the current manager: a manager with a leader if there
        is one. ``prompts`` says when ssh may ask for a password.

        Returns the connection to that manager on which ``request`` was sent, or None if no such connection is
        open. Raises OSError if no host can be used.
        """
        tried = {self._transport}

        def attempt_at(manager: KnownManager, may_prompt: bool) -> Attempt:
            transport = self._transport if manager.url == self.url else self._new_transport(manager.url)
            tried.add(transport)
            if isinstance(transport, SshTransport):
                transport.may_prompt = may_prompt
            limit_s = timeout_s if may_prompt else min(timeout_s, _PROBE_TIMEOUT_S)
            return Attempt(manager, transport, self._known.id, request, limit_s)

        race = Race(attempt_at)
        try:
            best = race.run(self._candidates(), prompts)
            if best is None or best.outcome is not AttemptOutcome.READY:
                self._failed_at_s = time.monotonic()
            probe = best.take() if best else None
            for attempt in race.attempts:
                if unused := attempt.take():
                    unused.close()
            self._use(best or self._fall_back_to_own_host(race.attempts), race.attempts[0])
        except OSError as exc:
            self._failure = exc
            raise
        finally:
            for transport in tried - {*self._used, self._transport}:
                transport.close()
        if probe is not None:
            probe.stream.settimeout(timeout_s)
        return probe

    def _fall_back_to_own_host(self, attempts: list[Attempt]) -> Attempt:
        """Returns the connection attempt to the host with which the Docker context was created, as the fallback
        when none of ``attempts`` has found a manager of the swarm. Raises OSError if that host cannot stand in,
        for example because it is unreachable too.

        If that host is now in another swarm, and every other host has answered that it is in another swarm or is
        no longer a manager, the old swarm's id and managers are erased from the context.
        """
        latest = {attempt.manager.url: attempt for attempt in attempts}
        own = latest[self._endpoint.url]
        if len(latest) == 1 and isinstance(own.error, OSError):
            raise own.error
        is_complete = all(attempt.outcome is not AttemptOutcome.UNREACHABLE for attempt in latest.values())
        if own.outcome is AttemptOutcome.NO_MANAGER and (is_complete or own.manager.url == self.url):
            return own
        is_gone = all(
            attempt.outcome is AttemptOutcome.OTHER_SWARM or isinstance(attempt.error, NoLongerManager)
            for attempt in latest.values()
        )
        if own.outcome is AttemptOutcome.OTHER_SWARM and is_gone:
            self._store(KnownSwarm())
            return own
        reasons = "; ".join(f"{_short_url(url)}: {_reason(attempt)}" for url, attempt in latest.items())
        remedy = ". For that swarm, create a new context" if own.outcome is AttemptOutcome.OTHER_SWARM else ""
        raise NoManager(f"Cannot connect to any manager of context {self._endpoint.context}: {reasons}{remedy}")

    def _use(self, chosen: Attempt, first: Attempt) -> None:
        """Makes the host of the connection attempt ``chosen`` the current manager, and stores in the Docker
        context what the attempt has learned about the swarm's managers. If the manager changes, warns with the
        reason why ``first``, the attempt on the previous manager, has failed.
        """
        if chosen.manager.url != self.url:
            old, new = _short_url(self.url), _short_url(chosen.manager.url)
            text = f"WARNING: cannot use {old}: {_reason(first)}. Switching to {new}"
            print(escaped(text), file=sys.stderr, flush=True)
        self.url, self._transport, self._is_chosen = chosen.manager.url, chosen.transport, True
        self._used.add(chosen.transport)
        if chosen.outcome in (AttemptOutcome.READY, AttemptOutcome.OTHER_SWARM):
            self.learn(chosen.report.nodes, chosen.report.node_id, chosen.report.swarm_id)
        elif chosen.outcome is AttemptOutcome.LEADERLESS and self._known.id:
            self._store(self._known._replace(current=self.url))


def _short_url(url: str) -> str:
    """Returns a manager's URL for messages, without the socket's path, which is the same for all managers."""
    return "/".join(url.split("/")[:3])


def _reason(attempt: Attempt) -> str:
    """Returns why an attempt has found no usable manager, as a phrase for messages."""
    if attempt.outcome is AttemptOutcome.LEADERLESS:
        return "it has no leader"
    if attempt.error is None or isinstance(attempt.error, TimeoutError):
        return "it does not answer"
    if isinstance(attempt.error, ConnectionError):
        return "it closed the connection"
    return str(attempt.error).rstrip(".?")


class FailoverConnection(RawIOBase):
    """A socket-like connection to the manager that is currently in use for a Docker context. It connects only when
    its first request is sent.
    """

    def __init__(self, failover: Failover, timeout_s: float, is_reading: Callable[[], bool]) -> None:
        self._failover, self._is_reading = failover, is_reading
        self._first_timeout_s = timeout_s
        self._timeout_s: float | None = timeout_s
        #: The URL of the manager to which this connection leads.
        self.url = failover.url
        self._probe: ManagerProbe | None = None

    def fail_over(self) -> bool:
        """Searches for another manager after this connection's manager has failed. Returns whether a different
        manager is now in use.
        """
        return self._failover.replace(self.url, self._first_timeout_s)

    def sendall(self, data: bytes, /) -> None:
        if self._probe is None:
            self.url, self._probe = self._failover.connect(data, self._first_timeout_s)
        else:
            self._probe.stream.sendall(data)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        if self._probe is None:
            raise ConnectionClosed
        if self._is_reading() and self._failover.has_alternatives:
            data = self._read_watching_manager(self._probe, len(buffer))
        else:
            data = self._probe.answers.read1(len(buffer))
        buffer[: len(data)] = data
        return len(data)

    def _read_watching_manager(self, probe: ManagerProbe, size: int) -> bytes:
        """Reads up to ``size`` bytes from the connection ``probe``. Whenever no data comes for a while, checks on
        a second connection whether the manager still answers and has a leader. Raises ConnectionFailed if that
        check has made the client switch to another manager, and TimeoutError after the connection's timeout.

        A timeout alone would not do: a host that is switched off does not close its connections, but a stream may
        also be silent for good reasons.
        """
        until_s = time.monotonic() + (self._timeout_s or float("inf"))
        wait_s, is_replaced = _SILENCE_S, False
        try:
            while True:
                probe.stream.settimeout(min(wait_s, self._timeout_s or wait_s))
                try:
                    return probe.answers.read1(size)
                except TimeoutError:
                    if is_replaced:
                        raise ConnectionFailed(f"{self.url} has stopped answering") from None
                    if time.monotonic() >= until_s:
                        raise
                if is_replaced := self._failover.is_replaced(self.url):
                    wait_s = _LEADER_POLL_S  # One more short read gets what has arrived during the check.
        finally:
            with suppress(OSError):
                probe.stream.settimeout(self._timeout_s)

    def shutdown(self, how: int, /) -> None:
        if self._probe is not None:
            self._probe.stream.shutdown(how)

    def makefile(self, _mode: Literal["rb"], /) -> BufferedReader:
        return BufferedReader(self, 1 << 16)

    def settimeout(self, timeout_s: float | None, /) -> None:
        self._timeout_s = timeout_s
        if self._probe is not None:
            self._probe.stream.settimeout(timeout_s)

    def close(self) -> None:
        if self._probe is not None:
            self._probe.stream.close()
        super().close()
