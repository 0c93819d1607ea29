"""Keeps the nftables table in every container, which translates services' virtual IPs to task addresses, equal to
the desired state in etcd.

- A dedicated thread loads the tables, so that other network work, such as writing thousands of FDB entries, does
  not delay a container that has just started.
- The content of the tables is remembered, and read again at each ``resync``. An update compares only the tables
  that a change concerns.
- Each container has one open netlink socket, which keeps its network namespace alive. The socket is closed when
  the container is forgotten or restarts, and at the next ``resync`` if its end is not reported.
- Every task that starts or ends changes the table of every container on its networks. Adding tasks to a service
  that already has some is not urgent, so the more containers there are, the less often such additions are applied.
  All other changes are applied at once.
"""

import asyncio
import operator
from collections.abc import Callable, Iterable
from functools import partial

from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram

from pyswarm.common.runtime.asyncio_tasks import uninterrupted, wait_at_most
from pyswarm.common.runtime.backoff import Backoff
from pyswarm.common.runtime.clock import Clock, SystemClock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.pace import Pace
from pyswarm.common.types import Finding
from pyswarm.overlay.etcd.model import EndpointEntry, OverlayState, endpoint_name
from pyswarm.overlay.loops.kernelthread import KernelThread
from pyswarm.overlay.loops.part import OverlayPart
from pyswarm.overlay.loops.passloop import PassLoop
from pyswarm.overlay.state.containment import PlanContainment
from pyswarm.overlay.state.shares import StateSplitter
from pyswarm.overlay.types.findings import FAILED, vip_findings
from pyswarm.overlay.vips.batch import NO_FLOWS, ClientContainer, PairCache, TableJob, apply_batch
from pyswarm.overlay.vips.losses import LossFinder
from pyswarm.overlay.vips.namespace import Namespace
from pyswarm.overlay.vips.plan import ReadyTasks, VipTable, can_wait, tables, tables_of_peers
from pyswarm.overlay.vips.starts import EarlyLoader, ExpectedStart

log = get_logger("vips")
_EMPTY: VipTable = {}

#: The pause between two readings of all tables after outside changes. A container whose root may change its table
#: could otherwise cause readings without end.
CHECK_PAUSE_S = 1.0

#: The processor time that adding tasks to one table takes.
_ADDITION_S = 0.0004
#: Limits the work of adding tasks to about one percent of a core, as far as pauses of ``_MAX_PAUSE_S`` allow.
_BUSY_FACTOR = 100.0
_PAUSE_CREDIT_S = 1.0
_MAX_PAUSE_S = 5.0

_RETRY_FIRST_S, _RETRY_LONGEST_S = 0.5, 10.0

#: How many containers are updated before the results are reported, so that a new container does not wait for all.
BATCH = 100


