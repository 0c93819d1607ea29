"""Collects the swarm's state from a daemon for ``pyswarm support``, and tolerates requests that fail."""

from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor  # noqa: TID251 - the process ends after one command
from contextlib import closing
from typing import Any, NamedTuple, TypeVar

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.host import DaemonHost
from pyswarm.cli.shared.errors import DaemonError, NoDaemon

T = TypeVar("T")
R = TypeVar("R")

#: The timeout of a request. It is long so that the daemon's own timeouts, whose errors say more, usually come
#: first.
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
    """The swarm's state as collected for the archive: the API's answers by name, and the error of each request
    that has failed. ``stale`` names the answers that come from one manager's own state, because the ordinary
    request has failed, usually for lack of a leader.
    """

    answers: dict[str, Any]
    errors: dict[str, str]
    stale: list[str]


def swarm_state(host: DaemonHost) -> SwarmAnswers:
    """Fetches all API answers that the archive is to have, and records the errors. The requests are sent in
    parallel, as each may wait for a leader.
    """
    state = SwarmAnswers({}, {}, [])

    def ask(client: Client, name: str) -> None:
        try:
            state.answers[name] = _answer(client, name, state.stale)
        except (DaemonError, NoDaemon) as exc:
            state.errors[name] = str(exc)

    list(in_parallel(host, ask, [*_LISTS, *_OTHERS]))
    return state


def _answer(client: Client, name: str, stale: list[str]) -> Any:
    """Fetches the API answer that the support archive stores under ``name``, such as ``nodes``. If the daemon
    answers a request for one of ``_LISTS`` with an error, for example for lack of a leader, fetches the manager's
    own, possibly outdated list instead, and appends the name to ``stale``.
    """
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
