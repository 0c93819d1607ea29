"""What ``compose up`` has sent to the volume of a directory, and the orders with which nodes update it."""

from datetime import datetime
from typing import Annotated

from pyswarm.common.types.base import EPOCH, Object, Since, Version
from pyswarm.common.types.operation import StreamEnd

#: The store takes no record above 1.5 MB.
MAX_BASELINE_BYTES = 1_400_000


class Baseline(Object, frozen=True):
    """Its ``id`` is the volume's ``uid``, so it follows the volume to other nodes. It is no part of ``Volume``,
    which is written often. Only clients read ``content``."""

    id: str
    version: Version = Version()
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH
    content: Annotated[bytes, Since(4)] = b""


class BaselineInfo(Object, frozen=True):
    """A volume's baseline, with what a client has to know of the volume. Not stored."""

    hostname: str = ""
    #: 0 and empty if the volume has no baseline.
    version: int = 0
    content: bytes = b""
    epoch: int = 0
    #: When the volume got to its node.
    created_at: datetime = EPOCH
    labels: dict[str, str] = {}
    #: Whether it is still the copy that an archive or a backup has filled at that time.
    is_original: bool = False
    #: The operation that is using the volume, if any.
    operation_id: str = ""
    #: Whether its node or a manager runs a release that has no baselines.
    is_outdated: bool = False


class FilesQuery(Object, frozen=True):
    """Has a node compare a volume with ``expected``, which ``common/volumes/file_digests.py`` has packed."""

    volume: str = ""
    expected: bytes = b""


class EditOrder(Object, frozen=True):
    """Has a node receive changed files on ``archive``, write them to the volume, or discard them."""

    volume: str = ""
    archive: StreamEnd | None = None
