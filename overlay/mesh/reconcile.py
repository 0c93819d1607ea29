"""Reconciles this host's part of the routing mesh: each pass reads the kernel, plans, and applies the changes.

Passes run in a worker thread. The reconciler remembers what it has applied, to tell repairs from changes of the
desired state.
"""

import contextlib
from collections.abc import Callable, Mapping
from functools import cache, partial
from typing import NamedTuple

import msgspec

from pyswarm.common.runtime.log import get_logger
from pyswarm.common.services.host_ports import DNS_PORT
from pyswarm.common.types import Finding
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.etcd.model import OverlayState, RestrictedPort, ServiceEntry
from pyswarm.overlay.firewall.enginetable import let_pass
from pyswarm.overlay.firewall.iptables import CHAIN
from pyswarm.overlay.linux.linkchanges import netlink
from pyswarm.overlay.linux.links import index_of
from pyswarm.overlay.linux.mesh_netlink import MeshNetlink
from pyswarm.overlay.linux.nft import Nft
from pyswarm.overlay.linux.stub_resolvers import stub_resolvers
from pyswarm.overlay.linux.table_reconciler import TableReconciler
from pyswarm.overlay.mesh import allow
from pyswarm.overlay.mesh.flows import StaleFlows
from pyswarm.overlay.mesh.host_ports import HostPortPolicies
from pyswarm.overlay.mesh.masquerade import Masquerade
from pyswarm.overlay.mesh.operations import only_tasks_differ, plan_mesh, plan_tasks
from pyswarm.overlay.mesh.plan import MeshHost, desired_mesh
from pyswarm.overlay.mesh.ruleset import TIMEOUTS
from pyswarm.overlay.mesh.stale import targets_of
from pyswarm.overlay.state.containment import PlanContainment
from pyswarm.overlay.state.shares import StateSplitter
from pyswarm.overlay.state.unrepaired import Unrepaired
from pyswarm.overlay.transport.choice import Transports
from pyswarm.overlay.types import names
from pyswarm.overlay.types.findings import MISSING, mesh_findings
from pyswarm.overlay.types.mesh import DelRoute, Mesh, MeshOp, MeshRoute, Publication, SetSetting
from pyswarm.overlay.types.network import DeleteLink, Entries, Underlay
from pyswarm.overlay.types.proxy import ProxyRoute

log = get_logger("overlay")


class MeshOutcome(msgspec.Struct):
    """The result of one pass that brings the routing mesh in the kernel to its desired state.

    ``operations`` counts the changes made in the kernel, where a changed nftables table counts as one; changes to
    the tables for allowlists and for masquerading are not counted. ``repairs`` counts the repairs of changes by
    other programs, and ``repaired`` describes them.
    """

    operations: int = 0
    repairs: int = 0
    repaired: list[Finding] = []
    compared: int = 0  # The number of entries, rules, routes and table elements in the desired state.


class SeenHost(msgspec.Struct, frozen=True):
    """The facts read from this host's kernel on which the desired state of the routing mesh depends.

    ``underlay`` is the host's data-path address and interface. ``egress`` has the subnets of each egress bridge,
    by the bridge's name. ``attached`` has the VNIs of the networks that have a VXLAN device here.
    """

    underlay: Underlay
    egress: dict[str, list[str]]
    attached: frozenset[int]


class _MeshPlan(NamedTuple):
    """The desired mesh and allowlists, and the state from which both were planned."""

    state: OverlayState
    restricted: frozenset[RestrictedPort]
    mesh: Mesh


