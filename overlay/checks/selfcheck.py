"""Checks whether this host's part of the data plane is in order: regularly in brief, and in full for ``network
check``.

The overlay's reconciliation loops compare the kernel with the desired state, and repair it. For the full check,
this module has networks and published ports compared twice, to see whether the repairs lasted, and asks other
parts, such as virtual IPs, to check themselves. It also sends probes: packets to each other host
(`overlay/checks/hostcheck.py`), ARP requests to containers there (`overlay/checks/pathcheck.py`), and name lookups
from inside some of this host's tasks (`overlay/dns/probe.py`).
"""

import asyncio
import itertools
import os
import random
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence

import msgspec

from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.lasting import Lasting
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import Finding, NodeReport, ProbeResult, UnreachableContainer
from pyswarm.common.types.paths import HostNetwork, ProbedPaths
from pyswarm.overlay.checks.hostcheck import HostCheck
from pyswarm.overlay.checks.hosts import host_findings, narrow_transports, probed_paths
from pyswarm.overlay.checks.pathcheck import PathCheck
from pyswarm.overlay.dns.probe import RunningContainer, ask_resolver, failed_lookups
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.etcd.model import OverlayState, endpoint_name
from pyswarm.overlay.forwarding.service import PassFindings
from pyswarm.overlay.linux.conntrack import conntrack_usage
from pyswarm.overlay.reachability.saved_ruleset import unloadable_ruleset
from pyswarm.overlay.reporting.metrics import OverlayMetrics
from pyswarm.overlay.reporting.repairs import Repairs
from pyswarm.overlay.types.findings import FAILED

log = get_logger("overlay")

#: The interval between probes of all other hosts. With two packets for each host, every host of a hundred sends
#: seven packets a second.
PROBE_S = 30.0
#: After a start, the hosts are probed at this interval until all of them answer, but at most this many times. So
#: ``status`` soon names the closed port of a host that has joined.
_FIRST_PROBE_S, _FIRST_PROBES = 3.0, 10
#: The random part of the interval, so that hosts do not all probe at the same moment.
JITTER = 0.2
#: The interval while a task is silent or large packets are lost, so that the fault is soon confirmed or over.
_RECHECK_S = 15.0
#: For how long all probes must have failed until the leader hears of a silent task, and of a tunnel that drops
#: large packets. On average, the fault has begun half a ``PROBE_S`` before the first of these probes.
_SILENT_S, _NARROW_S = 45.0, 30.0
MAX_FINDINGS = 100

PartCheck = Callable[[], Awaitable[tuple[int, list[Finding]]]]


