"""Chooses the transport of each network. Pure."""

import msgspec

from pyswarm.common.types import NetworkTransport
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.transport.base import Transport
from pyswarm.overlay.transport.routed import Routed
from pyswarm.overlay.types.network import LocalNetwork


class Transports(msgspec.Struct, frozen=True):
    """The transports that this host has for containers' packets, from which `of` chooses one for each network.

    ``clear`` is unencrypted, and carries the routing mesh and the networks that ask for nothing else.
    ``encrypted`` is None on a host that cannot encrypt. When probes find another path to a host, the whole object
    is replaced, so a pass that reads it once has a consistent view.
    """

    clear: Transport
    encrypted: Transport | None = None
    #: The nodes to which a routed network sends without encapsulation.
    direct: frozenset[str] = frozenset()

    def of(self, network: LocalNetwork) -> Transport:
        """Returns the transport of a network. Raises OverlayError for an encrypted network on a host without a
        tunnel, so that nothing is sent unencrypted.
        """
        if network.transport is NetworkTransport.ROUTED:
            return Routed(self.clear.port, fallback=self.clear, direct=self.direct)
        if network.transport is not NetworkTransport.ENCRYPTED:
            return self.clear
        if self.encrypted is None:
            raise OverlayError(f"network {network.name} is encrypted, and this host has no WireGuard tunnel")
        return self.encrypted
