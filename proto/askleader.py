"""Calls the leader through any manager that is reachable."""

from collections.abc import Awaitable, Callable, Iterable
from typing import TypeVar

import grpc.aio

from pyswarm.common.errors import NotLeader, PyswarmError, Unavailable
from pyswarm.proto.errors import error_from_rpc

T = TypeVar("T")


async def ask_leader(addrs: Iterable[str], ask: Callable[[str], Awaitable[T]], final: type[PyswarmError]) -> T:
    """Calls ``ask`` with the address of each manager in turn, and returns the first result. If a manager names
    another as the leader, the leader is tried next.

    An error of the type ``final`` is raised at once, as the next manager would raise the same. If every attempt
    fails, the last error is raised. Errors of gRPC are converted to PyswarmError.
    """
    failure: PyswarmError = Unavailable("no manager is known to ask")
    for addr in addrs:
        try:
            try:
                return await _ask(addr, ask)
            except NotLeader as exc:
                if not exc.leader_addr or exc.leader_addr == addr:
                    raise
                return await _ask(exc.leader_addr, ask)
        except final:
            raise
        except PyswarmError as exc:
            failure = exc
    raise failure


async def _ask(addr: str, ask: Callable[[str], Awaitable[T]]) -> T:
    try:
        return await ask(addr)
    except grpc.aio.AioRpcError as exc:
        raise error_from_rpc(exc, addr) from exc
