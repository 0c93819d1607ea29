"""Keeps restricted ports in mode ``host`` closed while the table of allowlists is missing. Blocking.

The engine serves these ports, with its own rules or with ``docker-proxy``, and asks for no mark. So XFRM policies,
which outlast a flush of the firewall, block the packets that the table has not marked.
"""

from collections.abc import Collection, Iterator
from contextlib import contextmanager

from pyswarm.common.runtime.log import get_logger
from pyswarm.overlay.etcd.model import RestrictedPort
from pyswarm.overlay.linux.address import own_addrs
from pyswarm.overlay.linux.policies import change_port_policies, port_policies
from pyswarm.overlay.mesh.allow import host_port_policies, restricted_host_ports
from pyswarm.overlay.types.mesh import PortPolicy

log = get_logger("overlay")


class HostPortPolicies:
    """Keeps the XFRM policies of the restricted ports in mode ``host``. Not thread-safe."""

    def __init__(self) -> None:
        self._may_exist = True  # an earlier process may have left some
        self._has_warned = False

    @contextmanager
    def around_table(self, ports: Collection[RestrictedPort]) -> Iterator[None]:
        """Brings the policies to ``ports``, around a block that writes the table for these ports. A policy exists
        only while the table marks its port's packets. Raises OverlayError.
        """
        try:
            missing, is_any_wanted = self._delete_outdated(ports)
        finally:
            yield  # The table restricts the ports, so an error in the policies must not hold it up.
        change_port_policies(put=missing)
        self._may_exist = is_any_wanted

    def _delete_outdated(self, ports: Collection[RestrictedPort]) -> tuple[frozenset[PortPolicy], bool]:
        """Deletes the unneeded policies. Returns those that ``ports`` lack, and whether they need any."""
        wanted = host_port_policies(ports, own_addrs()) if restricted_host_ports(ports) else frozenset()
        present = port_policies() if wanted or self._may_exist else frozenset()
        if present is None:
            if wanted and not self._has_warned:
                self._has_warned = True
                log.warning("restricted ports in mode host open during a flush, as the kernel lacks XFRM")
            wanted = present = frozenset()
        self._may_exist = True
        change_port_policies(delete=present - wanted)
        return wanted - present, bool(wanted)
