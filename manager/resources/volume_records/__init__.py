"""Keeps tasks on the nodes that have their volumes' data, by recording which slot has data in which volume.

- A *record* is the stored ``Volume`` object for one named volume or one host path on one node.
- A *dataset* is derived from a record, and tells decisions whose the data is, where, and in what condition.
- A *slot* is a numbered replica of a service, which successive tasks fill. A global service's tasks have slot 0.
- A *claim* in a record says that a slot keeps data there. It keeps the slot's tasks on that node, unless the
  service is global or free.
- A *free* service has ``--volume-placement free``. Like a global service, it does not follow its data.
"""

from pyswarm.manager.resources.volume_records.claims import (
    claims_for,
    forget_node,
    give_up_volume,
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
    "keep",
    "named_volumes",
    "note_created",
    "release_rejected",
    "release_service",
    "release_volume",
    "volume_id",
]
