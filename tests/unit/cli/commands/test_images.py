"""How an image's tag becomes a digest, and what happens when the registry does not answer."""

from typing import Any

import pytest

from pyswarm.cli.api.client import Client
from pyswarm.cli.shared.errors import DaemonError, NoAnswer, NoDaemon
from pyswarm.cli.specs.digests import ImageResolver
from pyswarm.cli.tasks.table import short_image

KNOWN = {"Descriptor": {"digest": "sha256:new"}}


class Registries:
    """The daemon's answers about images, by name; ``asked``: the requested images and the credentials."""

    def __init__(self) -> None:
        self.answers: dict[str, Any] = {}
        self.asked: list[tuple[str, str]] = []

    def request(self, _method: str, path: str, *, registry_auth: str) -> Any:
        image = path.removeprefix("/distribution/").removesuffix("/json")
        self.asked.append((image, registry_auth))
        answer = self.answers.get(image, DaemonError(500, "no such manifest"))
        if isinstance(answer, Exception):
            raise answer
        return answer


@pytest.fixture
def registries(monkeypatch: pytest.MonkeyPatch) -> Registries:
    registries = Registries()
    monkeypatch.setattr(Client, "request", lambda _self, *args, **kwargs: registries.request(*args, **kwargs))
    return registries


def put(images: ImageResolver, present: str, image: str) -> tuple[str, list[str]]:
    """The image of a service that had the ``present`` one, and the warnings."""
    template = {"ContainerSpec": {"Image": present}}
    warnings = images.put(template, image, "auth", ask=True)
    return template["ContainerSpec"]["Image"], warnings


def test_an_image_keeps_its_tag_if_no_registry_gives_its_digest(registries: Registries) -> None:
    images = ImageResolver(Client("unix:///x"))
    image, (warning,) = put(images, "app:1", "app")
    assert image == "app:latest"
    assert warning.startswith("image app:latest could not be accessed on a registry to record\nits digest.")
    assert warning.endswith("\nReason: no such manifest")
    assert put(images, "app:1", "app@sha256:" + "0" * 64) == ("app@sha256:" + "0" * 64, [])
    assert registries.asked[0] == ("app:latest", "auth")


def test_an_image_keeps_its_known_digest_if_its_registry_does_not_answer(registries: Registries) -> None:
    images = ImageResolver(Client("unix:///x"))
    image, (warning,) = put(images, "app:latest@sha256:old", "app")
    assert image == "app:latest@sha256:old"
    assert warning.endswith("(no such manifest): the service stays with the version it has")
    assert put(images, "app:latest@sha256:old", "app:2")[0] == "app:2"


@pytest.mark.parametrize(
    ("image", "ask", "keeps_platforms"),
    [
        ("app", True, False),  # The answer names no platform.
        ("app:unknown", True, False),
        (f"app@sha256:{'0' * 64}", False, False),
        ("old", True, True),  # The lookup fails, and the service keeps its image.
    ],
)
def test_another_image_does_not_inherit_the_platforms(
    registries: Registries, image: str, ask: bool, keeps_platforms: bool
) -> None:
    registries.answers["app:latest"] = KNOWN
    placement = {"Constraints": ["node.role==worker"], "Platforms": [{"Architecture": "arm64", "OS": "linux"}]}
    template = {"ContainerSpec": {"Image": "old:latest@sha256:old"}, "Placement": placement}
    ImageResolver(Client("unix:///x")).put(template, image, "", ask=ask)
    assert set(template["Placement"]) == ({"Constraints", "Platforms"} if keeps_platforms else {"Constraints"})


def test_each_image_is_looked_up_once_and_a_silent_registry_is_not_asked_again(registries: Registries) -> None:
    registries.answers = {"app:latest": KNOWN, "reg:5000/a:latest": NoAnswer("too slow")}
    images = ImageResolver(Client("unix:///x"))
    names = ("app", "reg:5000/a", "reg:5000/b", "app:latest", "docker.io/library/app")
    assert [put(images, "", name)[0] for name in names] == [
        "app:latest@sha256:new", "reg:5000/a:latest", "reg:5000/b:latest", *["app:latest@sha256:new"] * 2,
    ]  # fmt: skip
    assert [image for image, _ in registries.asked] == ["app:latest", "reg:5000/a:latest"]


def test_a_missing_daemon_is_an_error_and_no_warning_about_an_image(registries: Registries) -> None:
    registries.answers["app:latest"] = NoDaemon("Is it running?")
    with pytest.raises(NoDaemon):
        put(ImageResolver(Client("unix:///x")), "", "app")


@pytest.mark.parametrize(
    ("image", "shown"),
    [
        ("reg:5000/app:1@sha256:0", "reg:5000/app:1"),
        ("reg:5000/app@sha256:0", "reg:5000/app@sha256:0"),
        ("reg:5000/app", "reg:5000/app"),
    ],
)
def test_tables_show_an_image_with_a_tag_without_its_digest(image: str, shown: str) -> None:
    assert short_image(image) == shown
