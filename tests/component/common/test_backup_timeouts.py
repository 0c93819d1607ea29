"""A request of restic may take any time while it makes progress."""

import asyncio
from itertools import count

import aiohttp
import pytest
from support.managers import eventually
from support.virtual_clock import VirtualClock

from pyswarm.common.backupstores.requests import StoreRequest
from pyswarm.common.backupstores.rest import RETRY_FOR_S, serve_repository
from pyswarm.common.errors import Unavailable
from pyswarm.manager.volume_data.backupstores import relay
from pyswarm.proto.streams import PIECE_BYTES


async def test_the_time_of_a_failed_attempt_does_not_end_the_retries() -> None:
    clock, attempts = VirtualClock(), count(1)

    async def send(_request: StoreRequest, _body: bytes) -> bytes:
        await clock.sleep(2 * RETRY_FOR_S)
        if next(attempts) < 4:
            raise Unavailable("the connection broke")
        return b"config"

    async with serve_repository(send, "", clock) as repository, aiohttp.ClientSession() as session:
        asking = asyncio.ensure_future(session.get(repository.url.removeprefix("rest:") + "config"))

        async def is_answered() -> bool:
            await clock.advance(2 * RETRY_FOR_S)
            return asking.done()

        await eventually(is_answered, "restic has its answer")
        assert await asking.result().read() == b"config"


async def test_the_relay_ends_a_transfer_only_when_it_stalls(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(relay, "STALL_TIMEOUT_S", 0.01)
    looks = count()

    def moved_bytes() -> int:
        return min(next(looks), 10) * PIECE_BYTES

    with pytest.raises(TimeoutError):
        async with relay.while_moving(moved_bytes):
            await asyncio.Event().wait()
    assert next(looks) > 10
