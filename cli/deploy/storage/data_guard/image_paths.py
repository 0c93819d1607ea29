"""Reads from an engine where an image keeps its data."""

import json
from collections.abc import Iterable
from contextlib import closing
from http import HTTPStatus
from typing import Any, NamedTuple

from pyswarm.cli.api.client import Client
from pyswarm.cli.shared.errors import DaemonError, NoAnswer
from pyswarm.cli.shared.output import note
from pyswarm.common.docker.image_volumes import clean_path

_CONTAINER_LIMIT_S = 5.0


class ImagePaths(NamedTuple):
    """The paths at which an image keeps its data: those of its ``VOLUME`` lines, and the value of its
    ``PGDATA``.
    """

    volumes: frozenset[str]
    pgdata: str = ""


def pgdata_in(env: Iterable[str] | None) -> str:
    """Returns the value of ``PGDATA`` in a list of ``NAME=VALUE`` texts, or an empty text if it is not set."""
    return next((variable.partition("=")[2] for variable in env or () if variable.startswith("PGDATA=")), "")


def image_paths(client: Client, image: str, auth: str, *, may_pull: bool) -> ImagePaths | None:
    """Returns the paths at which an image keeps its data, or None if the image cannot be read.

    Docker's API describes only images that the engine has. So with ``may_pull``, a missing image is pulled if its
    name has a digest, which shows that a registry has it.
    """
    try:
        return _paths(client.get(f"/images/{image}/json").get("Config"))
    except DaemonError as exc:
        if exc.status == HTTPStatus.NOT_FOUND and may_pull and "@" in image:
            note(f"Pulling {image.partition('@')[0]} to see where it keeps its data")
            return image_paths(client, image, auth, may_pull=False) if pull(client, image, auth) else None
        return None


def container_paths(client: Client, container_id: str) -> ImagePaths | None:
    """Returns the paths at which a container keeps its data, from the container's own configuration.

    This works even if the manager lacks the image, or if a later build has taken the image's name. Returns None if
    the container cannot be inspected, for example because its host does not answer or the user is no admin.
    """
    with closing(client.another(_CONTAINER_LIMIT_S)) as own_client:
        try:
            config = own_client.get(f"/containers/{container_id}/json")["Config"]
        except (DaemonError, NoAnswer):
            return None
    return _paths(config) if "Env" in config else None


def _paths(config: Any) -> ImagePaths | None:
    """Returns the ``VOLUME`` paths and ``PGDATA`` in the ``Config`` of an image or a container, or None if there
    is no ``Config``.
    """
    if config is None:
        return None
    return ImagePaths(frozenset(map(clean_path, config.get("Volumes") or ())), pgdata_in(config.get("Env")))


def pull(client: Client, image: str, auth: str, engine: str = "") -> bool:
    """Has an engine pull an image, and returns whether that has succeeded.

    ``engine`` is the prefix of the API's routes that leads to a node's engine. If it is empty, the manager's
    engine pulls.
    """
    headers = {"X-Registry-Auth": auth} if auth else {}
    with closing(Client(client.host)) as own_client:
        try:
            reply = own_client.upload_and_stream(
                f"{engine}/images/create", [("fromImage", image)], headers, lambda _send: None
            )
        except DaemonError:
            return False
        while line := own_client.received(reply.read_line):
            if line.strip() and "error" in json.loads(line):
                return False
    return True
