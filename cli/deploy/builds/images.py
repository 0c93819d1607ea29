"""Builds a project's images whose sources (context, Dockerfile and build options) have changed.

A second tag, ``NAME:TAG-source-DIGEST``, records what an image was built from. A label would be part of the image:
any change in the context would then restart the service, even one of a file that is not copied.
"""

import sys
from collections.abc import Mapping
from typing import Any

from pyswarm.cli.api.client import Client
from pyswarm.cli.composefile.cluster.builds import Build, builds_of
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.deploy.builds import buildx, classic
from pyswarm.cli.deploy.builds.sources import BuildSource, read_sources
from pyswarm.cli.shared.errors import CliError, DaemonError
from pyswarm.cli.tasks.progress.images import push_progress
from pyswarm.common.ids import new_id

_DIGEST_CHARS = 16
#: How much of an image's tag goes into its source tag. That leaves room for the digest in the 128 characters of a
#: tag.
_MAX_TAG_CHARS = 100


def outdated(client: Client, project: Project) -> list[Build]:
    """Returns the project's builds that have to run: the service has ``pull_policy: build``, or the image is
    missing or was built from other sources and cannot be fetched from another host.
    """
    lacking = _outdated(client, project, read_sources(project, builds_of(project)))
    return [source.build for source, key in lacking if not key]


def build_images(client: Client, project: Project, force: bool = False, quiet: bool = False) -> list[str]:
    """Builds the project's images that are missing, were built from other sources, or have ``pull_policy: build``.
    If a service runs an image that another host has built from the same sources, that image is fetched instead,
    unless it has that policy or does not arrive. With ``force``, all images are built, and none is fetched.

    Returns the names of the images that were built or fetched. Raises CliError.
    """
    sources = read_sources(project, builds_of(project))
    if force:
        return run_builds(client, project, sources, quiet=quiet)
    lacking = _outdated(client, project, sources)
    fetched = [source.build.image for source, key in lacking if key and _fetch(client, source, key, quiet=quiet)]
    unbuilt = [source for source, _ in lacking if source.build.image not in fetched]
    return fetched + run_builds(client, project, unbuilt, quiet=quiet)


def run_builds(client: Client, project: Project, sources: list[BuildSource], *, quiet: bool) -> list[str]:
    """Builds an image from each of the ``sources`` on the manager's engine, with buildx if it is usable and else
    with the classic builder. Returns the names of the images. Raises CliError.
    """
    if not sources:
        return []
    tags = _local_images(client)
    info = client.get("/info")
    if not info["Swarm"].get("ControlAvailable"):
        raise CliError(f"{client.host} is not a swarm manager: images are built on a manager, which spreads them")
    has_buildx = buildx.is_usable()
    if not has_buildx:
        for source in sources:
            classic.check(project, source)
    client.host.announce()
    for source in sources:
        image = source.build.image
        if not quiet:
            print(f"Building {image} for service {source.build.service}", file=sys.stderr, flush=True)
        _remove_source_tags(client, image, tags)
        try:
            if has_buildx:
                buildx.build(client.host, source, quiet=quiet)
            else:
                classic.build(client, source, quiet=quiet)
        except CliError as exc:
            if remedy := old_engine_remedy(source, info.get("ServerVersion", ""), has_buildx=has_buildx):
                raise CliError(f"{exc}; {remedy}") from exc
            raise
        _add_source_tag(client, source)
    return [source.build.image for source in sources]


def old_engine_remedy(source: BuildSource, engine_version: str, *, has_buildx: bool) -> str:
    """Returns the advice for a Dockerfile whose syntax the engine is too old for; empty if the engine is recent
    enough.

    The result is also empty if buildx is used and the Dockerfile has a ``# syntax`` line. BuildKit downloads the
    frontend that such a line names, and the classic builder ignores the line.
    """
    feature = source.dockerfile.too_recent_for(engine_version)
    if feature is None or (has_buildx and source.dockerfile.names_frontend):
        return ""
    steps = []
    if not source.dockerfile.names_frontend:
        steps.append("make '# syntax=docker/dockerfile:1' its first line")
    if not has_buildx:
        steps.append("build with docker's buildx plugin")
    return (
        f"the host's Docker Engine {engine_version} is too old for {feature.name} in line {feature.line} of the "
        f"Dockerfile: {' and '.join(steps)}, or upgrade the engine"
    )


