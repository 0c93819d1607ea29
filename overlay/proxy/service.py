"""Keeps this host's haproxy in sync with the services' domains and tasks, which come from etcd, and with the
settings and certificates from the leader.
"""

import asyncio
from collections.abc import Callable, Mapping
from functools import partial

from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner, wait_at_most
from pyswarm.common.runtime.backoff import Backoff
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types.proxy import ProxySettings
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.etcd.model import Synced
from pyswarm.overlay.loops.part import OverlayPart
from pyswarm.overlay.proxy import plan
from pyswarm.overlay.proxy.certificates import CertificateFilter
from pyswarm.overlay.proxy.drain import SHORT_DRAIN_S, Drains, being_replaced, draining_tasks
from pyswarm.overlay.proxy.passwords import PasswordChecker
from pyswarm.overlay.proxy.process import HaproxyProcess
from pyswarm.overlay.proxy.reconcile import ProxyReconciler
from pyswarm.overlay.proxy.shares import RouteSplitter
from pyswarm.overlay.proxy.state import ProxyState, ServerKey, withdrawn_keys
from pyswarm.overlay.proxy.watchdog import replace_when_hung
from pyswarm.overlay.state.containment import PlanContainment
from pyswarm.overlay.types.proxy import ProxyRoute

log = get_logger("proxy")

_DRAIN_POLL_S, _HOLD_POLL_S = 0.05, 0.25
#: How often a running proxy is checked for a supervisor that has died, and for servers to delete.
_CHECK_S = 2.0
_RETRY_FIRST_S, _RETRY_LONGEST_S = 0.25, 5.0


