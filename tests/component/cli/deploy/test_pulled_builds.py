"""On a simulated swarm: when a registry's image replaces an image that the project builds."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from support.simulated.world import World, simulated_swarm

from pyswarm.cli.api.client import Client
from pyswarm.cli.shared.errors import DaemonError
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
    request = Client.request

    def with_registry(client: Client, method: str, path: str, *args: Any, **kwargs: Any) -> Any:
        if not path.startswith("/distribution/"):
            return request(client, method, path, *args, **kwargs)
        image = path.split("/")[2]
        if image not in digests:
            raise DaemonError(404, "manifest unknown")
        return {"Descriptor": {"digest": digests[image]}}

    monkeypatch.setattr(Client, "request", with_registry)
    monkeypatch.setattr("pyswarm.cli.deploy.builds.images.build_images", lambda *_args, **_options: [])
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


def pull(world: World, *options: str) -> str:
    outcome = world.pyswarm("compose", "pull", *options)
    assert outcome.is_ok, outcome.output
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
    outcome = world.pyswarm("compose", "up", "-d", "--no-build", "--pull", "always")
    assert (outcome.is_ok, "cannot pull web:1" in outcome.output) == (False, True)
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


def test_pull_finds_a_newer_image_for_services_that_run_the_pulled_image(
    world: World, registry: dict[str, str]
) -> None:
    write(world)
    up(world, "--no-build", "--pull", "always")
    registry["web:1"] = SECOND
    assert "Image web:1 Pulled for 'up --no-build'" in pull(world)
    assert images(world) == {f"web:1@{FIRST}"}
    registry.clear()
    assert SECOND in world.pyswarm("compose", "diff", "--no-build").output
    up(world, "--no-build")
    assert images(world) == {f"web:1@{SECOND}"}
    assert "Nothing to change" in up(world, "--no-build")


def test_a_rollback_undoes_a_pull_until_the_next_pull(world: World, registry: dict[str, str]) -> None:
    write(world)
    assert world.pyswarm("compose", "up", "--no-build", "--pull", "always").is_ok
    registry["web:1"] = SECOND
    pull(world)
    assert world.pyswarm("compose", "up", "--no-build").is_ok
    outcome = world.pyswarm("compose", "rollback")
    assert outcome.is_ok, outcome.output
    up(world, "--no-build")
    assert images(world) == {f"web:1@{FIRST}"}
    pull(world)
    up(world, "--no-build")
    assert images(world) == {f"web:1@{SECOND}"}


def test_a_failed_pull_of_the_pulled_image_is_an_error_unless_it_is_ignored(
    world: World, registry: dict[str, str]
) -> None:
    write(world)
    up(world, "--no-build", "--pull", "always")
    registry.clear()
    outcome = world.pyswarm("compose", "pull")
    assert not outcome.is_ok
    assert "cannot pull web:1: manifest unknown" in outcome.output
    assert " Image web:1 Skipped Image can be built" in pull(world, "--ignore-buildable").splitlines()


def test_pull_skips_a_build_and_names_the_command_that_replaces_it(world: World, registry: dict[str, str]) -> None:
    write(world)
    up(world)
    registry.clear()
    lines = pull(world).splitlines()
    assert " Image app-unnamed:latest Skipped Image can be built" in lines
    assert " Image web:1 Skipped Image can be built; 'up --no-build --pull always' takes the registry's" in lines


def test_a_pull_does_not_replace_a_build_that_was_deployed_later(world: World, registry: dict[str, str]) -> None:
    write(world)
    up(world, "--no-build", "--pull", "always")
    registry["web:1"] = SECOND
    # The first pull finds the services with the registry's image, and the second finds them with the build.
    for _ in range(2):
        pull(world)
        up(world, "--build")
        up(world, "--no-build")
        assert images(world) == {"web:1"}


def write_with_inactive_builder(world: World) -> None:
    """Writes a project in which a service of an inactive profile builds the image of ``web`` and ``worker``."""
    builder = {"build": ".", "image": "web:1", "profiles": ["build"]}
    world.write_project({"builder": builder, "web": {"image": "web:1"}, "worker": {"image": "web:1"}}, {})


def test_pull_updates_a_service_that_was_deployed_without_its_builder(
    world: World, registry: dict[str, str]
) -> None:
    write(world)
    up(world, "--no-build", "--pull", "always")
    up(world, "--no-build", "worker")
    registry["web:1"] = SECOND
    assert "web:1 Skipped" not in pull(world)
    up(world, "--no-build")
    assert images(world) == {f"web:1@{SECOND}"}


def test_pull_updates_an_image_that_only_an_inactive_profile_builds(
    world: World, registry: dict[str, str]
) -> None:
    write_with_inactive_builder(world)
    up(world)
    assert images(world) == {f"web:1@{FIRST}"}
    registry["web:1"] = SECOND
    assert "is up to date" in up(world)
    pull(world)
    up(world, "--no-build")
    assert images(world) == {f"web:1@{SECOND}"}


def test_pull_skips_an_inactive_profiles_build_that_is_in_no_registry(
    world: World, registry: dict[str, str]
) -> None:
    registry.clear()
    write_with_inactive_builder(world)
    assert "web:1 Skipped" in pull(world)
    up(world)
    assert "web:1 Skipped" in pull(world)


@pytest.mark.parametrize("policy", ["build", "never", "missing"])
def test_all_services_of_a_built_image_follow_a_pull(world: World, registry: dict[str, str], policy: str) -> None:
    write(world, pull_policy=policy)
    up(world, "--no-build", "--pull", "always")
    registry["web:1"] = SECOND
    assert "web:1 Skipped" not in pull(world)
    up(world, "--no-build")
    assert images(world) == {f"web:1@{SECOND}"}


def test_a_new_service_does_not_make_pull_report_its_image_as_skipped(
    world: World, registry: dict[str, str]
) -> None:
    world.write_project({"web": {"build": ".", "image": "web:1"}}, {})
    up(world, "--no-build", "--pull", "always")
    registry["web:1"] = SECOND
    write(world)
    assert "web:1 Skipped" not in pull(world)
    up(world, "--no-build")
    assert images(world) == {f"web:1@{SECOND}"}


def test_pull_skips_an_image_while_one_of_its_services_runs_the_build(
    world: World, registry: dict[str, str]
) -> None:
    write(world)
    up(world, "--no-build", "--pull", "always")
    up(world, "web")
    registry["web:1"] = SECOND
    assert "Pulled" not in pull(world)
    up(world, "--no-build", "--pull", "always")
    assert images(world) == {f"web:1@{SECOND}"}


def test_pull_skips_a_digest_from_before_the_project_built_the_image(
    world: World, registry: dict[str, str]
) -> None:
    world.write_project({"web": {"image": "web:1"}, "worker": {"image": "web:1"}}, {})
    up(world)
    write(world)
    registry.clear()
    assert "web:1 Skipped" in pull(world)
