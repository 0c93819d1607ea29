"""Keeps the nftables table of each isolated network in sync with the network's containers and ports. Blocking, and
safe for several threads.
"""

import threading
from collections.abc import Collection, Container, Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field

from pyswarm.common.text import is_number
from pyswarm.common.types import Finding
from pyswarm.overlay.antispoof.plan import BridgePort
from pyswarm.overlay.errors import OverlayError, netlink_errors
from pyswarm.overlay.isolation import kernel, plan
from pyswarm.overlay.isolation.plan import LocalIsolation, PortOwner, ProjectGroups
from pyswarm.overlay.isolation.record import CountedPackets
from pyswarm.overlay.linux.links import index_of
from pyswarm.overlay.linux.nft import Nft
from pyswarm.overlay.linux.nftmessages import TableSocket
from pyswarm.overlay.linux.rtnetlink import RouteSocket
from pyswarm.overlay.linux.table_reconciler import TableReconciler
from pyswarm.overlay.types.network import bridge_name
from pyswarm.overlay.types.nftables import NftTable


class NotYetKnown(OverlayError):
    """A table cannot be brought up to date yet, because the daemon has just started and lacks some facts."""


@dataclass
class _KeptTable:
    """One network's table: what it is made from, and what the kernel has of it."""

    wanted: LocalIsolation
    groups: ProjectGroups
    reconciler: TableReconciler
    #: The names of the ports that were there at the last update.
    seen: set[str]
    owners: dict[str, PortOwner] = field(default_factory=dict)
    #: None while the kernel's content is not known.
    loaded: NftTable | None = None


