"""Byte streams between nodes through a real manager, and to its services."""

import asyncio
import random
from collections.abc import AsyncIterator

import pytest
from support.managers import TestCluster, eventually, running_cluster

from pyswarm.common.errors import FailedPrecondition, PermissionDenied, Unavailable
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types.operation import StreamEnd
from pyswarm.manager.nodes.streams import hub
from pyswarm.proto.streams import PIECE_BYTES, ByteStream, connect_manager, connect_peer

DATA = random.Random(1).randbytes(5 * PIECE_BYTES + 7)


class Pair:
    def __init__(self, cluster: TestCluster, one: TLSIdentity, other: TLSIdentity) -> None:
        self.cluster, self.one, self.other, self.addr = cluster, one, other, cluster.managers[0].addr
        self.sender = connect_peer(one, StreamEnd(addr=self.addr, id="s", peer=other.node_id))
        self.receiver = connect_peer(other, StreamEnd(addr=self.addr, id="s", peer=one.node_id))


@pytest.fixture
async def pair() -> AsyncIterator[Pair]:
    async with running_cluster() as cluster:
        yield Pair(cluster, await cluster.add_worker("h1"), await cluster.add_worker("h2"))


async def whole(stream: ByteStream) -> bytes:
    return b"".join([data async for data in stream])


async def test_two_nodes_exchange_bytes_and_each_direction_ends_by_itself(pair: Pair) -> None:
    async def send() -> bytes:
        async with pair.sender as stream:
            await stream.write(DATA)
            await stream.write_eof()
            return await whole(stream)

    async def echo() -> None:
        async with pair.receiver as stream:
            await stream.write((await whole(stream))[::-1])

    assert (await asyncio.gather(send(), echo()))[0] == DATA[::-1]


async def test_a_slow_reader_holds_the_sender_back_and_its_error_reaches_it(pair: Pair) -> None:
    streams: list[ByteStream] = []

    async def send() -> None:
        async with pair.sender as stream:
            streams.append(stream)
            while True:
                await stream.write(DATA)

    async def receive() -> None:
        async with pair.receiver as stream:
            while stream.received_bytes < 72 * 2**20:
                await stream.read()
                await asyncio.sleep(0.002)
                assert streams[0].sent_bytes - stream.received_bytes < 64 * 2**20
            raise FailedPrecondition("the disk is full")

    errors = await asyncio.gather(send(), receive(), return_exceptions=True)
    assert [repr(error) for error in errors] == ["FailedPrecondition('the disk is full')"] * 2


async def test_a_cut_stream_is_not_taken_for_a_complete_one(pair: Pair) -> None:
    async def send() -> None:
        async with pair.sender as stream:
            await stream.write(b"the first half")
            await asyncio.Event().wait()

    sending = asyncio.ensure_future(send())

    async def receive() -> None:
        async with pair.receiver as stream:
            assert await stream.read() == b"the first half"
            sending.cancel()
            await stream.read()

    with pytest.raises(Unavailable, match="broke"):
        await receive()


async def test_a_third_node_cannot_take_the_place_of_a_peer(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hub, "PEER_TIMEOUT_S", 0.5)
    third = await pair.cluster.add_worker("h3")
    async with asyncio.TaskGroup() as group:

        async def send() -> None:
            with pytest.raises(Unavailable, match="did not connect"):
                async with pair.sender as stream:
                    await stream.write(b"secret")

        group.create_task(send())
        await eventually(lambda: bool(pair.cluster.managers[0].streams._waiting), "the sender waits")
        with pytest.raises(Unavailable, match="did not connect"):
            async with connect_peer(third, StreamEnd(addr=pair.addr, id="s", peer=pair.one.node_id)) as stream:
                assert not await stream.read()


async def test_a_service_knows_its_caller_and_may_refuse_one_that_is_writing(pair: Pair) -> None:
    async def count(node_id: str, request: bytes, stream: ByteStream) -> None:
        if node_id != pair.one.node_id:
            raise PermissionDenied("not yours")
        await stream.write(b"%b %d" % (request, len(await whole(stream))))

    pair.cluster.managers[0].streams.serve("count", count)
    async with connect_manager(pair.one, pair.addr, "count", b"got") as stream:
        await stream.write(DATA)
        await stream.write_eof()
        assert await whole(stream) == b"got %d" % len(DATA)
    with pytest.raises(PermissionDenied, match="not yours"):
        async with connect_manager(pair.other, pair.addr, "count") as stream:
            await stream.write(DATA * 10)
    with pytest.raises(FailedPrecondition, match='does not serve "other"'):
        async with connect_manager(pair.one, pair.addr, "other"):
            pass


async def test_a_node_that_the_manager_does_not_know_is_refused_with_an_error_to_retry(pair: Pair) -> None:
    store = pair.cluster.store
    node = store.view.nodes.get(pair.one.node_id)
    await store.update(lambda tx: tx.delete(node))
    with pytest.raises(Unavailable, match="does not know node"):
        async with pair.sender as stream:
            await stream.read()