class SelfCheck:
    """Checks this host's data plane: it probes other hosts regularly, and runs the full check for ``network
    check``.

    ``check_networks`` compares and repairs networks and published ports. Each of ``check_other_parts`` checks
    another part of the overlay, and returns how much was compared and the faults that remain. ``state`` returns
    the newest desired state. Of the containers that are registered with the overlay, ``idle`` returns the
    addresses of those that do not run, and ``pids`` a process of each that runs, by the ID of its task.
    """

    def __init__(
        self,
        *,
        node_id: str,
        clock: Clock,
        metrics: OverlayMetrics,
        repairs: Repairs,
        resolver: tuple[str, int],
        state: Callable[[], OverlayState | None],
        hosts: HostCheck,
        paths: PathCheck,
        idle: Callable[[], tuple[str, ...]],
        pids: Callable[[], Mapping[str, int]],
        check_networks: Callable[[], Awaitable[PassFindings]],
        check_other_parts: Sequence[PartCheck],
    ) -> None:
        self._node_id = node_id
        self._clock = clock
        self._metrics = metrics
        self._repairs = repairs
        self._resolver = resolver
        self._state = state
        self._hosts = hosts
        self._paths = paths
        self._idle = idle
        self._pids = pids
        self._check_networks = check_networks
        self._check_other_parts = check_other_parts
        self._unreachable: set[str] = set()
        self._last_probes: tuple[ProbeResult, ...] = ()
        self._probe_numbers = itertools.count(1)
        self._last_probe_number = 0
        self._conflicts = HostNetwork()
        self._unloadable_ruleset = ""
        self._silent, self._narrow = Lasting[str](_SILENT_S), Lasting[str](_NARROW_S)
        #: The tasks that have been silent for long, and the nodes to which large packets have been lost for long.
        self._silent_ids = self._narrow_ids = frozenset[str]()

    async def run(self) -> None:
        """Probes the other hosts and a sample of their tasks regularly, until it is cancelled."""
        for _ in range(_FIRST_PROBES):
            await self._clock.sleep(_FIRST_PROBE_S)
            reached = await self.probe()
            if reached and all(result.ok for result in reached):
                break
        while True:
            interval_s = PROBE_S * random.uniform(1 - JITTER, 1 + JITTER)  # noqa: S311
            await self._clock.sleep(_RECHECK_S if self._silent.found or self._narrow.found else interval_s)
            reached = await self.probe()
            narrow_ids = (result.node_id for result in reached if narrow_transports(result))
            self._narrow_ids = self._narrow.note(narrow_ids, self._clock.monotonic())
            silent_ids = await self._paths.watch(_reachable(reached))
            self._silent_ids = self._silent.note(silent_ids, self._clock.monotonic())

    async def probe(self) -> tuple[ProbeResult, ...]:
        """Pings each other host through the tunnels, records the outcome in the log and the metrics, and returns
        the result for each host.
        """
        state = self._state()
        if state is None:
            return ()
        number = next(self._probe_numbers)
        reached = await self._hosts.probe(state)
        probed = [result for result in reached if result.transports]
        unreachable = {result.node_id for result in probed if not result.ok}
        conflicts = await self._hosts.conflicts(state, unreachable)
        # A probe that waits for lost pings can end after a later probe, which has found the fault mended.
        if number > self._last_probe_number:
            self._last_probe_number, self._last_probes, self._conflicts = number, reached, conflicts
            self._report_probes(state, unreachable, len(probed))
        self._unloadable_ruleset = await asyncio.to_thread(unloadable_ruleset, os.uname().release)
        return reached

    def last_paths(self) -> ProbedPaths:
        """Returns how each other host answered the last pings, with the possible causes of failures on this host:
        the address and routing conflicts found then, and how full the conntrack table is now. The result also
        names the tasks of other hosts that stay silent.
        """
        paths = probed_paths(self._last_probes, self._state() or OverlayState(), self._narrow_ids)
        silent_ids = tuple(sorted(self._silent_ids))
        return msgspec.structs.replace(paths, host=self._host_network(), silent_task_ids=silent_ids)

    def _host_network(self) -> HostNetwork:
        return msgspec.structs.replace(
            self._conflicts, conntrack=conntrack_usage(), unloadable_ruleset=self._unloadable_ruleset
        )

    def _report_probes(self, state: OverlayState, unreachable: set[str], asked: int) -> None:
        """Logs the hosts that have stopped or resumed answering, and updates the metrics of the probes."""

        def name(node_id: str) -> str:
            return state.nodes[node_id].hostname if node_id in state.nodes else node_id

        lost = {name(node_id) for node_id in unreachable}
        for host in lost - self._unreachable:
            log.warning("a host does not answer through the tunnel", host=host)
            self._metrics.peer_unreachable.labels(host).set(1)
        for host in self._unreachable - lost:
            log.info("a host answers through the tunnel again, or was removed", host=host)
            self._metrics.peer_unreachable.remove(host)
        self._unreachable = lost
        self._metrics.peers.set(asked)
        self._metrics.unreachable.set(len(lost))

    async def check(self, networks: Iterable[str] = ()) -> NodeReport:
        """Compares and repairs networks and published ports, and checks that those repairs lasted. Also runs the
        checks of other parts, such as virtual IPs, and probes other hosts, their containers and DNS. Returns the
        report.

        ``networks`` are the IDs of the networks to report on; empty means all. That filter does not remove
        findings that belong to no single network. The report lists at most ``MAX_FINDINGS`` findings, and counts
        the rest.
        """
        networks = tuple(networks)
        probing = asyncio.ensure_future(self.probe())
        try:
            first = await self._check_networks()
            second = await self._check_networks()
            other_parts = [await check() for check in self._check_other_parts]
            failed = [*second.failed, *(f for _, found in other_parts for f in found)]
            reached = await probing
        finally:
            probing.cancel()
        (asked, silent, probe_failures), unresolved, (reached, mtu_problems) = await asyncio.gather(
            self._ask_containers(reached, networks),
            self._check_dns(networks),
            self._hosts.measure(self._state() or OverlayState(), reached),
        )
        failed += [*unresolved, *probe_failures]
        failed += [msgspec.structs.replace(f, repaired=False) for f in second.repaired]
        if not failed:
            self._repairs.all_in_order()
        wanted = self._network_names(networks)
        causes = host_findings(self._host_network(), self._state() or OverlayState(), self._node_id)
        found = (*causes, *failed, *mtu_problems, *self._repairs.recent(failed))
        findings = [f for f in found if wanted is None or f.network in wanted]
        return NodeReport(
            node_id=self._node_id,
            reached=reached,
            findings=tuple(findings[:MAX_FINDINGS]),
            more=max(0, len(findings) - MAX_FINDINGS),
            compared=max(first.compared, second.compared) + sum(count for count, _ in other_parts) + 1,
            asked=asked,
            unanswered=silent,
            idle=self._idle(),
        )

    async def _ask_containers(
        self, reached: Iterable[ProbeResult], networks: tuple[str, ...]
    ) -> tuple[int, tuple[UnreachableContainer, ...], list[Finding]]:
        """Probes containers on the hosts that answered a ping. Returns how many were probed, which did not answer,
        and a finding if probing failed. The other hosts are reported as unreachable already.
        """
        try:
            return *await self._paths.check(_reachable(reached), networks), []
        except OverlayError as exc:
            return 0, (), [Finding("path", FAILED, str(exc), repaired=False)]

    def _network_names(self, ids: Iterable[str]) -> set[str] | None:
        """Returns the network names by which the findings of ``network check`` are filtered: those of the known
        networks with these IDs, plus the empty name, which findings without a network have. Returns None, meaning
        all networks, if no ID is given.
        """
        wanted = set(ids)
        if not wanted:
            return None
        known = state.networks if (state := self._state()) is not None else {}
        return {"", *(known[network_id].name for network_id in wanted if network_id in known)}

    async def _check_dns(self, networks: tuple[str, ...]) -> list[Finding]:
        """Checks that the DNS resolver answers and, if it does, that some of this host's tasks on ``networks``
        (all if empty) can reach it. Returns a finding (a fault report) for a silent resolver, or one for each set
        of networks on which all tried tasks failed. Nothing is checked while no cluster network is known.
        """
        state = self._state()
        if state is None or not state.networks:
            return []  # without a network there are no names
        try:
            await ask_resolver(*self._resolver)
        except OSError as exc:
            text = f"the resolver at {self._resolver[0]} does not answer: {exc.strerror or exc}"
            return [Finding("names", FAILED, text, repaired=False)]
        running = _running_containers(state, self._pids())
        failures = await failed_lookups(c for c in running if not networks or not c.networks.isdisjoint(networks))
        advice = "a firewall may drop its queries; 'pyswarm doctor' on this host says what to allow"
        return [Finding("names", FAILED, f"{failure}: {advice}", repaired=False) for failure in failures]


def _running_containers(state: OverlayState, pids: Mapping[str, int]) -> list[RunningContainer]:
    """Returns the name, process and networks of each service task that runs on this host. Standalone containers
    are left out, as they may use other name servers.
    """
    networks: dict[tuple[str, int], set[str]] = {}
    for endpoint in state.endpoints.values():
        if endpoint.service_name and (pid := pids.get(endpoint.endpoint_id)):
            networks.setdefault((endpoint_name(endpoint), pid), set()).add(endpoint.network_id)
    return [RunningContainer(name, pid, frozenset(ids)) for (name, pid), ids in networks.items()]


def _reachable(reached: Iterable[ProbeResult]) -> frozenset[str]:
    """Returns the IDs of the nodes whose probes succeeded."""
    return frozenset(result.node_id for result in reached if result.ok)
