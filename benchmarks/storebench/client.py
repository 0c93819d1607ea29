"""The client for both stores: one process with one connection, over grpc.aio."""

import asyncio
import base64
import itertools
import json
import os
import re
from pathlib import Path
from typing import Any

import grpc.aio
import msgspec
from aetcd.rpc import kv_pb2, rpc_pb2, rpc_pb2_grpc  # noqa: F401 - kv_pb2 must be loaded before rpc_pb2's messages

from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types import ConfigSpec
from pyswarm.proto.multiplex.caller import Multiplexer, ServiceCalls
from pyswarm.proto.v1 import control_pb2
from storebench.child import serve_requests
from storebench.member import SERVICE, load

CONTROL = control_pb2.DESCRIPTOR.services_by_name["Control"]
ALL_OF_CONTROL = frozenset(method.name for method in CONTROL.methods)
BENCHED = frozenset({"Put", "Nothing"})


async def run(certs: Path) -> None:
    """Runs the gRPC client process, which puts write load on a store as requested, until standard input ends.

    Each request names an address and what listens there. For pyswarm it also says whether calls share a stream.
    """
    identity = TLSIdentity.load(certs)
    channels: dict[str, grpc.aio.Channel] = {}
    #: By address, service and whether calls share a stream. They are kept, as a manager lets a client open only a
    #: few.
    callers: dict[tuple[str, str, bool], Any] = {}
    numbers = itertools.count()

    async def answer(question: dict[str, Any]) -> dict[str, Any]:
        addr = question["addr"]
        channel = channels.get(addr)
        if channel is None:
            channel = channels[addr] = identity.channel(addr)
            await channel.channel_ready()
        if question["what"] == "leader":
            status = await rpc_pb2_grpc.MaintenanceStub(channel).Status(rpc_pb2.StatusRequest())
            return {"leads": status.leader != 0 and status.leader == status.header.member_id}
        if question["through"] == "etcd":
            stub = rpc_pb2_grpc.KVStub(channel)

            async def write(value: bytes) -> object:
                key = b"/bench/%d/%025d" % (os.getpid(), next(numbers))
                return await stub.Put(rpc_pb2.PutRequest(key=key, value=value), timeout=30)
        elif question["through"] == "control":
            kind = (addr, CONTROL.full_name, question["stream"])
            control = callers.get(kind) or callers.setdefault(
                kind, ServiceCalls(channel, CONTROL, alone=frozenset() if question["stream"] else ALL_OF_CONTROL)
            )

            async def write(value: bytes) -> object:
                spec = ConfigSpec(name=f"{os.getpid()}-{next(numbers)}", data=value)
                request = control_pb2.CreateRequest(spec=msgspec.msgpack.encode(spec))
                return await control.call("CreateConfig", request, timeout_s=30)
        else:
            method = {"store": "Put", "nothing": "Nothing"}[question["through"]]
            kind = (addr, SERVICE, question["stream"])
            calls = callers.get(kind) or callers.setdefault(
                kind, Multiplexer(channel, SERVICE, alone=frozenset() if question["stream"] else BENCHED)
            )

            async def write(value: bytes) -> object:
                return await calls.call(method, value, timeout_s=30)

        return await load(write, question["outstanding"], question["seconds"])

    await serve_requests(answer)


async def run_http(socket: str) -> None:
    """Runs the HTTP client process, which creates configs through Docker's API on a unix socket as requested,
    until standard input ends. Each writer keeps one connection, as clients do.
    """
    numbers = itertools.count()

    async def answer(question: dict[str, Any]) -> dict[str, Any]:
        connections = [await asyncio.open_unix_connection(socket) for _ in range(question["outstanding"])]
        free = list(connections)

        async def write(value: bytes) -> object:
            reader, writer = connection = free.pop()
            name = f"{os.getpid()}-{next(numbers)}"
            body = json.dumps({"Name": name, "Data": base64.b64encode(value).decode()})
            writer.write(
                f"POST /v1.41/configs/create HTTP/1.1\r\nHost: docker\r\nContent-Type: application/json\r\n"
                f"Content-Length: {len(body)}\r\n\r\n{body}".encode()
            )
            head = await reader.readuntil(b"\r\n\r\n")
            length = int(re.search(rb"(?i)content-length: *(\d+)", head)[1])  # type: ignore[index]
            reply = await reader.readexactly(length)
            if not head.startswith(b"HTTP/1.1 201"):
                raise SystemExit(f"config create: {head!r} {reply!r}")
            free.append(connection)
            return reply

        figures = await load(write, question["outstanding"], question["seconds"])
        for _, writer in connections:
            writer.close()
        return figures

    await serve_requests(answer)
