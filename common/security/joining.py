"""What a manager exchanges with a node that has no certificate, or only one that is no longer accepted.

They use HTTPS on the port after the cluster's, with these structs as JSON bodies. Python's gRPC can neither
connect to a server whose certificate is not known yet, nor serve callers with and without a certificate on one
port (ADR 0003).
"""

import msgspec

ROOT_PATH = "/v1/root"
CERTIFICATE_PATH = "/v1/certificate"
#: The same request with a data-path address. Earlier releases would ignore the field, but refuse this path.
DATA_PATH_CERTIFICATE_PATH = "/v2/certificate"
RETURN_PATH = "/v1/return"


class RootReply(msgspec.Struct, frozen=True):
    """The root certificate. It proves nothing by itself: the joining node compares its digest with the token's.

    ``roots_pem`` are the roots from which managers' certificates may come now, and ``successors`` prove that they
    replaced earlier ones (``common.security.roots``). Release 0.1 sends neither these nor ``cluster_id``.

    ``data_path_port`` is the overlay's port, so that a host on which it is taken can say so before it joins. The
    first release does not send it.
    """

    root_ca_pem: str
    data_path_port: int = 4789
    roots_pem: str = ""
    successors: tuple[str, ...] = ()
    cluster_id: str = ""


class CertificateRequest(msgspec.Struct, frozen=True, kw_only=True):
    """Sent only over a connection that was verified against the root certificate in the token."""

    token: str
    csr_pem: str
    hostname: str
    addr: str
    #: The port on which the node will listen if it becomes a manager.
    port: int = 2377
    availability: str = "active"
    #: The newest format of the managers' log that this host's release reads; the first release does not send it.
    reads: int = 1
    #: Empty if the packets of containers use ``addr``.
    data_path_addr: str = ""
    #: All addresses of the host. A request from another one has passed NAT.
    local_addrs: tuple[str, ...] = ()

    def __repr__(self) -> str:
        return f"CertificateRequest(hostname={self.hostname!r}, addr={self.addr!r})"


class ManagerAddress(msgspec.Struct, frozen=True):
    """A manager and its ``ip:2377``."""

    node_id: str
    addr: str


class CertificateReply(msgspec.Struct, frozen=True, kw_only=True):
    """The new member's identity, and the addresses of the managers."""

    node_id: str
    role: str
    cluster_id: str
    certificate_pem: str
    root_ca_pem: str
    managers: tuple[ManagerAddress, ...]
    data_path_port: int = 4789


class ReturnRequest(msgspec.Struct, frozen=True):
    """A member's request for a new certificate, when managers do not accept its old one any more.

    ``proof`` is a signature in base64 by the old certificate's key, for ``to_prove``.
    """

    certificate_pem: str
    csr_pem: str
    proof: str


class ReturnReply(msgspec.Struct, frozen=True):
    """The member's new certificate, and the roots to trust."""

    certificate_pem: str
    roots_pem: str


def to_prove(cluster_id: str, csr_pem: str) -> bytes:
    """What a member signs with its old key to get a certificate for a new one."""
    return f"pyswarm: a member returns\n{cluster_id}\n{csr_pem}".encode()


class ErrorReply(msgspec.Struct, frozen=True):
    """A refusal. With code ``not_leader``, ``leader`` is the ``ip:port`` of the listener to ask instead."""

    code: str
    message: str
    leader: str = ""
