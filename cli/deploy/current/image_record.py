"""Stores the digests of a project's image tags that no service holds, for example between ``down`` and ``up``.

The record is a config with the stack's label, so whoever may deploy the project may change it. It exists only
while it has an entry. ``planning/images.py`` has the rules for its use.
"""

import base64
import re
from collections.abc import Callable
from http import HTTPStatus
from typing import Any

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.stack_objects import filters_of
from pyswarm.cli.composefile.cluster.mounts.paths import derived_name
from pyswarm.cli.shared.errors import DaemonError
from pyswarm.common.docker.labels import IMAGE_RECORD_LABEL, STACK_LABEL
from pyswarm.common.docker.object_names import MAX_FILE_NAME_CHARS

#: Each line of the record is a tag with its digest.
_LINE = re.compile(r"^([^@\s]+)@\w+:[0-9a-f]+$", re.MULTILINE)
_ATTEMPTS = 5


def load_images(client: Client, project: str) -> dict[str, str]:
    """Returns the project's recorded images, as ``NAME:TAG@DIGEST`` by ``NAME:TAG``."""
    return _decode(_find_config(client, project))


def change_images(client: Client, project: str, change: Callable[[dict[str, str]], dict[str, str]]) -> None:
    """Replaces the project's recorded images by what ``change`` returns for them. It starts again if another
    command changes the record meanwhile, as ``run`` and ``pull`` do not take the project's lock.
    """
    for attempt in range(1, _ATTEMPTS + 1):
        config = _find_config(client, project)
        try:
            _store(client, project, config, change(_decode(config)))
        except DaemonError as exc:
            is_conflict = exc.status in (HTTPStatus.CONFLICT, HTTPStatus.NOT_FOUND) or "out of sequence" in str(
                exc
            )
            if not is_conflict or attempt == _ATTEMPTS:
                raise
        else:
            return


def _store(client: Client, project: str, config: Any, images: dict[str, str]) -> None:
    """Creates, updates or deletes the record's ``config``, which is None if it does not exist."""
    if images == _decode(config):
        return
    data = base64.b64encode("".join(f"{image}\n" for image in sorted(images.values())).encode()).decode()
    if config is None:
        name = derived_name(project, "images", max_chars=MAX_FILE_NAME_CHARS, unique=IMAGE_RECORD_LABEL)
        labels = {STACK_LABEL: project, IMAGE_RECORD_LABEL: "true"}
        client.post("/configs/create", {"Name": name, "Labels": labels, "Data": data})
    elif images:
        version = str(config["Version"]["Index"])
        client.post(f"/configs/{config['ID']}/update", {**config["Spec"], "Data": data}, version=version, now="1")
    else:
        client.delete(f"/configs/{config['ID']}")


def _find_config(client: Client, project: str) -> Any:
    return next(iter(client.listed("configs", filters_of(project, {"label": [IMAGE_RECORD_LABEL]}))), None)


def _decode(config: Any) -> dict[str, str]:
    text = "" if config is None else base64.b64decode(config["Spec"]["Data"]).decode(errors="replace")
    return {line[1]: line[0] for line in _LINE.finditer(text)}
