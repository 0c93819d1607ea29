"""Makes the resolver reachable at its address on the host. Blocking."""

from pyswarm.overlay.linux.address import put_local_addr
from pyswarm.overlay.linux.nft import Nft
from pyswarm.overlay.mesh.guard import QUERY_REDIRECT
from pyswarm.overlay.types.network import RESOLVER_ADDR
from pyswarm.overlay.types.nftables import rewrite


class ResolverAddress:
    """The resolver's address on the loopback device, and the redirection of its port 53. Not thread-safe."""

    def __init__(self) -> None:
        self._has_redirected = False

    def put(self) -> None:
        """Adds the address if it is missing. The first call also adds the redirection to the guard, because the
        whole guard is written only once etcd delivers a state. Raises OverlayError.
        """
        put_local_addr(RESOLVER_ADDR)
        if not self._has_redirected:
            with Nft() as nft:
                nft.run(rewrite(QUERY_REDIRECT))
            self._has_redirected = True
