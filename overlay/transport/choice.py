"""Chooses how each network's packets travel between hosts: in VXLAN, encrypted by WireGuard, or routed without
encapsulation. Pure.
"""

import msgspec

from pyswarm.common.types import NetworkTransport
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.transport.base import Transport
from pyswarm.overlay.transport.routed import Routed
from pyswarm.overlay.types.network import LocalNetwork


class Transports(msgspec.Struct, frozen=True):
    """The ways (transports) in which this host can carry containers' packets to other hosts, from which `of`
    chooses one for each network.

    ``clear`` is plain VXLAN, for the networks that ask for nothing else and for the unencrypted part of the
    routing mesh. ``encrypted`` is VXLAN inside WireGuard. It is None if the overlay was set up without a tunnel,
    as on a host that does VXLAN in userspace. When probes find another path to a host, the whole object is
    replaced, so a reconciliation that reads it once has a consistent view.
    """

    clear: Transport
    encrypted: Transport | None = None
    #: The nodes to which at least one routed network of this host sends without encapsulation.
    direct: frozenset[str] = frozenset()

    @property
    def routed(self) -> Transport:
        """The transport of routed networks."""
        return Routed(self.clear.port, fallback=self.clear, direct=self.direct)

    def of(self, network: LocalNetwork) -> Transport:
        """Returns the transport that carries a network's packets between hosts: plain VXLAN, WireGuard or direct
        routing. For an encrypted network, raises OverlayError if ``encrypted`` is None, so that nothing is sent
        unencrypted.
        """
        if network.transport is NetworkTransport.ROUTED:
            return self.routed
        if network.transport is not NetworkTransport.ENCRYPTED:
            return self.clear
        if self.encrypted is None:
            raise OverlayError(f"network {network.name} is encrypted, and this host has no WireGuard tunnel")
        return self.encrypted
