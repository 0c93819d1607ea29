"""Keeps this host's networks and published ports in the kernel equal to the desired state.

A pass is one reconciliation, and the mesh is the routing mesh, which serves the published ports.

- After a new state, a pass changes only what differs from the last state. Many states only say that another task
  is ready, which changes nothing here unless the task's service has ingress ports or domains.
- A pass compares everything with the kernel when the kernel reports a change that contradicts the desired state.
  It also does so at each ``resync``, because a notification can be lost.
- The conntrack entries of flows to tasks that are gone are deleted by a separate loop and thread, so that no pass
  waits for that search.
"""

import asyncio
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress

import msgspec

from pyswarm.common.election_times import LONGEST_ELECTION_S
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner, wait_at_most
from pyswarm.common.runtime.backoff import Backoff
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import FAILURES
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.pace import Pace
from pyswarm.common.types import Finding
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.etcd.model import OverlayState, Synced
from pyswarm.overlay.forwarding.monitor import Monitor
from pyswarm.overlay.forwarding.reconcile import NetworkOutcome, Reconciler
from pyswarm.overlay.forwarding.reports import ProblemLog
from pyswarm.overlay.linux.conntrack import delete_flows
from pyswarm.overlay.loops.kernelthread import KernelThread
from pyswarm.overlay.loops.part import OverlayPart
from pyswarm.overlay.loops.passloop import PassLoop
from pyswarm.overlay.mesh.reconcile import MeshOutcome
from pyswarm.overlay.mesh.service import MeshService
from pyswarm.overlay.mesh.stale import ended_searches
from pyswarm.overlay.reporting.metrics import OverlayMetrics
from pyswarm.overlay.reporting.repairs import Repairs
from pyswarm.overlay.state.desired import DesiredState
from pyswarm.overlay.state.order import Endpoints, UpdateOrder, with_away
from pyswarm.overlay.state.readiness import lists_restricted_ports, lists_task, publishes, same_paths
from pyswarm.overlay.types.findings import FAILED
from pyswarm.overlay.types.network import LocalNetwork
from pyswarm.overlay.types.proxy import ProxyRoute

log = get_logger("overlay")

_STALE_FLOWS = "overlay.stale-flows"
_PAUSE_WHILE_FAILING_S = 1.0
_DEBOUNCE_S = 0.01
_BUSY_FACTOR = 4.0  # a stream of new states takes a fifth of a core
_PAUSE_CREDIT_S = 0.5  # one or two passes, as a starting task needs, cause no pause
_MAX_PAUSE_S = 1.0
_RETRY_FIRST_S = 0.5
_LET_IN_TIMEOUT_S = 2.0
#: How long a task waits for etcd to list its restricted ports. It outlasts an election of the managers.
_RESTRICT_TIMEOUT_S = LONGEST_ELECTION_S + 8.0


class PassFindings(msgspec.Struct):
    """The result of a full check of networks and published ports: how many items were compared, what was repaired,
    and what has failed.
    """

    compared: int = 0
    repaired: list[Finding] = []
    failed: list[Finding] = []


def pass_findings(
    networks: Iterable[LocalNetwork], outcome: NetworkOutcome, mesh: MeshOutcome, trouble: str
) -> PassFindings:
    """Combines the outcomes of reconciling ``networks`` and the routing mesh: how many items were compared, and
    the findings (fault reports) about what was repaired and what has failed. A non-empty error text ``trouble`` is
    added as a further failure.
    """

    def failed(text: str, network: str = "") -> Finding:
        return Finding("network", FAILED, text, network, repaired=False)

    names = {network.network_id: network.name for network in networks}
    found = [failed(str(exc), names.get(network_id, network_id)) for network_id, exc in outcome.failures.items()]
    unlisted = "etcd does not list it; its entries stay as they are"
    found += [failed(unlisted, name) for name in outcome.unknown]
    if trouble:
        found.append(failed(trouble))
    return PassFindings(outcome.compared + mesh.compared, outcome.repaired + mesh.repaired, found)


