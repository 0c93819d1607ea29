"""Keeps each service of a project that is taken over from Docker Compose on the image that its old container runs,
whatever the image's name means by now. If that image was deleted, the service keeps the image that has the name at
the time of the move-in.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any, NamedTuple

from pyswarm.cli.api.client import Client
from pyswarm.cli.composefile.cluster.translate import Translation
from pyswarm.cli.deploy.move_in.hosts import NodeEngine
from pyswarm.cli.deploy.storage.data_guard.image_paths import pull
from pyswarm.cli.shared.errors import DaemonError
from pyswarm.cli.shared.output import note, warn
from pyswarm.cli.specs.digests import ImageResolver
from pyswarm.cli.tasks.progress.images import push_progress
from pyswarm.common.docker.image import repository_of, with_tag
from pyswarm.common.docker.labels import IMAGE_LABEL
from pyswarm.common.text import escaped

if TYPE_CHECKING:
    from pyswarm.cli.api.types.specs import ServiceSpec

#: How much of the old tag a new tag keeps. It leaves room for the image's ID in the 128 characters of a tag.
_MAX_TAG_CHARS = 100


class Pin(NamedTuple):
    """The image that a service keeps when the swarm takes it over from Docker Compose: its ID on the old
    container's host, and the ``name`` under which the service runs it.

    ``is_new`` says that the name is a tag that must still be created.
    """

    image_id: str
    name: str
    is_new: bool = False


def choose_pin(
    registries: ImageResolver, name: str, image: Mapping[str, Any], node_id: str, all_images: list[Any]
) -> Pin:
    """Returns a ``Pin`` with the image name under which a service runs exactly the image of its old container of
    Docker Compose.

    The first choice is a name with a digest: ``name`` (the name in the Compose files) if it has the image's
    digest, or else a digest that the image's registry still serves. The second is ``name``, if the image is from
    no registry and the name means this image on every host that has it. The last is a new tag. ``image`` is as its
    engine inspects it, and ``all_images`` are the images of all hosts.
    """
    name = with_tag(name)
    digests = image.get("RepoDigests") or ()
    if "@" in name and any(digest.endswith(name[name.index("@") :]) for digest in digests):
        return Pin(image["Id"], name)
    name = with_tag(name.partition("@")[0])
    for digest in digests:
        pinned = f"{name}@{digest.partition('@')[2]}"
        if repository_of(digest) == repository_of(name) and registries.has(pinned):
            return Pin(image["Id"], pinned)
    named = [listed for listed in all_images if name in map(with_tag, listed["RepoTags"])]
    is_own = any((listed["Pyswarm"]["NodeID"], listed["Id"]) == (node_id, image["Id"]) for listed in named)
    # Hosts would pull a name that a registry knows, and that may be a newer image.
    if is_own and not digests and len({listed["Pyswarm"]["Key"] for listed in named}) == 1:
        return Pin(image["Id"], name)
    repository, _, tag = name.rpartition(":")
    short_id = image["Id"].partition(":")[2][:12]
    return Pin(image["Id"], f"{repository}:{tag[:_MAX_TAG_CHARS]}-moved-in-{short_id}", is_new=True)


def with_pins(translation: Translation, pins: Mapping[str, Pin]) -> Translation:
    """Returns the ``translation`` (a project's swarm specs) with the image of each service in ``pins`` replaced by
    the image that its old container of Docker Compose runs.

    ``pins`` are by the services' names in the swarm. ``planning/images.py`` says how long a service keeps its pin.
    """

    def pinned(spec: ServiceSpec) -> ServiceSpec:
        if (pin := pins.get(spec["Name"])) is None:
            return spec
        template = spec["TaskTemplate"]
        return {
            **spec,
            "Labels": {**spec["Labels"], **({IMAGE_LABEL: pin.name} if pin.is_new else {})},
            "TaskTemplate": {**template, "ContainerSpec": {**template["ContainerSpec"], "Image": pin.name}},
        }

    policies = {name: "changed" if "@" in pin.name else "never" for name, pin in pins.items()}
    return translation._replace(
        stack=translation.stack._replace(services=[pinned(spec) for spec in translation.stack.services]),
        resolve_image={**translation.resolve_image, **policies},
        pinned_services=frozenset(pins),
    )


def name_images(engine: NodeEngine, pins: Mapping[str, Pin]) -> None:
    """Creates the new tags in ``pins`` on the engine that has Docker Compose's containers. Such a tag lets a
    service run exactly the image of its old container.
    """
    for pin in {pin for pin in pins.values() if pin.is_new}:
        repository, _, tag = pin.name.rpartition(":")
        engine.post(f"/images/{pin.image_id}/tag", repo=repository, tag=tag)


def spread_image(client: Client, name: str) -> None:
    """Has the hosts that are ready pull or receive the image now, so that no task waits for it while the project
    is down.

    A host on which that fails gets the image when it has a task.
    """
    note(f"Bringing {name.partition('@')[0]} to all hosts")
    if "@" in name:
        for node in client.listed("nodes"):
            if node["Status"]["State"] == "ready":
                pull(client, name, "", NodeEngine(client, node["ID"]).prefix)
        return
    with suppress(DaemonError):
        *_, pushed = push_progress(client, name=name)
        failed = (arrival for arrival in pushed["Nodes"] if arrival["State"] == "failed")
        warn(
            None,
            [escaped(f"{arrival['Hostname']} has no copy of {name}: {arrival['Error']}") for arrival in failed],
        )
