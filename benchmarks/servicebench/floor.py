"""The baseline ("floor") of the service benchmarks: creates and removes containers directly through the engines'
API.
"""

import http.client
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor  # noqa: TID251 - the process ends after one command
from typing import Any

from lab import api
from storebench.figures import timed
from support.cluster import Cluster

from servicebench.operations import IMAGE, SLEEPER

#: Requests under way at each engine. More of them are not faster.
AT_ONCE = 4
NETWORK = "floor"
GATEWAY = "docker_gwbridge"
REQUEST_LIMIT_S = 120.0


class DirectContainers:
    """Creates and removes idle containers directly through the engines, and times that. The containers are spread
    evenly over the engines, on a bridge network.
    """

    def __init__(
        self, cluster: Cluster, label: str, count: int, *, gateway: bool = False, hosts: Sequence[str] = ()
    ) -> None:
        """Prepares ``count`` containers.

        ``gateway`` puts them on a second network too, as a task on an overlay network has two. ``hosts`` are the
        hosts to use; empty for all.
        """
        self._engines = [cluster.lab.engine(host) for host in hosts or cluster.hosts]
        self._label = label
        self._count = count
        self._gateway = gateway
        self._made: list[tuple[str, str]] = []

    def create(self) -> float:
        """Creates and starts all containers, and returns the seconds that took."""
        for engine in self._engines:
            _must(engine, "POST", "/networks/create", {"Name": NETWORK, "Driver": "bridge", "Internal": True})
        return timed(lambda: self._made.extend(self._each(self._one, range(self._count))))

    def remove(self) -> float:
        """Returns the seconds that ``docker rm -f`` of all took.

        Removes the networks too, which is not counted.
        """
        took_s = timed(
            lambda: self._each(lambda m: _must(m[0], "DELETE", f"/containers/{m[1]}?force=1"), self._made)
        )
        self._made.clear()
        for engine in self._engines:
            _must(engine, "DELETE", f"/networks/{NETWORK}")
        return took_s

    def _each(self, work: Callable[[Any], Any], items: Any) -> list[Any]:
        with ThreadPoolExecutor(AT_ONCE * len(self._engines)) as pool:
            return list(pool.map(work, items))

    def _one(self, number: int) -> tuple[str, str]:
        engine = self._engines[number % len(self._engines)]
        body = {
            "Image": IMAGE,
            "Cmd": list(SLEEPER),
            "HostConfig": {"NetworkMode": NETWORK},
            "NetworkingConfig": {"EndpointsConfig": {NETWORK: {}}},
        }
        container = str(_must(engine, "POST", f"/containers/create?name={self._label}-{number}", body)["Id"])
        if self._gateway:
            _must(engine, "POST", f"/networks/{GATEWAY}/connect", {"Container": container})
        _must(engine, "POST", f"/containers/{container}/start")
        return engine, container


def _must(engine: str, method: str, path: str, body: object = None) -> Any:
    status, answer = api.request(engine, method, path, body, timeout_s=REQUEST_LIMIT_S)
    if status not in (http.client.OK, http.client.CREATED, http.client.NO_CONTENT):
        raise SystemExit(f"{method} {path} of the engine: {status} {answer}")
    return answer