class MeshReconciler:
    """Brings the routing mesh in this host's kernel to the state that the cluster wants, and repairs changes made
    by other programs. Not thread-safe.
    """

    def __init__(self, node_id: str, underlay_addr: str, transports: Callable[[], Transports]) -> None:
        self._node_id = node_id
        self._underlay_addr = underlay_addr
        self._transports = transports
        self._applied: Mesh | None = None  # None: not known
        self._unrepaired = Unrepaired[Mesh]()
        self._seen: SeenHost | None = None  # as of the last `_inspect`
        self._table = TableReconciler(names.NFT_TABLE)
        self._guard = TableReconciler(names.GUARD_TABLE)
        self._allow = TableReconciler(names.ALLOW_TABLE, allow.FAMILY)
        self._host_ports = HostPortPolicies()
        #: The port restrictions that are applied in the table of allowlists; None if that is not known.
        self.restricted: frozenset[RestrictedPort] | None = None
        # The allowlists and the mesh are planned together, so that a port and its allowlist have one substitute.
        self._containment = PlanContainment("overlay.mesh", StateSplitter())
        self._masquerade = Masquerade()
        #: The queued searches for stale flows. The caller runs them, and then another pass, which removes the
        #: routes that were kept for those flows.
        self.flows = StaleFlows()
        self._indexes: dict[str, int] = {}
        #: The egress addresses that an earlier daemon process left in the mesh's table, for tasks that may still
        #: run: address on the network -> address on the egress bridge.
        self._adopted: dict[str, str] | None = None

    def move(self, underlay_addr: str) -> None:
        """Records this host's new data-path address, from which tunnel packets are sent. The next `run` updates
        the routing mesh's VXLAN devices and nftables rules for it.
        """
        self._underlay_addr = underlay_addr
        self._seen = None

    def run(
        self,
        state: OverlayState,
        egress_addrs: Mapping[str, str],
        guarded: frozenset[int] = frozenset(),
        *,
        compare: bool = True,
    ) -> MeshOutcome:
        """Runs one pass that brings this host's routing mesh, and the allowlists of published ports, to the
        cluster's ``state``.

        ``egress_addrs`` maps the ID of each local task to its address on the egress bridge; the address is empty
        for a task that has ended. ``guarded`` has the VNIs of networks that are about to get a VXLAN device here,
        and so already need their firewall rules. If ``compare`` is false and only tasks have changed, the pass
        applies the difference without comparing the mesh with the kernel.

        Raises OverlayError; the next pass then continues the work.
        """
        try:
            here = self._host(state, egress_addrs, guarded, compare=compare)
            plan = self._containment.plan(state, partial(self._plan, here=here, compare=compare))
        except Exception:
            # The allowlists must not wait for a mesh that cannot be planned.
            planner = partial(self._plan_allowlists, compare=compare)
            self._add_allowlists(self._containment.plan(state, planner, is_partial=True), compare=compare)
            raise
        # A port's allowlist is applied before the port is published, and removed only after the port is
        # unpublished.
        repaired = self._add_allowlists(plan.restricted, compare=compare)
        outcome = self._apply_mesh(plan, here, compare=compare)
        # A flush since the first step has removed the allowlists too, and their ports are closed without them.
        repaired = [*repaired, *self._apply_allowlists(plan.restricted, compare=bool(outcome.repairs))]
        outcome.repairs += bool(repaired)
        outcome.repaired += repaired
        return outcome

    def _plan(self, state: OverlayState, *, here: MeshHost, compare: bool) -> _MeshPlan:
        return _MeshPlan(state, self._plan_allowlists(state, compare=compare), desired_mesh(state, here))

    def _plan_allowlists(self, state: OverlayState, *, compare: bool) -> frozenset[RestrictedPort]:
        """Returns the restricted ports of ``state``. Raises if their table is due, and cannot be built."""
        ports = allow.restricted_ports(state, self._node_id)
        if compare or ports != self.restricted:
            allow.allow_table(ports)
        return ports

    def _add_allowlists(self, wanted: frozenset[RestrictedPort], *, compare: bool) -> list[Finding]:
        """Does what `_apply_allowlists` does, but keeps the allowlists of the ports that ``wanted`` lacks."""
        listed = {(port.protocol, port.port) for port in wanted}
        ending = {port for port in self.restricted or () if (port.protocol, port.port) not in listed}
        return self._apply_allowlists(wanted | ending, compare=compare)

    def _apply_allowlists(self, ports: frozenset[RestrictedPort], *, compare: bool) -> list[Finding]:
        """Writes the allowlists of the published ``ports`` (the client subnets that may connect) to their nftables
        table. Returns the changes by other programs that this has repaired.

        If ``ports`` have not changed, the table is checked only if ``compare`` is true and there are any ports.
        """
        if ports == self.restricted and not (compare and ports):
            return []
        self.restricted = None
        with self._host_ports.around_table(ports):
            self._allow.keep(allow.allow_table(ports))
        self.restricted = ports
        return self._allow.damage

    def _host(
        self, state: OverlayState, egress_addrs: Mapping[str, str], guarded: frozenset[int], *, compare: bool
    ) -> MeshHost:
        """Returns the facts about this host on which its mesh depends. The parameters are those of `run`."""
        if self._adopted is None:
            self._adopted = _applied_egress_addrs()
        known = {
            e.endpoint_id: egress_addr
            for e in state.endpoints.values()
            if (egress_addr := self._adopted.get(e.addr))
        }
        seen = self._inspect(compare=compare)
        transports = self._transports()
        has_dns = any(port.published == DNS_PORT for service in state.services.values() for port in service.ports)
        return MeshHost(
            node_id=self._node_id,
            underlay=seen.underlay,
            transport=transports.clear,
            encrypted=transports.encrypted,
            egress_addrs={**known, **egress_addrs},
            egress_subnets=tuple(subnet for subnets in seen.egress.values() for subnet in subnets),
            attached=guarded | seen.attached,
            has_timeouts=_has_timeouts(),
            stub_resolvers=stub_resolvers() if has_dns else frozenset(),
        )

    def _apply_mesh(self, plan: _MeshPlan, here: MeshHost, *, compare: bool) -> MeshOutcome:
        """Brings this host's routing mesh to ``plan``, except for the allowlists of published ports. Also adds
        substitutes for missing masquerade rules of the Docker Engine.
        """
        want = plan.mesh
        incremental = None if compare else self._apply_task_changes(want)
        try:
            outcome = incremental or self._reconcile_all(want)
        except OverlayError:
            if want.encrypted.link is not None and index_of(names.ENCRYPTED_DEVICE) is None:
                # The guard and the unencrypted tasks must not depend on the encrypted tunnel.
                self._reconcile_all(desired_mesh(plan.state, msgspec.structs.replace(here, encrypted=None)))
            raise
        # A new cluster state does not change the engine's rules.
        if self._masquerade.is_active or (incremental is None and (compare or self._guard.damage)):
            lost = self._masquerade.check(self._inspect(compare=False).egress)
            outcome.repairs += len(lost)
            outcome.repaired += lost
        return outcome

    def _inspect(self, *, compare: bool) -> SeenHost:
        """Returns this host's data-path interface, the subnets of the egress bridges, and the VNIs of the networks
        that have a VXLAN device here.

        The result is cached. It is read from the kernel again if ``compare`` is true, if the data-path address has
        changed, or if one of the bridges had no address yet.
        """
        if compare or self._seen is None or not all(self._seen.egress.values()):
            with netlink(MeshNetlink) as kernel:
                underlay = kernel.underlay(self._underlay_addr)
                self._seen = SeenHost(underlay, kernel.egress_subnets(), kernel.attached())
        return self._seen

    def remove(self) -> bool:
        """Removes the whole mesh from the kernel, including what an earlier process created. Returns whether there
        was anything to remove.
        """
        self.restricted = None
        removed = self._reconcile_all(Mesh()).operations + self._masquerade.remove()
        with self._host_ports.around_table(()):
            removed += self._allow.keep(None)
        return removed > 0

    def _apply_task_changes(self, want: Mesh) -> MeshOutcome | None:
        """Applies only the difference between the routing mesh's last applied state and ``want``. This avoids the
        comparison with the kernel, whose time grows with the number of tasks.

        Returns None if the full comparison is needed: the applied state is unknown, more than tasks have changed,
        the changed state has no nftables table for the mesh, or the kernel refuses an operation.
        """
        known = self._applied
        if known == want:
            return MeshOutcome(compared=_size(want))
        if known is None or want.table is None or not only_tasks_differ(known, want):
            return None
        self._applied = None
        with contextlib.suppress(OverlayError), netlink(MeshNetlink) as kernel:
            before, after = plan_tasks(want, known, kernel.settings())
            kernel.apply(before)
            self.flows.expect(targets_of(want, kernel.addresses()))
            changed = self._table.change(want.table)
            self.flows.changed()
            after, self._applied = self._remove_unused(kernel, want, after)
            return MeshOutcome(operations=len(before) + len(after) + changed, compared=_size(want))
        self._applied = known
        return None

    def _reconcile_all(self, want: Mesh) -> MeshOutcome:
        """Reads the whole mesh from the kernel, compares it with ``want``, and applies the differences."""
        known, self._applied = self._applied, None
        outcome = MeshOutcome()
        # If the desired state has changed, repairs cannot be told from new entries.
        is_unchanged = self._unrepaired.baseline(known) == want
        self._unrepaired.note_failure(known, want)  # until the end is reached
        # Without the mesh's table, the guard refuses packets from the mesh. So it is closed before the table is
        # removed, and opened after it is there.
        has_no_table = want.table is None
        changed = self._guard.keep(want.guard) if has_no_table else 0
        with netlink(MeshNetlink) as kernel:
            have = kernel.read_state()
            before, after = plan_mesh(want, have, self._transports().clear)
            kernel.apply(before)
            self.flows.expect(targets_of(want, kernel.addresses()))
            changed += self._table.keep(want.table)
            self.flows.changed(in_doubt=known is None or bool(self._table.damage))
            if not has_no_table:
                changed += self._guard.keep(want.guard)
            # If the mesh has no table, now and before, the engine's chains need no check.
            idle = has_no_table and known is not None and known.table is None
            engine_changes, engine_rules_damaged = 0, False
            if not idle:
                engine_changes, engine_rules_damaged = let_pass(
                    not has_no_table, encrypted=want.encrypted.link is not None
                )
            after, applied = self._remove_unused(kernel, want, after)
            self._indexes = kernel.indexes()
        outcome.operations = len(before) + len(after) + changed + engine_changes
        outcome.repairs = sum(bool(table.damage) for table in (self._guard, self._table))
        outcome.repaired = [*self._guard.damage, *self._table.damage]
        if is_unchanged:
            repairs = [op for op in (*before, *after) if not _is_of_new_bridge(op)]
            outcome.repairs += int(engine_rules_damaged) + len(repairs)
            chains = [Finding("rule", MISSING, f"in iptables' chain {CHAIN}")] if engine_rules_damaged else []
            outcome.repaired += [*mesh_findings(repairs, have), *chains]
        outcome.compared = _size(want)
        self._applied = applied
        self._unrepaired.clear()
        return outcome

    def _remove_unused(self, kernel: MeshNetlink, want: Mesh, ops: list[MeshOp]) -> tuple[list[MeshOp], Mesh]:
        """Applies ``ops``, the operations that are due after the routing mesh's nftables table has changed, which
        are mostly removals. It skips the deletion of routes that conntrack flows to ended tasks may still use.

        Returns the applied operations, and the state of the mesh that is then in the kernel.
        """
        if want.table is None or any(isinstance(op, DeleteLink) for op in ops):
            self.flows.forget()  # no route works without its rules and its device
        held = self.flows.hold(op.route for op in ops if isinstance(op, DelRoute))
        due = [op for op in ops if not (isinstance(op, DelRoute) and op.route in held)]
        kernel.apply(due)
        return due, msgspec.structs.replace(want, routes=want.routes | held) if held else want

    @property
    def publications(self) -> tuple[Publication, ...]:
        """The published ports that the routing mesh in the kernel is set up for, each with the tasks that serve
        it; empty if the applied state is not known.
        """
        return self._applied.publications if self._applied is not None else ()

    @property
    def proxy_routes(self) -> tuple[ProxyRoute, ...] | None:
        """The HTTPS proxy's routes (domains, and the addresses of the tasks that serve them) that match the
        routing mesh as last applied to the kernel; None if the applied state is not known.
        """
        return self._applied.proxy_routes if self._applied is not None else None

    @property
    def kept_services(self) -> dict[str, ServiceEntry]:
        """The entries that stand in for those of the services for which the mesh cannot be planned, by ID."""
        return {key.id: share.service for key, share in self._containment.substituted.items() if share.service}

    @property
    def routes(self) -> frozenset[MeshRoute] | None:
        """The routes that the mesh has in the kernel; None if the applied state is not known."""
        return self._applied.routes if self._applied is not None else None

    def watched(self) -> dict[int, Entries]:
        """Returns the FDB and neighbour entries that each device of the mesh should have, by interface index."""
        if self._applied is None:
            return {}
        entries = {}
        for device in (self._applied, self._applied.encrypted):
            if device.link is not None and (index := self._indexes.get(device.link.device.name)):
                entries[index] = Entries(device.fdb, device.neighbours)
        return entries


