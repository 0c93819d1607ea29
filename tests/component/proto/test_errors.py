"""An error that a server raises over gRPC reaches the client as the same error."""

from collections.abc import AsyncIterator
from typing import Any

import grpc
import grpc.aio
import pytest

from pyswarm.common import errors
from pyswarm.common.causes import ErrorCause
from pyswarm.common.errors import NotLeader, PyswarmError, Unavailable
from pyswarm.proto.errors import MAX_DETAILS_BYTES, SessionInvalid, abort_with, error_from_rpc, was_never_sent


class Raiser(grpc.GenericRpcHandler):  # type: ignore[misc]
    """Answers every call with ``error``."""

    error: Exception = PyswarmError("unset")

    def service(self, handler_call_details: Any) -> Any:
        async def call(_request: bytes, context: Any) -> bytes:
            await abort_with(context, self.error)

        return grpc.unary_unary_rpc_method_handler(call)


@pytest.fixture
async def raiser() -> AsyncIterator[tuple[Raiser, Any]]:
    raiser, server = Raiser(), grpc.aio.server()
    server.add_generic_rpc_handlers((raiser,))
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
        yield raiser, channel.unary_unary("/x/Y")
    await server.stop(grace=None)


async def through(call: Any, addr: str = "") -> PyswarmError:
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await call(b"", timeout=5)
    return error_from_rpc(caught.value, addr)


KINDS = [
    errors.InvalidArgument,
    errors.NotFound,
    errors.AlreadyExists,
    errors.FailedPrecondition,
    errors.WrongMembership,
    errors.InUse,
    errors.UpdateOutOfSequence,
    errors.NotAManager,
    errors.PermissionDenied,
    errors.Unavailable,
    errors.Leaderless,
    errors.OutcomeUnknown,
    SessionInvalid,
]


@pytest.mark.parametrize("kind", KINDS, ids=[kind.code for kind in KINDS])
async def test_an_error_has_the_same_type_and_text_at_the_client(
    raiser: tuple[Raiser, Any], kind: type[PyswarmError]
) -> None:
    raiser[0].error = kind('Größe: 100 % of "web"')
    error = await through(raiser[1])
    assert (type(error), str(error)) == (kind, str(raiser[0].error))


async def test_an_error_has_its_causes_at_the_client(raiser: tuple[Raiser, Any]) -> None:
    raiser[0].error = errors.Unavailable("new words", ErrorCause.NO_ROOM, ErrorCause.DAMAGE)
    error = await through(raiser[1])
    assert (type(error), errors.causes_of(error)) == (errors.Unavailable, (ErrorCause.NO_ROOM, ErrorCause.DAMAGE))


async def test_the_error_of_a_follower_contains_the_leaders_address(raiser: tuple[Raiser, Any]) -> None:
    for addr in ("10.0.0.1:2377", ""):
        raiser[0].error = NotLeader(addr, "id")
        error = await through(raiser[1])
        assert isinstance(error, NotLeader)
        assert error.leader_addr == addr


async def test_an_internal_error_shows_no_details(raiser: tuple[Raiser, Any]) -> None:
    raiser[0].error = ValueError("the key is 4711")
    error = await through(raiser[1])
    assert (type(error), str(error)) == (PyswarmError, "internal error")


def test_a_write_to_a_stream_that_has_ended_is_a_broken_connection() -> None:
    empty = grpc.aio.Metadata()
    failure = grpc.aio.AioRpcError(grpc.StatusCode.INTERNAL, empty, empty, "Internal error from Core")
    error = error_from_rpc(failure, "h1:2377")
    assert (type(error), str(error)) == (Unavailable, "cannot reach the manager at h1:2377: the connection broke")
    assert not was_never_sent(failure)


async def test_a_long_error_text_is_shortened(raiser: tuple[Raiser, Any]) -> None:
    raiser[0].error = errors.InvalidArgument("ä" * 100_000)
    error = await through(raiser[1])
    assert isinstance(error, errors.InvalidArgument)
    assert 0 < len(str(error).encode()) <= MAX_DETAILS_BYTES


@pytest.mark.parametrize(
    ("details", "text"),
    [
        ("Stream removed (recvmsg:Connection reset by peer (104))", "the connection broke"),
        ("recvmsg:Connection reset by peer", "the connection broke"),
        ("sendmsg: Broken pipe (32)", "the connection broke"),
        ("Socket closed", "the connection broke"),
        ("x; last error: UNKNOWN: ipv4:10.0.0.1:2377: No route to host (113)", "No route to host"),
        ("", "no connection"),
    ],
)
def test_a_failed_connection_is_explained_in_plain_words(details: str, text: str) -> None:
    none = grpc.aio.Metadata()
    exc = grpc.aio.AioRpcError(grpc.StatusCode.UNAVAILABLE, none, none, details)
    assert str(error_from_rpc(exc, "10.0.0.1:2377")) == f"cannot reach the manager at 10.0.0.1:2377: {text}"


async def test_a_refused_connection_names_the_manager_and_nothing_was_sent() -> None:
    async with grpc.aio.insecure_channel("127.0.0.1:1") as channel:
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await channel.unary_unary("/x/Y")(b"", timeout=5)
    error = error_from_rpc(caught.value, "127.0.0.1:1")
    assert isinstance(error, Unavailable)
    assert str(error) == "cannot reach the manager at 127.0.0.1:1: Connection refused"
    assert was_never_sent(caught.value)
