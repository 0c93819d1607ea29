"""Sends errors over gRPC: a status code for gRPC itself, the text as details, and the kind of error in the
trailing metadata, so that the caller raises the same class as the server."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any, NoReturn

import grpc
import grpc.aio

from pyswarm.common.errors import (
    AlreadyExists,
    FailedPrecondition,
    InUse,
    InvalidArgument,
    NotAManager,
    NotFound,
    NotLeader,
    OutcomeUnknown,
    PermissionDenied,
    PyswarmError,
    Unavailable,
    UpdateOutOfSequence,
    error_from_code,
)
from pyswarm.common.runtime.log import get_logger

log = get_logger("rpc")

ERROR_KEY = "pyswarm-error"
LEADER_KEY = "pyswarm-leader"
#: gRPC reports this in place of a stream's status if a write comes just as the stream ends (grpc/grpc#36066).
_FAILED_WRITE = "Internal error from Core"
#: Parts of gRPC's messages, and the reasons that users are shown for them.
_REASONS = {
    "Connection refused": "Connection refused",
    "No route to host": "No route to host",
    "Network is unreachable": "Network is unreachable",
    "certificate is not yet valid": "its certificate is not valid yet: check the clocks",
    "CERTIFICATE_VERIFY_FAILED": "its certificate is not from this swarm",
    "reset by peer": "the connection broke",
    "Broken pipe": "the connection broke",
    "Socket closed": "the connection broke",
    _FAILED_WRITE: "the connection broke",
}
#: Details are sent in headers, percent-encoded, and a peer may drop headers beyond 8 KiB.
MAX_DETAILS_BYTES = 1500


class SessionInvalid(PyswarmError):
    """The session was replaced or has expired; the agent must open a new one."""

    http_status = 503
    code = "session_invalid"
    retryable = True


_STATUS: tuple[tuple[type[PyswarmError], grpc.StatusCode], ...] = (
    (InvalidArgument, grpc.StatusCode.INVALID_ARGUMENT),
    (NotFound, grpc.StatusCode.NOT_FOUND),
    (AlreadyExists, grpc.StatusCode.ALREADY_EXISTS),
    (FailedPrecondition, grpc.StatusCode.FAILED_PRECONDITION),
    (InUse, grpc.StatusCode.FAILED_PRECONDITION),
    (UpdateOutOfSequence, grpc.StatusCode.ABORTED),
    (SessionInvalid, grpc.StatusCode.FAILED_PRECONDITION),
    (PermissionDenied, grpc.StatusCode.PERMISSION_DENIED),
    (NotAManager, grpc.StatusCode.UNAVAILABLE),
    (NotLeader, grpc.StatusCode.UNAVAILABLE),
    (Unavailable, grpc.StatusCode.UNAVAILABLE),
    (OutcomeUnknown, grpc.StatusCode.UNKNOWN),
)


async def abort_with(context: "grpc.aio.ServicerContext[Any, Any]", exc: BaseException) -> NoReturn:
    """Ends the call with ``exc``. Anything but a PyswarmError is logged here, and the caller gets an internal
    error."""
    if not isinstance(exc, PyswarmError):
        log.error("call failed", peer=context.peer(), exc_info=exc)
        await context.abort(grpc.StatusCode.INTERNAL, "internal error", ((ERROR_KEY, PyswarmError.code),))
        raise AssertionError("abort returned")
    status = next((code for cls, code in _STATUS if isinstance(exc, cls)), grpc.StatusCode.UNKNOWN)
    trailing: tuple[tuple[str, str], ...] = ((ERROR_KEY, exc.code),)
    if isinstance(exc, NotLeader):
        trailing += ((LEADER_KEY, exc.leader_addr),)
    await context.abort(status, str(exc).encode()[:MAX_DETAILS_BYTES].decode(errors="ignore"), trailing)
    raise AssertionError("abort returned")


@asynccontextmanager
async def errors_to_caller(context: "grpc.aio.ServicerContext[Any, Any]") -> AsyncIterator[None]:
    """Ends the call with the error that the block raises, if it raises one."""
    try:
        yield
    except Exception as exc:  # noqa: BLE001 - the boundary: every failure becomes an answer
        await abort_with(context, exc)


def _trailing(exc: grpc.aio.AioRpcError) -> dict[str, str]:
    pairs: Any = exc.trailing_metadata() or ()
    return {str(key): value if isinstance(value, str) else value.decode() for key, value in pairs}


def error_from_rpc(exc: grpc.aio.AioRpcError, addr: str = "") -> PyswarmError:
    """The error that a failed call stands for. If no server of ours answered, the message names ``addr``
    instead."""
    trailing = _trailing(exc)
    code = trailing.get(ERROR_KEY)
    text = exc.details() or ""
    if code == NotLeader.code:
        return NotLeader(trailing.get(LEADER_KEY, ""))
    if code == SessionInvalid.code:
        return SessionInvalid(text)
    if code is not None:
        return error_from_code(code, text)
    where = f" at {addr}" if addr else ""
    if exc.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
        return Unavailable(f"the manager{where} did not answer in time")
    if exc.code() is grpc.StatusCode.RESOURCE_EXHAUSTED and "larger than max" in text:
        return InvalidArgument(f"the manager{where} does not accept a request as large as this one: {text}")
    if exc.code() is grpc.StatusCode.UNIMPLEMENTED:
        return FailedPrecondition(f"the manager{where} has an older release of pyswarm, which cannot do this")
    if exc.code() is grpc.StatusCode.UNAVAILABLE or text == _FAILED_WRITE:
        return Unavailable(f"cannot reach the manager{where}: {_reason(text)}")
    return PyswarmError(f"the call to the manager{where} failed: {exc.code().name}: {text}")


class UnsentCallError(grpc.aio.AioRpcError):
    """The stream for the call (``proto.multiplex``) broke before the call was sent."""

    def __init__(self, details: str) -> None:
        super().__init__(grpc.StatusCode.UNAVAILABLE, grpc.aio.Metadata(), grpc.aio.Metadata(), details, None)


def was_never_sent(exc: grpc.aio.AioRpcError) -> bool:
    """Whether the call failed because there was no connection, so that certainly nobody acted on it."""
    return isinstance(exc, UnsentCallError) or (
        exc.code() is grpc.StatusCode.UNAVAILABLE
        and ERROR_KEY not in _trailing(exc)
        and (exc.details() or "").startswith("failed to connect to all addresses")
    )


def answered(exc: grpc.aio.AioRpcError) -> bool:
    """Whether a server of ours refused the call; otherwise the connection failed."""
    return ERROR_KEY in _trailing(exc)


def _reason(details: str) -> str:
    """The part of gRPC's message that helps users: a known reason, or the last of its causes."""
    for known, reason in _REASONS.items():
        if known in details:
            return reason
    return details.rpartition("last error: ")[2] or "no connection"


def role_refusal(role: str, method: str) -> str:
    """The reason for refusing a method, given without its service, to a node of this role."""
    return f"a {role} may not call {method}"
