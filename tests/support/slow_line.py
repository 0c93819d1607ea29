"""A slow line to a server: passes on TCP connections, with a limit of bytes a second for all of them together.

Run as a program: ``slow_line.py LISTEN_PORT TARGET_PORT BYTES_PER_S LAST_BYTE``, with both ports on the loopback
address. After ``LAST_BYTE`` bytes it passes on nothing more, but keeps the connections open.
"""

import asyncio
import sys

LOOPBACK = "127.0.0.1"
_PIECE_BYTES = 16 * 1024


class SlowLine:
    """A TCP proxy that limits the rate of what the server sends, and stalls after ``last_byte`` bytes. Requests
    are not slowed.
    """

    def __init__(self, target_port: int, bytes_per_s: float, last_byte: int) -> None:
        self._target_port = target_port
        self._bytes_per_s = bytes_per_s
        self._left_bytes = last_byte
        self._turn = asyncio.Lock()

    async def serve(self, listen_port: int) -> None:
        """Accepts and forwards connections on ``listen_port``, until it is cancelled."""
        server = await asyncio.start_server(self._connection, LOOPBACK, listen_port, limit=_PIECE_BYTES)
        async with server:
            await server.serve_forever()

    async def _connection(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        there, away = await asyncio.open_connection(LOOPBACK, self._target_port, limit=_PIECE_BYTES)
        await asyncio.gather(self._pass(reader, away, slow=False), self._pass(there, writer, slow=True))

    async def _pass(self, source: asyncio.StreamReader, sink: asyncio.StreamWriter, *, slow: bool) -> None:
        try:
            while piece := await source.read(_PIECE_BYTES):
                if slow:
                    async with self._turn:
                        self._left_bytes -= len(piece)
                        if self._left_bytes < 0:
                            await asyncio.Event().wait()
                        await asyncio.sleep(len(piece) / self._bytes_per_s)
                sink.write(piece)
                await sink.drain()
        except ConnectionError:
            pass
        finally:
            sink.close()


if __name__ == "__main__":
    listen, target, rate, last = map(int, sys.argv[1:])
    asyncio.run(SlowLine(target, rate, last).serve(listen))
