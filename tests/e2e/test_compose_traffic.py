"""An encrypted overlay network between two hosts carries what Docker Compose's network carries on one host, or the
difference is declared.
"""

import shutil
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from support.before_after.containers import host_netns, running_containers
from support.before_after.servers import name_server
from support.before_after.traffic import Traffic
from support.before_after.traffic_checks import CHECKS, Check
from support.parity_host import HOST, ParityHost

from pyswarm.cli.composefile.cluster.differences import DIFFERENCES

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600)]

SOURCE = Path(__file__).with_name("traffic_project")
PROJECT = "traffic"
SERVICES = ("client", "near", "far", "direct", "fixed", "vpn", "closed", "one", "two")
#: How often a check with an unexpected result is made. On a loaded machine, an answer may come too late.
TRIES = 3


@pytest.fixture
def host() -> Iterator[ParityHost]:
    """The first of two hosts, with the project's files and a name server."""
    with ParityHost.with_a_worker("tra") as host, name_server(host_netns(host.lab, HOST), host.lab.ip(HOST)):
        shutil.copytree(SOURCE, host.lab.srv(HOST) / PROJECT)
        yield host


def use_subnet(host: ParityHost, prefix: str) -> None:
    host.write(PROJECT, {".env": f"PREFIX={prefix}\nHOST_ADDRESS={host.lab.ip(HOST)}\n"})


def unexpected_results(host: ParityHost, program: str, expected: Mapping[Check, str]) -> list[str]:
    """Makes the checks in the running project, and returns a line for each that has another result."""
    containers = running_containers(host.lab, host.cluster.hosts, PROJECT, SERVICES)
    with Traffic.among(containers) as traffic, ThreadPoolExecutor(16) as pool:

        def problem(check: Check) -> str:
            for _ in range(TRIES):
                try:
                    result = check.observe(traffic)
                except OSError as exc:
                    result = repr(exc)
                if result == expected[check]:
                    return ""
            return f"{check.what} is {result!r} with {program}, and not {expected[check]!r}"

        return list(filter(None, pool.map(problem, expected)))


def remains_of(host: ParityHost, project: str) -> list[str]:
    """Returns the networks and containers of a project of ``slow.yaml``, and the files in its volume."""
    networks = host.lab.sh(HOST, "docker", "network", "ls", "--format={{.Name}}", f"--filter=name={project}_")
    containers = host.docker("ps", "--format={{.Names}}", f"--filter=name={project}")
    volume = host.docker("volume", "inspect", "--format={{.Mountpoint}}", f"{project}_data").stdout.strip()
    return [*networks.stdout.split(), *containers.stdout.split(), *host.lab.sh(HOST, "ls", volume).stdout.split()]


def test_the_network_carries_what_it_carries_with_docker_compose(host: ParityHost) -> None:
    def stop_slowly_with_docker_compose() -> list[str]:
        host.docker_compose(PROJECT, "--file=slow.yaml", "--project-name=plain", "down")
        return remains_of(host, "plain")

    def stop_slowly_in_the_swarm() -> list[str]:
        # Unlike "compose down", this client removes the network without waiting for the tasks.
        host.lab.sh(HOST, "docker", "stack", "rm", "stacked")
        return remains_of(host, "stacked")

    assert {check.declared[0] for check in CHECKS if check.declared} <= DIFFERENCES.keys()
    host.docker_compose(PROJECT, "--file=slow.yaml", "--project-name=plain", "up", "--detach")
    host.pyswarm_compose(PROJECT, "--file=slow.yaml", "--project-name=stacked", "up", "--pull=never")
    # The slow stops go on beside the other checks, so that they take no time of their own.
    with ThreadPoolExecutor() as pool:
        slow_stops = [pool.submit(stop_slowly_with_docker_compose), pool.submit(stop_slowly_in_the_swarm)]

        use_subnet(host, "172.30.92")
        host.docker_compose(PROJECT, "up", "--wait", "--wait-timeout=90")
        problems = unexpected_results(host, "Docker Compose", {check: check.result for check in CHECKS})
        host.docker_compose(PROJECT, "down", "--timeout=0")

        # The swarm learns only after some seconds that the first subnet is free.
        use_subnet(host, "172.30.93")
        host.pyswarm_compose(PROJECT, "up", "--pull=never", "--wait-timeout=90")
        in_swarm = {check: check.declared[1] if check.declared else check.result for check in CHECKS}
        problems += unexpected_results(host, "pyswarm", in_swarm)

    assert not problems, "\n".join(problems)
    assert [stop.result() for stop in slow_stops] == [["stopped"], ["stopped"]]
