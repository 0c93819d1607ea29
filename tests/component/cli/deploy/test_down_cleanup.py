"""On a simulated swarm: ``compose down`` waits until the hosts have cleaned up after the project."""

import math
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from msgspec.structs import replace
from support.simulated.world import World, simulated_swarm

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.host import DaemonHost
from pyswarm.cli.shared.errors import CliError, DaemonError, NoAnswer
from pyswarm.common.causes import TaskCause
from pyswarm.common.docker.labels import (
    IMAGE_VOLUME_LABEL,
    NETWORK_LABEL,
    OURS_LABEL,
    SERVICE_ID_LABEL,
    STACK_LABEL,
    TASK_ID_LABEL,
    TASK_NAME_LABEL,
)


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    with simulated_swarm(tmp_path, 1, mock.Mock()) as world:
        world.write_project({"web": {"image": "app"}}, {})
        assert world.pyswarm("compose", "up", "-d", "--pull", "never").is_ok
        world.wait(30)
        yield world


def listed_container(name: str, service_id: str) -> dict[str, Any]:
    """Returns a task's container as an engine lists it."""
    labels = {OURS_LABEL: "", TASK_ID_LABEL: "t", TASK_NAME_LABEL: name, SERVICE_ID_LABEL: service_id}
    return {"Names": [f"/{name}"], "Labels": labels}


def down(world: World, *, lingers_s: float = math.inf, error: CliError | None = None) -> tuple[str, float]:
    """Runs ``compose down`` while the engine keeps the project's bridge for ``lingers_s``, or fails with
    ``error``. Returns the command's output and its duration in seconds.
    """
    network_id = world.store.view.networks.find("app_default").id
    request, began_s = Client.request, time.monotonic()

    def with_engine(client: Client, method: str, path: str, *args: Any, **kwargs: Any) -> Any:
        if path.endswith("/engine/containers/json"):
            return []
        if not path.endswith("/engine/networks"):
            return request(client, method, path, *args, **kwargs)
        if error is not None:
            raise error
        bridges = [{"Name": "bridge", "Labels": None}, {"Name": "other", "Labels": {NETWORK_LABEL: "other"}}]
        if time.monotonic() - began_s < lingers_s:
            bridges.append({"Name": "app_default", "Labels": {NETWORK_LABEL: network_id}})
        return bridges

    with mock.patch.object(Client, "request", with_engine):
        outcome = world.pyswarm("compose", "down")
    assert outcome.is_ok, outcome.output
    return outcome.output, time.monotonic() - began_s


def test_down_ends_once_the_bridge_is_gone(world: World) -> None:
    output, duration_s = down(world, lingers_s=15)
    assert 15 <= duration_s < 17
    assert "still has" not in output


def test_the_lock_is_released_before_the_host_is_closed(world: World) -> None:
    """Over SSH, no request reaches a host that is closed."""
    request, events = Client.request, []

    def recorded(client: Client, method: str, path: str, *args: Any, **kwargs: Any) -> Any:
        events.append(f"{method} {path}")
        return request(client, method, path, *args, **kwargs)

    with (
        mock.patch.object(Client, "request", recorded),
        mock.patch.object(DaemonHost, "close", side_effect=lambda: events.append("close")),
    ):
        down(world, lingers_s=0)
    assert events[-2:] == ["DELETE /pyswarm/projects/app/lock", "close"]


def test_a_bridge_that_stays_is_reported(world: World) -> None:
    output, _ = down(world)
    assert output.count("still has the network") == output.count("still has the network app_default") == 1


def test_each_host_with_a_task_is_asked(world: World) -> None:
    world.write_project({"web": {"image": "app", "deploy": {"replicas": 2}}}, {})
    assert world.pyswarm("compose", "up", "-d", "--pull", "never").is_ok
    world.wait(30)
    assert len({task.node_id for task in world.store.view.tasks.values()}) == 2
    output, _ = down(world)
    assert len({line for line in output.splitlines() if "still has the network" in line}) == 2


def test_down_does_not_wait_for_a_network_that_another_service_uses(world: World) -> None:
    options = ("-d", "--no-resolve-image", "--name", "guest", "--network", "app_default")
    assert world.pyswarm("service", "create", *options, "app").is_ok
    output, duration_s = down(world)
    assert "not removed" in output
    assert duration_s < 15


@pytest.mark.parametrize("error", [DaemonError(503, "cannot be reached"), NoAnswer("did not answer")])
def test_an_engine_that_cannot_be_asked_does_not_hold_up_down(world: World, error: CliError) -> None:
    _, duration_s = down(world, error=error)
    assert duration_s < 15


