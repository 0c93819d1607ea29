"""Finds out which swarms have backups in a bucket, and reads which backups another swarm has there. The functions
do blocking I/O, and never write.
"""

from collections.abc import Mapping
from contextlib import suppress

from pyswarm.common.backupstores.keys import is_swarm_id, swarm_id
from pyswarm.common.backupstores.objects import ObjectStore
from pyswarm.common.backupstores.record_files import MAX_RECORD_BYTES, decode_record, record_name
from pyswarm.common.backupstores.requests import RECORDS_DIRECTORY
from pyswarm.common.backupstores.swarm_backups import SWARMS_DIRECTORY
from pyswarm.common.errors import NotFound
from pyswarm.common.types.backup import Backup


def swarm_ids(bucket: ObjectStore) -> set[str]:
    """Returns the ``swarm_id`` of each swarm that has backups of itself or of volumes in the bucket."""
    keys = (key.split("/") for top in (SWARMS_DIRECTORY, RECORDS_DIRECTORY) for key in bucket.sizes(top))
    return {parts[1] for parts in keys if len(parts) == 3 and is_swarm_id(parts[1])}


def read_records(bucket: ObjectStore, recovery_key: str, known: Mapping[str, Backup]) -> list[Backup]:
    """Returns the backups that the record files of the swarm with this recovery key describe. A backup may be
    listed in several versions. Files that are not authentic are left out.

    ``known`` has backups by the names of their record files, which are then not downloaded.
    """
    found = []
    for key in bucket.sizes(f"{RECORDS_DIRECTORY}/{swarm_id(recovery_key)}"):
        name = key.rpartition("/")[2]
        record = known.get(name)
        if record is None:
            with suppress(NotFound):  # the other swarm may still be running, and delete the file
                record = decode_record(recovery_key, bucket.get(key, 0, MAX_RECORD_BYTES))
        if record is not None and record_name(recovery_key, record) == name:
            found.append(record)
    return found
