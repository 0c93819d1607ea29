"""Runs one manager's Raft and store in a process of its own, with a service by which a client reaches them.

The service exists only in this benchmark. It calls ``Store.update`` and ``RaftNode.propose`` and nothing else, so
that only storing is compared with etcd. The module ``managers`` measures the control API with its checks.
"""

import asyncio
import gc
import sys
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import grpc
import grpc.aio

from pyswarm.common.errors import PyswarmError
from pyswarm.common.ids import new_id
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.security.tls import SERVER_OPTIONS, TLSIdentity
from pyswarm.common.types import Config, ConfigSpec
from pyswarm.manager.cluster.membership.peers import PeerNetwork, PeerReceiver
from pyswarm.manager.consensus.raft import Member, RaftConfig, RaftNode
from pyswarm.manager.consensus.state import Store, Transaction
from pyswarm.manager.main import SWITCH_INTERVAL_S
from pyswarm.proto.multiplex import STREAM_METHOD
from pyswarm.proto.multiplex.server import CallServer, Method
from pyswarm.proto.v1 import calls_pb2, raft_pb2_grpc
from storebench.child import serve_requests
from storebench.figures import log, summary

SERVICE = "pyswarm.benchmark.Store"
VALUE = b"x" * 300
RETRY_S = 0.005
TIMEOUT_S = 15.0


def be_like_a_manager() -> None:
    """Applies the interpreter's settings of the manager process (``manager.main``)."""
    gc.freeze()
    gc.set_threshold(10_000, 50, 500)
    sys.setswitchinterval(SWITCH_INTERVAL_S)


async def nothing(_value: bytes) -> bytes:
    """Stores nothing, to measure what the RPC itself costs."""
    return b""


class _RaftServicer(raft_pb2_grpc.RaftServicer):
    def __init__(self, node: RaftNode) -> None:
        self._receiver = PeerReceiver(node.deliver)

    async def Stream(self, request_iterator: Any, context: Any) -> Any:
        return await self._receiver.stream(request_iterator, context)


class _Writes:
    """The two ways to store 300 bytes."""

    def __init__(self, node: RaftNode, store: Store) -> None:
        self._node = node
        self._store = store

    async def put(self, value: bytes) -> bytes:
        """Stores a new object that contains ``value``, as any component of the manager would."""
        object_id = new_id()
        new = Config(id=object_id, spec=ConfigSpec(name=object_id, data=value))

        def build(tx: Transaction) -> None:
            tx.create(new)

        await self._store.update(build, reason="benchmark")
        return object_id.encode()

    async def log(self, value: bytes) -> bytes:
        """Appends a log entry that the store does not understand, to measure Raft without the store."""
        await self._node.propose(value, timeout_s=30)
        return b""


def _service(calls: dict[str, Callable[[bytes], Awaitable[bytes]]]) -> grpc.GenericRpcHandler:
    """Returns a gRPC handler that serves each of ``calls`` as a unary RPC, and all of them on one stream, like the
    manager's Control service.
    """

    def method(call: Callable[[bytes], Awaitable[bytes]]) -> Method:
        async def answer(request: bytes, _context: Any) -> bytes:
            return await call(request)

        return Method(bytes, answer, bytes)

    methods = {name: method(call) for name, call in calls.items()}
    streams = CallServer(SERVICE, methods, admit=lambda _method, _peer, _metadata: None)
    handlers = {name: grpc.unary_unary_rpc_method_handler(m.run) for name, m in methods.items()}
    handlers[STREAM_METHOD] = grpc.stream_stream_rpc_method_handler(
        streams.serve,
        request_deserializer=calls_pb2.Calls.FromString,
        response_serializer=calls_pb2.Answers.SerializeToString,
    )
    return grpc.method_handlers_generic_handler(SERVICE, handlers)


async def run(folder: Path, addr: str, members: list[str]) -> None:
    """Runs one Raft member with its store and gRPC server, and answers the parent's requests until standard input
    ends. ``members`` (id@address) are given at the first start.
    """
    be_like_a_manager()
    identity = TLSIdentity.load(folder / "certs")
    network = PeerNetwork(identity)
    store = Store(SystemClock())
    node = RaftNode(
        RaftConfig(str(folder / "raft"), identity.node_id, addr),
        store,
        network,
        initial_members=[Member(*m.split("@")) for m in members] if members else None,
        on_failure=lambda exc: log(f"raft of {addr} stopped: {exc}"),
    )
    store.bind(node.propose)
    network.on_connected, network.on_ended = node.peer_connected, node.peer_ended
    writes = _Writes(node, store)
    server = grpc.aio.server(options=SERVER_OPTIONS)
    raft_pb2_grpc.add_RaftServicer_to_server(_RaftServicer(node), server)
    server.add_generic_rpc_handlers((_service({"Put": writes.put, "Nothing": nothing}),))
    server.add_secure_port(addr, identity.server_credentials())
    network.start()
    await node.start()
    await server.start()

    async def answer(request: dict[str, Any]) -> dict[str, Any]:
        match request["what"]:
            case "state":
                return {"leads": node.is_leader, "term": node.term, "at": time.time()}
            case "write":
                return await _write_after_leader(node, writes)
            case "load":
                write = writes.put if request["through"] == "store" else writes.log
                return await load(write, request["outstanding"], request["seconds"])
            case unknown:
                raise ValueError(f"not a question: {unknown}")

    await serve_requests(answer)


async def load(write: Callable[[bytes], Awaitable[object]], outstanding: int, seconds: float) -> dict[str, float]:
    """Runs ``outstanding`` writers for a while. Each waits for its answer before it writes again.

    ``processor_us`` is what one write takes of this process's time, whatever else the machine does.
    """
    took_s: list[float] = []
    began_s, used_s = time.perf_counter(), time.process_time()
    until_s = began_s + seconds

    async def writer() -> None:
        while (start_s := time.perf_counter()) < until_s:
            await write(VALUE)
            took_s.append(time.perf_counter() - start_s)

    await asyncio.gather(*(writer() for _ in range(outstanding)))
    each_us = (time.process_time() - used_s) / len(took_s) * 1e6
    return {**summary(took_s, time.perf_counter() - began_s), "processor_us": round(each_us, 1)}


async def _write_after_leader(node: RaftNode, writes: _Writes) -> dict[str, Any]:
    """Retries a write until this node acknowledges it, and returns the time of that. Returns an empty result if
    another node becomes the leader, or after a timeout.
    """
    term, until_s = node.term, time.monotonic() + TIMEOUT_S
    while time.monotonic() < until_s:
        try:
            await writes.put(VALUE)
            return {"at": time.time()}
        except PyswarmError:
            if node.term > term and node.leader is not None and node.leader.node_id != node.node_id:
                return {}
            await asyncio.sleep(RETRY_S)
    return {}