@pytest.mark.parametrize("command", ["compose down", "compose down web", "stack rm --detach=false app"])
@pytest.mark.parametrize(("container_s", "volume_s"), [(15, 0), (15, 30)])
def test_a_removal_ends_once_the_containers_and_empty_volumes_are_gone(
    world: World, command: str, container_s: float, volume_s: float
) -> None:
    service_id = world.store.view.services.find("app_web").id
    container = listed_container("app_web.1.t", service_id)
    of_image = {STACK_LABEL: "app", IMAGE_VOLUME_LABEL: "/data"}
    empty = {"Name": "app_web-data.1.0000000a", "Labels": of_image, "Pyswarm": {}}
    written = {"Name": "app_web-data.1.0000000b", "Labels": of_image, "Pyswarm": {"Settings": {}}}
    request, began_s = Client.request, time.monotonic()

    def with_leftovers(client: Client, method: str, path: str, *args: Any, **kwargs: Any) -> Any:
        elapsed_s = time.monotonic() - began_s
        if path.endswith("/engine/networks"):
            return []
        if path.endswith("/engine/containers/json"):
            return [container] if elapsed_s < container_s else []
        if path == "/pyswarm/volumes" and IMAGE_VOLUME_LABEL in str(args):
            return {"Volumes": [written, empty] if elapsed_s < volume_s else [written]}
        return request(client, method, path, *args, **kwargs)

    with mock.patch.object(Client, "request", with_leftovers):
        outcome = world.pyswarm(*command.split())
    assert outcome.is_ok, outcome.output
    # A simulated client pauses for half of the time that it has waited.
    assert 1 <= (time.monotonic() - began_s) / max(container_s, volume_s) <= 1.5
    assert "still has" not in outcome.output


@pytest.mark.parametrize(
    "command", ["compose down", "compose down -v", "compose down web", "stack rm --detach=false app"]
)
def test_a_removal_fails_if_a_container_stays(world: World, command: str) -> None:
    service_id = world.store.view.services.find("app_web").id
    container = listed_container("app_web.1.t", service_id)
    request = Client.request

    def with_container(client: Client, method: str, path: str, *args: Any, **kwargs: Any) -> Any:
        if path.endswith("/engine/containers/json"):
            return [container]
        return [] if path.endswith("/engine/networks") else request(client, method, path, *args, **kwargs)

    with mock.patch.object(Client, "request", with_container):
        outcome = world.pyswarm(*command.split())
    assert not outcome.is_ok
    assert "still has the container app_web.1.t, and keeps trying to remove it" in outcome.output
    assert "is removed" not in outcome.output


@pytest.mark.parametrize("command", ["compose down", "compose down -v", "stack rm --detach=false app"])
def test_a_repeated_removal_fails_until_the_container_is_gone(world: World, command: str) -> None:
    (task,) = world.store.view.tasks.values()
    container = listed_container("app_web.1.t", task.service_id)
    request, containers = Client.request, [container]

    def with_containers(client: Client, method: str, path: str, *args: Any, **kwargs: Any) -> Any:
        if path.endswith("/engine/containers/json"):
            return containers if task.node_id in path else []
        return [] if path.endswith("/engine/networks") else request(client, method, path, *args, **kwargs)

    with mock.patch.object(Client, "request", with_containers):
        assert not world.pyswarm(*command.split()).is_ok
        repeated = world.pyswarm(*command.split())
        assert (repeated.is_ok, "still has the container app_web.1.t" in repeated.output) == (False, True)
        containers.clear()
        assert world.pyswarm(*command.split()).is_ok


def test_the_removal_of_one_service_ignores_the_container_of_another(world: World) -> None:
    world.write_project({"web": {"image": "app"}, "db": {"image": "app"}}, {})
    assert world.pyswarm("compose", "up", "-d", "--pull", "never").is_ok
    world.wait(30)
    container = listed_container("app_old.1.t", "old")
    request = Client.request

    def with_container(client: Client, method: str, path: str, *args: Any, **kwargs: Any) -> Any:
        if path.endswith("/engine/containers/json"):
            return [container]
        return request(client, method, path, *args, **kwargs)

    with mock.patch.object(Client, "request", with_container):
        outcome = world.pyswarm("compose", "down", "web")
    assert outcome.is_ok, outcome.output


def test_a_removal_says_why_a_task_does_not_end(world: World) -> None:
    (task,) = world.store.view.tasks.values()
    stuck = replace(task, status=task.status.with_error("no exit event", TaskCause.STEP_HANGS))
    world.run(world.store.update(lambda tx: tx.update(stuck)))
    for host in world.hosts:
        host.stop_s = 30
    outcome = world.pyswarm("compose", "down", "web")
    assert (outcome.is_ok, outcome.output.count(": no exit event")) == (True, 1), outcome.output