class Forwarding(OverlayPart):
    """Runs the loop that keeps this host's networks and published ports in the kernel equal to the desired state.

    The loop calls ``on_routes`` with the HTTPS proxy's routes (domains and the tasks behind them) after each
    reconciliation, once they are known. The second argument is the leader's last write to etcd that published
    ports have applied, if any.
    """

    def __init__(
        self,
        *,
        clock: Clock,
        thread: KernelThread,
        reconciler: Reconciler,
        mesh: MeshService,
        desired: DesiredState,
        order: UpdateOrder,
        on_routes: Callable[[tuple[ProxyRoute, ...], Synced | None], None],
        metrics: OverlayMetrics,
        repairs: Repairs,
        longest_retry_s: float,
    ) -> None:
        self._clock = clock
        self._thread = thread
        self._forgetting = asyncio.Lock()
        #: The addresses of each call of `forget_ended` that no search has served yet.
        self._unsearched: dict[object, tuple[str, ...]] = {}
        self._reconciler = reconciler
        self._mesh = mesh
        self._desired = desired
        self._order = order
        self._on_routes = on_routes
        self._metrics = metrics
        self._repairs = repairs
        self._passes = PassLoop(
            "forwarding", self._pass_and_retry, collect=self._collect, after_failure=self.resync
        )
        self._searches = PassLoop("flows", self._search_and_retry)
        self._search_thread = KernelThread("overlay-flows")
        #: The leader's last write that published ports have applied, and the last whose stale flows are gone too.
        self._applied_write: Synced | None = None
        self._searched_write: Synced | None = None
        self._monitor = Monitor(self.resync)
        #: Whether the next pass has to compare everything with the kernel.
        self._needs_comparison = True
        #: Whether something other than the state has changed since the last pass.
        self._has_changes = False
        #: The state that the last pass brought everything to, and the tasks of hosts that were away; None if
        #: something failed, or was changed since.
        self._followed: tuple[OverlayState, Endpoints] | None = None
        self._attached: dict[str, LocalNetwork] = {}
        self._reports = ProblemLog()
        self._pace = Pace(
            debounce_s=_DEBOUNCE_S, busy_factor=_BUSY_FACTOR, credit_s=_PAUSE_CREDIT_S, max_pause_s=_MAX_PAUSE_S
        )
        self._backoff = Backoff(_RETRY_FIRST_S, longest_retry_s)
        #: Set to have the next pass begin at once.
        self._hurry = asyncio.Event()
        self._retries = TaskGroupOwner("overlay-retries")
        self._retrying = False
        #: The state with which a pass has failed last.
        self._failed_state: OverlayState | None = None

    async def start(self) -> None:
        """Starts the listener for kernel notifications, the worker threads and the reconciliation loops. The loops
        reconcile a network only once `attach` was called for it.
        """
        self._thread.start()
        self._search_thread.start()
        self._monitor.start()
        self._passes.start()
        self._searches.start()

    async def stop(self) -> None:
        """Stops the listener for kernel notifications, the reconciliation loops and their threads. Devices and
        rules stay in the kernel, so containers keep their connections.
        """
        self._monitor.stop()
        await self._searches.stop()
        await self._retries.stop()
        await self._passes.stop()
        self._reconciler.close()
        self._search_thread.stop()
        self._thread.stop()

    def follow(self, *, at_once: bool = False) -> None:
        """Schedules a reconciliation that applies the newest desired state to networks and published ports.
        ``at_once`` skips the usual short delay, as is needed when the leader waits to stop a task.
        """
        if at_once:
            self._hurry.set()
        self._passes.wake()

    def withdraw(self) -> None:
        """Schedules a reconciliation that removes the FDB and neighbour entries of ended tasks. Call it once DNS
        names and virtual IPs no longer lead to them.
        """
        self._force_pass()

    def _force_pass(self) -> None:
        """Schedules a reconciliation of networks and published ports that runs even if the desired state is
        unchanged.
        """
        self._has_changes = True
        self._passes.wake()

    def resync(self) -> None:
        """Schedules a full comparison of networks and published ports with the kernel."""
        self._needs_comparison = True
        self._passes.wake()

    @property
    def attached(self) -> tuple[LocalNetwork, ...]:
        """The networks this host takes part in."""
        return tuple(self._attached.values())

    async def underlay_device(self) -> str:
        """Returns the name of the interface that has this host's data-path address. The name is empty if that is
        the loopback device, as frames may then use any interface.
        """
        return await self._thread.run(self._reconciler.underlay_device)

    async def move(self, underlay_addr: str) -> None:
        """Switches networks and published ports to this host's new data-path address, and schedules the
        reconciliation that applies it.
        """
        async with self._passes.turn:
            self._reconciler.move(underlay_addr)
            self._mesh.move(underlay_addr)
        self.resync()

    async def attach(self, network: LocalNetwork) -> None:
        """Connects a network, whose bridge the engine has made, to the other hosts. Returns once it is set up in
        the kernel. Raises OverlayError.
        """
        async with self._passes.turn:
            if guards := self._mesh.guard(network.vni):
                await self._mesh_pass(self._desired.state)  # before there is a device that accepts frames
            outcome = await self._network_pass([network])
            if (error := outcome.failures.get(network.network_id)) is not None:
                if guards:
                    # The VNI may be another program's, whose frames must not be dropped.
                    self._mesh.unguard(network.vni)
                    self._force_pass()
                raise error
            self._attached[network.network_id] = network
            self._publish()

    async def detach(self, network_id: str) -> None:
        """Removes this host's VXLAN device and its FDB and neighbour entries for a network. The Docker Engine
        removes the bridge, before or after this.
        """
        async with self._passes.turn:
            network = self._attached.pop(network_id, None)
            self._reports.forget(network_id)
            vni = network.vni if network is not None else None
            self._mesh.unguard(vni)
            await self._thread.run(lambda: self._reconciler.remove(network_id, vni))
            self._publish()

    async def prune(self, keep_network_ids: Iterable[str]) -> None:
        """Removes the VXLAN devices that an earlier daemon left behind, except those of attached networks and of
        ``keep_network_ids``.
        """
        keep = set(keep_network_ids)
        async with self._passes.turn:
            attached = self.attached
            removed = await self._thread.run(lambda: self._reconciler.prune(attached, keep))
        if removed:
            log.info("removed leftover network devices", devices=removed)

    async def leave(self) -> None:
        """Removes the published ports for good, as this host leaves the swarm."""
        async with self._passes.turn:
            if (reconciler := self._mesh.leave()) is not None:
                await self._thread.run(reconciler.remove)
                self._mesh.left()

    def set_egress_addr(self, client_id: str, egress_addr: str) -> None:
        """Sets the address at which the published ports of a local container are reached: its address on the
        egress bridge, which connects containers to the outside.
        """
        if self._mesh.set_egress_addr(client_id, egress_addr) and publishes(self._desired.state):
            self._force_pass()

    async def let_in(self, client_id: str, egress_addr: str) -> None:
        """Routes published ports to a local container at ``egress_addr``, its address on the bridge that connects
        containers to the outside.

        It first waits a moment for the task to appear in the desired state. It returns after the reconciliation
        that applies the change, so that no other host sends to a task before the task can be reached. A failure is
        only logged.
        """
        self._mesh.set_egress_addr(client_id, egress_addr)
        try:
            async with asyncio.timeout(_LET_IN_TIMEOUT_S):
                await self._desired.until(lambda state: lists_task(state, client_id))
        except TimeoutError:
            log.warning("etcd does not list a task that runs here", task=client_id)
        async with self._passes.turn:
            await self._mesh_pass(self._desired.state, compare=False)

    async def restrict_ports(self, task_id: str) -> None:
        """Waits until the ports that a task publishes in mode ``host`` can be reached only from the client subnets
        that its service allows. Raises OverlayError if etcd does not list the restriction in time, or if it cannot
        be applied.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(_RESTRICT_TIMEOUT_S):
                await self._desired.until(lambda state: lists_restricted_ports(state, task_id))
        async with self._passes.turn:
            await self._mesh_pass(self._desired.state, compare=False)
            if not self._mesh.restricts(task_id):
                raise OverlayError("cannot restrict the task's published ports: run 'pyswarm doctor' on its host")

    async def forget_ended(self, addrs: Iterable[str]) -> None:
        """Deletes the conntrack entries of closed TCP connections to a container's addresses. Call it before the
        container is stopped. A failure is only logged.

        Otherwise the engine deletes these entries when the container ends. But the engine identifies a connection
        by what the client sends, and so may break a connection that a client has just opened from the same port to
        another task.
        """
        call = object()
        self._unsearched[call] = tuple(addrs)
        try:
            # One at a time, or the containers that stop would take up all of the loop's threads.
            async with self._forgetting:
                if call in self._unsearched:
                    await self._search_for_waiting_calls()
        except OverlayError as exc:
            log.warning("a new connection may be lost when a container ends", reason=str(exc))
        finally:
            self._unsearched.pop(call, None)

    async def _search_for_waiting_calls(self) -> None:
        """Serves all calls of `forget_ended` that wait now. After a failure, each of them searches again."""
        calls = dict(self._unsearched)
        addrs = sorted({addr for of_call in calls.values() for addr in of_call})
        await asyncio.to_thread(delete_flows, *ended_searches(addrs))
        for call in calls:
            self._unsearched.pop(call, None)

    def forget_client(self, client_id: str) -> None:
        """Stops forwarding published ports to a local container that has ended, from the next reconciliation on,
        even while the desired state still lists it.
        """
        self._mesh.forget(client_id)
        if publishes(self._desired.state):
            self._force_pass()

    async def make_entries(self, state: OverlayState) -> None:
        """Makes sure that the ready tasks of ``state`` have their FDB and neighbour entries, and reconciles the
        networks at once if any are missing. They mostly exist already.
        """
        if not self._order.lacks_entries(state, self._attached):
            return
        async with self._passes.turn:
            if self._order.lacks_entries(state, self._attached):
                await self._pass_over_all(compare=False)
                # This pass makes the guard accept the frames of a new host. It takes the newest state, as
                # ``state`` may be older than what the last pass applied.
                await self._mesh_pass(self._desired.state, compare=False)

    async def check(self) -> PassFindings:
        """Compares all networks and published ports with the kernel once, repairs the differences, and returns the
        findings.
        """
        async with self._passes.turn:
            outcome = await self._network_pass(self.attached)
            in_order = await self._mesh_pass(self._desired.state)
        trouble = await self._delete_stale_flows() if in_order else self._reports.mesh_trouble
        no_state = "" if self._desired.state else "no state was received from etcd yet"
        return pass_findings(self.attached, outcome, self._mesh.last, trouble or no_state)

    async def _search_and_retry(self) -> None:
        if await self._delete_stale_flows():
            self._retry_later()

    async def _delete_stale_flows(self) -> str:
        """Deletes the conntrack entries of flows that changes of the published ports have made stale, such as
        flows to removed tasks. Returns the error's text if that fails, and otherwise an empty string.
        """
        async with self._searches.turn:
            if not self._mesh.has_stale_flows:
                return ""
            applied = self._applied_write
            try:
                await self._search_thread.run(self._mesh.forget_stale_flows)
            except OverlayError as exc:
                self._metrics.failures.inc()
                log.warning("clients may stay with tasks that are gone", reason=str(exc))
                FAILURES.note(_STALE_FLOWS, exc)
                return str(exc)
            FAILURES.succeeded(_STALE_FLOWS)
            self._searched_write = applied
        self._report_routes(self._applied_write)
        self._force_pass()  # their routes can go now
        return ""

    # --- passes; the callers of _pass_over_all, _network_pass and _mesh_pass hold the lock ``turn`` ---

    async def _collect(self) -> None:
        """Waits briefly before a reconciliation, so that more changes can accumulate, unless it was requested as
        urgent. Changes come in bursts, and a reconciliation for each would keep a core busy.
        """
        pause_s = self._pace.pause_s(self._clock.monotonic())
        if self._retrying and self._desired.state is self._failed_state and not self._has_changes:
            # The kernel reports the changes of a failed pass, which would begin the next pass at once.
            pause_s = max(pause_s, _PAUSE_WHILE_FAILING_S)
        await wait_at_most(self._hurry, self._clock, pause_s)
        self._hurry.clear()

    async def _pass_and_retry(self) -> None:
        """Reconciles networks and published ports once, unless nothing relevant has changed, and schedules a retry
        if that fails.
        """
        compare, self._needs_comparison = self._needs_comparison, False
        has_changes, self._has_changes = self._has_changes, False
        async with self._passes.turn:
            state, away = self._desired.state, self._desired.away
            if not (compare or has_changes) and state is not None and self._is_followed(state, away):
                self._report_routes(state.synced)
                return
            outcome = await self._pass_over_all(compare=compare)
            in_order = await self._mesh_pass(state, compare=compare)
            if in_order and not outcome.failures and state is not None:
                self._followed = state, away
            # A mesh whose tunnel fails still reaches the clear tasks.
            self._report_routes(state.synced if in_order and state is not None else None)
        if not in_order or outcome.failures:
            self._failed_state = state
            self._retry_later()
            return
        if compare:
            self._repairs.all_in_order()
        if not self._mesh.has_stale_flows:
            self._backoff.reset()

    def _retry_later(self) -> None:
        if not self._retrying:
            # In a task of its own: a network that keeps failing must not delay changes to the others.
            self._retrying = True
            self._retries.spawn(self._retry(self._backoff.next_s()), "retry")

    def _report_routes(self, synced: Synced | None) -> None:
        """Passes the HTTPS proxy's routes (domains and the tasks behind them), if they are known, to
        ``on_routes``, together with the leader's last write to etcd that published ports have fully applied.

        The write ``synced`` counts as fully applied only once its stale conntrack flows are deleted. Otherwise UDP
        clients would still send to a task while it stops.
        """
        self._applied_write = synced
        if synced is None or not self._mesh.has_stale_flows:
            self._searched_write = synced
        if (routes := self._mesh.proxy_routes) is not None:
            self._on_routes(routes, self._searched_write)

    def _is_followed(self, state: OverlayState, away: Endpoints) -> bool:
        """Returns whether the last successful reconciliation has already applied everything that ``state`` needs,
        so that another can be skipped. ``away`` has the tasks of hosts that have stopped reporting to the leader,
        which must be unchanged too.
        """
        if self._followed is None:
            return False
        before, away_before = self._followed
        return away == away_before and same_paths(state, before)

    async def _retry(self, delay_s: float) -> None:
        await self._clock.sleep(delay_s)
        self._retrying = False
        self.resync()

    async def _pass_over_all(self, *, compare: bool) -> NetworkOutcome:
        """Applies the newest desired state to all attached networks, and returns the outcome. It records that the
        state's FDB and neighbour entries are made, so that DNS names may lead to its tasks. It does so even if a
        network has failed, so that the names do not wait for a retry.
        """
        state = self._desired.state
        outcome = await self._network_pass(self.attached, compare=compare)
        self._order.entries_made(state)
        return outcome

    async def _network_pass(self, networks: Collection[LocalNetwork], *, compare: bool = True) -> NetworkOutcome:
        """Applies the newest desired state to ``networks``, updates metrics and log, and returns the outcome.
        Without ``compare``, it relies on what was applied last instead of reading the kernel, where it can.
        """
        self._followed = None
        state, started_s = self._desired.state, self._clock.monotonic()
        want = with_away(self._order.state_for_entries(state), self._desired.away)
        reconcile = self._reconciler.run if compare else self._reconciler.follow
        # The kernel reports our own changes too. Afterwards they agree with what is in place.
        with self._monitor.held():
            outcome = await self._thread.run(lambda: reconcile(want, networks))
            self._publish()
        ended_s = self._clock.monotonic()
        self._pace.worked(started_s, ended_s)
        self._metrics.reconcile_seconds.observe(ended_s - started_s)
        self._metrics.repairs.inc(outcome.repairs)
        self._repairs.add(outcome.repaired)
        self._metrics.failures.inc(len(outcome.failures))
        self._reports.networks(networks, outcome)
        return outcome

    async def _mesh_pass(self, state: OverlayState | None, *, compare: bool = True) -> bool:
        """Applies ``state`` to the routing mesh. Returns False if that failed, and otherwise True. Without
        ``compare``, and if only tasks have changed, it applies the difference without comparing the mesh with the
        kernel.
        """
        self._followed = None
        started_s = self._clock.monotonic()
        try:
            with self._monitor.held():
                outcome = await self._mesh.reconcile(state, compare=compare)
                self._publish()
        except OverlayError as exc:
            self._metrics.failures.inc()
            self._reports.mesh_failed(exc)
            return False
        finally:
            if self._mesh.has_stale_flows:
                self._searches.wake()
        if outcome is None:
            return True
        ended_s = self._clock.monotonic()
        self._pace.worked(started_s, ended_s)
        self._metrics.mesh(self._mesh.publications, ended_s - started_s)
        self._metrics.repairs.inc(outcome.repairs)
        self._repairs.add(outcome.repaired)
        self._reports.mesh_in_order(outcome.repairs)
        return True

    def _publish(self) -> None:
        """Passes the entries and routes that are now applied to the metrics, and to the listener that compares
        kernel notifications with them.
        """
        watched = self._reconciler.watched()
        for index, entries in self._mesh.watched().items():
            watched.ports[index] = watched.bridges[index] = entries
        watched.routes = self._mesh.routes
        self._monitor.watch(watched)
        self._metrics.in_place(len(self._attached), self._reconciler.applied_entries())
