"""The identity of a process: certificates of the swarm's CA, and the channels and servers that use them.

A certificate's CN is the node id, OU the role, O the cluster id. Clients check only the server's SANs, so these
carry the role (``swarm-manager.<cluster>``) and the node (``<node>.<cluster>``), and each channel says which of
the two it expects; otherwise a worker could pose as a manager.
"""

import os
import ssl
from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path
from typing import Any

import grpc
import grpc.aio
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import NameOID

from pyswarm.common.errors import FailedPrecondition, PermissionDenied
from pyswarm.common.system.durable import link_durably, write_durably

MANAGER_OU = "swarm-manager"
WORKER_OU = "swarm-worker"
_LOCKED = "locked."
CERTIFICATE, _KEY = "node.crt", "node.key"
_KEY_BEGIN = b"-----BEGIN PRIVATE KEY-----"
#: The limit for replies, some of which list all objects.
MAX_MESSAGE_BYTES = 64 * 1024 * 1024
#: Requests are decoded on the managers' event loops, so a large one could stop a leader for long. The largest that
#: are needed are Raft's, with one change of 2 MiB, and a service's spec.
MAX_REQUEST_BYTES = 4 * 1024 * 1024
#: Several for each of 4094 hosts, and half of the open files that the manager may have.
MAX_SERVER_CONNECTIONS = 32_768

CHANNEL_OPTIONS: tuple[tuple[str, Any], ...] = (
    ("grpc.max_receive_message_length", MAX_MESSAGE_BYTES),
    ("grpc.max_send_message_length", MAX_MESSAGE_BYTES),
    # Pings notice a host that vanished without closing its connections; TCP alone takes a quarter of an hour.
    ("grpc.keepalive_time_ms", 5000),
    ("grpc.keepalive_timeout_ms", 3000),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.max_pings_without_data", 0),
    # Reconnecting must not take longer than an election.
    ("grpc.initial_reconnect_backoff_ms", 100),
    # How long one attempt may take: with TLS, a distant or busy manager needs more than half a second.
    ("grpc.min_reconnect_backoff_ms", 1000),
    ("grpc.max_reconnect_backoff_ms", 1000),
    # Each channel has a connection of its own; a shared one would keep the longest back-off of all its users.
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.enable_http_proxy", 0),
)
SERVER_OPTIONS: tuple[tuple[str, Any], ...] = (
    ("grpc.max_receive_message_length", MAX_REQUEST_BYTES),
    ("grpc.max_send_message_length", MAX_MESSAGE_BYTES),
    ("grpc.keepalive_time_ms", 5000),
    ("grpc.keepalive_timeout_ms", 3000),
    ("grpc.http2.min_ping_interval_without_data_ms", 1000),
    ("grpc.http2.max_ping_strikes", 0),
    ("grpc.so_reuseport", 0),
    # Anybody can connect. gRPC would wait two minutes for a certificate, with any number of connections.
    ("grpc.server_handshake_timeout_ms", 10_000),
    ("grpc.max_allowed_incoming_connections", MAX_SERVER_CONNECTIONS),
)


def manager_name(cluster_id: str) -> str:
    """The SAN every manager of the cluster has."""
    return f"{MANAGER_OU}.{cluster_id}"


def node_name(node_id: str, cluster_id: str) -> str:
    """The SAN of one node."""
    return f"{node_id}.{cluster_id}"


def locked_name(node_id: str) -> str:
    """The CN of a manager's host while its manager is locked. It is a worker then, also for etcd, which knows
    nodes by their CN."""
    return _LOCKED + node_id


@dataclass(frozen=True)
class PeerIdentity:
    """The identity in the certificate of the other end of a connection. ``is_locked``: of the host of a locked
    manager."""

    node_id: str
    role: str
    cluster_id: str
    is_locked: bool = False


def identity_of(certificate: x509.Certificate) -> PeerIdentity:
    """Reads node, role and cluster from a certificate's subject; raises PermissionDenied when one is missing."""

    def single(oid: x509.ObjectIdentifier) -> str:
        try:
            values = [str(a.value) for a in certificate.subject.get_attributes_for_oid(oid)]
        except ValueError:
            values = []
        if len(values) != 1 or not values[0]:
            raise PermissionDenied("the certificate is not one of a swarm node")
        return values[0]

    role = {MANAGER_OU: "manager", WORKER_OU: "worker"}.get(single(NameOID.ORGANIZATIONAL_UNIT_NAME))
    if role is None:
        raise PermissionDenied("the certificate carries no role of a swarm node")
    name, cluster_id = single(NameOID.COMMON_NAME), single(NameOID.ORGANIZATION_NAME)
    return PeerIdentity(name.removeprefix(_LOCKED), role, cluster_id, is_locked=name.startswith(_LOCKED))


def peer_identity(context: "grpc.aio.ServicerContext[Any, Any]") -> PeerIdentity:
    """The caller's identity, from the verified certificate of the connection. Raises PermissionDenied."""
    pems = context.auth_context().get("x509_pem_cert")
    if not pems:
        raise PermissionDenied("a client certificate of this swarm is required")
    return _identity_in(bytes(next(iter(pems))))


