"""Keeps the anti-spoofing nftables table in sync with the bridge ports that the kernel has. Blocking, and safe for
several threads.
"""

import threading
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress

from pyswarm.common.types import Finding
from pyswarm.overlay.antispoof import kernel, plan
from pyswarm.overlay.antispoof.plan import Bridge, BridgePort, Elements, LinkReport, Mode, Sender
from pyswarm.overlay.errors import OverlayError, netlink_errors
from pyswarm.overlay.linux.links import index_of
from pyswarm.overlay.linux.nft import Nft
from pyswarm.overlay.linux.nftmessages import TableSocket
from pyswarm.overlay.linux.rtnetlink import RouteSocket
from pyswarm.overlay.linux.rule_listings import HOST_LISTINGS
from pyswarm.overlay.linux.table_reconciler import TableReconciler
from pyswarm.overlay.types.names import EGRESS_BRIDGES


class PortReconciler:
    """Reads the ports of the tasks' bridges from the kernel, and updates the anti-spoofing table to match them.

    ``senders`` returns what the agent currently knows of the containers. ``on_ports`` is given all ports when
    they have changed, before a new port may send. After a method has raised OverlayError, the next `run` continues
    the work.
    """

    def __init__(
        self, senders: Callable[[], Collection[Sender]], on_ports: Callable[[Collection[BridgePort]], None]
    ) -> None:
        self._senders = senders
        self._on_ports = on_ports
        self._lock = threading.Lock()
        self._table = TableReconciler(plan.TABLE, plan.FAMILY)
        #: The netlink socket for changing elements. It stays open, as closing it waits some 10 ms for the kernel.
        self._socket: TableSocket | None = None
        self._open = ExitStack()
        self._is_closed = False
        self._has_inherited = False
        self._bridges: dict[int, Bridge] = {}
        self._ports: dict[str, BridgePort] = {}
        self._modes: dict[str, Mode] = {}
        #: Ports that had no address when they were read. No link report says when they get one.
        self._pending: set[str] = set()
        #: The bridges and ports from which the table was made last.
        self._applied: tuple[Mapping[int, Bridge], Mapping[BridgePort, Mode]] | None = None
        #: The elements and subnets that were loaded last.
        self._loaded: tuple[Elements, frozenset[str]] | None = None

    def run(self, reports: Collection[LinkReport] | None, *, compare: bool) -> list[Finding]:
        """Updates the anti-spoofing table to the current containers and bridge ports.

        ``reports`` are all kernel notifications since the last call, or None if anything may have changed. With
        ``compare``, the table in the kernel is checked too. Returns the changes by other programs that were
        repaired.
        """
        with self._turn() as route:
            if self._is_closed:
                return []
            self._forget_removed(reports or ())
            if (
                compare
                or reports is None
                or not self._pending <= self._ports.keys()
                or any(plan.is_news(report, self._bridges, self._ports) for report in reports)
            ):
                self._read_host(route)
            return self._apply(compare=compare)

    def admit(self, number: int) -> None:
        """Adds the ports of a starting container to the anti-spoofing table, so that it can send. ``number`` is
        the ID of its network namespace, in which an interface was just given an address. Does nothing before the
        table was first loaded, or after `close`.
        """
        with self._turn() as route:
            if self._is_closed or self._loaded is None:
                return
            if not (new := self._read(route, number)):
                self._read_bridges(route)  # it may be the first container of a new bridge
                new = self._read(route, number)
            # The engine may reuse the addresses of an ended container whose port is still in the table.
            addrs = {addr for port in new for addr in port.addrs}
            for name in [name for name, port in self._ports.items() if not addrs.isdisjoint(port.addrs)]:
                if index_of(name) is None:
                    del self._ports[name]
            self._apply(compare=False)
            egress = {bridge.name: at for at, bridge in self._bridges.items() if bridge.name in EGRESS_BRIDGES}
            for port in new:
                if port.bridge in egress:
                    kernel.forget_neighbours(route, egress[port.bridge], port)

    def renew_lease(self) -> None:
        """Renews the lease, an expiring set element in the anti-spoofing nftables table. The rules then go on
        blocking the ports on the cluster's bridges that are not in the table, for another `plan.LEASE_S` seconds.
        """
        with self._lock:
            if not self._is_closed:
                self._set_lease(is_held=True)

    def close(self, *, remove: bool) -> None:
        """Stops changing the anti-spoofing nftables table. Also removes the table's lease (a set element which
        shows that the daemon runs), so that the rules no longer block bridge ports that they do not know. Deletes
        the table only if ``remove`` is true.
        """
        with self._lock:
            self._is_closed = True
            self._set_lease(is_held=False)
            self._open.close()
            if remove:
                self._table.keep(None)

    @contextmanager
    def _turn(self) -> Iterator[RouteSocket]:
        with netlink_errors(), self._lock, RouteSocket() as route:
            yield route

    def _forget_removed(self, reports: Collection[LinkReport]) -> None:
        """Forgets the reported ports whose devices are gone, which spares a reading of all devices."""
        for report in reports:
            if not report.master and report.name in self._ports and index_of(report.name) is None:
                del self._ports[report.name]
                self._pending.discard(report.name)

    def _read_host(self, route: RouteSocket) -> None:
        self._read_bridges(route)
        # A port on no bridge stays in the table, as the overlay puts it back.
        present = [veth for veth in route.veths() if veth.master in self._bridges or not veth.master]
        self._ports = {veth.name: self._ports[veth.name] for veth in present if veth.name in self._ports}
        new = [veth for veth in present if veth.master and veth.name not in self._ports]
        for number in {veth.peer_nsid for veth in new if veth.peer_nsid is not None}:
            self._read(route, number)
        self._pending = {veth.name for veth in new if veth.peer_nsid is not None} - self._ports.keys()
        if not self._has_inherited:
            left = _left_ports()
            modes = ((name, plan.inherited_mode(port, left)) for name, port in self._ports.items())
            self._modes = {name: mode for name, mode in modes if mode is not None}
            self._has_inherited = True

    def _read_bridges(self, route: RouteSocket) -> None:
        self._bridges = kernel.read_bridges(route)
        kernel.stop_unchecked_learning(route, self._bridges)

    def _read(self, route: RouteSocket, number: int) -> list[BridgePort]:
        """Reads and records the bridge ports that lead into the network namespace with the ID ``number``, and
        returns those that were not known before.

        A new port is skipped until its interface has an address, as the Docker Engine may change its MAC address
        until then. The first reading after the daemon's start skips no port.
        """
        found = [
            port
            for port, has_addr in kernel.read_ports(route, number, self._bridges)
            if has_addr or port.name in self._modes or not self._has_inherited
        ]
        new = [port for port in found if port.name not in self._ports]
        self._ports |= {port.name: port for port in found}
        return new

    def _apply(self, *, compare: bool) -> list[Finding]:
        self._modes = plan.modes(self._ports.values(), self._modes, self._senders())
        ports = {port: self._modes[name] for name, port in self._ports.items()}
        if not compare and self._applied == (self._bridges, ports):
            return []
        self._applied = None
        self._on_ports(tuple(ports))
        found = self._load(plan.elements(self._bridges.values(), ports), compare=compare)
        self._applied = self._bridges, ports
        return found

    def _load(self, content: Elements, *, compare: bool) -> list[Finding]:
        subnets = plan.subnets(self._bridges.values())
        # Elements are changed first and separately, so that new ports are admitted even while libnftables fails.
        if self._loaded is not None:
            loaded_content, loaded_subnets = self._loaded
            with suppress(OSError):  # the table was changed from outside
                self._commit(kernel.element_changes(loaded_content, content))
                self._loaded = content, loaded_subnets
                if loaded_subnets == subnets and not compare:
                    return []
            self._table.assume(plan.table(*self._loaded))
        self._table.keep(plan.table(content, subnets))
        self._loaded = content, subnets
        return self._table.damage

    def _set_lease(self, *, is_held: bool) -> None:
        # After an OSError there is no table, which the passes repair or report. No comparison reads the lease.
        with suppress(OSError), HOST_LISTINGS.kept_through_transaction():
            self._commit(kernel.lease_change(is_held=is_held))

    def _commit(self, batch: bytes) -> None:
        if not batch:
            return
        if self._socket is None:
            self._socket = self._open.enter_context(TableSocket())
        try:
            self._socket.commit(batch)
        except OSError:
            # The socket is replaced, as further errors for this batch would be taken for errors of the next.
            self._open.close()
            self._socket = None
            raise


def _left_ports() -> dict[str, list[str]] | None:
    """Returns the bridge port names in two sets of the anti-spoofing nftables table from the daemon's previous
    run, by set name: `PORTS` has the ports of the cluster's bridges, and `CHECKED` the ports whose source
    addresses are checked. Returns None if the table cannot be listed, as when there is none.
    """
    with suppress(OverlayError), Nft() as nft:
        if listed := nft.listing("table", plan.FAMILY, plan.TABLE):
            found = {entry["set"]["name"]: entry["set"].get("elem", []) for entry in listed if "set" in entry}
            return {name: found.get(name, []) for name in (plan.PORTS, plan.CHECKED)}
    return None
