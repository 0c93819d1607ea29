"""Times one request or command in pyswarm and in Docker Swarm, in turn."""

import http.client
import subprocess
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

import clients
from lab import api
from servicebench.accounts import Accounts
from servicebench.operations import LIMIT_S, poll
from servicebench.systems import order_of_round
from servicebench.table import SampleTable
from support.cluster import Cluster

#: A cluster is quiet if it uses less than this share of a core for this long.
_QUIET_PERCENT, _QUIET_S = 20.0, 0.2


@dataclass(frozen=True)
class Rig:
    """The compared clusters and the commands of their own clients, each by the name of its system."""

    clusters: Mapping[str, Cluster]
    clients: Mapping[str, Sequence[str]]
    rounds: int

    def compare(
        self,
        table: SampleTable,
        what: str,
        measure_s: Callable[[str], float],
        systems: Sequence[str] = (),
        *,
        is_change: bool = False,
    ) -> None:
        """Adds a row with the times that ``measure_s`` returns for each system, by default for both. The first
        round is left out, because it may start the gateway. With ``is_change``, a cluster finishes the work that
        follows from a measurement before the next measurement begins.
        """
        for number in range(self.rounds + 1):
            for system in order_of_round(systems or list(self.clusters), number):
                took_s = measure_s(system)
                if is_change:
                    self.settle(system)
                if number:
                    table.add(what, system, 1000 * took_s, "ms")

    def request(self, system: str, method: str, path: str, body: object = None) -> tuple[float, bytes]:
        """Returns the seconds that a request takes on a new connection, and the response, which is not decoded."""
        cluster = self.clusters[system]
        began_s = time.monotonic()
        status, response = api.raw_request(cluster.socket(cluster.ask), method, path, body, LIMIT_S)
        took_s = time.monotonic() - began_s
        if status >= http.client.BAD_REQUEST:
            raise SystemExit(f"{method} {path} of {system}: {status} {response!r}")
        return took_s, response

    def command_s(self, system: str, *arguments: str, lines: int | None = None) -> float:
        """Returns the seconds that a command of the system's own client takes."""
        cluster = self.clusters[system]
        return run_s([*self.clients[system], *arguments], cluster.socket(cluster.ask), lines)

    def settle(self, system: str) -> None:
        """Waits until a cluster has finished its work. It sends no request, which could fill a cache."""

        def is_quiet() -> bool:
            accounts = Accounts(self.clusters[system].lab.prefix)
            time.sleep(_QUIET_S)
            return accounts.percent()["together"] < _QUIET_PERCENT

        poll(is_quiet, f"{system} is quiet", every_s=0)


def run_s(argv: Sequence[str], socket: str, lines: int | None = None) -> float:
    """Returns the seconds that a client of the API at ``socket`` takes. The client must not fail, and must
    print as many ``lines`` as are given.
    """
    variables = clients.environment(f"unix://{socket}")
    with tempfile.TemporaryFile() as output:
        began_s = time.monotonic()
        done = subprocess.run(argv, stdout=output, stderr=subprocess.PIPE, text=True, env=variables, check=False)
        took_s = time.monotonic() - began_s
        output.seek(0)
        printed = output.read().count(b"\n")
    if done.returncode or lines not in (None, printed):
        raise SystemExit(f"{' '.join(argv)}: exit code {done.returncode}, {printed} lines: {done.stderr}")
    return took_s
