"""Calls on a shared stream behave like separate ones, over real gRPC with real certificates."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import grpc
import grpc.aio
import pytest
from msgspec.structs import replace
from support import multiplex
from support.managers import eventually, running_cluster
from support.multiplex import SERVICE, EchoServer, raw_stream, refusal
from support.pki import Pki

from pyswarm.common.errors import NotFound, NotLeader, PermissionDenied, Unavailable
from pyswarm.common.types import ConfigSpec
from pyswarm.proto.errors import answered, error_from_rpc, was_never_sent
from pyswarm.proto.multiplex import ACCEPTED_KEY, caller, peers, server
from pyswarm.proto.multiplex.caller import MAX_SHARED_BYTES, Multiplexer
from pyswarm.proto.roles import ROLES
from pyswarm.proto.v1 import calls_pb2

pki, echo, calls = multiplex.pki, multiplex.echo, multiplex.calls


def shape(exc: grpc.aio.AioRpcError) -> Any:
    pairs: Any = exc.trailing_metadata() or ()
    return exc.code(), exc.details(), sorted((k, v) for k, v in pairs if k.startswith("pyswarm-"))


async def test_calls_made_together_are_sent_in_few_messages(echo: EchoServer, calls: Multiplexer) -> None:
    asked = [b"%d" % number for number in range(500)]
    replies = await asyncio.gather(*(calls.call("Echo", request, 10) for request in asked))
    assert replies == asked
    assert (len(echo.shared), echo.alone) == (500, [])
    assert echo.messages <= 3


@pytest.mark.parametrize(
    "error",
    [
        NotFound("Größe: 100 % of web"),
        NotLeader("10.0.0.1:2377"),
        Unavailable("no"),
        ValueError("the key is 4711"),
    ],
    ids=lambda error: type(error).__name__,
)
async def test_errors_on_a_shared_stream_equal_those_of_a_separate_call(
    echo: EchoServer, calls: Multiplexer, pki: Pki, error: Exception
) -> None:
    echo.error = error
    on_stream = await refusal(calls.call("Fail", b"", 10))
    async with pki.identity("manager").channel(echo.addr) as channel:
        alone = await refusal(channel.unary_unary(f"/{SERVICE}/Fail")(b"", timeout=10))
    assert shape(on_stream) == shape(alone)
    assert answered(on_stream)
    assert (echo.shared, echo.alone) == (["Fail"], ["Fail"])


async def test_an_unknown_method_gets_the_same_error_as_in_a_separate_call(
    echo: EchoServer, calls: Multiplexer, pki: Pki
) -> None:
    on_stream = await refusal(calls.call("Nothing", b"", 10))
    async with pki.identity("manager").channel(echo.addr) as channel:
        alone = await refusal(channel.unary_unary(f"/{SERVICE}/Nothing")(b"", timeout=10))
    assert shape(on_stream) == shape(alone)
    assert await calls.call("Echo", b"x", 10) == b"x"
    assert echo.shared == ["Echo"]


async def test_metadata_of_a_call_reaches_the_method(calls: Multiplexer) -> None:
    assert await calls.call("Metadata", b"", 10, (("x-a", "1"), ("x-b", "2"))) == b"[('x-a', '1'), ('x-b', '2')]"


async def test_a_slow_call_does_not_delay_others(echo: EchoServer, calls: Multiplexer) -> None:
    slow = asyncio.ensure_future(calls.call("Wait", b"slow", 10))
    await eventually(lambda: echo.running, "the slow call runs")
    assert await calls.call("Echo", b"fast", 10) == b"fast"
    assert not slow.done()
    echo.release.set()
    assert await slow == b"slow"


async def test_each_call_has_its_own_time_limit(echo: EchoServer, calls: Multiplexer) -> None:
    slow_caller = asyncio.ensure_future(calls.call("Wait", b"", 600))
    limit_s = 0.05
    while not echo.ended:  # on a busy machine the time may be up before the method begins
        exc = await refusal(calls.call("Wait", b"", limit_s))
        assert exc.code() is grpc.StatusCode.DEADLINE_EXCEEDED
        assert not answered(exc)
        assert not was_never_sent(exc)
        limit_s *= 2
    await eventually(lambda: echo.running == 1, "only the patient one is left")
    echo.release.set()
    await slow_caller


async def test_a_method_is_told_how_long_its_caller_waits(calls: Multiplexer) -> None:
    assert 20 < float(await calls.call("Left", b"", 30)) <= 30


async def test_a_cancelled_call_is_cancelled_at_the_server(echo: EchoServer, calls: Multiplexer) -> None:
    call = asyncio.ensure_future(calls.call("Wait", b"", 60))
    await eventually(lambda: echo.running, "the call runs")
    call.cancel()
    await eventually(lambda: echo.ended, "the method is cancelled")
    assert call.cancelled()
    assert await calls.call("Echo", b"x", 10) == b"x"


async def test_the_outcome_of_a_call_is_unknown_if_the_stream_breaks_after_sending_it(
    echo: EchoServer, calls: Multiplexer
) -> None:
    call = asyncio.ensure_future(calls.call("Wait", b"", 60))
    await eventually(lambda: echo.running, "the call runs")
    await echo.stop()
    exc = await refusal(call)
    assert not was_never_sent(exc)
    assert not answered(exc)
    await eventually(lambda: echo.ended == ["cancelled"], "the method is ended")
    # The next call finds no server, so it was certainly not sent.
    assert was_never_sent(await refusal(calls.call("Echo", b"", 10)))
    await echo.start()
    assert await eventually(lambda: _succeeds(calls), "a new stream")


async def test_a_call_is_not_sent_again_if_the_server_fails_a_stream_that_it_accepted(
    echo: EchoServer, calls: Multiplexer, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(_peer: peers.PeerStreams) -> None:
        await eventually(lambda: echo.running, "the call runs")
        raise Unavailable("the server has failed")

    monkeypatch.setattr(peers.PeerStreams, "room_to_read", fail)
    exc = await refusal(calls.call("Wait", b"", 10))
    assert (echo.shared, echo.alone) == (["Wait"], [])
    assert not was_never_sent(exc)
    assert not answered(exc)


async def _succeeds(calls: Multiplexer) -> bool:
    try:
        return await calls.call("Echo", b"x", 1) == b"x"
    except grpc.aio.AioRpcError:
        return False


class BrokenChannel:
    """A channel whose stream takes one message, then nothing, and breaks when told to."""

    def __init__(self) -> None:
        self.taken: list[calls_pb2.Calls] = []
        self.broken = asyncio.Event()

    def stream_stream(self, _path: str, **_serializers: Any) -> Any:
        return self._open

    def _open(self, messages: AsyncIterator[calls_pb2.Calls]) -> Any:
        self._messages = messages
        return self

    async def initial_metadata(self) -> tuple[tuple[str, str], ...]:
        return ((ACCEPTED_KEY, "1"),)

    async def __aiter__(self) -> AsyncIterator[calls_pb2.Answers]:
        self.taken.append(await anext(self._messages))
        await self.broken.wait()
        raise grpc.aio.AioRpcError(grpc.StatusCode.UNAVAILABLE, grpc.aio.Metadata(), grpc.aio.Metadata(), "closed")
        yield

    async def close(self, grace: float | None) -> None:
        pass


async def test_a_call_still_queued_when_the_stream_breaks_was_certainly_not_sent() -> None:
    channel = BrokenChannel()
    calls = Multiplexer(channel, SERVICE)  # type: ignore[arg-type]
    sent = asyncio.ensure_future(calls.call("Echo", b"", 10))
    await eventually(lambda: channel.taken, "the first call goes out")
    queued = asyncio.ensure_future(calls.call("Echo", b"", 10))
    await asyncio.sleep(0)
    channel.broken.set()
    assert [was_never_sent(await refusal(call)) for call in (sent, queued)] == [False, True]
    await calls.close()


async def test_a_stopping_server_finishes_its_calls_and_accepts_no_new_ones(
    echo: EchoServer, calls: Multiplexer
) -> None:
    call = asyncio.ensure_future(calls.call("Wait", b"x", 60))
    await eventually(lambda: echo.running, "the call runs")
    echo.calls.close()
    stopping = asyncio.ensure_future(echo.stop(grace=5))
    await eventually(lambda: calls._stream is None or calls._stream.closed, "the caller knows")
    # gRPC cancels a call that reaches a server while it begins to stop, and the caller cannot tell its fate.
    await eventually(lambda: calls._channel.get_state() is not grpc.ChannelConnectivity.READY, "it has begun")
    assert was_never_sent(await refusal(calls.call("Echo", b"", 10)))
    echo.release.set()
    assert await call == b"x"
    # The stream ends with its last answer, well before the grace is over.
    await asyncio.wait_for(stopping, 3)


async def test_large_requests_are_sent_as_separate_calls(echo: EchoServer, calls: Multiplexer) -> None:
    large = b"x" * (MAX_SHARED_BYTES + 1)
    assert await calls.call("Echo", large, 10) == large
    assert echo.alone == ["Echo"]
    exc = await refusal(calls.call("Echo", b"x" * (5 * 1024 * 1024), 10))
    assert "does not accept a request as large as this one" in str(error_from_rpc(exc))
    many = [b"x" * MAX_SHARED_BYTES] * 40
    assert await asyncio.gather(*(calls.call("Echo", request, 10) for request in many)) == many
    assert len(echo.shared) == 40


async def test_calls_beyond_the_limit_of_a_stream_are_sent_separately(
    echo: EchoServer, calls: Multiplexer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(caller, "MAX_IN_FLIGHT", 3)
    waiting = [asyncio.ensure_future(calls.call("Wait", b"", 10)) for _ in range(5)]
    await eventually(lambda: echo.running == 5, "all run")
    assert (len(echo.shared), len(echo.alone)) == (3, 2)
    echo.release.set()
    await asyncio.gather(*waiting)
    await calls.call("Echo", b"", 10)
    assert echo.shared[-1] == "Echo"


async def test_a_server_runs_only_a_limited_number_of_calls_of_a_stream_at_once(
    echo: EchoServer, pki: Pki, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(peers, "MAX_UNREAD_BYTES", 3 * peers.MIN_CHARGE_BYTES)
    async with pki.identity("manager").channel(echo.addr) as channel:
        stream = raw_stream(channel)
        waits = [calls_pb2.Call(id=n, method="Wait", timeout_s=30) for n in range(1, 11)]
        await stream.write(calls_pb2.Calls(calls=waits))
        await eventually(lambda: echo.running == 3, "three run")
        echo.release.set()
        seen: set[int] = set()
        while len(seen) < 10:
            seen |= {answer.id for answer in (await stream.read()).answers}
        await stream.done_writing()
        assert await stream.read() is grpc.aio.EOF


async def test_a_server_stops_serving_a_client_that_does_not_read_its_answers(
    echo: EchoServer, pki: Pki, monkeypatch: pytest.MonkeyPatch
) -> None:
    size, number = 1024 * 1024, 60
    monkeypatch.setattr(peers, "MAX_UNREAD_BYTES", 2 * size)
    async with pki.identity("manager").channel(echo.addr) as channel:
        stream = raw_stream(channel)
        for n in range(1, number + 1):
            call = calls_pb2.Call(id=n, method="Much", request=str(size).encode(), timeout_s=30)
            await stream.write(calls_pb2.Calls(calls=[call]))
        assert await channel.unary_unary(f"/{SERVICE}/Echo")(b"x", timeout=10) == b"x"
        assert len(echo.shared) < number
        seen = 0
        while seen < number:
            seen += len((await stream.read()).answers)
        assert len(echo.shared) == number


@pytest.mark.parametrize("timeout_s", [0.0, -1.0, float("nan"), float("inf"), 0.05])
async def test_the_server_ends_calls_at_their_time_limit(
    echo: EchoServer, pki: Pki, monkeypatch: pytest.MonkeyPatch, timeout_s: float
) -> None:
    async with pki.identity("manager").channel(echo.addr) as channel:
        stream = raw_stream(channel)
        echoed = calls_pb2.Call(id=1, method="Echo", timeout_s=30)
        await stream.write(calls_pb2.Calls(calls=[echoed], cancelled=[7]))
        assert [answer.id for answer in (await stream.read()).answers] == [1]
        monkeypatch.setattr(server, "MAX_TIMEOUT_S", 0.1)
        await stream.write(calls_pb2.Calls(calls=[calls_pb2.Call(id=2, method="Wait", timeout_s=timeout_s)]))
        # The client sends no more; the stream ends once this call has been ended.
        await stream.done_writing()
        assert await stream.read() is grpc.aio.EOF
        assert echo.running == 0


async def test_permission_is_checked_for_each_call_on_a_stream(echo: EchoServer, calls: Multiplexer) -> None:
    assert await calls.call("Echo", b"x", 10) == b"x"
    echo.refused = {f"/{SERVICE}/Echo"}
    exc = await refusal(calls.call("Echo", b"x", 10))
    assert (exc.code(), exc.details()) == (grpc.StatusCode.PERMISSION_DENIED, f"/{SERVICE}/Echo is not for you")
    assert await calls.call("Metadata", b"", 10) == b"[]"


async def test_closing_the_client_ends_its_calls_under_way(echo: EchoServer, calls: Multiplexer) -> None:
    call = asyncio.ensure_future(calls.call("Wait", b"", 60))
    await eventually(lambda: echo.running, "the call runs")
    await calls.close()
    exc = await refusal(call)
    assert not was_never_sent(exc)
    await eventually(lambda: not echo.running, "the method is ended")


async def test_roles_are_checked_for_calls_on_a_shared_stream(monkeypatch: pytest.MonkeyPatch) -> None:
    async with running_cluster() as cluster:
        client = cluster.client()
        created = await client.create_config(ConfigSpec(name="a", data=b"x"))
        monkeypatch.setitem(ROLES, "/pyswarm.v1.Control/CreateConfig", frozenset({"worker"}))
        with pytest.raises(PermissionDenied, match=r"^a manager may not call CreateConfig$"):
            await client.create_config(ConfigSpec(name="b", data=b"x"))
        assert await client.get_config("a") == created


async def test_a_removed_node_cannot_make_calls_on_its_open_stream() -> None:
    async with running_cluster() as cluster:
        client = cluster.client()
        await client.create_config(ConfigSpec(name="a", data=b"x"))
        found = cluster.store.view.cluster
        assert found is not None
        removed = {cluster.managers[0].identity.node_id: found.created_at}
        await cluster.store.update(lambda tx: tx.update(replace(found, removed_nodes=removed)))
        with pytest.raises(PermissionDenied, match="was removed from the swarm"):
            await client.create_config(ConfigSpec(name="b", data=b"x"))