def _fetch(client: Client, source: BuildSource, key: str, *, quiet: bool) -> bool:
    """Copies an image from the swarm to this manager, and tags it as if it had been built here from ``source``.
    Returns False if the image does not arrive.

    ``key`` identifies the exact build of the image on all hosts. Services run that build, and building the image
    again would replace their tasks.
    """
    image = source.build.image
    if not quiet:
        print(f"Fetching {image} from the swarm, as its sources are unchanged", file=sys.stderr, flush=True)
    _remove_source_tags(client, image, _local_images(client))
    query = {"name": image, "key": key, "push": new_id(), "node": client.get("/info")["Swarm"]["NodeID"]}
    *_, pushed = push_progress(client, **query)
    state = pushed["Nodes"][0]["State"]
    if state == "there":
        _add_source_tag(client, source)
    return bool(state == "there")


def _remove_source_tags(client: Client, image: str, local: Mapping[str, Any]) -> None:
    """Removes the tags that record from which sources the manager's ``image`` was built. ``local`` are the
    manager's images by tag.

    Call it before a new build takes the image's name. Afterwards, removing the last tag would delete the build
    that a rollback needs.
    """
    for tag in local.get(image, {}).get("RepoTags", ()):
        if tag.startswith(_tag_prefix(image)):
            client.delete(f"/images/{tag}")


def _add_source_tag(client: Client, source: BuildSource) -> None:
    repository, _, tag = source_tag(source).rpartition(":")
    client.post(f"/images/{source.build.image}/tag", repo=repository, tag=tag)


def source_tag(source: BuildSource) -> str:
    """Returns the additional tag ``NAME:TAG-source-DIGEST``, which marks an image as built from this context,
    Dockerfile and options. ``DIGEST`` is the start of their hash.
    """
    return _tag_prefix(source.build.image) + source.digest[:_DIGEST_CHARS]


def _tag_prefix(image: str) -> str:
    repository, _, tag = image.rpartition(":")
    return f"{repository}:{tag[:_MAX_TAG_CHARS]}-source-"


def _outdated(client: Client, project: Project, sources: list[BuildSource]) -> list[tuple[BuildSource, str]]:
    """Returns those of the ``sources`` (builds with their input) whose images must be built or fetched.

    Each source comes with a text. If a service runs an image that another host has built from this source, the
    text is the key that identifies that image on all hosts, so that it can be fetched. The text is empty if the
    image must be built.
    """

    def is_forced(source: BuildSource) -> bool:
        return bool(project.model["services"].get(source.build.service, {}).get("pull_policy") == "build")

    local = _local_images(client) if sources else {}
    unknown = [s for s in sources if source_tag(s) not in local.get(s.build.image, {}).get("RepoTags", ())]
    # Only now are all nodes asked: the image may have been built on another manager.
    everywhere = client.get("/pyswarm/images")["Images"] if unknown else []
    keys = {tag: image["Pyswarm"]["Key"] for image in everywhere for tag in image["Pyswarm"].get("SourceTags", ())}
    lacking = []
    for source in sources:
        if is_forced(source):
            lacking.append((source, ""))
        elif source in unknown and not _built_elsewhere(source, local, everywhere):
            lacking.append((source, keys.get(source_tag(source), "")))
    return lacking


def _built_elsewhere(source: BuildSource, local: Mapping[str, Any], everywhere: list[Any]) -> bool:
    """Returns whether the image that the swarm would run under the build's image name was built, on any node, from
    the input in ``source``. The swarm takes this manager's image of that name, or else the newest on any node.

    ``local`` are the manager's images by tag, and ``everywhere`` are the images of all nodes.
    """
    image = source.build.image
    tagged = [found for found in everywhere if image in found["RepoTags"]]
    current = {found["Pyswarm"]["Key"] for found in tagged if source_tag(source) in found["RepoTags"]}
    if image in local:
        tagged = [found for found in tagged if found["Id"] == local[image]["Id"]]
    return bool(tagged) and max(tagged, key=lambda found: found["Created"])["Pyswarm"]["Key"] in current


def _local_images(client: Client) -> dict[str, Any]:
    """Returns the images of the manager's engine, by each of their tags. Raises CliError if the user has a role
    other than admin.
    """
    try:
        images = client.get("/images/json")
    except DaemonError as exc:
        if exc.status != 403:
            raise
        raise CliError(
            "building images needs the role admin: have an admin run 'pyswarm compose build', and use --no-build"
        ) from exc
    return {tag: image for image in images for tag in image.get("RepoTags") or ()}
