"""Asks the leader whether it would accept all parts of a deployment, however many requests they need."""

import json
import secrets
from collections.abc import Iterable, Mapping, Sequence
from http import HTTPStatus
from typing import NamedTuple

from pyswarm.cli.api.client import Client
from pyswarm.cli.shared.errors import DaemonError

#: The size of a batch, unless it has only one part. JSON of this size cannot exceed a request's 200,000 values.
BATCH_BYTES = 512 * 1024
#: How often the batches are sent, as an election loses them.
_MAX_UPLOADS = 3
_CHECK, _STAGE = "/pyswarm/stacks/check", "/pyswarm/stacks/stage"


class StackPart(NamedTuple):
    """A part of a deployment, with its JSON for the check. ``kind`` is volume, adoption, path, secret, config,
    network or service.
    """

    kind: str
    name: str
    body: Mapping[str, object]


class RefusedPart(NamedTuple):
    """The part of a deployment that the leader would refuse, and why."""

    kind: str
    name: str
    reason: str
    #: The service that has a port or an address which the part needs.
    holder: str = ""


def first_refused(
    client: Client, parts: Sequence[StackPart], removed: list[str], *, keeps_containers: bool
) -> RefusedPart | None:
    """Returns the first of the ``parts`` that the leader would refuse, or None if it would accept all. ``removed``
    are the names of the services that are removed first. ``keeps_containers`` says that the deployment removes no
    standalone container.
    """
    # A gateway of the previous release ignores the secrets and configs without ``ListsFiles``.
    about = {"Removed": removed, "ListsFiles": True, "KeepsContainers": keeps_containers}
    batches = in_batches(parts)
    if len(batches) == 1:
        return _post(client, _CHECK, parts, about)
    return _check_in_batches(client, batches, about)


def in_batches(parts: Iterable[StackPart]) -> list[list[StackPart]]:
    """Divides the parts into batches that each fit into a request. Without any part, there is one empty batch."""
    batches: list[list[StackPart]] = [[]]
    batch_bytes = 0
    for part in parts:
        part_bytes = len(json.dumps(part.body))
        if batches[-1] and batch_bytes + part_bytes > BATCH_BYTES:
            batches.append([])
            batch_bytes = 0
        batches[-1].append(part)
        batch_bytes += part_bytes
    return batches


def by_field(parts: Iterable[StackPart]) -> dict[str, list[Mapping[str, object]]]:
    """Returns the parts as a request has them, in lists such as ``Services``."""
    fields: dict[str, list[Mapping[str, object]]] = {}
    for part in parts:
        fields.setdefault(f"{part.kind.capitalize()}s", []).append(part.body)
    return fields


def _check_in_batches(
    client: Client, batches: list[list[StackPart]], about: Mapping[str, object], uploads_left: int = _MAX_UPLOADS
) -> RefusedPart | None:
    upload = secrets.token_hex(16)
    for position, batch in enumerate(batches):
        if refused := _post(client, _STAGE, batch, {"Upload": upload, "Position": position}):
            return refused
    try:
        return _post(client, _CHECK, [], {**about, "Upload": upload, "Batches": len(batches)})
    except DaemonError as exc:
        if exc.status != HTTPStatus.NOT_FOUND or uploads_left == 1:
            raise
    return _check_in_batches(client, batches, about, uploads_left - 1)


def _post(
    client: Client, path: str, parts: Sequence[StackPart], about: Mapping[str, object]
) -> RefusedPart | None:
    try:
        return _refusal_in(client.post(path, {**about, **by_field(parts)}))
    except DaemonError as exc:
        # Only a single part can be too large for a request, and then it cannot be deployed either.
        if len(parts) == 1 and exc.status == HTTPStatus.REQUEST_ENTITY_TOO_LARGE:
            return RefusedPart(parts[0].kind, parts[0].name, str(exc))
        raise


def _refusal_in(answer: Mapping[str, str]) -> RefusedPart | None:
    if not answer:
        return None
    return RefusedPart(answer["Kind"], answer["Name"], answer["Message"], answer.get("Holder", ""))
