"""Issues a certificate for a manager that cannot ask another manager: for example the first manager of a swarm,
the only manager of a swarm that is restored from a backup or recovered with ``--force-new-cluster``, or a manager
whose certificate is not valid yet.
"""

from datetime import datetime

from msgspec.structs import replace

from pyswarm.common.errors import InvalidArgument, Unavailable
from pyswarm.common.security.csr import new_key_and_request
from pyswarm.common.security.join_token import new_join_token
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types import Cluster, JoinTokens
from pyswarm.manager.ca.changes import settled
from pyswarm.manager.ca.given import checked_root
from pyswarm.manager.ca.rotation import all_roots
from pyswarm.manager.ca.signing import certify
from pyswarm.manager.cluster.membership.bootstrap import BootstrapFile


async def manager_identity(cluster: Cluster, node_id: str, addr: str) -> TLSIdentity:
    """Returns a new private key and a certificate with the role manager for the node ``node_id`` at ``addr``. The
    certificate is signed with the root CA's key in ``cluster``, or by an external CA.

    Raises Unavailable when an external CA does not sign. Such a CA may require a client certificate of the swarm,
    and none is presented here.
    """
    key_pem, csr_pem = new_key_and_request()
    certificate = await certify(cluster, None, csr_pem=csr_pem, node_id=node_id, role="manager", addr=addr)
    return TLSIdentity(all_roots(cluster), certificate, key_pem)


async def with_external_root(first: BootstrapFile, now: datetime) -> tuple[TLSIdentity, BootstrapFile]:
    """Switches a new swarm from its own root certificate to the root of its first external CA. ``first`` holds the
    new swarm's cluster object and first node. Returns that node's key and certificate, signed by the external CA,
    and a copy of ``first`` with the new root and new join tokens.

    Raises InvalidArgument if the CA's root certificate is missing or unusable, and Unavailable when the CA does
    not sign.
    """
    given = first.cluster.spec.ca.external_cas[0]
    if not given.ca_cert:
        raise InvalidArgument(
            f"the root certificate of the external CA at {given.url} is needed: add cacert=FILE to --external-ca"
        )
    root = checked_root(given.ca_cert.encode(), now)
    tokens = JoinTokens(worker=new_join_token(root), manager=new_join_token(root))
    cluster = replace(first.cluster, root_ca_cert=root, root_ca_key=b"", join_tokens=tokens)
    # Other CAs that are given without a certificate have the key of this root.
    cluster = settled(cluster, cluster.spec)
    try:
        identity = await manager_identity(cluster, first.node.id, first.node.underlay_addr)
    except Unavailable as exc:
        raise Unavailable(
            f"{exc}. If it signs only for managers of the swarm, start the swarm without it, and change to it "
            "afterwards with 'pyswarm swarm ca --rotate'"
        ) from exc
    return identity, replace(first, cluster=cluster)
