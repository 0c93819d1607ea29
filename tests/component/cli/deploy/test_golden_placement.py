"""On a simulated swarm: ``up`` gives services the same specs for their data as release 0.5 did.

A changed constraint, mount or container label restarts users' services at their first ``up`` after an upgrade. So
``golden/placement.json`` may gain stories, but the specs that it has must stay as they are.
"""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from support.simulated.agents import IMAGE_PATHS
from support.simulated.host import Directory
from support.simulated.world import World, simulated_swarm

from pyswarm.common.docker.image_volumes import added_volumes
from pyswarm.common.docker.labels import HOST_LABEL, MOVED_VOLUMES_LABEL
from pyswarm.common.docker.recorded_paths import PATHS_LABEL
from pyswarm.common.types import ServiceSpec

GOLDEN = Path(__file__).parents[3] / "golden" / "placement.json"
VOLUMES = {
    "data": {},
    "cache": {},
    "ram": {"driver_opts": {"type": "tmpfs", "device": "tmpfs"}},
}


class Story:
    """Runs commands, and notes the specs and the records of volumes after each ``up``."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.steps: list[dict[str, Any]] = []
        for image, path in IMAGE_PATHS.items():
            world.describe_image(image, {"Volumes": {path: {}}})

    def run(self, command: str) -> None:
        outcome = self.world.pyswarm(*command.split())
        assert outcome.is_ok, outcome.output
        self.world.wait(15)

    def up(self, services: dict[str, dict[str, Any]], options: str = "") -> None:
        complete = {name: {"image": "db", "pull_policy": "never", **keys} for name, keys in services.items()}
        self.world.write_project(complete, VOLUMES)
        self.run(f"compose up -d {options}")
        view = self.world.store.view
        step: dict[str, Any] = {
            service.spec.name: data_part_of(service.spec) for service in view.services.values()
        }
        step["recorded paths"] = sorted(
            f"{self.world.host(volume.node_id).name}:{volume.spec.name}"
            for volume in view.volumes.values()
            if volume.spec.name.startswith("/")
        )
        self.steps.append(step)

    def put(self, hostname: str, path_or_volume: str) -> None:
        self.world.host(hostname).volumes[path_or_volume] = Directory(data=(1,))

    def write_to_all_mounts(self) -> None:
        for host in self.world.hosts:
            for container in host.containers.values():
                for mount in container.task.spec.container_spec.mounts:
                    host.volumes[mount.source].data = (1,)
                container.written |= added_volumes(container.task.spec)
        self.world.wait(5)


def data_part_of(spec: ServiceSpec) -> dict[str, Any]:
    """Returns the parts of a spec that ``up`` derives from the project's data, without the empty ones."""
    container = spec.task_template.container_spec
    parts = {
        "constraints": list(spec.task_template.placement.constraints),
        "placed with": list(spec.pyswarm.placed_with),
        "mounts": [f"{mount.source}:{mount.target}" for mount in container.mounts],
        "env": list(container.env),
        HOST_LABEL: spec.labels.get(HOST_LABEL),
        PATHS_LABEL: spec.labels.get(PATHS_LABEL),
        MOVED_VOLUMES_LABEL: container.labels.get(MOVED_VOLUMES_LABEL),
    }
    return {name: value for name, value in parts.items() if value}


def mounting(*volumes: str, **keys: Any) -> dict[str, Any]:
    return {"volumes": list(volumes), **keys}


def shared_volumes(story: Story) -> None:
    services = {
        "web": mounting("data:/d"),
        "worker": mounting("data:/d", "cache:/c"),
        "cron": mounting("cache:/c"),
    }
    story.up(services)
    story.up(services)
    story.up({"web": services["web"], "worker": mounting("data:/d")}, "--remove-orphans")


def shared_tmpfs(story: Story) -> None:
    story.up({"web": mounting("ram:/r"), "worker": mounting("ram:/r")})


def written_paths(story: Story) -> None:
    story.put("h2", "/srv/db")
    services = {
        "db": mounting("/srv/db:/d", labels={"pyswarm.path./d": "backup-keep=3"}),
        "dump": mounting("/srv/db/dumps:/d:ro"),
        "worker": mounting("/srv/new:/n"),
    }
    story.up(services)
    story.run("compose down")
    story.up(services)


def paths_without_a_record(story: Story) -> None:
    story.put("h3", "/srv/media")
    story.put("h2", "/srv/scratch")
    services = {
        "player": mounting("/srv/media:/m:ro"),
        "coder": mounting("/srv/scratch:/s", labels={"pyswarm.path./s": "exclude"}),
    }
    story.up(services)
    services["player"]["labels"] = {"pyswarm.path./m": "include"}
    story.up(services)


def a_parent_that_is_only_read(story: Story) -> None:
    story.put("h2", "/srv/app/db")
    story.up({"db": mounting("/srv/app/db:/d"), "browser": mounting("/srv/app:/all:ro")})


def a_moved_path(story: Story) -> None:
    story.put("h1", "/srv/db")
    services = {"db": mounting("/srv/db:/d")}
    story.up(services)
    story.run("volume move h1:/srv/db h3")
    story.up(services)


def a_moved_volume_of_an_image(story: Story) -> None:
    story.up({"db": mounting("data:/a", image="app:1"), "index": {"image": "app:1"}})
    story.write_to_all_mounts()
    story.up({"db": mounting("data:/a", image="app:2"), "index": {"image": "app:2"}}, "--keep-data")


def an_empty_start(story: Story) -> None:
    story.up({"db": mounting("data:/a", image="app:1"), "index": {"image": "app:1"}})
    story.write_to_all_mounts()
    story.up({"db": mounting("data:/a", image="app:2"), "index": {"image": "app:2"}}, "--start-empty")


def a_renamed_service(story: Story) -> None:
    story.up({"db": mounting("/anonymous")})
    story.write_to_all_mounts()
    story.up({"store": mounting("/anonymous")}, "--keep-data")


STORIES = (
    shared_volumes,
    shared_tmpfs,
    written_paths,
    paths_without_a_record,
    a_parent_that_is_only_read,
    a_moved_path,
    a_moved_volume_of_an_image,
    an_empty_start,
    a_renamed_service,
)


def steps_of(tell: Callable[[Story], None], folder: Path) -> list[dict[str, Any]]:
    with simulated_swarm(folder, 0, mock.Mock()) as world:
        story = Story(world)
        tell(story)
    return story.steps


@pytest.mark.parametrize("tell", STORIES)
def test_up_gives_the_recorded_specs(tell: Callable[[Story], None], tmp_path: Path) -> None:
    assert steps_of(tell, tmp_path) == json.loads(GOLDEN.read_text())[tell.__name__]
