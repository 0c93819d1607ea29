"""TLS settings and the gRPC channel to one etcd endpoint."""

from typing import Protocol
from urllib.parse import urlsplit

import grpc
import msgspec

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.security.tls import manager_name
from pyswarm.overlay.etcd.server import CLIENT_PORT

# A watcher that lags may get its whole backlog in one message. gRPC's default limit of 4 MiB would end its watch
# for good, because the same backlog would follow at every new attempt.
_MAX_MESSAGE_BYTES = 256 * 1024 * 1024
# How often a silent connection is pinged, and how long the answer may take. The members that managers run allow
# frequent pings (``server.py``), so that clients leave a lost one before the tasks of its host run elsewhere.
# Other etcds refuse more than one ping in 5 s.
_OWN_KEEPALIVE_MS = (1500, 1500)
_KEEPALIVE_MS = (6000, 3000)


class Identity(Protocol):
    """A node's TLS identity in the cluster: the CA's certificate, the node's own certificate and key, and the
    cluster's ID. ``pyswarm.common.security.tls.TLSIdentity`` implements it.
    """

    @property
    def ca_pem(self) -> bytes: ...
    @property
    def cert_pem(self) -> bytes: ...
    @property
    def key_pem(self) -> bytes: ...
    @property
    def cluster_id(self) -> str: ...


class EtcdTLS(msgspec.Struct, frozen=True):
    """The certificates and key with which a client connects to etcd.

    ``server_name`` is the name that the certificates of the cluster's own etcd members must have. An endpoint with
    a scheme (``https://...``) is an external etcd, and need not have that name.
    """

    ca_pem: bytes
    cert_pem: bytes
    key_pem: bytes
    server_name: str = ""

    @classmethod
    def of_identity(cls, identity: Identity) -> "EtcdTLS":
        """Returns the TLS settings with which a node connects to the cluster's own etcd. They accept only a
        manager's certificate from the server.
        """
        return cls(
            identity.ca_pem, identity.cert_pem, identity.key_pem, server_name=manager_name(identity.cluster_id)
        )

    def __repr__(self) -> str:
        return f"EtcdTLS(server_name={self.server_name!r})"


def parse_endpoint(url: str) -> tuple[str, str]:
    """Returns the scheme and the gRPC target of an endpoint; the port may be left out.

    ``10.0.0.1:2379`` is a member that a manager runs (scheme ``own``); ``https://10.0.0.1:2379`` and
    ``http://10.0.0.1:2379`` belong to an etcd outside the cluster.
    """
    parts = urlsplit(url if "://" in url else f"own://{url}")
    try:
        host, port = parts.hostname, parts.port or CLIENT_PORT
    except ValueError as exc:
        raise InvalidArgument(f"invalid etcd endpoint {url!r}: {exc}") from exc
    if parts.scheme not in ("own", "http", "https") or not host or parts.path not in ("", "/"):
        raise InvalidArgument(f"invalid etcd endpoint {url!r}: expected HOST:PORT or https://HOST:PORT")
    return parts.scheme, f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def open_channel(url: str, tls: EtcdTLS | None) -> grpc.aio.Channel:
    """Opens a new channel to ``url``; it connects when it is first used."""
    scheme, target = parse_endpoint(url)
    ping_ms, pong_ms = _OWN_KEEPALIVE_MS if scheme == "own" else _KEEPALIVE_MS
    options: list[tuple[str, str | int]] = [
        ("grpc.max_receive_message_length", _MAX_MESSAGE_BYTES),
        ("grpc.max_send_message_length", _MAX_MESSAGE_BYTES),
        # Only pings detect that the host behind an idle watch is gone.
        ("grpc.keepalive_time_ms", ping_ms),
        ("grpc.keepalive_timeout_ms", pong_ms),
        ("grpc.http2.max_pings_without_data", 0),
        ("grpc.initial_reconnect_backoff_ms", 200),
        ("grpc.min_reconnect_backoff_ms", 2000),  # also how long one attempt to connect may take
        ("grpc.max_reconnect_backoff_ms", 2000),
        # Shared connections would keep the old certificate after a renewal, and the backoff of a dead member.
        ("grpc.use_local_subchannel_pool", 1),
        ("grpc.enable_http_proxy", 0),
    ]
    if scheme == "http":
        return grpc.aio.insecure_channel(target, options=options)
    if tls is None:
        raise InvalidArgument(f"etcd endpoint {url!r} needs a certificate")
    if scheme == "own" and tls.server_name:
        options.append(("grpc.ssl_target_name_override", tls.server_name))
    credentials = grpc.ssl_channel_credentials(
        root_certificates=tls.ca_pem, private_key=tls.key_pem, certificate_chain=tls.cert_pem
    )
    return grpc.aio.secure_channel(target, credentials, options=options)
