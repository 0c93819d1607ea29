"""Removes a project's volumes, for ``compose down -v`` and ``compose rm -v``.

The managers list the volumes with the project's label, and ``common/services/volume_removal.py`` says which of
them stay. A volume that the project's files call external stays too, even if they have not been deployed yet.
A volume that was there before the project lacks the label. It stays, and the user is told so.
"""

from __future__ import annotations

import json
import re
import time
from collections.abc import Collection, Iterable, Sequence
from fnmatch import fnmatchcase
from http import HTTPStatus
from typing import TYPE_CHECKING
from urllib.parse import quote

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.stack_objects import filters_of
from pyswarm.cli.api.volume_names import largest_first, volume_ref
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.deploy.storage.trash import as_info, described, must_keep, showing_undo, warn_unless_kept
from pyswarm.cli.shared.errors import DaemonError
from pyswarm.cli.shared.output import emit_lines, warn
from pyswarm.cli.shared.pacing import rounds
from pyswarm.common.causes import ErrorCause
from pyswarm.common.command_lines import quoted_command
from pyswarm.common.docker.labels import SOURCE_LABEL, STACK_LABEL
from pyswarm.common.errors import InUse, VolumeInUse
from pyswarm.common.services.volume_removal import kept_by_project
from pyswarm.common.volumes.names import on_host

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service, Volume

#: How long hosts may take to remove the containers of tasks that have ended.
_IN_USE_TIMEOUT_S = 30.0
_POLL_S = 0.5


def external_volumes(project: Project | None, services: Iterable[Service]) -> set[str]:
    """Returns the names of the volumes that are external in the Compose files, or were so when the services were
    deployed.

    In a deployed service, an external volume is recognized by a mount without the stack's label. So the result
    also has the sources of other such mounts, such as the paths of bind mounts.
    """
    labelled, unlabelled = _mount_sources(services)
    return _declared(project, is_external=True) | (unlabelled - labelled)


def own_volumes(project: Project | None, services: Iterable[Service]) -> set[str]:
    """Returns the names of the volumes that the Compose files or the deployed services call the project's own. A
    name may have a template.
    """
    labelled, _ = _mount_sources(services)
    return (_declared(project, is_external=False) | labelled) - _declared(project, is_external=True) - {""}


def _declared(project: Project | None, *, is_external: bool) -> set[str]:
    declared = project.model.get("volumes", {}).values() if project is not None else ()
    return {volume["name"] for volume in declared if bool(volume.get("external")) is is_external}


def _mount_sources(services: Iterable[Service]) -> tuple[set[str], set[str]]:
    """Returns the sources of the services' mounts that have a stack's label, and those of the other mounts."""
    labelled: set[str] = set()
    unlabelled: set[str] = set()
    for service in services:
        for mount in service["Spec"]["TaskTemplate"]["ContainerSpec"].get("Mounts") or ():
            has_label = STACK_LABEL in (mount.get("VolumeOptions", {}).get("Labels") or {})
            if has_label:
                labelled.add(mount.get("Source", ""))
            else:
                unlabelled.add(mount.get("Source", ""))
    return labelled, unlabelled


def warn_of_unlabelled(client: Client, names: Collection[str]) -> None:
    """Says that those of the swarm's volumes with these names stay that have the label of no project."""
    if not names:
        return
    patterns = [re.sub(r"\{\{.*?\}\}", "*", name) for name in names]
    filters = {"name": sorted({pattern.partition("*")[0] for pattern in patterns})}
    unlabelled = []
    for volume in client.get("/pyswarm/volumes", filters=json.dumps(filters))["Volumes"]:
        # Only a volume of which the managers have a record is listed with settings.
        is_unlabelled = "Settings" in volume["Pyswarm"] and STACK_LABEL not in (volume.get("Labels") or {})
        if is_unlabelled and any(fnmatchcase(volume["Name"], pattern) for pattern in patterns):
            unlabelled.append(volume)
    _warn_that_they_stay(unlabelled, "the project has not created it")


