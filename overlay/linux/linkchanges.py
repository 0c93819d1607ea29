"""Changes devices through pyroute2. Such changes are few, so its slow but general encoder is good enough."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from types import TracebackType
from typing import Any, Self, TypeVar

from pyroute2.iproute import IPRoute
from pyroute2.netlink.exceptions import NetlinkError

from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux import rtnetlink
from pyswarm.overlay.linux.links import index_of
from pyswarm.overlay.types.network import (
    NF_TABLES,
    BridgeLink,
    ClearBridgeNf,
    CreateBridge,
    CreateVxlan,
    DeleteLink,
    LinkOp,
    SetLink,
    SetPortFlags,
)
from pyswarm.overlay.types.wireguard import TUNNEL_NSID

_ENODEV, _EINVAL = 19, 22
#: The range of UDP source ports of packets between hosts; the last is not used. Each connection of a container is
#: mapped to one of them. The first packet from a port is a new flow to the host's connection tracking, which takes
#: time, and room in its table for half a minute. So there are enough ports to spread connections over the queues
#: of network cards, but not the 28,000 that the kernel would use.
_SOURCE_PORTS = {"low": 49152, "high": 50176}

T = TypeVar("T")


class LinkChanges:
    """Changes network devices and their addresses through pyroute2. It is for one thread. The first change opens
    the netlink socket, as most reconciliations change nothing.
    """

    def __init__(self) -> None:
        self._opened: IPRoute | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._opened is not None:
            self._opened.close()

    @property
    def _ipr(self) -> IPRoute:
        if self._opened is None:
            self._opened = IPRoute()
        return self._opened

    def apply(self, op: LinkOp) -> None:
        """Carries out one operation on a network device, such as creating, changing or deleting it. Raises
        OverlayError if the kernel refuses. Deleting a device that is gone is no error.
        """
        try:
            _apply(self._ipr, op)
        except NetlinkError as exc:
            if isinstance(op, DeleteLink) and exc.code == _ENODEV:
                return
            raise OverlayError(f"cannot change {op.device}: {_explain(op, exc)}") from exc

    def change_addr(self, verb: str, device: str, addr: str, ignored_errno: int) -> None:
        """Adds (``add``) or removes (``del``) a /32 address of a device. ``ignored_errno`` means that this was
        done already, and is no error. Raises OverlayError.
        """
        try:
            self._ipr.addr(verb, index=index_of(device), address=addr, prefixlen=32)
        except NetlinkError as exc:
            if exc.code != ignored_errno:
                raise OverlayError(f"cannot change the address {addr} of {device}: {exc}") from exc

    def set_bridge_nf(self, bridge: BridgeLink, tables: Iterable[str], on: bool) -> None:
        """Sets or clears a bridge's own flags that send its frames through ``tables`` (``iptables``,
        ``ip6tables``) even while the host-wide setting is off.
        """
        # The name would not find another program's bridge if it is not UTF-8.
        _set_bridge_nf(self._ipr, bridge.index, tables, on)


def _explain(op: LinkOp, exc: NetlinkError) -> str:
    """Returns the reason why the kernel refused an operation, for a message to users."""
    if isinstance(op, CreateVxlan) and exc.code == 17:
        return (
            f"the name is taken, or another VXLAN device of this host uses VNI {op.params.vni} "
            f"on UDP port {op.params.port}"
        )
    if isinstance(op, CreateVxlan) and op.params.encrypted and exc.code == _EINVAL:
        return "the WireGuard tunnel does not run on this host"
    return str(exc.args[1] if len(exc.args) > 1 else exc)


@contextmanager
def netlink(access: Callable[[LinkChanges, rtnetlink.RouteSocket], T]) -> Iterator[T]:
    """Opens the netlink sockets for the duration of the block, and yields the object that ``access`` builds from
    them, such as a `Kernel`. OSError and NetlinkError are raised as `OverlayError`.
    """
    try:
        with LinkChanges() as changes, rtnetlink.RouteSocket() as route:
            yield access(changes, route)
    except (OSError, NetlinkError) as exc:
        raise OverlayError(f"netlink failed: {exc}") from exc


def _apply(ipr: IPRoute, op: LinkOp) -> None:
    match op:
        case DeleteLink(device=device):
            ipr.link("del", index=_require_index(device, missing_ok=True))
        case CreateBridge(device=device, addr=addr, mtu=mtu, alias=alias):
            local, _, prefix_length = addr.partition("/")
            # Otherwise the bridge would take the MAC of a port, and forget its neighbours whenever that changes.
            mac = rtnetlink.mac_text(b"\x02\x42" + rtnetlink.addr_bytes(local)[-4:])
            ipr.link("add", ifname=device, kind="bridge", mtu=mtu, address=mac)
            index = _require_index(device)
            ipr.addr("add", index=index, address=local, prefixlen=int(prefix_length))
            ipr.link("set", index=index, ifalias=alias, state="up")
        case CreateVxlan(device=device, params=params, mtu=mtu, alias=alias, mac=mac):
            attrs: dict[str, Any] = {
                "vxlan_id": params.vni,
                "vxlan_port": params.port,
                "vxlan_learning": params.learning,
                "vxlan_udp_csum": params.udp_csum,
                "vxlan_port_range": _SOURCE_PORTS,
            }
            if params.encrypted:
                attrs["link_netnsid"] = TUNNEL_NSID
            else:
                attrs["vxlan_local6" if ":" in params.local else "vxlan_local"] = params.local
            if params.link_index:
                attrs["vxlan_link"] = params.link_index
            if mac:
                attrs["address"] = mac
            ipr.link("add", ifname=device, kind="vxlan", mtu=mtu, **attrs)
            ipr.link("set", index=_require_index(device), ifalias=alias)
        case SetLink(device=device, mtu=mtu, alias=alias, master=master, up=up):
            changes: dict[str, Any] = {}
            if mtu is not None:
                changes["mtu"] = mtu
            if alias is not None:
                changes["ifalias"] = alias
            if master is not None:
                changes["master"] = _require_index(master)
            if up is not None:
                changes["state"] = "up" if up else "down"
            ipr.link("set", index=_require_index(device), **changes)
        case SetPortFlags(device=device, flags=flags):
            ipr.brport(
                "set",
                index=_require_index(device),
                learning=int(flags.learning),
                unicast_flood=int(flags.flood),
                mcast_flood=int(flags.mcast_flood),
                bcast_flood=int(flags.bcast_flood),
                neigh_suppress=int(flags.neigh_suppress),
            )
        case ClearBridgeNf(device=device):
            _set_bridge_nf(ipr, _require_index(device), NF_TABLES, False)


def _set_bridge_nf(ipr: IPRoute, index: int, tables: Iterable[str], on: bool) -> None:
    flags = {f"br_nf_call_{table}": int(on) for table in tables}
    ipr.link("set", index=index, kind="bridge", **flags)


def _require_index(name: str, missing_ok: bool = False) -> int:
    """Returns the index of a device. If there is none, raises OverlayError, or with ``missing_ok`` the error
    ENODEV, which a deletion ignores.
    """
    index = index_of(name)
    if index is None:
        if missing_ok:
            raise NetlinkError(_ENODEV)
        raise OverlayError(f"there is no network device {name}")
    return index
