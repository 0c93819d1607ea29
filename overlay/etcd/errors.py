"""The errors of etcd, as the rest of the software sees them. gRPC's own errors are translated here."""

from typing import ClassVar

import grpc

from pyswarm.common.errors import PyswarmError


class EtcdError(PyswarmError):
    """The base class of all errors from etcd. Their machine-readable ``code`` begins with ``registry``, and
    keeps that spelling because clients can read it.
    """

    code: ClassVar[str] = "registry"


class EtcdUnavailable(EtcdError):
    """Raised when a request to etcd has failed in a way that may pass, for example because no member answers in
    time, or the members have no leader. A retry may work.
    """

    http_status = 503
    code = "registry_unavailable"
    retryable = True


class EtcdRefused(EtcdError):
    """Raised when etcd rejects a request for a reason that has no error class of its own, for example because a
    user exists already. The message has etcd's own reason.
    """

    code = "registry_refused"


class EtcdDenied(EtcdError):
    """Raised when etcd does not authenticate the client, or the etcd user of the client's certificate has no
    permission for a request.
    """

    http_status = 403
    code = "registry_denied"


class EtcdFenced(EtcdError):
    """Raised when a newer leader has written to etcd. The caller is no longer the leader, and must stop
    writing.
    """

    code = "registry_fenced"


class EtcdCompacted(EtcdError):
    """Raised when the history from the wanted revision on is no longer available, for example because etcd has
    compacted it or was replaced. The caller has to list all keys again, and watch from there.
    """

    code = "registry_compacted"


# etcd reports these with the codes of an invalid request, though repeating it later may work.
_RETRYABLE_TEXT = ("revision of auth store is old", "no leader", "leader changed", "request timed out")
_DENIED_TEXT = ("permission denied", "user name is empty", "invalid auth token", "auth is not enabled")
_RETRYABLE_CODES = (
    grpc.StatusCode.UNAVAILABLE,
    grpc.StatusCode.DEADLINE_EXCEEDED,
    grpc.StatusCode.CANCELLED,
    grpc.StatusCode.ABORTED,
    grpc.StatusCode.INTERNAL,
    grpc.StatusCode.UNKNOWN,
)


def translate(error: grpc.aio.AioRpcError, endpoint: str) -> EtcdError:
    """Converts a gRPC error from ``endpoint`` to the matching `EtcdError`, and returns that."""
    code, details = error.code(), error.details() or ""
    if "mvcc: required revision has been compacted" in details:
        return EtcdCompacted("etcd compacted the wanted revision")
    if any(text in details for text in _RETRYABLE_TEXT):
        return EtcdUnavailable(f"etcd at {endpoint}: {details}")
    if code in (grpc.StatusCode.PERMISSION_DENIED, grpc.StatusCode.UNAUTHENTICATED) or any(
        text in details for text in _DENIED_TEXT
    ):
        return EtcdDenied(f"etcd at {endpoint} does not allow this: {details}")
    if code in _RETRYABLE_CODES:
        return EtcdUnavailable(f"etcd at {endpoint} does not answer: {details or code.name}")
    return EtcdRefused(f"etcd at {endpoint} refused: {details or code.name}")
