"""Tells the user which volumes a deletion loses for good, and how to undo the deletion of the others."""

from __future__ import annotations

import json
import secrets
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING

import msgspec

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.volume_names import display_name, largest_first
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.messages import advise
from pyswarm.cli.shared.output import warn
from pyswarm.cli.shared.units import human_duration
from pyswarm.common.command_lines import quoted_command
from pyswarm.common.text import abridged
from pyswarm.common.types import VolumeInfo
from pyswarm.common.types.copies import CopyState, Provenance, SetAside
from pyswarm.common.volumes.names import is_path, on_host
from pyswarm.common.volumes.trash_refs import ProjectDeletion, trash_ref

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import TrashEntry, Volume

#: With more deleted volumes than this, the undo is too long to be pasted.
_MAX_NAMED = 50


def described(volume: Volume) -> str:
    """Returns ``volume_ref``, except that an anonymous volume is called by its service and mount."""
    return on_host(volume["Pyswarm"]["Hostname"], display_name(volume))


def as_info(volume: Volume) -> VolumeInfo:
    """Returns what the rules for removals need to know of a listed volume."""
    extras = volume["Pyswarm"]
    return VolumeInfo(
        name=volume["Name"],
        labels=volume.get("Labels") or {},
        state=CopyState(extras["State"]),
        set_aside=msgspec.convert(extras["SetAside"], SetAside) if "SetAside" in extras else None,
        provenance=msgspec.convert(extras.get("Provenance", {}), Provenance),
    )


def _is_cache(volume: Volume) -> bool:
    return volume["Pyswarm"].get("Settings", {}).get("IsCache", False)


def _has_files_on_host(volume: Volume) -> bool:
    """Returns whether a removal deletes files. It does not for a path, for a volume whose driver keeps the files,
    and for a volume that is missing or whose host does not answer.
    """
    is_local = volume["Driver"] == "local" and "device" not in (volume.get("Options") or {})
    return is_local and bool(volume["Mountpoint"]) and not is_path(volume["Name"])


def warn_unless_kept(volumes: Sequence[Volume]) -> None:
    """Warns of those volumes whose data their host would not keep after a deletion, except for caches."""
    lost = [v for v in volumes if _has_files_on_host(v) and not _is_cache(v) and not v["Pyswarm"].get("TrashFor")]
    if lost:
        names = ", ".join(map(described, largest_first(lost)))
        reasons = "the trash is off, or a volume is a mount of its own"
        warn(None, [f"the deletion of {names} cannot be undone: {reasons}"])


def _announced(volumes: Sequence[Volume]) -> list[Volume]:
    return [volume for volume in volumes if volume["Pyswarm"].get("TrashFor") and not _is_cache(volume)]


def must_keep(volumes: Sequence[Volume]) -> dict[str, list[str]] | None:
    """Returns the body of a removal that spares the volumes which the trash no longer keeps as listed."""
    refs = [on_host(volume["Pyswarm"]["NodeID"], volume["Name"]) for volume in _announced(volumes)]
    return {"MustKeep": refs} if refs else None


@contextmanager
def showing_undo(client: Client, volumes: Sequence[Volume], project: str = "") -> Iterator[str]:
    """Wraps the deletion of some of these volumes. Afterwards, even after an error, it prints the command that
    undeletes those that have gone into the trash.

    Yields a deletion ID. If all removals have passed it on, the command names only the ``project`` and that ID.
    """
    kept = _announced(volumes)
    before = _entries(client, kept) if kept else None
    deletion_id = secrets.token_hex(3)
    try:
        yield deletion_id
    finally:
        if kept:
            _show_undo(kept, before, _entries(client, kept), project, deletion_id)


def _entries(client: Client, volumes: Sequence[Volume]) -> list[TrashEntry] | None:
    """Returns the entries of the trash that have the hosts and names of these volumes, or None if a host or the
    managers do not say.
    """
    places = {(volume["Pyswarm"]["NodeID"], volume["Name"]) for volume in volumes}
    try:
        answer = client.get("/pyswarm/trash", filters=json.dumps({"node": sorted({node for node, _ in places})}))
    except CliError:
        return None
    if answer["Warnings"]:
        return None
    return [entry for entry in answer["Entries"] if (entry["NodeID"], entry["Name"]) in places]


def _show_undo(
    volumes: Sequence[Volume],
    before: Sequence[TrashEntry] | None,
    after: Sequence[TrashEntry] | None,
    project: str,
    deletion_id: str,
) -> None:
    what, how = "deleted data", "'pyswarm volume ls --deleted' lists it"
    if before is None or after is None:
        how = f"if anything was deleted, {how}"
    else:
        known = {entry["ID"] for entry in before}
        added = [entry for entry in after if entry["ID"] not in known]
        if not added:
            return
        _warn_of_short_disks(added)
        refs = sorted(trash_ref(entry["Name"], entry["ID"]) for entry in added)
        # Another command may have deleted one of the volumes meanwhile.
        if project and all(entry["ID"].startswith(deletion_id) for entry in added):
            what, refs = f"the deleted data of {project}", [ProjectDeletion(project, deletion_id, len(added)).ref]
        if len(refs) <= _MAX_NAMED:
            how = f"{quoted_command('pyswarm volume undelete', *refs)} brings it back"
    kept_s = min(volume["Pyswarm"]["TrashFor"] for volume in volumes)
    advise(f"The trash keeps {what} for up to {human_duration(kept_s).lower()}: {how}")


def _warn_of_short_disks(added: Sequence[TrashEntry]) -> None:
    if short := [entry for entry in added if entry.get("Grace")]:
        hosts = abridged(sorted({entry["Hostname"] for entry in short}))
        grace = human_duration(min(entry["Grace"] for entry in short)).lower()
        text = (
            f"disk space is short on {hosts}, so the trash may delete a large volume after {grace}, or sooner for "
            "a new volume or backup. To free space at once, 'volume rm' has --deleted for what is in the trash, "
            "and --purge for other volumes"
        )
        warn(None, [text])
