"""Connections between nodes over lines that take their time."""

import asyncio

import grpc.aio
from support.pki import Pki

LOOPBACK = "127.0.0.1"
#: What a packet takes to another continent.
ONE_WAY_S = 0.1


async def test_a_distant_manager_is_reached_without_many_attempts() -> None:
    pki, attempts = Pki(), 0

    async def passes(source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
        try:
            while piece := await source.read(1 << 16):
                await asyncio.sleep(ONE_WAY_S)
                sink.write(piece)
        except ConnectionError:
            pass
        finally:
            sink.close()

    async def connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal attempts
        attempts += 1
        there, away = await asyncio.open_connection(LOOPBACK, port)
        await asyncio.gather(passes(reader, away), passes(there, writer))

    server = grpc.aio.server()
    port = server.add_secure_port(f"{LOOPBACK}:0", pki.identity("manager").server_credentials())
    await server.start()
    async with await asyncio.start_server(connect, LOOPBACK, 0) as line:
        addr = f"{LOOPBACK}:{line.sockets[0].getsockname()[1]}"
        async with asyncio.timeout(30), pki.identity("worker").channel(addr) as channel:
            await channel.channel_ready()
    await server.stop(grace=None)
    assert attempts <= 3, "one, unless this machine is busy"
