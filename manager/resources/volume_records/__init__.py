"""Keeps tasks on the nodes that have their volumes' data: knows which slot has data in which volume, and where."""

from pyswarm.manager.resources.volume_records.claims import (
    claims_for,
    forget_node,
    give_up_volume,
    has_data_elsewhere,
    keep,
    note_created,
    release_rejected,
    release_service,
    release_volume,
)
from pyswarm.manager.resources.volume_records.index import VolumeIndex
from pyswarm.manager.resources.volume_records.mounts import named_volumes, volume_id

__all__ = [
    "VolumeIndex",
    "claims_for",
    "forget_node",
    "give_up_volume",
    "has_data_elsewhere",
    "keep",
    "named_volumes",
    "note_created",
    "release_rejected",
    "release_service",
    "release_volume",
    "volume_id",
]