@cache
def _has_timeouts() -> bool:
    """Returns whether the kernel supports ``ct timeout`` objects (CONFIG_NF_CONNTRACK_TIMEOUT), by creating one on
    trial. A kernel without that support would refuse the mesh's whole table if it had such an object.
    """
    table = "ip pyswarm_trial"
    with Nft() as nft:
        try:
            nft.run(f"add table {table}\nadd ct timeout {table} t {{ {TIMEOUTS.type} ; }}\ndelete table {table}")
        except OverlayError as exc:
            log.warning("half-closed connections to published ports keep the host's timeout", reason=str(exc))
            return False
    return True


def _applied_egress_addrs() -> dict[str, str]:
    """Reads from the routing mesh's nftables table in the kernel a mapping from each local task's overlay address
    to its address on the egress bridge. Returns an empty dict if the table cannot be listed.
    """
    with Nft() as nft, contextlib.suppress(OverlayError):
        listed = nft.listing("map", "ip", names.NFT_TABLE, "ways_in")
        pairs = [pair for entry in listed if "map" in entry for pair in entry["map"].get("elem", ())]
        return {str(addr): str(egress_addr) for addr, egress_addr in pairs}
    return {}


def _is_of_new_bridge(op: MeshOp) -> bool:
    """Returns whether the operation changes a sysctl setting of an egress bridge (``pswgw`` or
    ``docker_gwbridge``). That does not count as a repair, as the Docker Engine may have just created the bridge.
    """
    return isinstance(op, SetSetting) and op.device in names.EGRESS_BRIDGES


def _size(mesh: Mesh) -> int:
    """Returns the total number of routing rules, routes, XFRM policies, FDB and neighbour entries, nftables rules
    and nftables set elements in a state of the routing mesh.
    """
    tables = [table for table in (mesh.table, mesh.guard) if table is not None]
    count = sum(len(chain.rules) for table in tables for chain in table.chains.values())
    count += sum(len(named.elements) for table in tables for named in table.sets.values())
    count += sum(len(device.fdb) + len(device.neighbours) for device in (mesh, mesh.encrypted))
    return len(mesh.policies) + len(mesh.rules) + len(mesh.routes) + count
