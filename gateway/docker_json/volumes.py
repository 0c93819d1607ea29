"""Converts volumes to Docker's JSON."""

from collections.abc import Sequence
from typing import Any

import msgspec

from pyswarm.common.types import Object, VolumeInfo
from pyswarm.common.types.copies import TrashEntry


def prune_report(gone: Sequence[VolumeInfo], names: Sequence[str]) -> dict[str, Any]:
    """Returns Docker's JSON for the result of a prune that has removed the volumes ``gone``, called ``names``.
    What has gone into the trash still takes its space.
    """
    freed_bytes = sum(volume.size_bytes for volume in gone if not volume.trash_s)
    return {"VolumesDeleted": names, "SpaceReclaimed": freed_bytes}


def trash_json(entry: TrashEntry) -> dict[str, Any]:
    """Returns the JSON of a deleted volume in a host's trash."""
    view = {
        "ID": entry.id,
        "Name": entry.name,
        "NodeID": entry.node_id,
        "Hostname": entry.hostname,
        "Labels": entry.labels,
        "DeletedAt": msgspec.to_builtins(entry.deleted_at),
        "ExpiresAt": msgspec.to_builtins(entry.expires_at),
        "DiskBytes": entry.disk_bytes,
        "SizeBytes": entry.size_bytes,
    }
    if entry.display_name:
        view["DisplayName"] = entry.display_name
    if entry.deletion:
        view["Deletion"] = entry.deletion
    if entry.grace_s:
        view["Grace"] = entry.grace_s
    if entry.set_aside is not None:
        view["SetAside"] = _all_fields(entry.set_aside)
    return view


def _all_fields(obj: Object) -> dict[str, Any]:
    """Returns an object's JSON, including the fields that have their default value."""
    return {f.encode_name: msgspec.to_builtins(getattr(obj, f.name)) for f in msgspec.structs.fields(obj)}


def _name(volume: VolumeInfo, own_node_id: str) -> str:
    return volume.name if volume.node_id == own_node_id else f"{volume.node_ref or volume.hostname}/{volume.name}"


def volume_json(volume: VolumeInfo, own_node_id: str = "") -> dict[str, Any]:
    """Returns a volume as Docker's JSON, with the cluster's details under ``Pyswarm``. If this node's ID is given,
    a volume of another node is named ``HOST/NAME``.
    """
    return {
        "CreatedAt": volume.created_at,
        "Driver": volume.driver,
        "Labels": volume.labels or None,
        "Mountpoint": volume.mountpoint,
        "Name": _name(volume, own_node_id) if own_node_id else volume.name,
        "Options": volume.options or None,
        "Scope": volume.scope,
        "Pyswarm": _cluster_details(volume),
    }


def _cluster_details(volume: VolumeInfo) -> dict[str, Any]:
    """Returns the JSON of what Docker's volumes do not have, such as the node, the volume's ``Claims`` and its
    ``Standby``. Most details are left out if they do not apply to the volume.
    """
    stored = volume.stored
    view: dict[str, Any] = {
        "NodeID": volume.node_id,
        "Hostname": volume.hostname,
        "UsedBy": volume.used_by,
        "Claims": [
            {"ServiceID": claim.service_id, "ServiceName": claim.service_name, "Slot": claim.slot}
            for claim in volume.claims
        ],
    }
    if volume.node_ref:
        view["NodeRef"] = volume.node_ref
    if volume.state is not None:
        view["State"] = volume.state.value
    if volume.set_aside is not None:
        view["SetAside"] = _all_fields(volume.set_aside)
    if volume.provenance is not None:
        view["Provenance"] = _all_fields(volume.provenance)
    if volume.is_name_taken:
        view["NameTaken"] = True
    if volume.trash_s:
        view["TrashFor"] = volume.trash_s
    if volume.last_backup_at is not None:
        view["LastBackupAt"] = volume.last_backup_at
    if volume.backup_bytes:
        view["BackupBytes"] = volume.backup_bytes
    if volume.display_name not in ("", volume.name):
        view["DisplayName"] = volume.display_name
    if stored is not None and stored.restore.value:
        view["Restore"] = stored.restore.value
    if volume.standby is not None:
        view["Standby"] = msgspec.to_builtins(volume.standby)
    if volume.protection is not None:
        view["Protection"] = msgspec.to_builtins(volume.protection)
    if volume.set_members:
        view["SetMembers"] = volume.set_members
    if stored is not None and stored.spec.image_mount is not None:
        view["ImageMount"] = msgspec.to_builtins(stored.spec.image_mount)
    if stored is not None and stored.is_shadowed:
        view["Shadowed"] = True
    if stored is not None and stored.declared_at:
        view["DeclaredAt"] = msgspec.to_builtins(stored.declared_at)
    if volume.usage is not None:
        view["Usage"] = msgspec.to_builtins(volume.usage)
    if stored is not None and stored.uid:
        view["UID"] = stored.uid
        view["Settings"] = msgspec.to_builtins(stored.settings)
    return view
