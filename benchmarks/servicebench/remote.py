"""Measures commands that reach a task on another host, beside the same on that host's engine."""

import statistics
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import clients
from storebench.figures import timed
from support.cluster import Cluster

from servicebench.operations import SLEEPER, poll, remove_service, spec_of, start_service
from servicebench.systems import order_of_round
from servicebench.turn import Turn

_NAME = "remote"
_SIZES_BYTES = {"1 kB": 1_000, "200 MB": 200_000_000}
_PUBLISHED_PORT, _FORWARDED_PORT = 8081, 8082
#: A round's figure is the median of so many runs.
_RUNS = 3


def bench_remote(turn: Turn) -> None:
    """Measures ``service exec``, ``cp`` and ``port-forward`` for a worker's task, through a manager that does not
    lead. The peers are ``docker exec`` and ``docker cp`` on the worker's engine, and a port that it publishes.
    """
    if turn.system != "pyswarm":
        return
    cluster, lab = turn.cluster, turn.cluster.lab
    container = _start_server(cluster)
    worker, entry = cluster.hosts[-1], next(host for host in cluster.managers if host != cluster.leader())
    with tempfile.TemporaryDirectory() as folder, _forwarding(cluster, entry):
        file, pyswarm = Path(folder, "file"), clients.installed_client(Path(folder, "client"))
        ways = {
            turn.system: (partial(_run_s, lab.socket(entry), *pyswarm, "service"), f"{_NAME}.1"),
            "engines": (partial(_run_s, lab.engine(worker), "docker"), container),
        }
        addresses = {turn.system: f"127.0.0.1:{_FORWARDED_PORT}", "engines": f"{lab.ip(worker)}:{_PUBLISHED_PORT}"}
        for size, size_bytes in _SIZES_BYTES.items():
            path = f"/www/{size_bytes}"
            lab.docker(worker, "exec", container, "sh", "-c", f"head -c {size_bytes} /dev/urandom >{path}")
            for what, arguments in {
                f"`exec` that prints {size}": ("exec", "{task}", "cat", path),
                f"`cp` of {size} from a task": ("cp", f"{{task}}:{path}", str(file)),
                f"`cp` of {size} to a task": ("cp", str(file), "{task}:/copy"),
            }.items():
                commands = {
                    system: partial(run_s, *(argument.format(task=task) for argument in arguments))
                    for system, (run_s, task) in ways.items()
                }
                _compare(turn, what, commands)
            downloads = {
                system: partial(_download_s, cluster, entry, address, size_bytes)
                for system, address in addresses.items()
            }
            _compare(turn, f"A download of {size} through `port-forward`", downloads)
    remove_service(cluster, _NAME)


def _compare(turn: Turn, what: str, measures_s: dict[str, Callable[[], float]]) -> None:
    """Records each system's median. The first run is left out, because it may start a gateway."""
    took_s: dict[str, list[float]] = {system: [] for system in measures_s}
    for number in range(_RUNS + 1):
        for system in order_of_round(list(measures_s), number):
            took_s[system].append(measures_s[system]())
    for system, samples_s in took_s.items():
        turn.table.add(what, system, 1000 * statistics.median(samples_s[1:]), "ms")


def _start_server(cluster: Cluster) -> str:
    """Starts a web server on the worker, and returns its container."""
    port = {"TargetPort": 80, "PublishedPort": _PUBLISHED_PORT, "PublishMode": "host"}
    spec = spec_of(_NAME, 1, EndpointSpec={"Ports": [port]})
    spec["TaskTemplate"]["ContainerSpec"]["Args"] = ["sh", "-c", f"mkdir -p /www; httpd -h /www; {SLEEPER[-1]}"]
    spec["TaskTemplate"]["Placement"] = {"Constraints": [f"node.hostname=={cluster.hosts[-1]}"]}
    start_service(cluster, spec)
    return cluster.running(_NAME)[0].container


@contextmanager
def _forwarding(cluster: Cluster, host: str) -> Iterator[None]:
    """Forwards a port on the host's loopback address to the server during the block."""
    lab = cluster.lab
    client = lab.popen(host, "pyswarm", "service", "port-forward", _NAME, f"{_FORWARDED_PORT}:80")
    try:
        poll(lambda: f":{_FORWARDED_PORT} " in lab.sh(host, "ss", "-ltn").stdout, "the port is forwarded")
        yield
    finally:
        client.terminate()
        client.communicate()


def _run_s(socket: str, *argv: str) -> float:
    """Returns the seconds that a client of the API at ``socket`` takes. Its output is dropped."""
    variables = clients.environment(f"unix://{socket}")
    return timed(lambda: subprocess.run(argv, stdout=subprocess.DEVNULL, env=variables, check=True))


def _download_s(cluster: Cluster, host: str, address: str, size_bytes: int) -> float:
    """Returns the seconds that curl on a host measures for the server's file of this size."""
    options = ("--silent", "--fail", "--noproxy", "*", "--output", "/dev/null", "--write-out", "%{time_total}")
    return float(cluster.lab.sh(host, "curl", *options, f"http://{address}/{size_bytes}").stdout)
