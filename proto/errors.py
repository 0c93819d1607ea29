"""Sends errors over gRPC: a status code for gRPC itself, the text as details, and the error's ``code`` and
causes in the trailing metadata. The caller chooses the class to raise by the code.
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any, NoReturn

import grpc
import grpc.aio

from pyswarm.common.causes import ErrorCause
from pyswarm.common.error_length import with_short_quotes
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
    causes_of,
    encode_causes,
    error_from_code,
)
from pyswarm.common.runtime.log import get_logger

log = get_logger("rpc")

ERROR_KEY = "pyswarm-error"
CAUSES_KEY = "pyswarm-causes"
LEADER_KEY = "pyswarm-leader"
#: gRPC reports this in place of a stream's status if a write comes just as the stream ends (grpc/grpc#36066).
_FAILED_WRITE = "Internal error from Core"
#: The reason that users are shown for each known fragment of gRPC's error messages.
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
#: The size limit for an error's text. It is sent in a header, percent-encoded, and a peer may drop headers beyond
#: 8 KiB.
MAX_DETAILS_BYTES = 1500


class SessionInvalid(PyswarmError):
    """The error for an agent whose session with the leader was replaced or has expired. The agent must open a new
    session.
    """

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
    """Ends a gRPC call with the error ``exc``, encoded so that ``error_from_rpc`` can rebuild it for the caller.
    Any exception other than a PyswarmError is logged, and the caller gets an internal error.
    """
    if not isinstance(exc, PyswarmError):
        log.error("call failed", peer=context.peer(), exc_info=exc)
        await context.abort(grpc.StatusCode.INTERNAL, "internal error", ((ERROR_KEY, PyswarmError.code),))
        raise AssertionError("abort returned")
    status = next((code for cls, code in _STATUS if isinstance(exc, cls)), grpc.StatusCode.UNKNOWN)
    trailing: tuple[tuple[str, str], ...] = ((ERROR_KEY, exc.code),)
    if causes := causes_of(exc):
        trailing += ((CAUSES_KEY, encode_causes(causes)),)
    if isinstance(exc, NotLeader):
        trailing += ((LEADER_KEY, exc.leader_addr),)
    details = with_short_quotes(str(exc)).encode()[:MAX_DETAILS_BYTES].decode(errors="ignore")
    await context.abort(status, details, trailing)
    raise AssertionError("abort returned")


@asynccontextmanager
async def errors_to_caller(context: "grpc.aio.ServicerContext[Any, Any]") -> AsyncIterator[None]:
    """Catches any exception of the block, and ends the gRPC call with it as the error. For an exception other than
    a PyswarmError, the caller gets only an internal error.
    """
    try:
        yield
    except Exception as exc:  # noqa: BLE001 - the boundary: every failure becomes an answer
        await abort_with(context, exc)


def _trailing(exc: grpc.aio.AioRpcError) -> dict[str, str]:
    pairs: Any = exc.trailing_metadata() or ()
    return {str(key): value if isinstance(value, str) else value.decode() for key, value in pairs}


def error_from_rpc(exc: grpc.aio.AioRpcError, addr: str = "") -> PyswarmError:
    """Converts a failed gRPC call to a PyswarmError. For an error that a pyswarm server raised, the class is
    chosen by the error's ``code``, and is plain PyswarmError for a code that cannot be rebuilt. If no pyswarm
    server answered, the error describes the failure and names the manager at ``addr``.
    """
    trailing = _trailing(exc)
    code = trailing.get(ERROR_KEY)
    text = exc.details() or ""
    if code == NotLeader.code:
        return NotLeader(trailing.get(LEADER_KEY, ""))
    if code == SessionInvalid.code:
        return SessionInvalid(text)
    if code is not None:
        return error_from_code(code, text, trailing.get(CAUSES_KEY, ""))
    where = f" at {addr}" if addr else ""
    if exc.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
        return Unavailable(f"the manager{where} did not answer in time")
    if exc.code() is grpc.StatusCode.RESOURCE_EXHAUSTED and "larger than max" in text:
        return InvalidArgument(f"the manager{where} does not accept a request as large as this one: {text}")
    if exc.code() is grpc.StatusCode.UNIMPLEMENTED:
        return FailedPrecondition(
            f"the manager{where} has an older release of pyswarm, which cannot do this", ErrorCause.RELEASE_TOO_OLD
        )
    if exc.code() is grpc.StatusCode.UNAVAILABLE or text == _FAILED_WRITE:
        return Unavailable(f"cannot reach the manager{where}: {_reason(text)}", ErrorCause.NO_ANSWER)
    return PyswarmError(f"the call to the manager{where} failed: {exc.code().name}: {text}")


class UnsentCallError(grpc.aio.AioRpcError):
    """The error for a call that was never sent, because the gRPC stream that it was to share with other calls
    (``proto.multiplex``) broke first. It is safe to retry.
    """

    def __init__(self, details: str) -> None:
        super().__init__(grpc.StatusCode.UNAVAILABLE, grpc.aio.Metadata(), grpc.aio.Metadata(), details, None)


def was_never_sent(exc: grpc.aio.AioRpcError) -> bool:
    """Returns whether a failed call certainly never reached a server, so that retrying it is safe."""
    return isinstance(exc, UnsentCallError) or (
        exc.code() is grpc.StatusCode.UNAVAILABLE
        and ERROR_KEY not in _trailing(exc)
        and (exc.details() or "").startswith("failed to connect to all addresses")
    )


def answered(exc: grpc.aio.AioRpcError) -> bool:
    """Returns whether a failed call's error came from a pyswarm server, rather than from gRPC itself, as for a
    broken connection or a timeout.
    """
    return ERROR_KEY in _trailing(exc)


def _reason(details: str) -> str:
    """Returns a short reason for users from gRPC's error message: the text for a known cause, or else the last
    cause that the message names.
    """
    for known, reason in _REASONS.items():
        if known in details:
            return reason
    return details.rpartition("last error: ")[2] or "no connection"


def role_refusal(role: str, method: str) -> PermissionDenied:
    """Returns the error for a node whose ``role`` may not call ``method``. The method's name is given without its
    service.
    """
    error = PermissionDenied(f"a {role} may not call {method}")
    return error.because(ErrorCause.CALLER_IS_WORKER) if role == "worker" else error