def _warn_that_they_stay(volumes: Sequence[Volume], reason: str) -> None:
    if not volumes:
        return
    removal = quoted_command("pyswarm volume rm", *map(volume_ref, largest_first(volumes)))
    subject, pronoun = f"Volume {described(volumes[0])}", "it"
    if len(volumes) > 1:
        subject, pronoun = f"Each of {len(volumes)} volumes", "them"
    warn(None, [f"{subject} stays, because {reason}. To delete {pronoun}, run {removal}"])


def remove_volumes(
    client: Client,
    project: str,
    *,
    prefixes: tuple[str, ...] = ("",),
    external: Collection[str] = (),
    is_in_swarm: bool = True,
) -> list[str]:
    """Removes the project's volumes whose names begin with one of the ``prefixes``, and returns the error
    messages.

    The volumes in ``external`` stay. Other volumes that must stay get a warning. ``is_in_swarm`` says that the
    project had services until now, or that the swarm has finished taking it over.
    """
    found = client.get("/pyswarm/volumes", filters=json.dumps(filters_of(project)))
    volumes = [
        volume
        for volume in found["Volumes"]
        if volume["Name"].startswith(prefixes) and volume["Name"] not in external
    ]
    errors = [f"Volumes may be left: {warning}" for warning in found.get("Warnings") or ()]
    node_ids = {node["ID"] for node in client.get("/nodes")} if volumes else set()
    removable = []
    staying: dict[str, list[Volume]] = {}
    for volume in sorted(volumes, key=lambda volume: (volume["Name"], volume["Pyswarm"]["Hostname"])):
        directory = (volume.get("Labels") or {}).get(SOURCE_LABEL, "")
        if reason := kept_by_project(as_info(volume), project, directory=directory, is_in_swarm=is_in_swarm):
            staying.setdefault(reason, []).append(volume)
        else:
            removable.append(volume)
    for reason, kept in staying.items():
        _warn_that_they_stay(kept, reason)
    warn_unless_kept(removable)
    until_s = time.monotonic() + _IN_USE_TIMEOUT_S
    with showing_undo(client, removable, project) as deletion_id:
        for volume in largest_first(removable):
            emit_lines([f"Removing volume {described(volume)}"])
            try:
                _remove_volume(
                    client, volume, deletion_id, until_s, give_up=volume["Pyswarm"]["NodeID"] not in node_ids
                )
            except DaemonError as exc:
                hint = _force_hint(exc, volume)
                errors.append(f"Failed to remove volume {volume_ref(volume)}: {exc.prefix}{exc}{hint}")
    return errors


def _remove_volume(client: Client, volume: Volume, deletion_id: str, until_s: float, *, give_up: bool) -> None:
    """Removes a volume, and retries until ``until_s`` while a container uses it. Raises DaemonError.

    ``give_up`` forces the removal, for the volume of a node that has left the swarm. Its standby and its last
    backup stay.
    """
    query = {"node": volume["Pyswarm"]["NodeID"], "warnings": "1", "deletion": deletion_id}
    if give_up:
        query["force"] = "1"
    for _ in rounds(_POLL_S):
        try:
            warn(client.delete(f"/pyswarm/volumes/{quote(volume['Name'], safe='')}", must_keep([volume]), **query))
            return
        except DaemonError as exc:
            if exc.status == HTTPStatus.NOT_FOUND:
                return  # An anonymous volume is removed with its container.
            if exc.code not in (InUse.code, VolumeInUse.code) or time.monotonic() > until_s:
                raise


def _force_hint(error: DaemonError, volume: Volume) -> str:
    """Returns a ``volume rm --force`` command to append to an error that advises ``--force``, or else an empty
    text.

    ``down`` itself has no such option.
    """
    ref = on_host(volume["Pyswarm"]["NodeID"], volume["Name"])
    return (
        f" ({quoted_command('pyswarm volume rm --force', ref)})" if ErrorCause.NEEDS_FORCE in error.causes else ""
    )
