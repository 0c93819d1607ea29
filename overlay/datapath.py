"""Describes this host's data path to callers that run no overlay, such as ``swarm init`` and ``doctor``."""

from pyswarm.overlay.linux.linkchanges import netlink
from pyswarm.overlay.linux.networks import Kernel
from pyswarm.overlay.linux.vxlan_support import kernel_has
from pyswarm.overlay.mesh.netlink import MeshNetlink
from pyswarm.overlay.transport.vxlan import Vxlan


def uses_forwarder(transport: str) -> bool:
    """Whether this host uses the UDP forwarder, given its setting: ``auto``, ``vxlan`` or ``udp``."""
    return transport == "udp" or (transport == "auto" and not kernel_has("vxlan"))


def overlay_mtu(data_path_addr: str, at_most: int = 0) -> int:
    """Returns the largest packet of a container that fits into one from this address to other hosts. ``at_most``
    is a further limit, unless it is 0. Blocking; raises OverlayError."""
    with netlink(Kernel) as kernel:
        return Vxlan(max_mtu=at_most).mtu(kernel.underlay(data_path_addr))


def overhead_bytes(data_path_addr: str) -> int:
    """Returns how much larger a container's packet is when it leaves from this address."""
    return Vxlan().overhead_bytes(data_path_addr)


def peer_addrs() -> list[str]:
    """Returns the other hosts' data-path addresses, as the kernel has them. Blocking; raises OverlayError."""
    with netlink(MeshNetlink) as kernel:
        return sorted(addr for addr in kernel.read_state().fdb.values() if not addr.startswith("?"))
