"""Calls on a shared stream: what a client may use of a server, and what happens to a stream that is misused."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import grpc
import grpc.aio
import pytest
from support import multiplex
from support.managers import eventually, running_cluster
from support.multiplex import SERVICE, EchoServer, raw_stream, refusal
from support.pki import Pki

from pyswarm.common.errors import OutcomeUnknown
from pyswarm.proto.errors import error_from_rpc
from pyswarm.proto.multiplex import ACCEPTED_KEY, caller, peers, server
from pyswarm.proto.multiplex.caller import SILENT_LIMITS, Multiplexer
from pyswarm.proto.v1 import calls_pb2

MIB = 1024 * 1024


pki, echo, calls = multiplex.pki, multiplex.echo, multiplex.calls


@pytest.fixture
async def channel(pki: Pki, echo: EchoServer) -> AsyncIterator[grpc.aio.Channel]:
    async with pki.identity("manager").channel(echo.addr) as opened:
        yield opened


def waits(first: int, last: int) -> calls_pb2.Calls:
    return calls_pb2.Calls(
        calls=[calls_pb2.Call(id=n, method="Wait", timeout_s=60) for n in range(first, last + 1)]
    )


async def answers_alone(channel: grpc.aio.Channel) -> None:
    """Waits until the server has handled everything that was sent before."""
    for _ in range(5):
        assert await channel.unary_unary(f"/{SERVICE}/Echo")(b"x", timeout=10) == b"x"


# -- memory and places ------------------------------------------------------------------------------------------


@pytest.mark.usefixtures("fixed_window")
async def test_large_answers_to_one_message_wait_for_their_reader(
    echo: EchoServer, channel: grpc.aio.Channel
) -> None:
    number = 100
    much = [
        calls_pb2.Call(id=n, method="Much", request=str(MIB).encode(), timeout_s=60) for n in range(1, number + 1)
    ]
    stream = raw_stream(channel)
    await stream.write(calls_pb2.Calls(calls=much))
    await eventually(lambda: len(echo.shared) >= 16, "the first ones are served")
    await answers_alone(channel)
    assert len(echo.shared) == peers.MAX_UNREAD_BYTES // MIB
    seen = 0
    while seen < number:
        seen += len((await stream.read()).answers)
    assert len(echo.shared) == number


async def test_fewer_calls_of_a_method_with_large_answers_run_at_once(
    echo: EchoServer, channel: grpc.aio.Channel, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(peers, "MAX_UNREAD_BYTES", 3 * MIB)
    stream = raw_stream(channel)
    waited = calls_pb2.Call(id=1, method="Wait", request=b"x" * MIB, timeout_s=60)
    echo.release.set()
    await stream.write(calls_pb2.Calls(calls=[waited]))
    assert len((await stream.read()).answers) == 1
    echo.release.clear()
    await stream.write(waits(2, 11))
    await eventually(lambda: echo.running >= 3, "some run")
    await answers_alone(channel)
    assert echo.running == 3
    echo.release.set()
    seen = 0
    while seen < 10:
        seen += len((await stream.read()).answers)


async def test_all_streams_of_a_node_share_one_limit_of_running_calls(
    echo: EchoServer, channel: grpc.aio.Channel, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(peers, "MAX_UNREAD_BYTES", 5 * peers.MIN_CHARGE_BYTES)
    streams = [raw_stream(channel) for _ in range(4)]
    for stream in streams:
        await stream.write(waits(1, 20))
    await eventually(lambda: echo.running >= 5, "as many as there is room for run")
    await answers_alone(channel)
    # A stream without any call under way may always start one.
    assert echo.running <= 5 + 3
    echo.release.set()
    for stream in streams:
        seen = 0
        while seen < 20:
            seen += len((await stream.read()).answers)


class OneCall:
    """A stream with one call that waits to start, and none that runs unless it is ``busy``."""

    def __init__(self, *, busy: bool) -> None:
        self.idle = not busy
        self.began = asyncio.Event()

    def next_charge(self) -> int | None:
        return None if self.began.is_set() else peers.MIN_CHARGE_BYTES

    def begin_next(self) -> None:
        self.began.set()


async def test_answers_that_nobody_reads_do_not_block_a_nodes_other_streams() -> None:
    peer, busy, idle = peers.PeerStreams(), OneCall(busy=True), OneCall(busy=False)
    peer.open(busy)
    peer.open(idle)
    peer.charged_bytes = peers.MAX_UNREAD_BYTES
    peer.changed()
    async with asyncio.timeout(10.0):
        await idle.began.wait()
    assert not busy.began.is_set()


async def test_each_node_has_its_own_limit_of_running_calls(
    echo: EchoServer, channel: grpc.aio.Channel, pki: Pki, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(peers, "MAX_UNREAD_BYTES", 2 * peers.MIN_CHARGE_BYTES)
    stream = raw_stream(channel)
    await stream.write(waits(1, 20))
    await eventually(lambda: echo.running == 2, "one node has what it gets")
    async with pki.identity("manager", "other").channel(echo.addr) as theirs:
        other = raw_stream(theirs)
        await other.write(waits(1, 20))
        await eventually(lambda: echo.running == 4, "the other one as well")
        other.cancel()


async def test_the_number_of_streams_of_a_node_is_limited(
    echo: EchoServer, channel: grpc.aio.Channel, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(peers, "MAX_STREAMS", 2)
    calls = Multiplexer(channel, SERVICE)
    streams = [raw_stream(channel) for _ in range(2)]
    for stream in streams:
        await stream.write(waits(1, 1))
    await eventually(lambda: echo.running == 2, "both are open")
    assert await calls.call("Echo", b"x", 10) == b"x"
    assert echo.alone == ["Echo"]
    streams[0].cancel()
    await eventually(lambda: echo.running == 1, "the stream's end is known")
    assert await calls.call("Echo", b"x", 10) == b"x"
    assert echo.shared[-1] == "Echo"
    await calls.close()


async def test_nothing_is_written_to_a_stream_that_the_server_refuses(
    echo: EchoServer, channel: grpc.aio.Channel, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(peers, "MAX_STREAMS", 0)
    written: list[calls_pb2.Calls] = []
    stream_stream = channel.stream_stream

    def serialize(message: calls_pb2.Calls) -> bytes:
        written.append(message)
        return message.SerializeToString()

    monkeypatch.setattr(
        channel, "stream_stream", lambda path, **_: stream_stream(path, serialize, calls_pb2.Answers.FromString)
    )
    calls = Multiplexer(channel, SERVICE)
    assert await calls.call("Echo", b"x", 10) == b"x"
    assert (written, echo.alone) == ([], ["Echo"])
    await calls.close()


async def test_methods_with_large_messages_are_refused_on_a_shared_stream() -> None:
    async with running_cluster() as cluster:
        manager = cluster.managers[0]
        async with manager.identity.channel(manager.addr) as channel:
            stream = channel.stream_stream(
                "/pyswarm.v1.Control/Session",
                request_serializer=calls_pb2.Calls.SerializeToString,
                response_deserializer=calls_pb2.Answers.FromString,
            )()
            await stream.write(calls_pb2.Calls(calls=[calls_pb2.Call(id=1, method="List", timeout_s=10)]))
            answers = (await stream.read()).answers
            assert [answer.code for answer in answers] == [grpc.StatusCode.UNIMPLEMENTED.value[0]]
            stream.cancel()


@pytest.mark.parametrize(
    ("message", "code", "text"),
    [
        (
            calls_pb2.Calls(calls=[calls_pb2.Call()] * 1001),
            grpc.StatusCode.RESOURCE_EXHAUSTED,
            "1001 calls in one message; at most 1000 are allowed",
        ),
        (
            calls_pb2.Calls(cancelled=range(1001)),
            grpc.StatusCode.RESOURCE_EXHAUSTED,
            "1001 cancellations in one message; at most 1000 are allowed",
        ),
        (
            calls_pb2.Calls(calls=[calls_pb2.Call(id=3), calls_pb2.Call(id=3)]),
            grpc.StatusCode.INVALID_ARGUMENT,
            "call 3 came after call 3; ids have to rise",
        ),
    ],
    ids=["calls", "cancellations", "id"],
)
async def test_a_stream_that_exceeds_its_limits_is_ended(
    echo: EchoServer, channel: grpc.aio.Channel, message: calls_pb2.Calls, code: grpc.StatusCode, text: str
) -> None:
    stream = raw_stream(channel)
    await stream.write(waits(1, 1))
    await eventually(lambda: echo.running, "a call runs")
    await stream.write(message)
    async with asyncio.timeout(5):
        assert (await stream.code(), await stream.details()) == (code, text)
    await eventually(lambda: not echo.running, "the call is ended")


async def test_a_call_that_waited_too_long_does_not_begin(
    echo: EchoServer, channel: grpc.aio.Channel, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(peers, "MAX_UNREAD_BYTES", peers.MIN_CHARGE_BYTES)
    stream = raw_stream(channel)
    slow = calls_pb2.Call(id=1, method="Wait", timeout_s=0.3)
    late, slow_caller = (calls_pb2.Call(id=n, method="Echo", timeout_s=s) for n, s in ((2, 0.05), (3, 60)))
    await stream.write(calls_pb2.Calls(calls=[slow, late, slow_caller]))
    assert [answer.id for answer in (await stream.read()).answers] == [3]
    assert echo.shared == ["Wait", "Echo"]


# -- cancellation -----------------------------------------------------------------------------------------------


async def test_cancellations_do_not_wait_behind_a_full_stream(
    echo: EchoServer, calls: Multiplexer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(peers, "MAX_UNREAD_BYTES", 3 * peers.MIN_CHARGE_BYTES)
    waiting = [asyncio.ensure_future(calls.call("Wait", b"", 30)) for _ in range(10)]
    await eventually(lambda: echo.running == 3, "the stream is full")
    for call in waiting:
        call.cancel()
    await eventually(lambda: not echo.running, "those that ran are ended")
    assert await calls.call("Echo", b"x", 10) == b"x"
    assert echo.shared == ["Wait"] * 3 + ["Echo"]


class StuckChannel:
    """A channel whose streams take messages only when told to, and never answer."""

    def __init__(self) -> None:
        self.streams: list[Any] = []
        self.alone = 0
        self.cancelled = 0

    def stream_stream(self, _path: str, **_serializers: Any) -> Any:
        return self._open

    def _open(self, messages: AsyncIterator[calls_pb2.Calls]) -> Any:
        self.streams.append(messages)
        return StuckStream(self)

    def unary_unary(self, *_args: Any) -> Any:
        async def alone(request: bytes, **_options: Any) -> bytes:
            self.alone += 1
            return request

        return alone

    async def close(self, grace: float | None) -> None:
        pass


class StuckStream:
    """One of those streams."""

    def __init__(self, channel: StuckChannel) -> None:
        self._channel = channel
        self._ended = asyncio.Event()

    def cancel(self) -> None:
        self._channel.cancelled += 1
        self._ended.set()

    async def initial_metadata(self) -> tuple[tuple[str, str], ...]:
        return ((ACCEPTED_KEY, "1"),)

    async def __aiter__(self) -> AsyncIterator[calls_pb2.Answers]:
        await self._ended.wait()
        raise asyncio.CancelledError
        yield


async def test_calls_that_were_cancelled_before_sending_are_not_sent() -> None:
    channel = StuckChannel()
    calls = Multiplexer(channel, SERVICE)  # type: ignore[arg-type]
    given_up = [asyncio.ensure_future(calls.call("Echo", b"x" * 1000, 10)) for _ in range(3)]
    await eventually(lambda: channel.streams, "the stream is open")
    for call in given_up:
        call.cancel()
    await asyncio.gather(*given_up, return_exceptions=True)
    assert calls._stream is not None
    assert not calls._stream._queue, "held for nobody"
    kept = asyncio.ensure_future(calls.call("Echo", b"kept", 10))
    message = await anext(channel.streams[0])
    assert ([call.request for call in message.calls], list(message.cancelled)) == ([b"kept"], [])
    await calls.close()
    await refusal(kept)


async def test_unsent_cancellations_count_towards_the_limit_of_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(caller, "MAX_IN_FLIGHT", 3)
    channel = StuckChannel()
    calls = Multiplexer(channel, SERVICE)  # type: ignore[arg-type]
    sent = [asyncio.ensure_future(calls.call("Echo", b"", 10)) for _ in range(3)]
    await eventually(lambda: channel.streams, "the stream is open")
    assert len((await anext(channel.streams[0])).calls) == 3
    for call in sent:
        call.cancel()
    await asyncio.gather(*sent, return_exceptions=True)
    assert await calls.call("Echo", b"x", 10) == b"x"
    assert channel.alone == 1
    assert sorted((await anext(channel.streams[0])).cancelled) == [1, 2, 3]
    await calls.close()


# -- misused streams --------------------------------------------------------------------------------------------


async def test_a_new_stream_is_opened_if_several_calls_in_a_row_time_out() -> None:
    channel = StuckChannel()
    calls = Multiplexer(channel, SERVICE)  # type: ignore[arg-type]
    slow_caller = asyncio.ensure_future(calls.call("Wait", b"", 60))
    for _ in range(SILENT_LIMITS):
        assert (await refusal(calls.call("Echo", b"", 0.01))).code() is grpc.StatusCode.DEADLINE_EXCEEDED
        assert len(channel.streams) == 1
    await refusal(calls.call("Echo", b"", 0.01))
    assert len(channel.streams) == 2
    assert not channel.cancelled, "somebody still waits on the first"
    slow_caller.cancel()
    await eventually(lambda: channel.cancelled == 1, "the first one is given up")
    await calls.close()


async def test_timeouts_of_slow_calls_do_not_end_a_stream_on_which_others_are_answered(
    echo: EchoServer, calls: Multiplexer
) -> None:
    for _ in range(2 * SILENT_LIMITS):
        await refusal(calls.call("Wait", b"", 0.01))
        await calls.call("Echo", b"", 10)
    stream = calls._stream
    assert stream is not None
    assert not stream.closed


async def test_a_stream_with_an_unreadable_message_is_ended(echo: EchoServer, channel: grpc.aio.Channel) -> None:
    stream = raw_stream(channel, serialize=bytes)
    await stream.write(waits(1, 1).SerializeToString())
    await eventually(lambda: echo.running, "a call runs")
    await stream.write(b"\xff\xff no message")
    async with asyncio.timeout(5):
        assert await stream.code() is not grpc.StatusCode.OK
    await eventually(lambda: not echo.running, "the call is ended")


@pytest.mark.parametrize("method", ["BreakOff", "Garble"])
async def test_a_call_that_the_server_broke_off_has_an_unknown_outcome(
    echo: EchoServer, calls: Multiplexer, method: str
) -> None:
    error = error_from_rpc(await refusal(calls.call(method, b"", 60)))
    assert isinstance(error, OutcomeUnknown)
    assert f"broke {method} off" in str(error)
    assert await calls.call("Echo", b"x", 10) == b"x"


async def test_an_answer_that_no_message_can_have_is_an_error_of_its_call_alone(
    echo: EchoServer, channel: grpc.aio.Channel, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(server, "MAX_REPLY_BYTES", MIB)
    stream = raw_stream(channel)
    sizes = {1: 2 * MIB, 2: MIB}
    much = [calls_pb2.Call(id=n, method="Much", request=b"%d" % size, timeout_s=60) for n, size in sizes.items()]
    await stream.write(calls_pb2.Calls(calls=much))
    answers: dict[int, calls_pb2.Answer] = {}
    while len(answers) < 2:
        answers |= {answer.id: answer for answer in (await stream.read()).answers}
    assert answers[1].code == grpc.StatusCode.FAILED_PRECONDITION.value[0]
    assert answers[1].details == f"the response has {2 * MIB} bytes, at most {MIB} can be sent: ask for less"
    assert len(answers[2].reply) == MIB
