"""Each applied key of a Compose file does what it does under Docker Compose 5, or the difference is declared."""

import mmap
import re
from collections.abc import Collection, Iterator, Mapping
from fnmatch import fnmatchcase
from pathlib import Path
from typing import NamedTuple

import pytest
from support.before_after.build_run import CLASSIC, BuildRuns
from support.before_after.key_probes import BUILD_PROBES, PROBES, KeyProbe
from support.before_after.key_run import KeyRuns, Run
from support.parity_host import ParityHost

from pyswarm.cli.composefile.cluster.differences import DIFFERENCES

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(900)]


class Declared(NamedTuple):
    """Facts that differ as a row of the table of differences says. ``service`` and ``fact`` may have wildcards."""

    row: str
    service: str
    fact: str
    #: The value in the swarm. None if the fact is absent there.
    value: str | None
    #: Whether ``up`` has to print the row for the service. It prints no row that every project has.
    is_printed: bool = True
    #: False for a fact that only some kernels show.
    is_always_seen: bool = True


ROTATED = '{"Config": {"max-file": "3", "max-size": "10m"}, "Type": "json-file"}'
#: How cgroup v1 shows that there is no limit: the most bytes that make whole pages.
NO_LIMIT = str(2**63 - mmap.PAGESIZE)
DECLARED = (
    Declared("log-rotation", "*", "engine LogConfig", ROTATED, is_printed=False),
    Declared("restart-replaces", "restarts-always", "restarts in", "new containers", is_printed=False),
    Declared("numbered-name", "middle", "name keys-front-1 from *", "unknown"),
    Declared("numbered-name", "*", "name keys-*-[12]* from *", "unknown", is_printed=False),
    Declared("no-restart", "restarts-unset", "starts in all", "2"),
    Declared("unhealthy", "turns-unhealthy", "starts in all", "2"),
    Declared("cpu-period", "long", "cpu period", "100000"),
    Declared("memory-reservation", "limited", "engine MemoryReservation", None),
    Declared("memory-reservation", "limited", "cgroup memory.soft_limit_in_bytes", NO_LIMIT, is_always_seen=False),
    Declared("memory-reservation", "limited", "cgroup memory.low", "0", is_always_seen=False),
    Declared("source-file-mode", "long", "file /etc/private", "0:0 -r--r--r--"),
    Declared("file-owner", "long", "file /etc/only-uid", "103:0 -r--r--r--"),
    Declared("empty-config", "corners", "content /etc/empty.conf", "\n"),
    Declared("empty-config", "corners", "file /etc/empty.conf", "0:0 -r--r--r--"),
    Declared("read-only-file", "*", "mount /*", "ro"),
)


def failed_probes(probes: Mapping[str, list[KeyProbe]], run: Run, lacking: Collection[str] = ()) -> list[str]:
    """Returns a line for each probe whose fact has another value in the run."""
    return [
        f"{key}: {probe} is {run.facts.get((probe.service, probe.fact))!r}"
        for key, of_key in probes.items()
        for probe in of_key
        if probe.needs not in lacking and run.facts.get((probe.service, probe.fact)) != probe.value
    ]


def has_notice(run: Run, row: str, service: str) -> bool:
    text = re.sub(r"\\{\w+\\}", ".+", re.escape(DIFFERENCES[row].differs))
    subjects = rf"(WARNING: |.*, )?{re.escape(service)}((, | \().*)?"
    return re.search(rf"^{subjects}: {text}", run.said, re.MULTILINE) is not None


def undeclared_differences(docker: Run, swarm: Run) -> Iterator[str]:
    """Yields a line for each difference without a row or notice, and for each declared difference that is gone."""
    unused = {declared for declared in DECLARED if declared.is_always_seen}
    for service, fact in sorted(docker.facts.keys() | swarm.facts.keys()):
        old, new = docker.facts.get((service, fact)), swarm.facts.get((service, fact))
        if old == new:
            continue
        line = f"{service}: {fact} is {old!r} with Docker Compose, and {new!r} with pyswarm"
        for declared in DECLARED:
            if (
                fnmatchcase(service, declared.service)
                and fnmatchcase(fact, declared.fact)
                and new == declared.value
            ):
                unused.discard(declared)
                if declared.is_printed and not has_notice(swarm, declared.row, service):
                    yield f"{line}, but up has not printed the row {declared.row}"
                break
        else:
            yield line
    yield from (f"{declared} no longer differs" for declared in unused)


def test_each_key_does_what_it_does_with_docker_compose(parity_host: ParityHost) -> None:
    with KeyRuns.prepared(parity_host) as runs:
        docker, swarm = runs.with_docker_compose(), runs.with_pyswarm()

    if not runs.has_new_engine:
        # Under Docker Compose on engine 20.10, a container gets no answer from a UDP port of its own host.
        for key, value in docker.facts.items():
            if "/udp from " in key[1] and value == "no answer":
                docker.facts[key] = swarm.facts[key]
    features = {"new engine": runs.has_new_engine, "cgroup v1": Path("/sys/fs/cgroup/memory").exists()}
    print(swarm.said, f"{len(docker.facts)} facts", sep="\n")
    assert {declared.row for declared in DECLARED} <= DIFFERENCES.keys()
    problems = failed_probes(PROBES, docker, [name for name, is_there in features.items() if not is_there])
    problems += undeclared_differences(docker, swarm)
    assert not problems, "\n".join(problems)


def test_each_key_of_a_build_does_what_it_does_with_docker_compose(parity_host: ParityHost) -> None:
    with BuildRuns.prepared(parity_host) as runs:
        docker, swarm = runs.with_docker_compose(), runs.with_pyswarm()

    assert failed_probes(BUILD_PROBES, docker) == []
    assert swarm.facts == docker.facts


@pytest.mark.long
def test_the_classic_builder_applies_the_keys_that_need_no_buildkit(parity_host: ParityHost) -> None:
    with BuildRuns.prepared(parity_host) as runs:
        docker, swarm = runs.with_docker_compose(), runs.with_classic_builder()

    assert swarm.facts == {key: value for key, value in docker.facts.items() if key[0] in CLASSIC}