@lru_cache(maxsize=4096)
def _identity_in(pem: bytes) -> PeerIdentity:
    """Parses a certificate. Cached, as every call has its connection's certificate, and parsing costs more than
    many calls do."""
    return identity_of(x509.load_pem_x509_certificate(pem))


def begins_s(certificate_pem: bytes) -> float:
    """When a certificate becomes valid, in seconds since the epoch."""
    return x509.load_pem_x509_certificate(certificate_pem).not_valid_before_utc.timestamp()


def expires_s(certificate_pem: bytes) -> float:
    """When a certificate expires, in seconds since the epoch."""
    return x509.load_pem_x509_certificate(certificate_pem).not_valid_after_utc.timestamp()


@dataclass(frozen=True)
class TLSIdentity:
    """A node's certificate, key and the CA it trusts. The key never shows in ``repr``."""

    ca_pem: bytes
    cert_pem: bytes
    key_pem: bytes = field(repr=False)

    @property
    def peer(self) -> PeerIdentity:
        """The owner's identity in this certificate."""
        return _identity_in(self.cert_pem)

    @property
    def node_id(self) -> str:
        """The certificate's CN."""
        return self.peer.node_id

    @property
    def role(self) -> str:
        """``manager`` or ``worker``."""
        return self.peer.role

    @property
    def cluster_id(self) -> str:
        """The certificate's O."""
        return self.peer.cluster_id

    @property
    def addrs(self) -> frozenset[str]:
        """The IP addresses that the certificate is valid for; only managers' certificates have one."""
        names = x509.load_pem_x509_certificate(self.cert_pem).extensions.get_extension_for_class(
            x509.SubjectAlternativeName
        )
        return frozenset(str(addr) for addr in names.value.get_values_for_type(x509.IPAddress))

    @staticmethod
    def load(folder: str | os.PathLike[str]) -> "TLSIdentity":
        """Reads what ``save`` wrote; raises FailedPrecondition when that fails."""
        base = Path(folder)
        try:
            certificate, begin, key = (base / CERTIFICATE).read_bytes().partition(_KEY_BEGIN)
            ca = (base / "ca.crt").read_bytes()
        except OSError as exc:
            raise FailedPrecondition(f"cannot read this node's certificate: {exc}") from exc
        if not begin:
            raise FailedPrecondition(f"cannot read this node's certificate: {base / CERTIFICATE} has no key")
        return TLSIdentity(ca, certificate, begin + key)

    def save(self, folder: str | os.PathLike[str]) -> None:
        """Writes the files, readable for their owner only. Raises OSError, and then the old files still work.

        ``node.crt`` holds the key too, as of two files one could be replaced without the other. ``node.key`` is a
        link to it, for programs that need both names. ``node.crt`` may itself be a link, which stays.
        """
        base = Path(folder)
        base.mkdir(mode=0o700, parents=True, exist_ok=True)
        write_durably(base / "ca.crt", self.ca_pem)
        write_durably((base / CERTIFICATE).resolve(), self.cert_pem + self.key_pem)
        if not (base / _KEY).is_symlink():
            link_durably(base / _KEY, CERTIFICATE)

    def server_credentials(self) -> grpc.ServerCredentials:
        """The credentials of a listener that accepts only certificates of this swarm."""
        return grpc.ssl_server_credentials(
            [(self.key_pem, self.cert_pem)], root_certificates=self.ca_pem, require_client_auth=True
        )

    def channel(self, addr: str, expect: str = "manager") -> grpc.aio.Channel:
        """A channel to ``ip:port``. ``expect`` is ``manager`` or the id of the only node that may answer."""
        cluster = self.cluster_id
        name = manager_name(cluster) if expect == "manager" else node_name(expect, cluster)
        credentials = grpc.ssl_channel_credentials(self.ca_pem, self.key_pem, self.cert_pem)
        options = (*CHANNEL_OPTIONS, ("grpc.ssl_target_name_override", name))
        return grpc.aio.secure_channel(addr, credentials, options=options)

    def joining_context(self) -> ssl.SSLContext:
        """The TLS context of the joining listener, which shows its certificate and asks clients for none."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        show_certificate(context, self.cert_pem, self.key_pem)
        return context


def client_context(roots: Iterable[x509.Certificate]) -> ssl.SSLContext:
    """The TLS context of a client that trusts only servers of these roots."""
    context = ssl.create_default_context(cadata=b"".join(root.public_bytes(Encoding.DER) for root in roots))
    # Python 3.13 and later refuse certificates that do not name their issuer's key. Those of the first release do
    # not, and roots of other people may lack more.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context


def show_certificate(context: ssl.SSLContext, cert_pem: bytes, key_pem: bytes) -> None:
    """Has a server or a client show this certificate."""
    # The ssl module reads certificates from files only; a memory file never touches a disk.
    fd = os.memfd_create("pyswarm-certificate")
    try:
        os.write(fd, key_pem + b"\n" + cert_pem)
        context.load_cert_chain(f"/proc/self/fd/{fd}")
    finally:
        os.close(fd)
