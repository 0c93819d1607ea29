"""The table of the queries: the requests, such as to list volumes or images, that the leader sends to a node and
that the node answers directly.

Nodes with other releases of pyswarm know a query by its name and its encoding, so neither may change. A request or
reply of the type ``None`` is an empty body, one of the type ``bytes`` is sent as it is, and all others are
MessagePack.
"""

from dataclasses import dataclass
from typing import Any, Generic, TypeVar, cast

import msgspec

from pyswarm.common.backupstores.requests import DiskRequest
from pyswarm.common.security.node_proof import NodeProof
from pyswarm.common.types import (
    ExecSignal,
    ImageArrival,
    ImageCopy,
    ImageFilter,
    ImageInfo,
    ImageOrder,
    ImageQuery,
    ImagesPruned,
    NetworkCheckQuery,
    VolumeInfo,
    VolumePrune,
    VolumeQuery,
)
from pyswarm.common.types.baseline import FilesQuery
from pyswarm.common.types.copies import MovedAway, TrashEntry, Undeletion
from pyswarm.common.types.domain_status import ListeningPort
from pyswarm.common.types.execs import ContainerSignal
from pyswarm.common.types.hosts import PathInfo, PathState
from pyswarm.common.types.image import ImageInventory, WantedImage
from pyswarm.common.types.image_checks import TagLookup
from pyswarm.common.types.netcheck import NodeReport
from pyswarm.common.types.operation import JobOrder, NodeJobStatus
from pyswarm.common.types.paths import ProbedPaths
from pyswarm.common.types.refusals import HostRefusals, IsolationOrder
from pyswarm.common.types.saved_logs import SavedLog, SavedLogQuery
from pyswarm.common.types.synchronous import SyncOrder
from pyswarm.common.types.usage import Sample, SamplePage, SampleQuery
from pyswarm.common.types.volume import ForeignUse, VolumeResize

Request = TypeVar("Request")
Reply = TypeVar("Reply")
_Body = TypeVar("_Body")

_EMPTY = type(None)


@dataclass(frozen=True)
class Query(Generic[Request, Reply]):
    """Declares one kind of request that the leader can send to a node for a direct answer, such as listing its
    volumes: its name on the wire, and the types of its request and reply. The type checker checks the query's
    senders and its handler against these types.
    """

    name: str
    request: type[Request]
    reply: type[Reply]


def encode_body(value: _Body, of: type[_Body]) -> bytes:
    """Encodes a request from the leader to a node, or the node's reply, of the type ``of``. The type None yields
    empty bytes, bytes stay unchanged, and anything else is written as MessagePack.
    """
    if of is _EMPTY:
        return b""
    return value if isinstance(value, bytes) else msgspec.msgpack.encode(value)


def decode_body(body: bytes, of: type[_Body]) -> _Body:
    """Decodes a request from the leader to a node, or the node's reply, as the type ``of``: the type None yields
    None, ``bytes`` the body itself, and anything else is read as MessagePack. Raises one of the exceptions in
    ``UNREADABLE_DATA`` for a malformed body.
    """
    if of is _EMPTY:
        return cast(_Body, None)
    return cast(_Body, body) if of is bytes else msgspec.msgpack.decode(body, type=of)


