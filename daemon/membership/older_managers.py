"""Keeps this host out of a swarm that has a manager older than the previous release.

The port for joining answers alike in the previous release and in older releases. They differ only in their gRPC
methods, which need a node's certificate. So the check comes after the managers have stored the node, but before
this host stores its membership or gets a task.
"""

import asyncio
from collections.abc import Collection

import grpc
import grpc.aio

from pyswarm.common.causes import ErrorCause
from pyswarm.common.command_lines import command_line, in_quotes
from pyswarm.common.compatibility import previous_release
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.proto.control.calls import GET_REVOCATION

_TIMEOUT_S = 5.0


async def refuse_older_managers(identity: TLSIdentity, addrs: Collection[str]) -> None:
    """Raises FailedPrecondition if a manager at one of the ``addrs`` is older than the previous release. A manager
    that does not answer passes. ``identity`` is what the swarm has just given to this host.
    """
    answers = await asyncio.gather(*(_is_older(identity, addr) for addr in addrs))
    if older := [addr for addr, is_older in zip(addrs, answers, strict=True) if is_older]:
        version = previous_release.VERSION
        removal = command_line("pyswarm node rm --force", identity.node_id)
        if identity.role == "manager":
            removal = f"{command_line('pyswarm node demote', identity.node_id)} && {removal}"
        raise FailedPrecondition(
            f"this host has not joined, because the manager at {min(older)} runs a pyswarm older than {version}. "
            f"Remove this host's entry with {in_quotes(removal)} on a manager. Then upgrade the swarm to "
            f"{version}: this release's 'pyswarm swarm upgrade' prints the commands for that",
            ErrorCause.RELEASE_TOO_OLD,
        )


async def _is_older(identity: TLSIdentity, addr: str) -> bool:
    """Returns whether a manager lacks a method that the previous release has added, and that changes nothing."""
    async with identity.channel(addr) as channel:
        call = channel.unary_unary(GET_REVOCATION.path, request_serializer=bytes, response_deserializer=bytes)
        try:
            await call(b"", timeout=_TIMEOUT_S)
        except grpc.aio.AioRpcError as exc:
            return exc.code() is grpc.StatusCode.UNIMPLEMENTED
    return False
