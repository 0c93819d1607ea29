"""Reads from the manager's engine where an image keeps its data."""

import json
from collections.abc import Iterable
from contextlib import closing
from typing import NamedTuple

from pyswarm.cli.api.client import Client
from pyswarm.cli.shared.errors import DaemonError
from pyswarm.cli.shared.output import note
from pyswarm.common.docker.image_volumes import clean_path


class ImagePaths(NamedTuple):
    """Its ``VOLUME`` lines, and its variable ``PGDATA``."""

    volumes: frozenset[str]
    pgdata: str = ""


def pgdata_in(env: Iterable[str] | None) -> str:
    """The value of ``PGDATA``; empty if it is not set."""
    return next((each.partition("=")[2] for each in env or () if each.startswith("PGDATA=")), "")


def image_paths(client: Client, image: str, auth: str) -> ImagePaths | None:
    """None if the image cannot be read. Docker's API tells this only of an image that the engine has, so one that
    a registry has given its digest is pulled."""
    found = _inspect(client, image)
    if found is None and "@" in image and _pull(client, image, auth):
        return _inspect(client, image)
    return found


def _inspect(client: Client, image: str) -> ImagePaths | None:
    try:
        config = client.get(f"/images/{image}/json").get("Config")
    except DaemonError:
        return None
    if config is None:
        return None
    return ImagePaths(frozenset(map(clean_path, config.get("Volumes") or ())), pgdata_in(config.get("Env")))


def _pull(client: Client, image: str, auth: str) -> bool:
    note(f"Pulling {image.partition('@')[0]} to see where it keeps its data")
    headers = {"X-Registry-Auth": auth} if auth else {}
    with closing(Client(client.host)) as own:
        try:
            reply = own.upload_and_stream("/images/create", [("fromImage", image)], headers, lambda _send: None)
        except DaemonError:
            return False
        while line := own.received(reply.read_line):
            if line.strip() and "error" in json.loads(line):
                return False
    return True
