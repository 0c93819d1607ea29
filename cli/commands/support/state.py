"""Asks a daemon for the swarm's state, and takes whatever it can still give."""

from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from typing import Any, NamedTuple, TypeVar

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.host import DaemonHost
from pyswarm.cli.shared.errors import DaemonError, NoDaemon

T = TypeVar("T")
R = TypeVar("R")

#: More than the daemon's own timeouts, whose errors say more.
_TIMEOUT_S = 70.0
#: The name of each file, and its endpoint.
_LISTS = {
    "nodes": "/nodes",
    "services": "/services",
    "tasks": "/tasks",
    "networks": "/networks",
    "secrets": "/secrets",
    "configs": "/configs",
    "volumes": "/pyswarm/volumes",
    "domains": "/pyswarm/domains",
}
_OTHERS = {
    "version": "/version",
    "info": "/info",
    "swarm": "/swarm",
    "status": "/pyswarm/status",
    "operations": "/pyswarm/operations",
    "backups": "/pyswarm/backups",
    "network-check": "/pyswarm/networks/check",
}


class SwarmAnswers(NamedTuple):
    """The answers by name, and the errors of those that are missing. ``stale`` names the answers that are one
    manager's own knowledge, as no leader answered."""

    answers: dict[str, Any]
    errors: dict[str, str]
    stale: list[str]


def swarm_state(host: DaemonHost) -> SwarmAnswers:
    """Sends all requests at once, as each may wait for a leader."""
    state = SwarmAnswers({}, {}, [])

    def ask(client: Client, name: str) -> None:
        try:
            state.answers[name] = _answer(client, name, state.stale)
        except (DaemonError, NoDaemon) as exc:
            state.errors[name] = str(exc)

    list(in_parallel(host, ask, [*_LISTS, *_OTHERS]))
    return state


def _answer(client: Client, name: str, stale: list[str]) -> Any:
    if name in _OTHERS:
        return client.get(_OTHERS[name])
    try:
        return client.get(_LISTS[name])
    except DaemonError:
        answer = client.get(_LISTS[name], stale="1")
        stale.append(name)
        return answer


def in_parallel(host: DaemonHost, ask: Callable[[Client, T], R], items: Iterable[T]) -> Iterator[R]:
    """Calls ``ask`` for each item with a connection of its own, and yields the results in order."""

    def call(item: T) -> R:
        with closing(Client(host, _TIMEOUT_S)) as client:
            return ask(client, item)

    pool = ThreadPoolExecutor(host.transport.max_parallel)
    try:
        yield from pool.map(call, items)
    finally:
        pool.shutdown(wait=False, cancel_futures=True)
