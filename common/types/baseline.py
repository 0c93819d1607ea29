"""Baselines, which record the files that ``compose up`` has sent from a project's directory to a volume, and the
orders with which nodes compare and update those files.
"""

from datetime import datetime

from pyswarm.common.types.base import EPOCH, Object, Version
from pyswarm.common.types.operation import StreamEnd

#: The largest baseline. The store takes no record above 1.5 MB.
MAX_BASELINE_BYTES = 1_400_000


class Baseline(Object, frozen=True):
    """The stored record of the files that ``compose up`` has sent from a directory to its volume.

    It is kept apart from ``Volume``, which is written often.
    """

    #: The volume's ``uid``, so that the baseline follows the volume to other nodes.
    id: str
    version: Version = Version()
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH
    #: Only clients decode it.
    content: bytes = b""


class BaselineInfo(Object, frozen=True):
    """The reply to a client that asks for a volume's baseline. It has the baseline, encoded in ``content``, and
    facts about the volume. Not stored.
    """

    hostname: str = ""
    #: The baseline's version. It is 0, and ``content`` is empty, if the volume has no baseline.
    version: int = 0
    content: bytes = b""
    #: The volume's ``Replication.epoch``.
    epoch: int = 0
    #: When the volume got to its node.
    created_at: datetime = EPOCH
    labels: dict[str, str] = {}
    #: Whether the volume was filled from an archive or a backup at ``created_at``, and has had no failover or
    #: recovery since.
    is_original: bool = False
    #: The operation that is using the volume, if any.
    operation_id: str = ""


class FilesQuery(Object, frozen=True):
    """Asks a node to compare the files of a volume with expected digests."""

    volume: str = ""
    #: An ``Expected`` of ``common/volumes/file_digests.py``, packed.
    expected: bytes = b""


class EditOrder(Object, frozen=True):
    """The order for one step of sending edited files to a volume: the node receives the files on ``archive``,
    writes them to the volume, or discards them.
    """

    volume: str = ""
    archive: StreamEnd | None = None