class ProxyService(OverlayPart):
    """Runs this host's HTTPS proxy: a background loop that applies routes (each service's domains and tasks),
    settings and certificates to haproxy, and reports the progress through callbacks.

    - ``on_applied`` receives the ``synced`` value of an `update` once the update is applied, and the tasks that it
      took out of load balancing have finished their requests or had a short time for that. It is also called if
      the proxy does not run, or if applying the update has failed.
    - ``on_draining`` receives the IDs of such tasks that still have requests, or for whose replacement requests
      wait (see `draining_tasks`). It is called whenever these IDs change, and before ``on_applied``.
    - ``on_error`` receives the reason why the proxy cannot be started, changed or stopped, and an empty text once
      that problem is gone.

    Until `configure` is called, the settings and certificates from the daemon's previous run stay, if the proxy's
    files still exist.
    """

    def __init__(
        self,
        process: HaproxyProcess,
        clock: Clock,
        *,
        on_applied: Callable[[Synced | None], None],
        on_error: Callable[[str], None],
        on_draining: Callable[[frozenset[str]], None],
    ) -> None:
        self._clock = clock
        self._on_applied = on_applied
        self._on_draining = on_draining
        self._on_error = on_error
        self._process = process
        self._reconciler = ProxyReconciler(process)
        self._containment = PlanContainment("overlay.proxy-routes", RouteSplitter())
        self._filter = CertificateFilter()
        self._passwords = PasswordChecker(process.directory.parent)
        self._drains = Drains()
        #: The withdrawn servers that may have requests in flight.
        self._busy: set[ServerKey] = set()
        #: The backends that hold requests while a task of theirs still runs.
        self._holding: set[int] = set()
        self._draining: frozenset[str] = frozenset()
        self._tasks = TaskGroupOwner("overlay")
        self._backoff = Backoff(_RETRY_FIRST_S, _RETRY_LONGEST_S)
        self._wake = asyncio.Event()
        self._settings: ProxySettings | None = None
        self._certificates: dict[str, str] | None = None  # None until the leader has sent them
        #: Since when the proxy runs only for its requests in flight.
        self._ending_since_s: float | None = None
        self._routes: tuple[ProxyRoute, ...] | None = None  # None until they were read from etcd
        self._unapplied: list[Synced | None] = []
        self._has_changed = False
        self._error = ""

    async def start(self) -> None:
        """Starts the background loops that keep haproxy up to date, and replace it if it hangs. A haproxy that an
        earlier daemon left running is taken over.
        """
        self._reconciler.adopt()
        if (state := self._reconciler.state) is not None and self._certificates is None:
            self._settings = state.settings
            self._has_changed |= bool(state.settings.passwords)  # A pass starts the password checker.
        self._tasks.keep(self._run, "proxy")
        self._tasks.keep(partial(replace_when_hung, self._process, self._clock), "proxy-watchdog")

    async def stop(self) -> None:
        """Stops the background loop and the password checker. haproxy goes on serving."""
        await self._tasks.stop()
        self._passwords.close()

    async def leave(self) -> None:
        """Ends haproxy and removes its files, as this host leaves the swarm. Raises OverlayError."""
        await self.stop()
        await self._reconciler.stop()

    def configure(self, settings: ProxySettings | None, certificates: Mapping[str, str]) -> None:
        """Sets the HTTPS proxy's settings, and the certificate (PEM) for each domain name; the background loop
        applies them. If ``settings`` is None, haproxy is stopped once the tasks that were taken out of load
        balancing have finished their requests.
        """
        if settings is None and self._settings is not None:
            self._ending_since_s = self._ending_since_s or self._clock.monotonic()
        else:
            self._settings, self._certificates, self._ending_since_s = settings, dict(certificates), None
        self._has_changed = True
        self._wake.set()

    def update(self, routes: tuple[ProxyRoute, ...], synced: Synced | None) -> None:
        """Sets the HTTPS proxy's newest routes (each service's domains and tasks), which the background loop then
        applies. This host must already be able to reach these tasks.

        ``synced`` identifies the leader's state update from which the routes come, and is passed to the callback
        ``on_applied`` afterwards.
        """
        self._has_changed |= routes != self._routes
        self._routes = routes
        self._unapplied.append(synced)
        self._wake.set()

    async def _run(self) -> None:
        # An earlier daemon, or a pass that has failed, may have withdrawn servers that still have requests.
        self._busy = withdrawn_keys(self._reconciler.state or ProxyState(ProxySettings()))
        while True:
            self._wake.clear()
            try:
                await self._follow_changes()
            except BaseException:
                self._has_changed = True  # The pass stays due.
                raise
            self._tasks.succeeded("proxy")
            await wait_at_most(self._wake, self._clock, self._pause_s())

    async def _follow_changes(self) -> None:
        """Applies what has changed to haproxy, and reports the updates that are applied and drained."""
        if not await self._is_needed() and self._ending_since_s is not None:
            self._settings = None
            self.configure(None, {})
        applying = list(self._unapplied)
        withdrawn = await self._pass() if self._needs_pass() else []
        del self._unapplied[: len(applying)]
        for synced in applying:
            self._drains.add(synced, withdrawn, self._clock.monotonic())
        await self._update_draining(withdrawn)
        for synced in self._drains.finish(self._busy, self._clock.monotonic()):
            self._on_applied(synced)

    async def _is_needed(self) -> bool:
        """Returns False if the proxy's settings were removed and it has no requests left to wait for, so that it
        can be stopped. Returns True otherwise.

        The proxy waits for the requests of tasks that were taken out of load balancing. It waits for those of
        other tasks only during the first `SHORT_DRAIN_S`, and never for WebSockets.
        """
        if self._ending_since_s is None:
            return True
        state = self._reconciler.state or ProxyState(ProxySettings())
        keys = withdrawn_keys(state)
        # The settings can go before the withdrawal of the last service's tasks arrives.
        if self._clock.monotonic() < self._ending_since_s + SHORT_DRAIN_S:
            keys |= {(number, name) for number, backend in state.backends.items() for name in backend.servers}
        return bool(await self._reconciler.busy(keys))

    async def _update_draining(self, withdrawn: list[ServerKey]) -> None:
        """Asks haproxy which servers that get no new requests still have open ones, and how many requests wait for
        a replacement task. Calls ``on_draining`` with the IDs of the tasks concerned, if these have changed.
        ``withdrawn`` are the servers that have just been taken out of load balancing.
        """
        state = self._reconciler.state or ProxyState(ProxySettings())
        self._busy = await self._reconciler.busy(self._busy.union(withdrawn) & withdrawn_keys(state))
        self._holding = {number for number, _ in being_replaced(state)}
        held = await self._reconciler.held(self._holding)
        if (draining := draining_tasks(state, self._busy, held)) != self._draining:
            self._draining = draining
            self._on_draining(draining)

    def _needs_pass(self) -> bool:
        if self._has_changed or self._error:
            return True
        state = self._reconciler.state
        if self._settings is None or state is None:
            return False
        now_s = self._clock.monotonic()
        is_due = bool(plan.expired(state, now_s)) or plan.has_held_too_long(state, now_s)
        return is_due or self._containment.is_retry_due or not self._reconciler.is_in_sync

    def _pause_s(self) -> float | None:
        if self._busy or self._ending_since_s is not None:
            return _DRAIN_POLL_S
        if self._error:
            return self._backoff.next_s()
        if self._holding:
            return _HOLD_POLL_S
        return None if self._settings is None else _CHECK_S

    async def _pass(self) -> list[ServerKey]:
        """Applies the current settings, routes and certificates to haproxy, or stops it if the settings were
        removed. Reports a changed error to ``on_error``. Returns the haproxy servers that this call has taken out
        of load balancing.
        """
        self._has_changed = False
        withdrawn, error = [], ""
        try:
            if self._settings is not None:
                withdrawn = await self._apply(self._settings)
            elif self._certificates is not None:
                await self._reconciler.stop()
            self._backoff.reset()
        except OverlayError as exc:
            error = str(exc)
        if error != self._error:
            if error:
                log.warning("the proxy does not work", reason=error)
            self._error = error
            self._on_error(error)
        return withdrawn

    async def _apply(self, settings: ProxySettings) -> list[ServerKey]:
        if self._routes is None and self._reconciler.state is None:
            return []  # haproxy would answer 404, whereas a client that is refused tries another host.
        # The checker gets the new passwords before haproxy does, which would otherwise remember an old password as
        # valid for the new secret.
        self._passwords.passwords = settings.passwords
        await self._passwords.serve()
        present = self._reconciler.state or ProxyState(settings)
        routes, now_s = self._routes, self._clock.monotonic()
        versions, pems = present.certificates, dict[str, str]()
        if self._certificates is not None:
            versions, pems = await self._filter.accept(self._certificates, present.certificates)

        def plan_state(planned: tuple[ProxyRoute, ...] | None) -> ProxyState:
            state = plan.next_state(present, settings, planned, versions, now_s)
            self._reconciler.files(state)  # A route whose text cannot be generated has to fail here.
            return state

        desired = plan_state(None) if routes is None else self._containment.plan(routes, plan_state)
        desired = plan.without(desired, await self._reconciler.delete(plan.expired(desired, now_s)))
        await self._reconciler.apply(desired, pems)
        return plan.newly_withdrawn(present, desired)
