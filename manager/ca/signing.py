"""Issues nodes' certificates, either with the root key in the store or through an external CA."""

import asyncio

from pyswarm.common.security.roots import id_of_key, key_id, roots_in
from pyswarm.common.security.tls import TLSIdentity, locked_name
from pyswarm.common.types import Cluster, ExternalCA, Node, NodeRole
from pyswarm.manager.ca.authority import node_names, node_subject, requested_key, sign_node_certificate
from pyswarm.manager.ca.external import CertificateSubject, sign_externally
from pyswarm.manager.ca.rotation import signer


async def certify(
    cluster: Cluster, identity: TLSIdentity | None, *, csr_pem: bytes, node_id: str, role: str, addr: str
) -> bytes:
    """Returns a PEM certificate for a node. An external CA signs it if one is configured for the root certificate
    that currently signs; otherwise the root's private key in the cluster object does.

    ``identity`` is this manager's client certificate for external CAs, or None if the manager has no valid
    certificate to present. Raises InvalidArgument for an invalid request, Unavailable if none of the configured
    external CAs signs, and FailedPrecondition if there is neither an external CA nor a private key.
    """
    root_cert, root_key = signer(cluster)
    if cas := external_cas(cluster, root_cert):
        wanted = CertificateSubject(
            csr_pem=csr_pem,
            root=roots_in(root_cert)[0],
            key=id_of_key(requested_key(csr_pem)),
            subject=node_subject(node_id, role, cluster.id),
            names=node_names(node_id, role, cluster.id, addr),
        )
        return await sign_externally(cas, wanted, identity)
    return await asyncio.to_thread(
        sign_node_certificate,
        root_cert_pem=root_cert,
        root_key_pem=root_key,
        csr_pem=csr_pem,
        node_id=node_id,
        role=role,
        cluster_id=cluster.id,
        life_s=cluster.spec.node_cert_expiry_ns / 1e9,
        addr=addr,
    )


async def recertify(
    cluster: Cluster, identity: TLSIdentity, *, node: Node, is_locked: bool, csr_pem: bytes
) -> bytes:
    """Returns a new certificate for an existing node, with the role that the node has in the store.

    ``is_locked`` says that the request came from the host of a locked manager, which waits for ``swarm unlock``.
    Such a host gets only a worker's certificate, because whoever has its disk could make the request. Only the
    unlock key makes it a manager again.
    """
    locked = is_locked and node.spec.role is NodeRole.MANAGER
    return await certify(
        cluster,
        identity,
        csr_pem=csr_pem,
        node_id=locked_name(node.id) if locked else node.id,
        role="worker" if locked else node.spec.role.value,
        addr=node.underlay_addr,
    )


def external_cas(cluster: Cluster, root_cert: bytes) -> list[ExternalCA]:
    """Returns the configured external CAs whose certificate has the same key as ``root_cert``."""
    (root,) = roots_in(root_cert)
    found = []
    for ca in cluster.spec.ca.external_cas:
        if key_id(roots_in(ca.ca_cert.encode())[0]) == key_id(root):
            found.append(ca)
    return found