class VipService(OverlayPart):
    """Maintains, in each container of this host, the nftables table that translates services' virtual IPs to task
    addresses.

    ``on_loaded`` receives the ID of each container whose virtual IPs work. ``on_repaired`` receives descriptions
    of the changes by other programs that were repaired.
    """

    def __init__(
        self,
        collectors: CollectorRegistry | None,
        on_loaded: Callable[[str], None],
        *,
        on_repaired: Callable[[list[Finding]], None] = lambda _found: None,
        clock: Clock | None = None,
    ) -> None:
        self._clock: Clock = clock or SystemClock()
        collectors = CollectorRegistry() if collectors is None else collectors
        self._on_loaded = on_loaded
        self._on_repaired = on_repaired
        self._thread = KernelThread("overlay-vips")
        self._passes = PassLoop("vips", self._pass, after_failure=self.resync)
        self._damages = PassLoop("vips-damages", self._recheck)
        self._additions = PassLoop("vips-additions", self._add_later)
        self._retries = PassLoop("vips-retries", self._retry_later)
        self._closings = PassLoop("vips-closings", self._close_forgotten)
        self._backoff = Backoff(_RETRY_FIRST_S, _RETRY_LONGEST_S)
        self._failed_again = asyncio.Event()
        self._pace = Pace(
            debounce_s=0.0, busy_factor=_BUSY_FACTOR, credit_s=_PAUSE_CREDIT_S, max_pause_s=_MAX_PAUSE_S
        )
        self._clients: dict[str, ClientContainer] = {}
        #: The forgotten containers, whose namespaces are still to be closed. A running pass may still use them.
        self._forgotten: list[ClientContainer] = []
        #: The containers that the next pass looks at. A running container stays here until its table is up to
        #: date.
        self._due: set[str] = set()
        #: The sets of networks whose containers' tables lack only additional tasks, which can wait.
        self._pending_additions: set[frozenset[str]] = set()
        #: How often all tables were marked to be read again. A job that was created before the last time may have
        #: read its table too early.
        self._resync_count = 0
        self._last_flows_error = ""
        self._state: OverlayState | None = None
        #: Network and address of the tasks of lost hosts.
        self._away: frozenset[tuple[str, str]] = frozenset()
        self._losses = LossFinder()
        self._starts = EarlyLoader(self._loaded_early)
        self._loop: asyncio.AbstractEventLoop | None = None
        self._wanted: dict[frozenset[str], VipTable] = {}
        #: The tables that take the place of those in ``_wanted``, for the tasks that reach starting peers.
        self._wanted_of_peers: dict[str, VipTable] = {}
        self._wanted_by: OverlayState | None = None
        self._ready = ReadyTasks()
        self._containment = PlanContainment("overlay.virtual-ips", StateSplitter())
        self._tables = Gauge("pyswarm_vip_tables", "Containers with a table of virtual IPs.", registry=collectors)
        self._failing = Gauge(
            "pyswarm_vip_failing", "Containers whose table of virtual IPs cannot be kept.", registry=collectors
        )
        self._repairs = Counter(
            "pyswarm_vip_repairs_total",
            "Tables of virtual IPs that were repaired after outside changes.",
            registry=collectors,
        )
        self._seconds = Histogram(
            "pyswarm_vip_load_seconds", "Time to bring all tables up to date.", registry=collectors
        )

    async def start(self) -> None:
        """Starts the threads and background loops that load containers' tables of virtual IPs."""
        self._loop = asyncio.get_running_loop()
        self._thread.start()
        self._starts.start()
        self._passes.start()
        self._damages.start()
        self._additions.start()
        self._retries.start()
        self._closings.start()

    async def stop(self) -> None:
        """Stops the threads and background loops. The tables stay in the containers and keep working."""
        self._starts.stop()
        await self._damages.stop()
        await self._additions.stop()
        await self._retries.stop()
        await self._closings.stop()
        await self._passes.stop()
        async with self._passes.turn:
            for client_id in list(self._clients):
                self.forget_client(client_id)
            self._thread.stop()
        await self._close_forgotten()

    def set_client(self, client_id: str, addrs: Iterable[str], network_ids: Iterable[str], pid: int) -> None:
        """Registers a container of this host, so that it gets the table of virtual IPs for its networks. ``pid``
        is one of its processes, or 0 before it runs.
        """
        wanted = ClientContainer(frozenset(addrs), frozenset(network_ids), pid)
        known = self._clients.get(client_id)
        if known is not None and (known.addrs, known.networks) == (wanted.addrs, wanted.networks):
            if known.pid == pid:
                return
            if not known.pid and known.namespace is not None and known.namespace.has_process(pid):
                known.pid = pid  # its table was loaded before it ran
                self._due.add(client_id)
                self._passes.wake()
                return
        self.forget_client(client_id)
        self._clients[client_id] = wanted
        self._due.add(client_id)
        if not pid:
            self._expect_starts()  # a pass may be running, and the container may start before the next
        self._passes.wake()

    def forget_client(self, client_id: str) -> None:
        """Stops maintaining a container's table of virtual IPs. Call it when the container has ended, and its
        table with it.
        """
        if (client := self._clients.pop(client_id, None)) is not None:
            self._forgotten.append(client)
            self._closings.wake()
        self._due.discard(client_id)

    async def apply(self, state: OverlayState, away: Iterable[EndpointEntry] = ()) -> None:
        """Brings all containers' nftables tables for virtual IPs to the cluster's ``state``, and returns once
        every virtual IP leads only to tasks that are ready in that state. The exception is a table whose update
        fails, which is retried later. Additional tasks may be added later too.

        ``away`` are the tasks on hosts that have stopped reporting, which ``state`` lacks; connections to them are
        deleted from conntrack.
        """
        self._state = state
        self._away = frozenset((endpoint.network_id, endpoint.addr) for endpoint in away)
        await self._pass()

    def resync(self) -> None:
        """Requests a pass that reads all containers' tables of virtual IPs again, and repairs them."""
        self._mark_all_unknown()
        self._passes.wake()

    async def check(self) -> tuple[int, list[Finding]]:
        """Compares every container's nftables table for virtual IPs with its desired content, and repairs it.
        Returns the total number of virtual IPs in these tables, and a `Finding` that describes the error for each
        table that cannot be repaired.
        """
        self._mark_all_unknown()
        await self._pass()
        held = sum(len(client.have or ()) for client in self._clients.values())
        return held, [
            Finding(
                "vip", FAILED, f"the table of {self._task_name(client_id)}: {client.complaint}", repaired=False
            )
            for client_id, client in self._clients.items()
            if client.complaint
        ]

    def pids(self) -> dict[str, int]:
        """Returns the ID of a process in each running container, by the ID under which the container was
        registered with `set_client`.
        """
        return {client_id: client.pid for client_id, client in self._clients.items() if client.pid}

    def idle_addrs(self) -> tuple[str, ...]:
        """Returns the sorted addresses of the registered containers that have no running process."""
        return tuple(sorted(addr for client in self._clients.values() if not client.pid for addr in client.addrs))

    def _task_name(self, client_id: str) -> str:
        """Returns the name of a container's task as users see it, or ``client_id`` if the task is not known."""
        if self._state is None:
            return client_id
        for endpoint in self._state.endpoints.values():
            if endpoint.endpoint_id == client_id:
                return endpoint_name(endpoint)
        return client_id

    def damaged(self) -> None:
        """Requests that all containers' nftables tables for virtual IPs be read and repaired, at most once in
        `CHECK_PAUSE_S` seconds. Call it when another program has changed some container's table.
        """
        self._damages.wake()

    def _mark_all_unknown(self) -> None:
        """Marks the content of every container's nftables table for virtual IPs as unknown, so that the next
        update checks it in the kernel again.
        """
        self._resync_count += 1
        self._due |= self._clients.keys()
        for client in self._clients.values():
            client.known = False

    async def _recheck(self) -> None:
        self.resync()
        await self._clock.sleep(CHECK_PAUSE_S)

    async def _pass(self) -> None:
        async with self._passes.turn:
            state = self._state
            if state is None or not self._thread.started:
                return
            self._follow(state)
            self._note_losses(state)
            self._expect_starts()
            self._schedule_additions()
            jobs = self._jobs()
            # The addresses of all tasks that run or are ending.
            live_addrs = frozenset(endpoint.addr for endpoint in state.endpoints.values()) if jobs else frozenset()
            with self._seconds.time():
                for first in range(0, len(jobs), BATCH):
                    batch = jobs[first : first + BATCH]
                    await self._thread.run(partial(apply_batch, batch, live_addrs, self._starts.cancel_and_wait))
                    for job in batch:
                        self._take(job)
            if any(job.error or job.flows_error for job in jobs):
                self._retries.wake()
            elif not self._due:
                self._backoff.reset()
                self._last_flows_error = ""
            self._update_gauges()

    async def _close_forgotten(self) -> None:
        """Closes the namespaces of the forgotten containers, once no pass uses them. Closing waits for the kernel,
        so it holds neither the lock nor the thread of the passes.
        """
        async with self._passes.turn:
            namespaces = [client.namespace for client in self._forgotten if client.namespace is not None]
            self._forgotten.clear()

        def close() -> None:
            for namespace in namespaces:
                namespace.close()

        if namespaces:
            await uninterrupted(asyncio.to_thread(close))

    async def _retry_later(self) -> None:
        self._failed_again.clear()
        await wait_at_most(self._failed_again, self._clock, self._backoff.next_s())
        if not self._failed_again.is_set():  # Otherwise this loop runs again, with the shortest wait.
            self._passes.wake()

    def _follow(self, state: OverlayState) -> None:
        """Computes the desired content of the containers' nftables tables for virtual IPs from the cluster's
        ``state``. Queues the containers whose table has to change now for an update, and notes separately the
        tables that only gain tasks and can wait.
        """
        is_planned = self._wanted_by is state and not self._containment.is_retry_due
        if is_planned and all(self._clients[client_id].is_planned for client_id in self._due):
            return
        before, of_peers_before = self._wanted, self._wanted_of_peers
        self._wanted, self._wanted_of_peers = self._containment.plan(state, self._plan_tables)
        self._wanted_by = state
        for client_id, client in self._clients.items():
            client.is_planned = True
            if self._wanted_of_peers.get(client_id) != of_peers_before.get(client_id):
                self._due.add(client_id)
        for networks, want in self._wanted.items():
            if networks in before and want == before[networks]:
                self._wanted[networks] = before[networks]  # what is found for two tables is cached by identity
            elif networks in before and can_wait(before[networks], want):
                self._pending_additions.add(networks)
            else:
                self._pending_additions.discard(networks)
                self._due |= self._clients_on({networks})

    def _want(self, client_id: str) -> VipTable:
        """Returns the desired content of a container's table."""
        return self._wanted_of_peers.get(client_id) or self._wanted[self._clients[client_id].networks]

    def _plan_tables(self, state: OverlayState) -> tuple[dict[frozenset[str], VipTable], dict[str, VipTable]]:
        networks = {client_id: client.networks for client_id, client in self._clients.items()}
        try:
            usual = tables(state, networks.values(), self._ready)
            return usual, tables_of_peers(state, networks, usual)
        except BaseException:
            self._ready = ReadyTasks()  # The index may be half updated.
            raise

    def _note_losses(self, state: OverlayState) -> None:
        """Marks for deletion, in each container on their networks, the conntrack flows to tasks that have just
        been lost: tasks whose host has stopped reporting, and the tasks that `LossFinder` finds in ``state``.

        This is needed even if no nftables table changes, because such a task may already have been removed from
        its virtual IP, for example while its host's heartbeats were overdue.
        """
        vanished = self._losses.newly_lost(state)
        for client_id, client in self._clients.items():
            lost, client.away = vanished | (self._away - client.away), self._away
            if addrs := {addr for network_id, addr in lost if network_id in client.networks}:
                vips, ended = client.stale
                client.stale = vips.union(self._wanted[client.networks]), ended | addrs
                self._due.add(client_id)

    def _schedule_additions(self) -> None:
        """Queues for an update the containers whose nftables table lacks only additional tasks behind its virtual
        IPs. If the rate limit for such updates demands a pause, it schedules this for later instead.
        """
        if not self._pending_additions:
            return
        now_s = self._clock.monotonic()
        if self._pace.pause_s(now_s):
            self._additions.wake()
            return
        behind, self._pending_additions = self._clients_on(self._pending_additions), set()
        self._pace.worked(now_s, now_s + len(behind) * _ADDITION_S)
        self._due |= behind

    async def _add_later(self) -> None:
        await self._clock.sleep(self._pace.pause_s(self._clock.monotonic()))
        self._passes.wake()

    def _clients_on(self, network_sets: set[frozenset[str]]) -> set[str]:
        return {client_id for client_id, client in self._clients.items() if client.networks in network_sets}

    def _jobs(self) -> list[TableJob]:
        """Returns a work item for each container that is queued for an update and needs one: its process or
        network namespace is known, and its nftables table for virtual IPs is unknown or outdated, or stale
        conntrack flows remain.

        The other containers are removed from the queue, and those with a correct table are reported to
        ``on_loaded``.
        """
        jobs: list[TableJob] = []
        is_same = PairCache(operator.eq)
        for client_id in sorted(self._due):
            client = self._clients[client_id]
            want = self._want(client_id)
            if not client.exists:
                self._due.remove(client_id)
            elif client.is_settled and is_same(client.have or _EMPTY, want):
                self._due.remove(client_id)
                self._on_loaded(client_id)
            else:
                jobs.append(TableJob(client_id, client, want, self._resync_count))
        # Containers without a table come first, as the resolver holds back their DNS answers until the table is
        # loaded.
        return sorted(jobs, key=lambda job: job.client.have is not None)

    def _expect_starts(self) -> None:
        """Tells `EarlyLoader` which containers are about to start, so that it loads their nftables tables for
        virtual IPs before they run. Containers whose table is empty or not computed yet are left out.
        """
        starts = {}
        for client_id, client in self._clients.items():
            if not client.exists and client.networks in self._wanted and (table := self._want(client_id)):
                starts[client_id] = ExpectedStart(client.addrs, table)
        self._starts.expect(starts)

    def _loaded_early(self, client_id: str, namespace: Namespace, have: VipTable) -> None:
        """Tells the event loop that the nftables table for virtual IPs was loaded, with the content ``have``, into
        a container that is just starting. It is called in the thread of `EarlyLoader`, which has loaded the table.
        """
        if self._loop is not None and not self._loop.is_closed():
            self._loop.call_soon_threadsafe(self._record_early_load, client_id, namespace, have)

    def _record_early_load(self, client_id: str, namespace: Namespace, have: VipTable) -> None:
        client = self._clients.get(client_id)
        if client is not None and not client.exists:
            client.namespace, client.have, client.known = namespace, have, True
            client.quiet_at = 0  # The table is the container's first, so it has counted every flow that it routed.
            self._due.add(client_id)
            self._passes.wake()
        else:
            asyncio.get_running_loop().run_in_executor(None, namespace.close)

    def _take(self, job: TableJob) -> None:
        """Stores the result of an update of one container's nftables table for virtual IPs in the container's
        `ClientContainer`. Reports success to ``on_loaded`` and repairs to ``on_repaired``, and logs new errors.
        """
        client = job.client
        if (job.error and not client.complaint) or (job.flows_error and client.stale == NO_FLOWS):
            # A new failure is retried sooner than a failure that keeps recurring.
            self._backoff.reset()
            self._failed_again.set()
        before = client.have
        client.namespace, client.have = job.namespace, job.have
        client.known = not job.error and job.resync_count == self._resync_count
        client.quiet_at = job.quiet_at
        if job.flows_error:
            client.stale = job.withdrawn or frozenset(job.want), job.lost
        elif not job.error:
            client.stale = NO_FLOWS
        if self._clients.get(job.client_id) is not client:
            return  # the container was removed meanwhile
        if client.is_settled:
            self._due.discard(job.client_id)
        if not job.error:
            self._on_loaded(job.client_id)
        if job.repaired:
            self._repairs.inc()
            self._on_repaired(vip_findings(before or {}, job.seen, self._task_name(job.client_id)))
            log.warning("repaired a table of virtual IPs after an outside change", task=job.client_id)
        if job.error and job.error != client.complaint:
            log.info("a container's virtual IPs are not up to date", task=job.client_id, reason=job.error)
        if job.flows_error and job.flows_error != self._last_flows_error:
            self._last_flows_error = job.flows_error
            log.warning("clients may stay with tasks that are gone", reason=job.flows_error)
        client.complaint = job.error

    def _update_gauges(self) -> None:
        self._tables.set(sum(1 for client in self._clients.values() if client.have))
        self._failing.set(sum(1 for client in self._clients.values() if client.complaint))
