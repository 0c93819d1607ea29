"""Tests ACME's HTTP-01 challenge for a domain name on the hosts' proxies before the CA is asked, so that a
validation seldom fails only because a proxy has not learned of the name yet.
"""

import asyncio

import aiohttp

from pyswarm.common.runtime.clock import Clock
from pyswarm.common.text import abridged
from pyswarm.common.types import Node
from pyswarm.common.types.domain_certificate import AcmeStep
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.domains.backoff import AcmeError
from pyswarm.manager.resources.domains.served import acme_thumbprint
from pyswarm.manager.resources.domains.status import proxy_hosts

WAIT_S = 15.0
_INTERVAL_S = 0.25
#: The total includes the wait for one of the connections.
_TIMEOUT = aiohttp.ClientTimeout(total=120, sock_connect=2, sock_read=2)
_MAX_CONNECTIONS = 32
_TOKEN = "pyswarm-self-check"  # noqa: S105 - any token gets an answer


async def wait_for_proxies(view: View, name: str, port: int, clock: Clock) -> None:
    """Waits until the hosts' proxies answer a test of ACME's HTTP-01 challenge for the domain ``name``. It tests
    every host whose labels allow the proxy, unless the host is away.

    After ``WAIT_S``, it is enough that some proxies answer, as DNS may not point to the other hosts. A host that
    the leader cannot reach, as behind a firewall or NAT, counts as answering and is left to the CA. Raises
    AcmeError if no proxy answers.
    """
    hosts = proxy_hosts(list(view.nodes.values()))
    if not hosts:
        raise AcmeError(AcmeStep.PROXY, "no host runs the proxy")
    expected = f"{_TOKEN}.{acme_thumbprint(view)}".encode()
    deadline_s = clock.monotonic() + WAIT_S
    waiting = hosts
    connector = aiohttp.TCPConnector(limit=_MAX_CONNECTIONS, force_close=True)
    async with aiohttp.ClientSession(connector=connector, timeout=_TIMEOUT, auto_decompress=False) as session:
        while True:
            failed = await asyncio.gather(*(_fails(session, node, port, name, expected) for node in waiting))
            waiting = [node for node, has_failed in zip(waiting, failed, strict=True) if has_failed]
            if not waiting or clock.monotonic() >= deadline_s:
                break
            await clock.sleep(_INTERVAL_S)
    if len(waiting) == len(hosts):
        names = abridged(sorted(node.description.hostname for node in hosts))
        raise AcmeError(AcmeStep.PROXY, f"no proxy answers on port {port} of {names}")


async def _fails(session: aiohttp.ClientSession, node: Node, port: int, name: str, expected: bytes) -> bool:
    """Requests a test challenge from a host's proxy, and returns True if the host refuses the connection or does
    not give the expected answer. A host that cannot be reached at all gives False.
    """
    url = f"http://{node.underlay_addr}:{port}/.well-known/acme-challenge/{_TOKEN}"
    try:
        async with session.get(url, headers={"Host": name}, allow_redirects=False) as response:
            return await response.content.readexactly(len(expected)) != expected
    except aiohttp.ConnectionTimeoutError:
        return False
    except aiohttp.ClientConnectorError as exc:
        return isinstance(exc.os_error, ConnectionRefusedError)
    except (aiohttp.ClientError, asyncio.IncompleteReadError, TimeoutError):
        return True
