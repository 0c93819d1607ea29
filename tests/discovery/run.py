"""``make test-names``: the same containers ask for the same names in Docker Swarm and in pyswarm, on two hosts.

The arguments are the engines to compare on, as the lab names them. Each must give the same answers in both
systems, apart from the differences in ``differences.py``.
"""

import sys
from collections import Counter
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path[:0] = [str(ROOT / "tests"), str(ROOT / "deploy"), str(ROOT / "benchmarks")]

from discovery.deployment import deploy, virtual_ips  # noqa: E402
from discovery.differences import INTENDED, intended  # noqa: E402
from discovery.external import external_name_server  # noqa: E402
from discovery.matrix import Matrix, ask_all  # noqa: E402
from support.cluster import Cluster  # noqa: E402
from support.docker_swarm import DockerSwarm  # noqa: E402
from support.env import wait_until  # noqa: E402
from support.lab import UP_LIMIT_S, Lab  # noqa: E402
from support.steps import step  # noqa: E402

ENGINES = ("own", "28")
HOSTS = 2
_SETTLE_TIMEOUT_S = 300


def main() -> int:
    """Prints the differences. Returns 1 if one is not intended, or if an intended one no longer occurs."""
    wrong = 0
    for engine in sys.argv[1:] or ENGINES:
        with step(f"Docker Swarm, engine {engine}"):
            dockers = answers(DockerSwarm, engine)
        with step(f"pyswarm, engine {engine}"):
            ours = answers(Cluster, engine)
        wrong += compare(dockers, ours)
    return 1 if wrong else 0


def answers(system: type[Cluster], engine: str) -> Matrix:
    """Returns the matrix of one system, on a new lab."""
    with Lab("names") as lab:
        only = ["--engines-only"] if system is DockerSwarm else []
        lab.verb("up", str(HOSTS), "--engine", engine, *only, timeout_s=UP_LIMIT_S)
        cluster = system(lab, HOSTS, 1)
        cluster.form()
        with external_name_server(lab, cluster.hosts):
            containers, rounds = deploy(cluster), [Matrix()]

            def settled() -> bool:
                rounds.append(ask_all(containers, virtual_ips(cluster)))
                return rounds[-1] == rounds[-2]

            wait_until(settled, _SETTLE_TIMEOUT_S, "two rounds have the same answers", 2.0)
            return rounds[-1]


def compare(dockers: Matrix, ours: Matrix) -> int:
    """Prints how the two differ, and returns the number of faults."""
    assert dockers.keys() == ours.keys(), f"the queries differ: {dockers.keys() ^ ours.keys()}"
    kinds: Counter[str] = Counter()
    for query in sorted(dockers):
        if dockers[query] != ours[query]:
            kind = intended(query, dockers[query], ours[query])
            kinds[kind] += 1
            if not kind:
                asked = f"{query.client} asks {query.qtype} {query.name}"
                print(f"    {asked}: Docker {list(dockers[query])}, pyswarm {list(ours[query])}")
    faults, answered = kinds.pop("", 0), sum(map(bool, dockers.values()))
    print(f"    {len(dockers)} queries, of which Docker has records for {answered}; {faults} differ unexpectedly")
    for kind in sorted(INTENDED):
        print(f"    {kinds[kind]} differ as intended: {kind}")
    return faults + len(INTENDED - kinds.keys())


if __name__ == "__main__":
    sys.exit(main())
