"""The messages with which a node that has no certificate, or only one that is no longer accepted, gets a
certificate from a manager.

They are JSON bodies of HTTPS requests and responses on the port after the managers' gRPC port, and so by default
on port 2378. Python's gRPC can neither connect to a server whose certificate is not known yet, nor serve callers
with and without a certificate on one port (ADR 0003).
"""

import msgspec

ROOT_PATH = "/v1/root"
CERTIFICATE_PATH = "/v1/certificate"
RETURN_PATH = "/v1/return"


class RootReply(msgspec.Struct, frozen=True):
    """A manager's reply to a joining host that asks for the swarm's root certificate.

    The reply proves nothing by itself: the host compares the root's digest with the digest in its token.
    """

    root_ca_pem: str
    #: The overlay's port, so that a host on which the port is taken can say so before it joins.
    data_path_port: int = 4789
    #: The roots from which managers' certificates may come now.
    roots_pem: str = ""
    #: The certificates which prove that those roots have replaced earlier ones (``common.security.roots``).
    successors: tuple[str, ...] = ()
    cluster_id: str = ""
    #: The newest format that the manager's release reads. Releases up to 0.9 do not send it.
    reads: int = 0


class CertificateRequest(msgspec.Struct, frozen=True, kw_only=True):
    """A host's request to join the swarm and get a node certificate.

    It contains the join token, so it is sent only over a connection that was verified against the root certificate
    that the token names.
    """

    token: str
    csr_pem: str
    hostname: str
    addr: str
    #: The port on which the node will listen if it becomes a manager.
    port: int = 2377
    availability: str = "active"
    #: The newest format of the managers' log that this host's release reads. Release 0.1 does not send it.
    reads: int = 1
    #: Empty if the packets of containers use ``addr``.
    data_path_addr: str = ""
    #: All IPv4 addresses of the host. A request that arrives from another IPv4 address has passed NAT.
    local_addrs: tuple[str, ...] = ()

    def __repr__(self) -> str:
        return f"CertificateRequest(hostname={self.hostname!r}, addr={self.addr!r})"


class ManagerAddress(msgspec.Struct, frozen=True):
    """A manager's node ID and its gRPC address ``ip:port``, where the port is 2377 by default."""

    node_id: str
    addr: str


class CertificateReply(msgspec.Struct, frozen=True, kw_only=True):
    """The reply to a host that has joined: its node ID, role and certificate, and the addresses of the
    managers.
    """

    node_id: str
    role: str
    cluster_id: str
    certificate_pem: str
    root_ca_pem: str
    managers: tuple[ManagerAddress, ...]
    data_path_port: int = 4789


class ReturnRequest(msgspec.Struct, frozen=True):
    """A member's request for a new certificate, when managers do not accept its old certificate any more.

    ``proof`` is the old key's signature, in base64, of the text that ``return_proof_text`` returns.
    """

    certificate_pem: str
    csr_pem: str
    proof: str


class ReturnReply(msgspec.Struct, frozen=True):
    """A manager's reply to a node that has asked for a new certificate because its old one is no longer accepted:
    the new certificate, and the root certificates to trust.
    """

    certificate_pem: str
    roots_pem: str


def return_proof_text(cluster_id: str, csr_pem: str) -> bytes:
    """Returns the text that a member signs with its old key to get a certificate for the new key in
    ``csr_pem``.
    """
    return f"pyswarm: a member returns\n{cluster_id}\n{csr_pem}".encode()


class ErrorReply(msgspec.Struct, frozen=True):
    """A manager's refusal of a request for a certificate, by a node that joins or whose old certificate is no
    longer accepted. With the code ``not_leader``, ``leader`` is the gRPC address ``ip:port`` of the manager to ask
    instead, or is empty if no leader is known.
    """

    code: str
    message: str
    leader: str = ""
