"""On a simulated swarm: wherever a client stalls in its wait, it does not take a service that ends for up."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from support.simulated.agents import BRIEF_IMAGE
from support.simulated.model import Model
from support.simulated.world import World, simulated_swarm

from pyswarm.cli.api.client import Client

pytestmark = pytest.mark.slow

#: A task runs for less time than a client verifies. With the default restart delay of 5 seconds, the next task
#: runs when a stall ends.
_RUN_S, _STALL_S = 3.0, 8.0
_CREATE = "service create --no-resolve-image --name app_web"
#: For each command, the commands that prepare it and the command itself.
SCENARIOS = {
    "up": ["compose up"],
    "unchanged-up": ["compose up -d", "compose up"],
    "stack-deploy": ["stack deploy --detach=false --resolve-image never -c stack.yml app"],
    "create": [f"{_CREATE} {BRIEF_IMAGE}"],
    "update": [f"{_CREATE} -d web", f"service update --no-resolve-image --image {BRIEF_IMAGE} app_web"],
    "rollback": [
        f"{_CREATE} -d {BRIEF_IMAGE}",
        "service update -d --no-resolve-image --image web app_web",
        "service rollback app_web",
    ],
}


@contextmanager
def stalling(world: World, number: int) -> Iterator[None]:
    """Stalls the client once, after a read. The reads are numbered from the first one that shows a running task of
    the brief image.
    """
    get, reads = Client.get, list[str]()

    def stalling_get(client: Client, path: str, **query: str) -> Any:
        answer = get(client, path, **query)
        if reads or (path == "/tasks" and any(map(runs_briefly, answer))):
            reads.append(path)
            if len(reads) == number + 1:
                world.wait(_STALL_S)
        return answer

    with mock.patch.object(Client, "get", stalling_get):
        yield
    assert reads


def runs_briefly(task: Any) -> bool:
    return bool(task["Status"]["State"] == "running" and task["Spec"]["ContainerSpec"]["Image"] == BRIEF_IMAGE)


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_a_service_that_ends_is_never_a_success(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, scenario: str
) -> None:
    monkeypatch.setattr("support.simulated.agents._RUN_S", _RUN_S)
    monkeypatch.setattr("support.simulated.world.COMMAND_TIMEOUT_S", 25.0)
    *preparations, command = SCENARIOS[scenario]
    successes = {}
    with simulated_swarm(tmp_path, 0, Model(), workers=1) as world:
        world.write_project({"web": {"image": BRIEF_IMAGE, "pull_policy": "never", "restart": "always"}}, {})
        world.write_stack({"web": {"image": BRIEF_IMAGE}}, {})
        for number in range(8):  # two polls
            for preparation in preparations:
                assert world.pyswarm(*preparation.split()).is_ok
                world.wait(1)
            with stalling(world, number):
                outcome = world.pyswarm(*command.split())
            if outcome.is_ok:
                successes[number] = outcome.output
            assert world.pyswarm("service", "rm", "app_web").is_ok
            world.wait(1)
    assert not successes
