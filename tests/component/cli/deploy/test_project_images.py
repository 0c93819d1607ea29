"""On a simulated swarm: a project has one image for each tag, which only a pull changes."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from support.simulated.world import World, simulated_swarm

from pyswarm.cli.api.client import Client
from pyswarm.cli.commands.compose import selection
from pyswarm.cli.composefile.cluster.differences import DIFFERENCES
from pyswarm.cli.deploy.move_in.plan.images import Pin, with_pins
from pyswarm.cli.shared.errors import DaemonError, NoAnswer

TAG = "app:latest"
MOVED_IN = f"{TAG}-moved-in-0123456789ab"
SERVICE = {"image": "app"}
HOST_IMAGE_ID = f"sha256:{'a' * 64}"
DENIED = DaemonError(403, "errors:\ndenied: requested access to the resource is denied\nunauthorized: log in\n")


def release(number: int) -> str:
    return f"{TAG}@sha256:{str(number) * 64}"


class Project:
    """The project ``app``, and the ``releases`` in its registry, of which the last has the tag."""

    def __init__(self, world: World) -> None:
        self.world, self.releases = world, [1]
        #: The hosts' images: for each tag, the number of its build.
        self.host_images = {MOVED_IN: 1}
        #: The digests that the hosts list for their images.
        self.host_digests: list[str] = []
        #: How long the registry takes to answer.
        self.delay_s = 0
        #: The error with which the engine answers each lookup, if any.
        self.lookup_error: Exception | None = None
        #: The architectures of the releases that are not for amd64 alone.
        self.architectures: dict[str, list[str]] = {}

    def write(self, **services: dict[str, Any]) -> None:
        self.world.write_project(services, {})

    def type(self, *commands: str) -> str:
        for command in commands:
            outcome = self.world.pyswarm(*command.split())
            assert outcome.is_ok, outcome.output
            self.world.wait(30)
        return outcome.output

    def images(self) -> dict[str, str]:
        """Returns the image of each service. The job of ``run`` is called ``run``."""
        specs = (service.spec for service in self.world.store.view.services.values())
        return {"run" if "-run-" in spec.name else spec.name.removeprefix("app_"): spec.image for spec in specs}

    def configs(self) -> list[str]:
        return [config.spec.name for config in self.world.store.view.configs.values()]

    def move_in(self, **images: str) -> None:
        """Deploys the services with the images that a move would have found in their old containers."""
        selection_of = selection.selection_of
        pins = {f"app_{key}": Pin("", image, is_new=image == MOVED_IN) for key, image in images.items()}

        def pinned(*args: Any) -> selection.Selection:
            selected = selection_of(*args)
            return selected._replace(translation=with_pins(selected.translation, pins))

        with mock.patch.object(selection, "selection_of", pinned):
            self.type("compose up -d")


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Project]:
    request = Client.request

    def with_registry(client: Client, method: str, path: str, *args: Any, **kwargs: Any) -> Any:
        if path == "/pyswarm/images":
            images = [
                {
                    "Id": HOST_IMAGE_ID,
                    "RepoTags": [tag],
                    "RepoDigests": made.host_digests,
                    "Created": build,
                    "Pyswarm": {"Key": str(build)},
                }
                for tag, build in made.host_images.items()
            ]
            return {"Images": images, "Warnings": []}
        if not path.startswith("/distribution/"):
            return request(client, method, path, *args, **kwargs)
        if made.delay_s > client._timeout_s:
            raise NoAnswer
        if made.lookup_error is not None:
            raise made.lookup_error
        for image in map(release, reversed(made.releases)):
            if path.split("/")[2] in (TAG, image):
                architectures = made.architectures.get(image, ["amd64"])
                platforms = [{"architecture": architecture, "os": "linux"} for architecture in architectures]
                return {"Descriptor": {"digest": image.partition("@")[2]}, "Platforms": platforms}
        raise DaemonError(404, "manifest unknown")

    monkeypatch.setattr(Client, "request", with_registry)
    monkeypatch.setattr("pyswarm.cli.deploy.builds.images.build_images", lambda *_args, **_options: [])
    with simulated_swarm(tmp_path, 1, mock.Mock()) as world:
        made = Project(world)
        made.write(web=SERVICE, worker=SERVICE)
        yield made


def test_run_a_new_service_and_a_changed_service_get_the_image_that_runs(project: Project) -> None:
    project.type("compose up -d")
    project.releases.append(2)
    project.write(web={"image": "docker.io/library/app:latest", "command": "x"}, worker=SERVICE, new=SERVICE)
    project.type("compose up -d", "compose run -d web")
    assert project.images() == dict.fromkeys(("web", "worker", "new", "run"), release(1))
    placements = {service.spec.task_template.placement for service in project.world.store.view.services.values()}
    assert len(placements) == 1, "all have the image's platforms"
    assert not project.configs()


@pytest.mark.parametrize("pull", ["pull web", "up -d --pull always web", "up -d --pull always --no-recreate"])
def test_a_pull_for_one_service_reaches_the_others_at_their_next_up(project: Project, pull: str) -> None:
    project.type("compose up -d")
    project.releases.append(2)
    project.type(f"compose {pull}")
    project.releases.append(3)
    project.type("compose run -d worker")
    assert (project.images()["worker"], project.images()["run"]) == (release(1), release(2))
    project.type("compose up -d")
    assert set(project.images().values()) == {release(2)}


def test_all_services_follow_the_pull_policy_of_one(project: Project) -> None:
    project.write(web={**SERVICE, "pull_policy": "never"}, worker={**SERVICE, "pull_policy": "always"})
    project.type("compose up -d")
    project.releases.append(2)
    assert project.type("compose diff").count("~ service") == 2
    assert not any(service.pulled_image for service in project.world.store.view.services.values())
    project.type("compose up -d")
    assert project.images() == {"web": release(2), "worker": release(2)}


def test_services_that_differ_already_keep_their_images_until_the_tag_moves(project: Project) -> None:
    project.write(web=SERVICE, worker={**SERVICE, "pull_policy": "always"})
    project.type("compose up -d")
    project.releases.append(2)
    project.type(f"service update -d --image {release(2)} app_worker")
    assert "is up to date" in project.type("compose up -d")
    project.type("compose run -d web")
    assert project.images() == {"web": release(1), "worker": release(2), "run": release(1)}


def test_the_image_of_a_run_stays_for_later_commands(project: Project) -> None:
    project.type("compose run -d web")
    project.releases.append(2)
    project.type("compose up -d")
    assert set(project.images().values()) == {release(1)}
    assert not project.configs()


@pytest.mark.parametrize("removal", ["down", "down web worker", "rm -fs"])
def test_the_image_outlasts_the_services(project: Project, removal: str) -> None:
    project.type("compose up -d")
    project.releases.append(2)
    project.type(f"compose {removal}", "compose down", "compose up -d")
    assert project.images() == {"web": release(1), "worker": release(1)}
    assert not project.configs()


@pytest.mark.parametrize("commands", [("pull", "down"), ("down", "pull")])
def test_a_pull_counts_before_and_after_down(project: Project, commands: tuple[str, str]) -> None:
    project.type("compose up -d")
    project.releases.append(2)
    project.type(*(f"compose {command}" for command in commands))
    project.releases.append(3)
    project.type("compose up -d")
    assert project.images() == {"web": release(2), "worker": release(2)}


def test_up_after_down_with_volumes_starts_the_same_images(project: Project) -> None:
    project.type("compose up -d")
    project.releases.append(2)
    project.type("compose down -v", "compose up -d")
    assert project.images() == {"web": release(1), "worker": release(1)}


def test_stack_rm_removes_the_record(project: Project) -> None:
    project.type("compose up -d", "compose down -v")
    assert project.configs()
    project.type("stack rm app")
    assert not project.configs()


def test_a_recorded_image_that_the_registry_has_deleted_is_replaced_with_a_notice(project: Project) -> None:
    project.type("compose pull")
    project.releases[:] = [2]
    assert DIFFERENCES["forgotten-image"].notice() in project.type("compose up -d")
    assert set(project.images().values()) == {release(2)}


def test_a_recorded_image_stays_while_the_registry_is_down(project: Project) -> None:
    project.type("compose pull")
    project.releases.clear()
    project.type("compose up -d")
    assert set(project.images().values()) == {release(1)}


@pytest.mark.parametrize("pin", [release(1), MOVED_IN])
@pytest.mark.parametrize("pull", ["pull", "up -d --pull always"])
def test_the_image_of_a_move_stays_until_a_pull(project: Project, pin: str, pull: str) -> None:
    project.releases.append(2)
    project.type("compose pull")
    project.move_in(web=pin)
    assert "is up to date" in project.type("compose up -d")
    project.type("compose run -d web")
    assert project.images() == {"web": pin, "worker": pin, "run": pin}
    project.type(f"compose {pull}", "compose up -d")
    assert project.images() == {"web": release(2), "worker": release(2), "run": pin}
    assert not project.configs()


@pytest.mark.parametrize("worker_image", [TAG, MOVED_IN])
def test_a_move_keeps_a_loaded_image_whatever_ran_before(project: Project, worker_image: str) -> None:
    project.type("compose up -d", "compose down -v")
    project.move_in(web=TAG, worker=worker_image)
    assert project.images() == {"web": TAG, "worker": worker_image}
    assert not project.configs()


def test_a_move_leaves_each_service_on_its_own_image(project: Project) -> None:
    project.releases.append(2)
    project.move_in(web=release(2), worker=release(1))
    assert "is up to date" in project.type("compose up -d")


@pytest.mark.parametrize(("build", "image"), [(0, MOVED_IN), (1, MOVED_IN), (2, TAG)])
def test_a_moved_image_from_no_registry_gives_way_only_to_a_newer_build(
    project: Project, build: int, image: str
) -> None:
    project.releases.clear()
    project.move_in(web=MOVED_IN, worker=MOVED_IN)
    project.host_images[TAG] = build
    project.type("compose up -d")
    assert set(project.images().values()) == {image}


def test_a_moved_image_stays_while_the_registry_is_down(project: Project) -> None:
    project.move_in(web=MOVED_IN, worker=MOVED_IN)
    project.releases.clear()
    for pull in ("policy", "always", "never"):
        assert "is up to date" in project.type(f"compose up -d --pull {pull}")


def test_a_moved_image_outlasts_down_until_a_pull(project: Project) -> None:
    project.releases.append(2)
    project.move_in(web=MOVED_IN, worker=MOVED_IN)
    project.type("compose down", "compose up -d")
    assert set(project.images().values()) == {MOVED_IN}
    assert not project.configs()
    project.type("compose pull", "compose down", "compose up -d")
    assert set(project.images().values()) == {release(2)}


def test_a_moved_image_that_the_hosts_have_deleted_is_replaced_with_a_notice(project: Project) -> None:
    project.move_in(web=MOVED_IN, worker=MOVED_IN)
    project.type("compose down")
    project.host_images.clear()
    assert DIFFERENCES["forgotten-image"].notice() in project.type("compose up -d")
    assert set(project.images().values()) == {release(1)}


def roll_back_worker(project: Project) -> None:
    """Leaves ``web`` on release 2, and ``worker`` on release 1."""
    project.type("compose up -d")
    project.releases.append(2)
    project.type("compose up -d --pull always", "service rollback -d app_worker")


@pytest.mark.parametrize("removal", ["down", "down web"])
def test_services_that_differ_get_their_own_images_after_down(project: Project, removal: str) -> None:
    roll_back_worker(project)
    project.type(f"compose {removal}", "compose up -d worker", "compose up -d")
    assert project.images() == {"web": release(2), "worker": release(1)}
    assert not project.configs()


def test_the_pull_option_reaches_a_service_that_was_rolled_back(project: Project) -> None:
    roll_back_worker(project)
    project.type("compose up -d --pull always web", "compose up -d")
    assert project.images() == {"web": release(2), "worker": release(2)}


def test_a_failed_pull_passes_no_image_on(project: Project) -> None:
    roll_back_worker(project)
    project.releases.clear()
    project.write(web=SERVICE, worker=SERVICE | {"pull_policy": "daily"})
    project.type("compose up -d worker", "compose up -d")
    assert project.images() == {"web": release(2), "worker": release(1)}


def test_the_registrys_image_of_a_built_service_outlasts_down(project: Project) -> None:
    project.write(web={**SERVICE, "build": "."})
    project.type("compose up -d --no-build --pull always")
    project.releases.append(2)
    project.type("compose down", "compose up -d --no-build")
    assert project.images() == {"web": release(1)}
    project.type("compose down", "compose up -d", "compose down", "compose up -d --no-build")
    assert project.images() == {"web": TAG}


def test_run_does_not_build_while_the_service_runs_the_registrys_image(project: Project) -> None:
    project.write(web={**SERVICE, "build": "."})
    project.type("compose up -d --no-build --pull always")
    project.releases.append(2)
    project.type("compose run -d web")
    assert project.images() == {"web": release(1), "run": release(1)}


def require_failed_pull(project: Project, reason: str, command: str = "compose up -d --pull always") -> None:
    before = list(project.world.store.view.services.values())
    outcome = project.world.pyswarm(*command.split())
    assert not outcome.is_ok
    assert "nothing was deployed" in outcome.output
    assert reason in outcome.output
    assert list(project.world.store.view.services.values()) == before


def test_pull_always_fails_before_any_change_if_it_cannot_pull(project: Project) -> None:
    project.type("compose up -d")
    project.write(web=SERVICE | {"command": "x"}, worker=SERVICE)
    project.releases.clear()
    require_failed_pull(project, "manifest unknown. Check that the registry")
    project.lookup_error = NoAnswer()
    require_failed_pull(project, "no answer within 30 s")
    project.lookup_error = DaemonError(429, "toomanyrequests: wait")
    require_failed_pull(project, "toomanyrequests: wait. Try again")
    project.lookup_error = DENIED
    project.write(web={"image": "app:2"})
    require_failed_pull(project, "cannot pull app:2 for app_web")
    project.write(web=SERVICE, worker=SERVICE)
    project.type("compose down")
    require_failed_pull(project, "requested access to the resource is denied")
    project.type("compose up -d --pull missing")


def test_pull_always_waits_for_a_slow_registry(project: Project) -> None:
    project.type("compose up -d")
    project.releases.append(2)
    project.delay_s = 20
    project.type("compose up -d --pull always")
    assert set(project.images().values()) == {release(2)}


def test_the_pull_policy_always_fails_too_and_an_interval_warns(project: Project) -> None:
    project.type("compose up -d")
    project.releases.clear()
    project.write(web=SERVICE | {"pull_policy": "always"}, worker=SERVICE)
    require_failed_pull(project, "pull_policy to missing", "compose up -d")
    require_failed_pull(project, "pull_policy to missing", "compose run -d web")
    project.type("compose up -d --pull missing")
    project.write(web=SERVICE | {"pull_policy": "daily"}, worker=SERVICE)
    assert "(manifest unknown): the service stays" in project.type("compose up -d")


def test_pull_always_fails_for_a_registrys_image_that_no_service_has_a_digest_of(project: Project) -> None:
    project.releases.clear()
    require_failed_pull(project, "manifest unknown")
    project.host_images, project.host_digests = {TAG: 1}, [release(1).replace(TAG, "app")]
    require_failed_pull(project, "manifest unknown")
    project.host_images = {MOVED_IN: 1}
    project.move_in(web=MOVED_IN, worker=MOVED_IN)
    require_failed_pull(project, "manifest unknown")


@pytest.mark.parametrize("digests", [[], [f"local@{HOST_IMAGE_ID}"], [release(1).replace(TAG, "app")]])
def test_pull_always_deploys_an_image_that_is_in_no_registry(project: Project, digests: list[str]) -> None:
    # Docker Hub refuses a repository that it does not know. A digest needs no lookup.
    project.lookup_error = DENIED
    project.host_images, project.host_digests = {"local:latest": 1}, digests
    project.write(web={"image": "local"}, worker={"image": release(1)})
    project.type("compose up -d --pull always", "compose up -d --pull always")
    assert project.images() == {"web": "local:latest", "worker": release(1)}


@pytest.mark.parametrize("architectures", [["amd64", "arm64"], []])
def test_a_pulled_image_gets_its_own_platforms(project: Project, architectures: list[str]) -> None:
    project.type("compose up -d")
    project.releases.append(2)
    project.architectures[release(2)] = architectures
    project.type("compose pull", "compose up -d")
    for service in project.world.store.view.services.values():
        assert [found.architecture for found in service.spec.task_template.placement.platforms] == architectures
    assert "is up to date" in project.type("compose up -d --pull always")
