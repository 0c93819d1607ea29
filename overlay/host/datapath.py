"""Tells callers that run no overlay, such as ``swarm init`` and ``doctor``, how this host carries containers'
traffic to other hosts: kernel or userspace VXLAN, the MTU, and the other hosts' addresses.
"""

from pyswarm.overlay.linux.linkchanges import netlink
from pyswarm.overlay.linux.mesh_netlink import MeshNetlink
from pyswarm.overlay.linux.networks import Kernel
from pyswarm.overlay.linux.vxlan_support import kernel_has
from pyswarm.overlay.transport.vxlan import Vxlan


def uses_forwarder(transport: str) -> bool:
    """Returns whether this host does VXLAN in the userspace UDP forwarder instead of the kernel. ``transport`` is
    its setting: ``auto``, ``vxlan`` or ``udp``.
    """
    return transport == "udp" or (transport == "auto" and not kernel_has("vxlan"))


def overlay_mtu(data_path_addr: str, at_most: int = 0) -> int:
    """Returns the MTU for containers: that of the interface with this address, minus the VXLAN overhead.
    ``at_most`` is an upper limit, unless it is 0. Blocking; raises OverlayError.
    """
    with netlink(Kernel) as kernel:
        return Vxlan(max_mtu=at_most).mtu(kernel.underlay(data_path_addr))


def overhead_bytes(data_path_addr: str) -> int:
    """Returns how many bytes VXLAN adds to a container's packet, which depends on the IP version of the
    address.
    """
    return Vxlan().overhead_bytes(data_path_addr)


def peer_addrs() -> list[str]:
    """Returns the other hosts' data-path addresses, read from the FDB of the routing mesh's unencrypted VXLAN
    device. The list is empty without that device, as in an encrypted swarm. Blocking; raises OverlayError.
    """
    with netlink(MeshNetlink) as kernel:
        return sorted(addr for addr in kernel.read_state().fdb.values() if not addr.startswith("?"))
