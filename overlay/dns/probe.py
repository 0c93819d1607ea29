"""Checks that DNS works by looking up the test name ``resolver.pyswarm.internal``, which pyswarm's resolver
answers: from the host, and from inside containers.

Only a query from a container's network namespace takes the path of the container's own queries: through the Docker
Engine's embedded resolver, a bridge and the host's firewall.
"""

import asyncio
import os
import socket
from collections.abc import Iterable
from typing import NamedTuple

from dnslib import RCODE, DNSError, DNSRecord

from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux.dnsredirect import ENGINE_RESOLVER
from pyswarm.overlay.linux.netns import entered
from pyswarm.overlay.types.network import RESOLVER_NAME

_TIMEOUT_S = 1.0
_TRIES = 3
#: How many containers with the same networks are tried. A single one may be stopping, or have a firewall of its
#: own.
_CONTAINERS_PER_GROUP = 2
#: How many groups of containers are tried at most, as each container that is tried needs a socket.
_MAX_GROUPS = 50


class RunningContainer(NamedTuple):
    """A container on this host: its name for users, one of its processes, and its networks."""

    name: str
    pid: int
    networks: frozenset[str]


async def ask_resolver(addr: str, port: int) -> None:
    """Queries the resolver from the host. Raises OSError when it does not answer."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        await _resolve(sock, (addr, port))


async def failed_lookups(containers: Iterable[RunningContainer]) -> list[str]:
    """Looks up a test name in DNS from inside some of the containers, and returns messages that describe the
    failures.

    Containers with the same networks share a path to the resolver, so at most two of each such group are tried, in
    at most 50 groups. There is one message for each group in which all tried containers failed.
    """
    groups: dict[frozenset[str], list[RunningContainer]] = {}
    for container in containers:
        groups.setdefault(container.networks, []).append(container)
    failures = await asyncio.gather(*map(_group_failure, list(groups.values())[:_MAX_GROUPS]))
    return [failure for failure in failures if failure]


async def _group_failure(containers: list[RunningContainer]) -> str:
    failures = await asyncio.gather(*map(_failure, containers[:_CONTAINERS_PER_GROUP]))
    return failures[0] if all(failures) else ""


async def _failure(container: RunningContainer) -> str:
    namespace = f"/proc/{container.pid}/ns/net"
    try:
        with entered(namespace):
            sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        with sock:
            await _resolve(sock, ENGINE_RESOLVER)
    except (OSError, OverlayError) as exc:
        if os.path.exists(namespace):  # otherwise the container has ended meanwhile
            return f"{container.name} cannot resolve names ({getattr(exc, 'strerror', None) or exc})"
    return ""


async def _resolve(sock: socket.socket, server: tuple[str, int]) -> None:
    """Queries ``server`` over ``sock`` for the test name ``resolver.pyswarm.internal``, with retries. Raises
    OSError unless the response has a record.
    """
    loop = asyncio.get_running_loop()
    sock.setblocking(False)
    sock.connect(server)
    # Every attempt sends the same query, as the response to the first may come late.
    query = DNSRecord.question(RESOLVER_NAME)
    for _ in range(_TRIES):
        sock.send(query.pack())
        try:
            async with asyncio.timeout(_TIMEOUT_S):
                response = DNSRecord.parse(await loop.sock_recv(sock, 4096))
        except (TimeoutError, DNSError):
            continue
        if response.rr:
            return
        raise OSError(f"{RCODE.get(response.header.rcode)} without an address")
    raise OSError(f"no response within {_TRIES * _TIMEOUT_S:g} s")
