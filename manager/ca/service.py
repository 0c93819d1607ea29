"""The gRPC service that renews a node's certificate, with the role that the node has in the store. The host of a
manager that waits for ``swarm unlock`` gets only a worker's certificate.
"""

from typing import Any

from pyswarm.common.errors import PermissionDenied, Unavailable
from pyswarm.common.security.tls import PeerIdentity, TLSIdentity, peer_identity
from pyswarm.manager.ca.rotation import roots_for
from pyswarm.manager.ca.signing import recertify
from pyswarm.manager.consensus.state import Store
from pyswarm.proto.errors import abort_with
from pyswarm.proto.v1 import ca_pb2, ca_pb2_grpc


class CAServicer(ca_pb2_grpc.CAServicer):
    """Serves nodes' requests to renew their certificates. Any manager can answer, because the CA's key or settings
    are in the store.
    """

    def __init__(self, store: Store, identity: TLSIdentity) -> None:
        self._store = store
        self._identity = identity

    async def Renew(self, request: ca_pb2.RenewRequest, context: Any) -> Any:
        """Returns a new certificate for the calling node, and the root certificates that the node should trust.
        Only the public key is taken from the certificate signing request.
        """
        try:
            return await self._renew(peer_identity(context), request.csr_pem)
        except Exception as exc:  # noqa: BLE001 - the boundary: every failure becomes an answer
            await abort_with(context, exc)

    async def _renew(self, caller: PeerIdentity, csr_pem: bytes) -> ca_pb2.RenewReply:
        view = self._store.view
        if view.cluster is None:
            raise Unavailable("this manager is still starting; try again in a moment")
        node = view.nodes.get(caller.node_id)
        if node is None:
            raise PermissionDenied("this node is not, or no longer, part of the swarm")
        certificate = await recertify(
            view.cluster, self._identity, node=node, is_locked=caller.is_locked, csr_pem=csr_pem
        )
        return ca_pb2.RenewReply(certificate_pem=certificate, root_ca_pem=roots_for(view.cluster, node))