class FilterReconciler:
    """Loads, updates and removes the tables of isolated networks. Its methods raise OverlayError."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        #: The ports of all bridges that tasks use; None until they were first read.
        self._ports: Collection[BridgePort] | None = None
        self._tables: dict[int, _KeptTable] = {}  # by VNI
        #: The netlink socket for elements. It stays open, as closing it waits some 10 ms for the kernel.
        self._socket: TableSocket | None = None
        self._open = ExitStack()

    def follow_ports(self, ports: Collection[BridgePort]) -> bool:
        """Takes the present ports of the tasks' bridges, and changes the tables' elements to match them. Returns
        whether that has left something for `keep` to do.
        """
        with self._lock:
            is_due, self._ports = self._ports is None, ports
            for kept in self._tables.values():
                is_due |= not self._change_elements(kept, self._plan(kept, ports))
            return is_due

    def keep(
        self, wanted: LocalIsolation, groups: ProjectGroups, *, is_complete: bool, compare: bool
    ) -> list[Finding]:
        """Brings an isolated network's table up to date, if this host has its bridge or a container. With
        ``compare``, it also repairs what other programs have changed, and returns these changes.

        ``is_complete`` says that ``groups`` has the containers of the other hosts. Until then, a table that an
        earlier daemon has left for running containers stays as it is, so that the daemon's restart cuts no
        connection.
        """
        vni = wanted.network.vni
        with self._lock:
            kept = self._tables.get(vni)
            if not wanted.members and index_of(bridge_name(vni)) is None:
                self._remove(vni)
                return []
            if (ports := self._ports) is None:
                raise NotYetKnown("this host's containers have not been read yet")
            if kept is None:
                if not is_complete and _loaded_ports(vni) & {port.name for port in ports}:
                    raise NotYetKnown("this host has not received the swarm's state since its daemon started")
                reconciler = TableReconciler(plan.table_name(vni), plan.FAMILY)
                kept = self._tables[vni] = _KeptTable(wanted, groups, reconciler, {port.name for port in ports})
            kept.wanted, kept.groups = wanted, groups
            want = self._plan(kept, ports)
            if self._change_elements(kept, want) and not compare:
                return []
            return self._load(kept, want, compare=compare)

    def _plan(self, kept: _KeptTable, ports: Collection[BridgePort]) -> NftTable:
        """Finds the owners of a network's ports, and returns the table that the network should have."""
        bridge, members = bridge_name(kept.wanted.network.vni), kept.wanted.members
        own = [port for port in ports if port.bridge == bridge]
        namespaces = {}
        if asked := plan.unconfirmed(own, kept.owners, members):
            with netlink_errors(), RouteSocket() as route:
                found = {member.task_id: kernel.namespace_of(route, member.pid) for member in asked}
            namespaces = {task_id: number for task_id, number in found.items() if number is not None}
        names = {port.name for port in own}
        kept.owners = plan.port_owners(
            own, kept.owners, members, namespaces=namespaces, appeared=names - kept.seen
        )
        kept.seen = names
        return plan.table(kept.wanted, kept.groups, ports, kept.owners)

    def _change_elements(self, kept: _KeptTable, want: NftTable) -> bool:
        """Turns a table into ``want`` if only elements differ. Returns whether the table is as wanted now."""
        if kept.loaded is None or kept.loaded.chains != want.chains:
            return False
        if batch := kernel.element_changes(kept.loaded, want):
            try:
                with self._table_socket() as sock:
                    sock.commit(batch)
            except OSError:
                return False  # the table was changed from outside
            kept.loaded = want
            kept.reconciler.assume(want)
        return True

    def _load(self, kept: _KeptTable, want: NftTable, *, compare: bool) -> list[Finding]:
        kept.loaded = None
        if not compare:
            with suppress(OverlayError):  # the table is new, or was changed from outside
                kept.reconciler.change(want)
                kept.loaded = want
                return []
        kept.reconciler.keep(want)
        kept.loaded = want
        return kept.reconciler.damage

    def remove_others(self, isolated: Container[int], not_isolated: Container[int]) -> None:
        """Removes the tables of the networks that need none. The arguments have the VNIs of the networks that the
        agent knows. The table of any other network stays while that network has a bridge, as the agent may only
        have lost its records.
        """
        for vni in _loaded_vnis() | self._tables.keys():
            if vni in not_isolated or (vni not in isolated and index_of(bridge_name(vni)) is None):
                TableReconciler(plan.table_name(vni), plan.FAMILY).keep(None)
                with self._lock:
                    self._tables.pop(vni, None)

    def _remove(self, vni: int) -> None:
        if vni in self._tables:
            self._tables[vni].reconciler.keep(None)
            del self._tables[vni]

    def take_counted(self, vni: int) -> tuple[list[CountedPackets], bool]:
        """Returns the refused packets that the kernel has counted on a network since the last call, and whether
        it had no room for more. Returns nothing while the table is missing or damaged, which `keep` repairs.
        """
        counted: list[CountedPackets] = []
        is_full = False
        with self._lock, suppress(OSError, OverlayError):
            if vni in self._tables:
                for name in (plan.BY_PORT, plan.BY_PAIR):
                    with self._table_socket() as sock:
                        found = kernel.take_counted(sock, plan.table_name(vni), name)
                    counted += found
                    is_full |= len(found) >= plan.MAX_COUNTED
        return counted, is_full

    def close(self, *, remove: bool) -> None:
        """Stops following the ports. The tables stay in the kernel, unless ``remove`` is true."""
        with self._lock:
            self._tables = {}
            self._close_socket()
        if remove:
            self.remove_others((), _loaded_vnis())

    @contextmanager
    def _table_socket(self) -> Iterator[TableSocket]:
        if self._socket is None:
            self._socket = self._open.enter_context(TableSocket())
        try:
            yield self._socket
        except OSError:
            # Further errors for this batch would be taken for errors of the next.
            self._close_socket()
            raise

    def _close_socket(self) -> None:
        self._open.close()
        self._socket = None


def close_networks(networks: Iterable[LocalIsolation]) -> None:
    """Loads a table without ports for each of these isolated networks that has no table, as after a boot. The
    network's containers then reach nobody until a daemon has added their ports. Raises OverlayError.
    """
    for wanted in networks:
        if wanted.network.vni not in _loaded_vnis():
            reconciler = TableReconciler(plan.table_name(wanted.network.vni), plan.FAMILY)
            reconciler.keep(plan.table(wanted, ProjectGroups({}, {}), (), {}))


def _loaded_ports(vni: int) -> set[str]:
    """Returns the names of the ports in the kernel's table for a network, if there is such a table."""
    with Nft() as nft:
        listed = nft.listing("set", plan.FAMILY, plan.table_name(vni), "ports")
    return {name for entry in listed for name in entry.get("set", {}).get("elem", ())}


def _loaded_vnis() -> set[int]:
    """Returns the VNIs of the networks that have a table in the kernel."""
    with Nft() as nft:
        names = [name for family, name in nft.tables() if family == plan.FAMILY]
    endings = [name.removeprefix(plan.TABLE_PREFIX) for name in names if name.startswith(plan.TABLE_PREFIX)]
    return {int(ending) for ending in endings if is_number(ending)}
