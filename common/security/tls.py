"""The identity of a process: certificates of the swarm's CA, and the channels and servers that use them.

A certificate's CN is the node ID (with the prefix ``locked.`` for the host of a locked manager), OU the role, and
O the cluster ID. To identify a server, clients check only its subject alternative names (SANs), so these carry the
role (``swarm-manager.<cluster>``) and the node (``<node>.<cluster>``). Each channel says which of the two it
expects; otherwise a worker could pose as a manager.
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
from pyswarm.common.security.private_cas import accept_private_cas
from pyswarm.common.system import linux_calls, strict_path
from pyswarm.common.system.durable import link_durably, write_durably

MANAGER_OU = "swarm-manager"
WORKER_OU = "swarm-worker"
_LOCKED = "locked."
CERTIFICATE, _KEY = "node.crt", "node.key"
_KEY_BEGIN = b"-----BEGIN PRIVATE KEY-----"
#: The limit for replies, some of which list all objects.
MAX_MESSAGE_BYTES = 64 * 1024 * 1024
#: The limit for requests. They are decoded on the managers' event loops, so a large request could stop a leader
#: for long. The largest that are needed are Raft's, with one change of 2 MiB, and a service's spec.
MAX_REQUEST_BYTES = 4 * 1024 * 1024
#: The limit for a server's connections. It allows several for each of 4094 hosts, and is half of the open files
#: that the manager may have.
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
#: For a stream whose reader may stall. gRPC would otherwise widen its window to megabytes, and buffer them all.
_SMALL_WINDOW_OPTIONS = (("grpc.http2.bdp_probe", 0), ("grpc.http2.lookahead_bytes", 64 * 1024))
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
    """Returns the subject alternative name that the certificate of every manager of the cluster has."""
    return f"{MANAGER_OU}.{cluster_id}"


def node_name(node_id: str, cluster_id: str) -> str:
    """Returns the subject alternative name that only this node's certificate has."""
    return f"{node_id}.{cluster_id}"


def locked_name(node_id: str) -> str:
    """Returns the common name, ``locked.NODE_ID``, in the certificate that a manager's host uses while the manager
    waits for the unlock key of autolock.

    The host counts as a worker then. The name differs from the node's ID so that this also holds for etcd, which
    knows nodes by their common name.
    """
    return _LOCKED + node_id


@dataclass(frozen=True)
class PeerIdentity:
    """The node, role and cluster that a certificate names, such as that of the other end of a connection."""

    node_id: str
    role: str
    cluster_id: str
    #: Whether it is the certificate that a host uses while its manager is locked.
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
    """Returns the identity of a gRPC caller, from the verified certificate of its connection. Raises
    PermissionDenied.
    """
    pems = context.auth_context().get("x509_pem_cert")
    if not pems:
        raise PermissionDenied("a client certificate of this swarm is required")
    return _identity_in(bytes(next(iter(pems))))


@lru_cache(maxsize=4096)
def _identity_in(pem: bytes) -> PeerIdentity:
    """Returns the node, role and cluster in a PEM certificate. The results are cached, as every gRPC call needs
    one, and parsing costs more than many calls do.
    """
    return identity_of(x509.load_pem_x509_certificate(pem))


def begins_s(certificate_pem: bytes) -> float:
    """Returns when a certificate becomes valid, in seconds since the epoch."""
    return x509.load_pem_x509_certificate(certificate_pem).not_valid_before_utc.timestamp()


def expires_s(certificate_pem: bytes) -> float:
    """Returns when a certificate expires, in seconds since the epoch."""
    return x509.load_pem_x509_certificate(certificate_pem).not_valid_after_utc.timestamp()


@dataclass(frozen=True)
class TLSIdentity:
    """A node's certificate, key and the CA it trusts. The key never shows in ``repr``."""

    ca_pem: bytes
    cert_pem: bytes
    key_pem: bytes = field(repr=False)

    @property
    def peer(self) -> PeerIdentity:
        """The node, role and cluster that this certificate names."""
        return _identity_in(self.cert_pem)

    @property
    def node_id(self) -> str:
        """The ID of the node that the certificate names."""
        return self.peer.node_id

    @property
    def role(self) -> str:
        """The role that the certificate gives its node: ``manager`` or ``worker``."""
        return self.peer.role

    @property
    def cluster_id(self) -> str:
        """The ID of the cluster that the certificate names."""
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
        """Reads a node's certificate, key and trusted roots from the folder that ``save`` wrote. Raises
        FailedPrecondition if that fails.
        """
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
        """Writes the trusted roots, and then the certificate and key, to a folder, readable for their owner only.
        Raises OSError, and then each file has either its old or its new content.

        ``node.crt`` holds the key too, as of two files one could be replaced without the other. ``node.key`` is a
        link to it, for programs that need both names. ``node.crt`` may itself be a link, which stays.
        """
        base = Path(folder)
        base.mkdir(mode=0o700, parents=True, exist_ok=True)
        write_durably(base / "ca.crt", self.ca_pem)
        certificate = base / CERTIFICATE
        # ``resolve`` alone would ignore a link that it cannot read, and put a locked manager's key on the disk.
        if strict_path.is_symlink(certificate):
            certificate = (base / certificate.readlink()).resolve()
        write_durably(certificate, self.cert_pem + self.key_pem)
        if not strict_path.is_symlink(base / _KEY):
            link_durably(base / _KEY, CERTIFICATE)

    def server_credentials(self) -> grpc.ServerCredentials:
        """Returns the credentials for a gRPC server with mutual TLS, which accepts only certificates of this
        swarm.
        """
        return grpc.ssl_server_credentials(
            [(self.key_pem, self.cert_pem)], root_certificates=self.ca_pem, require_client_auth=True
        )

    def channel(self, addr: str, expect: str = "manager", *, has_small_window: bool = False) -> grpc.aio.Channel:
        """Returns a gRPC channel with mutual TLS to ``ip:port``. ``expect`` is ``manager`` if any manager may
        answer, or else the ID of the only node that may. With ``has_small_window``, the channel receives only
        64 KiB ahead of a stream's reader.
        """
        cluster = self.cluster_id
        name = manager_name(cluster) if expect == "manager" else node_name(expect, cluster)
        credentials = grpc.ssl_channel_credentials(self.ca_pem, self.key_pem, self.cert_pem)
        window = _SMALL_WINDOW_OPTIONS if has_small_window else ()
        options = (*CHANNEL_OPTIONS, *window, ("grpc.ssl_target_name_override", name))
        return grpc.aio.secure_channel(addr, credentials, options=options)

    def joining_context(self) -> ssl.SSLContext:
        """Returns the TLS context for the listener at which hosts join. It shows this node's certificate, and asks
        clients for none.
        """
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        load_certificate(context, self.cert_pem, self.key_pem)
        return context


def client_context(roots: Iterable[x509.Certificate]) -> ssl.SSLContext:
    """Returns the TLS context for a client that trusts only servers with a certificate from these roots."""
    accept_private_cas()
    return ssl.create_default_context(cadata=b"".join(root.public_bytes(Encoding.DER) for root in roots))


def load_certificate(context: ssl.SSLContext, cert_pem: bytes, key_pem: bytes) -> None:
    """Loads a certificate and its key into a TLS context, so that the server or client presents it. The key is not
    written to a disk.
    """
    # The ssl module reads certificates from files only; a memory file never touches a disk.
    fd = linux_calls.memfd_create("pyswarm-certificate")
    try:
        os.write(fd, key_pem + b"\n" + cert_pem)
        context.load_cert_chain(f"/proc/self/fd/{fd}")
    finally:
        os.close(fd)
