"""Connects a gRPC stream from a manager to a TCP port inside a container, for ``service port-forward``.

Such streams normally lead to the engine's API. Engines have no call for port forwarding, so the node answers this
request itself instead of passing it to the engine. It connects from within the container's network namespace, as a
process of ``docker exec`` would.
"""

import asyncio
import json
import socket
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from pyswarm.agent.engine import Engine, NoSuchContainer
from pyswarm.agent.host.listening import listening_addrs
from pyswarm.common.errors import FailedPrecondition, PyswarmError
from pyswarm.common.runtime.asyncio_tasks import until_first_ends
from pyswarm.common.system.cgroups import is_in_container
from pyswarm.overlay.api import entered
from pyswarm.proto.enginedata import PORT_REQUEST, next_of, send_from
from pyswarm.proto.v1 import enginelink_pb2 as pb

#: A connection within one namespace is normally made at once. It may hang if the program's backlog is full, for
#: example.
CONNECT_TIMEOUT_S = 10.0
_SWITCHED = b"HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n"


async def serve_port(engine: Engine, container: str, port: int, call: Any) -> None:
    """Connects to a TCP port in a container, answers the manager's request for port forwarding with an HTTP
    response, and relays data between the port and the gRPC stream ``call``. Port 0 only checks whether the
    container runs.
    """
    try:
        pid = await _pid_of(engine, container)
        sock = await connect(pid, port) if port else None
    except (PyswarmError, OSError) as exc:
        status = "409 Conflict" if isinstance(exc, NoSuchContainer) else "502 Bad Gateway"
        await _answer(call, status, json.dumps({"message": str(exc)}))
        return
    if sock is None:
        await _answer(call, "200 OK", "{}")
        return
    with sock:
        await call.write(pb.EngineData(data=_SWITCHED))
        await _relay(sock, call)


def requested_port(data: bytes) -> tuple[str, int] | None:
    """Returns the container and the port if the first data of a connection is a request for port forwarding;
    otherwise None.
    """
    found = PORT_REQUEST.match(data)
    return (found[1].decode(), int(found[2])) if found else None


async def _pid_of(engine: Engine, container: str) -> int:
    """Returns the PID of a container's main process. Raises NoSuchContainer if the container does not run or this
    host shows no process with that PID, and FailedPrecondition if the PID belongs to another process here, as when
    the engine is in another PID namespace. Errors of the engine are passed on.
    """
    info = await engine.inspect(container)
    with suppress(FileNotFoundError, ProcessLookupError):
        if info.running:
            if not is_in_container(info.pid, info.id):
                raise FailedPrecondition("the engine does not run beside pyswarmd, which cannot reach its ports")
            return info.pid
    raise NoSuchContainer(f"container {info.name} is not running")


async def connect(pid: int, port: int) -> socket.socket:
    """Connects to a TCP port in the network namespace of a process, and returns the socket. Raises OSError if the
    connection fails, for example because nothing listens, and PyswarmError if the namespace cannot be entered.
    """
    for addr in _addresses(pid, port):
        with entered(f"/proc/{pid}/ns/net"):
            sock = socket.socket(socket.AF_INET6 if ":" in addr else socket.AF_INET)
        try:
            sock.setblocking(False)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                await asyncio.get_running_loop().sock_connect(sock, (addr, port))
        except BaseException as exc:
            sock.close()
            if isinstance(exc, TimeoutError):
                raise TimeoutError(f"port {port} of the container does not accept the connection") from exc
            if not isinstance(exc, ConnectionRefusedError):
                raise
        else:
            return sock
    raise ConnectionRefusedError(f"nothing listens on TCP port {port} in the container")


def _addresses(pid: int, port: int) -> Iterator[str]:
    """Yields the addresses to try for a TCP port in the network namespace of a process: loopback first, and then
    each address on which the port listens, because a program may have bound only one.
    """
    yield "127.0.0.1"
    for addr in listening_addrs(pid, port):
        yield "::1" if addr.version == 6 and addr.is_unspecified else str(addr)


async def _answer(call: Any, status: str, body: str) -> None:
    """Sends an HTTP response with a JSON body on the stream, and waits until the manager ends the call."""
    head = f"HTTP/1.1 {status}\r\nContent-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n"
    await call.write(pb.EngineData(data=(head + body).encode()))
    await call.done_writing()
    await _discard(call)


async def _relay(sock: socket.socket, call: Any) -> None:
    """Relays data in both directions between a container's socket and the manager's stream.

    Each direction ends separately, because a program, unlike an engine, may still read after the end of its
    output.
    """
    sending = asyncio.ensure_future(send_from(sock, call))
    loop = asyncio.get_running_loop()
    try:
        with suppress(OSError):  # If the program reads no more, what it has sent is still passed on.
            while (message := await next_of(call)) is not None and not message.end:
                await loop.sock_sendall(sock, message.data)
            if message is None:
                return
            sock.shutdown(socket.SHUT_WR)
        await until_first_ends(_finish_after(sending, call), _discard(call))
    finally:
        sending.cancel()
        await asyncio.gather(sending, return_exceptions=True)


async def _finish_after(sending: "asyncio.Future[None]", call: Any) -> None:
    """Closes the stream for writing once ``sending`` has finished, and then waits until it is cancelled."""
    await sending
    await call.done_writing()
    await asyncio.Event().wait()


async def _discard(call: Any) -> None:
    """Discards the manager's messages until the manager ends the call, which it does once it has passed everything
    on.
    """
    while await next_of(call) is not None:
        pass
