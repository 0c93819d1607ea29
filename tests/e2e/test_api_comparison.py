"""The API answers as that of Docker Engine's own swarm mode does, except for the declared differences.

Both swarms have one host, with engine 28. ``PYSWARM_PARITY_ENGINE=own`` chooses the machine's engine instead,
which is 20.10 on Debian 12, and ``PYSWARM_PARITY_ENGINE=26`` chooses engine 26.
"""

import os
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from random import Random
from typing import NamedTuple

import pytest
from support.api_comparison.answers import pause_node, record
from support.api_comparison.comparison import fields, with_names
from support.api_comparison.declared import PATTERNS, row_of
from support.api_comparison.examples import Example, answers_to, draw
from support.api_comparison.terraform import Terraform
from support.cluster import Cluster
from support.docker_swarm import DockerSwarm
from support.engine_labs import start_hosts
from support.env import require_binary, require_root
from support.lab import Lab

from pyswarm.cli.composefile.cluster.differences import API_DIFFERENCES

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(900)]

ENGINE = os.environ.get("PYSWARM_PARITY_ENGINE") or "28"


class Sockets(NamedTuple):
    """The API sockets of the two swarms."""

    dockers: str
    ours: str


@pytest.fixture(scope="module")
def sockets() -> Iterator[Sockets]:
    """pyswarm runs on h1, and Docker Swarm on h2. Neither starts a task."""
    require_root()
    require_binary("docker", "dockerd", "etcd", "nft")
    with Lab("api") as lab:
        lab.down()
        start_hosts(lab, [ENGINE, ENGINE])
        Cluster(lab, hosts=1, managers=1).form()
        DockerSwarm(lab, hosts=2, managers=1).init("h2")
        found = Sockets(dockers=lab.engine("h2"), ours=lab.socket("h1"))
        for socket in found:
            pause_node(socket)
        yield found


def test_every_difference_from_docker_swarm_is_declared(sockets: Sockets) -> None:
    with ThreadPoolExecutor() as pool:
        dockers, ours = (with_names(*recorded) for recorded in pool.map(record, sockets))

    different = [field for field in fields(dockers, ours) if field.differs]

    undeclared = [" | ".join(field) for field in different if not row_of(field)]
    assert not undeclared, "request | field | Docker Swarm | pyswarm\n" + "\n".join(undeclared)
    assert PATTERNS.keys() == API_DIFFERENCES.keys()
    unseen = PATTERNS.keys() - {row_of(field) for field in different}
    assert unseen == ({"newer-fields"} if ENGINE == "28" else set())


def require_same_reading(sockets: Sockets, seed: int, count: int) -> None:
    """Sends ``count`` respelled requests to both swarms. Each request that Docker Swarm accepts must be accepted,
    and ``inspect`` must then differ only as declared.
    """
    examples = draw(Random(seed), count)
    with ThreadPoolExecutor() as pool:
        dockers, ours = pool.map(partial(answers_to, examples), sockets)

    #: The shortest request for each finding.
    found: dict[str, Example] = {}
    for example in sorted(examples, key=lambda example: len(example.text)):
        (_, dockers_shown), (answer, shown) = dockers[example], ours[example]
        if dockers_shown and not shown:
            found.setdefault(f"refused with {answer}", example)
        elif dockers_shown:
            for field in fields(dockers_shown, shown):
                if field.differs and not row_of(field):
                    found.setdefault(" | ".join(field[1:]), example)
    report = "\n".join(f"{finding}\n    {example}" for finding, example in found.items())
    assert not found, f"field | Docker Swarm | pyswarm\n{report}"
    refusals = [answer for answer, shown in dockers.values() if not shown]
    assert len(refusals) <= count // 10, f"too few examples are valid: {refusals[:5]}"


def test_respelled_requests_are_read_as_docker_swarm_reads_them(sockets: Sockets) -> None:
    require_same_reading(sockets, seed=0, count=100)


@pytest.mark.seeds(new_for_s=120)
def test_many_respelled_requests_are_read_as_docker_swarm_reads_them(sockets: Sockets, seed: int) -> None:
    """A seed has many examples, because each new seed may get a new lab."""
    require_same_reading(sockets, seed, count=1000)


def test_terraform_plans_no_change_where_it_plans_none_with_docker_swarm(sockets: Sockets, tmp_path: Path) -> None:
    terraforms = [Terraform(tmp_path / name, socket) for name, socket in sockets._asdict().items()]
    with ThreadPoolExecutor() as pool:
        list(pool.map(Terraform.apply, terraforms))
        dockers, ours = pool.map(Terraform.plan, terraforms)

    settled = [address for address, change in dockers.items() if change["actions"] == ["no-op"]]

    assert {"docker_service.full", "docker_network.full", "docker_secret.key"} <= set(settled)
    assert {address: ours[address] for address in settled if ours[address]["actions"] != ["no-op"]} == {}
