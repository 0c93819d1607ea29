"""Stores the images of a project's tags that no service holds, for example between ``down`` and ``up``.

The record is a config with the stack's label, so whoever may deploy the project may change it. It exists only
while it has an entry. ``planning/images.py`` has the rules for its use.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Callable
from http import HTTPStatus
from typing import TYPE_CHECKING, NamedTuple

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.stack_objects import filters_of
from pyswarm.cli.shared.errors import DaemonError
from pyswarm.common.docker.image import without_moved_in_suffix
from pyswarm.common.docker.labels import IMAGE_RECORD_LABEL, STACK_LABEL
from pyswarm.common.docker.object_names import MAX_FILE_NAME_CHARS
from pyswarm.common.errors import UpdateOutOfSequence
from pyswarm.common.volumes.derived_names import derived_name

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import SecretOrConfig

#: Each line of the record is an image, followed by a service's name if the image is that of a removed service.
_LINE = re.compile(r"^(?P<image>(?P<name>[^@\s]+)(?:@\w+:[0-9a-f]+)?)(?: (?P<service>\S+))?$", re.MULTILINE)
_ATTEMPTS = 5


class RecordKey(NamedTuple):
    """Names the image that a removed ``service`` had for a ``tag``, or without a service, the tag's last pull."""

    tag: str
    service: str = ""


#: Each image is a tag with its digest, or a tag that ``--move-in`` has made.
ImageRecord = dict[RecordKey, str]


def load_images(client: Client, project: str) -> ImageRecord:
    """Returns the project's recorded images."""
    return _decode(_find_config(client, project))


def change_images(client: Client, project: str, change: Callable[[ImageRecord], ImageRecord]) -> None:
    """Replaces the project's recorded images by what ``change`` returns for them. It starts again if another
    command changes the record meanwhile, as ``run`` and ``pull`` do not take the project's lock.
    """
    for attempt in range(1, _ATTEMPTS + 1):
        config = _find_config(client, project)
        try:
            _store(client, project, config, change(_decode(config)))
        except DaemonError as exc:
            is_conflict = (
                exc.status in (HTTPStatus.CONFLICT, HTTPStatus.NOT_FOUND) or exc.code == UpdateOutOfSequence.code
            )
            if not is_conflict or attempt == _ATTEMPTS:
                raise
        else:
            return


def _store(client: Client, project: str, config: SecretOrConfig | None, images: ImageRecord) -> None:
    """Creates, updates or deletes the record's ``config``, which is None if it does not exist."""
    if images == _decode(config):
        return
    lines = [f"{image} {key.service}".rstrip() for key, image in images.items()]
    data = base64.b64encode("".join(f"{line}\n" for line in lines).encode()).decode()
    if config is None:
        name = derived_name(project, "images", max_chars=MAX_FILE_NAME_CHARS, unique=IMAGE_RECORD_LABEL)
        labels = {STACK_LABEL: project, IMAGE_RECORD_LABEL: "true"}
        client.post("/configs/create", {"Name": name, "Labels": labels, "Data": data})
    elif images:
        version = str(config["Version"]["Index"])
        client.post(f"/configs/{config['ID']}/update", {**config["Spec"], "Data": data}, version=version, now="1")
    else:
        client.delete(f"/configs/{config['ID']}")


def _find_config(client: Client, project: str) -> SecretOrConfig | None:
    return next(iter(client.listed("configs", filters_of(project, {"label": [IMAGE_RECORD_LABEL]}))), None)


def _decode(config: SecretOrConfig | None) -> ImageRecord:
    text = "" if config is None else base64.b64decode(config["Spec"]["Data"]).decode(errors="replace")
    return {
        RecordKey(without_moved_in_suffix(line["name"]), line["service"] or ""): line["image"]
        for line in _LINE.finditer(text)
    }
