"""A bug that strikes one service in the mesh, the orchestrator or the status harms no other service.

The bugs are planted in turn, each for a service of its own, and stay planted. So the minutes after which the
status names them overlap.
"""

from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from typing import NamedTuple

import pytest
from injection.injector import InjectedSwarm, injected_hosts
from injection.protocol import InjectedBug
from support.env import wait_until
from support.outside import Outside
from support.volume_commands import pyswarm

pytestmark = [pytest.mark.e2e, pytest.mark.long]

SERVER = ("--init", "--no-resolve-image", "busybox:latest", "httpd", "-f", "-h", "/www")
OTHER_PORT = 8080


class Curse(NamedTuple):
    """A service with its port, and a bug that strikes the service once it is updated with the option ``change``.
    ``title`` is a part of the problem's title in the status.
    """

    service: str
    port: int
    bug: InjectedBug
    change: str
    title: str


CURSES = (
    Curse(
        "in-mesh",
        8081,
        InjectedBug("pyswarm.overlay.mesh.plan:desired_mesh", "prefer_local=True"),
        "--label-add=pyswarm.mesh.prefer-local=true",
        "overlay.mesh of the daemon on h2 keeps failing for service in-mesh: PlantedBug in pyswarm.overlay.",
    ),
    Curse(
        "in-orchestrator",
        8082,
        InjectedBug("pyswarm.manager.tasks.orchestrator.loop:plan_service", "CURSE=orchestrator"),
        "--env-add=CURSE=orchestrator",
        "orchestrator of the manager on h1 keeps failing for service in-orchestrator: PlantedBug in pyswarm.",
    ),
    Curse(
        "in-status",
        8083,
        InjectedBug("pyswarm.manager.monitoring.status.report:service_problem", "cursed-status"),
        "--label-add=cursed-status=yes",
        "The health of service in-status is unknown: PlantedBug in pyswarm.manager.monitoring.",
    ),
)


@pytest.fixture
def swarm() -> Iterator[InjectedSwarm]:
    """A manager and a worker, with the service ``other`` and the service of each curse."""
    with injected_hosts("bug", hosts=2, managers=1) as made:
        made.form()
        ports = {"other": OTHER_PORT} | {curse.service: curse.port for curse in CURSES}
        for service, port in ports.items():
            pyswarm(made, "service", "create", "--detach", f"--name={service}", f"--publish={port}:80", *SERVER)
        for port in ports.values():
            wait_served(made, port)
        yield made


def answers(swarm: InjectedSwarm, port: int) -> list[bool]:
    """Returns for each host whether its port leads to a server."""
    return ["It works" in Outside(swarm.lab).get(swarm.lab.ip(host), port) for host in swarm.hosts]


def wait_served(swarm: InjectedSwarm, port: int) -> None:
    wait_until(lambda: all(answers(swarm, port)), 60, f"port {port} answers on all hosts")


def prints(swarm: InjectedSwarm, text: str, *argv: str) -> bool:
    """Returns whether a ``pyswarm`` command prints the text, however it wraps its lines."""
    output = swarm.lab.sh("h1", "pyswarm", *argv, check=False).stdout
    print(output)
    return "".join(text.split()) in "".join(output.split())


def update_the_other_service(swarm: InjectedSwarm, port: int) -> None:
    """Replaces the task of ``other``, and gives the service a further port."""
    (before,) = swarm.running("other")
    pyswarm(swarm, "service", "update", "--force", "--update-monitor=1s", f"--publish-add={port}:80", "other")
    assert swarm.wait_running("other", 1) != [before]
    wait_served(swarm, port)


def test_other_services_go_on_and_the_user_learns_of_each_bug(swarm: InjectedSwarm) -> None:
    tasks = {curse.service: swarm.running(curse.service) for curse in CURSES}
    with swarm.lab.causing_incidents(*swarm.hosts) as incidents:
        with ExitStack() as planted:
            for curse in CURSES:
                planted.enter_context(swarm.planted(curse.bug, *swarm.hosts))
                pyswarm(swarm, "service", "update", "--detach", curse.change, curse.service)
                is_explained = partial(prints, swarm, "PlantedBug", "service", "why", curse.service)
                wait_until(is_explained, 30, f"service why shows the error of {curse.service}", 1.0)
                update_the_other_service(swarm, curse.port + 100)
            for curse in CURSES:
                wait_until(partial(prints, swarm, curse.title, "status"), 120, f"status says: {curse.title}", 3.0)
                assert all(answers(swarm, curse.port)), f"{curse.service} is still served"
                assert swarm.running(curse.service) == tasks[curse.service]
            assert not prints(swarm, "PlantedBug", "service", "why", "other")

        # Without the bugs, the update goes on by itself.
        wait_until(lambda: swarm.running("in-orchestrator") not in ([], tasks["in-orchestrator"]), 60, "an update")
        wait_until(partial(prints, swarm, "The swarm is healthy.", "status"), 120, "no problem is left", 2.0)
    assert all(incident.part and "PlantedBug" in incident.text for incident in incidents), incidents