LIST_VOLUMES = Query("volume.list", VolumeQuery, list[VolumeInfo])
GROW_VOLUME = Query("volume.grow", VolumeResize, _EMPTY)
REMOVE_VOLUME = Query("volume.remove", VolumeQuery, _EMPTY)
PRUNE_VOLUMES = Query("volume.prune", VolumePrune, list[VolumeInfo])
LIST_TRASH = Query("trash.list", _EMPTY, list[TrashEntry])
UNDELETE_VOLUME = Query("trash.undelete", Undeletion, _EMPTY)
#: Takes the ids of entries, and deletes their data for good. An id that is not in the trash is ignored.
PURGE_TRASH = Query("trash.purge", list[str], _EMPTY)
#: Takes the sources of bind mounts.
INSPECT_BINDS = Query("bind.inspect", list[str], list[PathState])
#: Takes paths that have, or may get, the record of a volume.
INSPECT_PATHS = Query("path.inspect", list[str], list[PathInfo])
#: Takes the marks for the node's outdated copies, by path.
MARK_MOVED_PATHS = Query("path.mark-moved", dict[str, MovedAway], _EMPTY)
#: Takes the names of volumes and recorded paths, and answers by those names.
FOREIGN_USE = Query("volume.foreign-use", list[str], dict[str, ForeignUse])
#: The reply says why the container that keeps prunes away from volumes cannot start; it is empty if all is well.
KEEPER_FAULT = Query("volume.keeper-fault", _EMPTY, str)
COMPARE_FILES = Query("volume.compare", FilesQuery, bytes)
#: Takes all of the node's orders. The node answers at once, and reports the results (``proto.synchronous``).
ORDER_COPIES = Query("volume.synchronous", list[SyncOrder], _EMPTY)
RUN_JOB = Query("job.run", JobOrder, NodeJobStatus)
REQUEST_REPOSITORY = Query("repository.request", DiskRequest, _EMPTY)

FIND_IMAGE = Query("image.find", ImageQuery, ImageCopy)
#: The reply has the paths of the volumes that an image declares, or is None if the node does not have the image.
IMAGE_VOLUMES: Query[ImageQuery, list[str] | None] = Query(
    "image.volumes", ImageQuery, cast(Any, list[str] | None)
)
#: The reply has the CPU architectures for which the image's registry has it.
IMAGE_ARCHITECTURES = Query("image.architectures", WantedImage, list[str])
#: Has the node's engine ask the image's registry for the digest of its tag.
LOOK_UP_TAG = Query("image.digest", WantedImage, TagLookup)
GIVE_IMAGE = Query("image.give", ImageOrder, _EMPTY)
PUSH_IMAGE = Query("image.push", ImageQuery, ImageArrival)
LIST_IMAGES = Query("image.list", ImageFilter, list[ImageInfo])
PRUNE_IMAGES = Query("image.prune", ImageFilter, ImagesPruned)
IMAGE_INVENTORY = Query("image.inventory", _EMPTY, ImageInventory)
FETCH_IMAGES = Query("image.fetch", list[WantedImage], _EMPTY)
#: The request has the content hashes of all images that the node has to keep saved outside its engine.
SAVE_IMAGES = Query("image.save", list[str], _EMPTY)
#: Takes the ids of superseded images.
REMOVE_IMAGES = Query("image.remove", list[str], _EMPTY)

CHECK_NETWORKS = Query("network.check", NetworkCheckQuery, NodeReport)
NETWORK_PATHS = Query("network.paths", _EMPTY, ProbedPaths)
#: The reply is the host's table ``filter``, as ``iptables -S`` prints it.
FILTER_RULES = Query("network.rules", _EMPTY, bytes)
#: The second of these two takes the IDs of networks.
ISOLATE_NETWORK = Query("network.isolate", IsolationOrder, _EMPTY)
LIST_REFUSALS = Query("network.refusals", list[str], list[HostRefusals])

FIND_SAVED_LOGS = Query("logs.saved", SavedLogQuery, list[SavedLog])

#: Takes a container's id.
CONTAINER_LISTENERS = Query("container.listeners", str, list[ListeningPort])
#: Takes the address of the manager that the node is to connect to.
LINK_ENGINE = Query("engine.link", str, _EMPTY)
SIGNAL_EXEC = Query("exec.signal", ExecSignal, _EMPTY)
SIGNAL_CONTAINER = Query("container.signal", ContainerSignal, _EMPTY)

#: Tests whether the daemon that holds the node's session still runs.
PING = Query("node.ping", _EMPTY, _EMPTY)
NODE_PROOFS = Query("node.proofs", _EMPTY, list[NodeProof])
NODE_REPORT = Query("node.report", _EMPTY, bytes)
READ_USAGE = Query("usage.read", SampleQuery, SamplePage[Sample])
