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
    """Its ``VOLUME`` lines, and its variable ``PGDATA``."""

    volumes: frozenset[str]
    pgdata: str = ""


def pgdata_in(env: Iterable[str] | None) -> str:
    """The value of ``PGDATA``; empty if it is not set."""
    return next((each.partition("=")[2] for each in env or () if each.startswith("PGDATA=")), "")


def image_paths(client: Client, image: str, auth: str, *, may_pull: bool) -> ImagePaths | None:
    """None if the image cannot be read. Docker's API tells this only of an image that the engine has, so one that
    a registry has given its digest is pulled."""
    try:
        return _paths(client.get(f"/images/{image}/json").get("Config"))
    except DaemonError as exc:
        if exc.status == HTTPStatus.NOT_FOUND and may_pull and "@" in image:
            note(f"Pulling {image.partition('@')[0]} to see where it keeps its data")
            return image_paths(client, image, auth, may_pull=False) if pull(client, image, auth) else None
        return None


def container_paths(client: Client, container_id: str) -> ImagePaths | None:
    """Those of a task's image, which the manager may lack, or know under another name since a build. None if its
    host does not answer, and for users who are no admins."""
    with closing(client.another(_CONTAINER_LIMIT_S)) as own:
        try:
            config = own.get(f"/containers/{container_id}/json")["Config"]
        except (DaemonError, NoAnswer):
            return None
    return _paths(config) if "Env" in config else None


def _paths(config: Any) -> ImagePaths | None:
    if config is None:
        return None
    return ImagePaths(frozenset(map(clean_path, config.get("Volumes") or ())), pgdata_in(config.get("Env")))


def pull(client: Client, image: str, auth: str, engine: str = "") -> bool:
    """Has the manager's engine pull an image, or the one below the path ``engine``. Returns whether it did."""
    headers = {"X-Registry-Auth": auth} if auth else {}
    with closing(Client(client.host)) as own:
        try:
            reply = own.upload_and_stream(
                f"{engine}/images/create", [("fromImage", image)], headers, lambda _send: None
            )
        except DaemonError:
            return False
        while line := own.received(reply.read_line):
            if line.strip() and "error" in json.loads(line):
                return False
    return True
