"""Copies data between a socket and a gRPC call of ``EngineLinks.Carry``, which relays a connection to a node's
Docker Engine. Both ends of the call use these functions.

Each direction ends separately, as the input of ``docker exec -i`` ends long before the output does. The functions
read nothing ahead: they take the next chunk from one side only once the other side has accepted the last, so a
slow reader slows the sender down.
"""

import asyncio
import re
import socket
from contextlib import suppress
from typing import Any

from pyswarm.proto.v1 import enginelink_pb2 as pb

#: The most bytes that are read from a socket at once, and so the most data in one message.
PIECE_BYTES = 256 * 1024
#: A connection that begins with this request leads to a port of a container, and not to the engine. The request
#: has no body, and is sent in one piece.
PORT_REQUEST = re.compile(rb"POST /pyswarm/ports/([\w.-]+)/(\d{1,5}) HTTP/1\.1\r\n")


async def send_from(sock: socket.socket, call: Any) -> None:
    """Copies data from the socket to the gRPC call until the socket's peer stops sending or the connection breaks,
    and then sends an end marker.
    """
    loop = asyncio.get_running_loop()
    with suppress(ConnectionError):
        while data := await loop.sock_recv(sock, PIECE_BYTES):
            await call.write(pb.EngineData(data=data))
    await call.write(pb.EngineData(end=True))


async def receive_into(sock: socket.socket, call: Any) -> None:
    """Copies the data of the gRPC call's messages to the socket, until the call ends."""
    while (message := await next_of(call)) is not None:
        await write_to(sock, message)


async def next_of(call: Any) -> pb.EngineData | None:
    """Returns the next message of a gRPC call, or None when the call has ended."""
    message = await call.read()
    return message if isinstance(message, pb.EngineData) else None


async def write_to(sock: socket.socket, message: pb.EngineData) -> None:
    """Writes a message's data to the socket, and half-closes the socket if the message marks the end. Errors are
    ignored, as there may still be data in the other direction.
    """
    with suppress(OSError):
        if message.data:
            await asyncio.get_running_loop().sock_sendall(sock, message.data)
        if message.end:
            sock.shutdown(socket.SHUT_WR)


def port_path(container: str, port: int) -> str:
    """Returns the HTTP path, ``/pyswarm/ports/CONTAINER/PORT``, that asks a node's agent for a connection to a
    port inside a container.
    """
    return f"/pyswarm/ports/{container}/{port}"
