"""The types for large data, such as a media library: the swarm's setting, and what a volume's record says about a
backup of it that is still to come. The rules are in ``manager.volume_data.backups.large``.
"""

import enum

from pyswarm.common.types.base import Object

#: Data above this size is large. Only tests change it for their swarm.
LARGE_DATA_BYTES = 20 * 10**9


class LargeBackups(enum.Enum):
    """Whether the swarm's default schedule backs up large data, and where to."""

    #: It leaves large data out.
    OFF = "off"
    #: To the disks of hosts. If the swarm has an S3 store, the status asks for one of the two settings below.
    ON = "on"
    #: To the disks of hosts, although the swarm has an S3 store.
    HOSTS = "hosts"
    #: To the swarm's S3 store, if it has one.
    S3 = "s3"


class LargeDataOutsideS3(Object, frozen=True):
    """A volume or path with large data that the default schedule backs up to no S3 store. Not stored."""

    #: What a text calls the volume, with its host.
    volume: str = ""
    size_bytes: int = 0
    #: Why the setting ``s3`` would not get it there either, as a phrase for the user; empty if it would.
    obstacle: str = ""


class PendingLargeData(Object, frozen=True):
    """Records that a volume has large data whose backup is a large one, or cannot be made. The sizes are those of
    the volume's latest survey.
    """

    size_bytes: int = 0
    #: The size of the files that were being written to, of which a backup needs a temporary copy.
    busy_bytes: int = 0
    #: The node to whose disk the backup has begun, and its free space before. Empty for an S3 store.
    node_id: str = ""
    node_free_bytes: int = 0
    #: Whether the volume's node has found more than the threshold in new files, which the size does not show if
    #: files were replaced or renamed.
    has_many_changes: bool = False
