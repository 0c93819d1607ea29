"""On a simulated swarm: when a registry's image replaces an image that the project builds."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from support.simulated.world import World, simulated_swarm

from pyswarm.cli.specs.digests import ImageResolver
from pyswarm.common.docker.labels import ONE_OFF_LABEL

FIRST, SECOND = (f"sha256:{digit * 64}" for digit in "12")


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    with simulated_swarm(tmp_path, 1, mock.Mock()) as made:
        yield made


@pytest.fixture(autouse=True)
def registry(monkeypatch: pytest.MonkeyPatch) -> dict[str, str]:
    """The digests that the registry has, by image. Nothing is built."""
    digests = {"web:1": FIRST, "app-unnamed:latest": FIRST}

    def look_up(_resolver: ImageResolver, image: str, _auth: str) -> Any:
        return {"Descriptor": {"digest": digests[image]}} if image in digests else None

    monkeypatch.setattr(ImageResolver, "_look_up", look_up)
    monkeypatch.setattr("pyswarm.cli.deploy.rollout.build_images", lambda *_args, **_options: [])
    return digests


def write(world: World, **web: str) -> None:
    """Writes a project in which ``worker`` shares the image that ``web`` builds."""
    services = {"web": {"build": ".", "image": "web:1", **web}, "worker": {"image": "web:1"}}
    world.write_project({**services, "unnamed": {"build": "."}}, {})


def up(world: World, *options: str) -> str:
    outcome = world.pyswarm("compose", "up", "-d", *options)
    assert outcome.is_ok, outcome.output
    world.wait(30)
    return outcome.output


def images(world: World) -> set[str]:
    return {world.store.view.services.find(name).spec.image for name in ("app_web", "app_worker")}


@pytest.mark.parametrize(("options", "keys"), [(("--pull", "always"), {}), ((), {"pull_policy": "always"})])
def test_without_a_build_a_new_image_under_the_same_tag_is_deployed(
    world: World, registry: dict[str, str], options: tuple[str, ...], keys: dict[str, str]
) -> None:
    write(world, **keys)
    up(world, "--no-build", *options)
    registry["web:1"] = SECOND
    assert SECOND in world.pyswarm("compose", "diff", "--no-build", *options).output
    up(world, "--no-build", *options)
    assert images(world) == {f"web:1@{SECOND}"}
    assert world.store.view.services.find("app_unnamed").spec.image == "app-unnamed:latest"
    assert "Nothing to change" in up(world, "--no-build", *options)


def test_the_pulled_image_stays_without_a_build(world: World, registry: dict[str, str]) -> None:
    write(world)
    up(world, "--no-build", "--pull", "always")
    registry["web:1"] = SECOND
    assert "Nothing to change" in up(world, "--no-build")
    registry.clear()
    assert "could not be accessed on a registry" in up(world, "--no-build", "--pull", "always")
    assert images(world) == {f"web:1@{FIRST}"}


@pytest.mark.parametrize("options", [(), ("--pull", "always"), ("--no-build", "--pull", "never")])
def test_the_build_replaces_the_pulled_image(world: World, options: tuple[str, ...]) -> None:
    write(world)
    up(world, "--no-build", "--pull", "always")
    up(world, *options)
    assert images(world) == {"web:1"}
    assert "Nothing to change" in up(world, "--no-build")


def test_a_digest_from_before_the_project_built_the_image_is_not_kept(world: World) -> None:
    world.write_project({"web": {"image": "web:1"}, "worker": {"image": "web:1"}}, {})
    up(world)
    assert images(world) == {f"web:1@{FIRST}"}
    write(world)
    up(world, "--no-build")
    assert images(world) == {"web:1"}


def test_a_one_off_job_without_a_build_runs_the_pulled_image(world: World) -> None:
    write(world)
    up(world, "--no-build", "--pull", "always")
    outcome = world.pyswarm("compose", "run", "-d", "--no-build", "web")
    assert outcome.is_ok, outcome.output
    (job,) = (service for service in world.store.view.services.values() if ONE_OFF_LABEL in service.spec.labels)
    assert job.spec.image == f"web:1@{FIRST}"
