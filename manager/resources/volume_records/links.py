"""Remembers where the symbolic links lead in a bind-mounted host path that the swarm keeps like a volume. Pure.

A restore writes as root, and a container may have planted a link. So:

- The target is recorded once: together with the path, or when its node first reports it if release 0.5 has
  recorded the path.
- A link that lies in another such path and leads out of it is not accepted then, as a task may have made it.
- Only ``volume adopt``, which is for admins, accepts another target.
- The new target of a path that containers only read raises no warning. It is not accepted either.
- A path that has moved or failed over has no link, as its new node would have refused one.
"""

from msgspec.structs import replace

from pyswarm.common.docker.file_limits import MAX_PATH_BYTES
from pyswarm.common.docker.host_paths import why_left_out
from pyswarm.common.docker.recorded_paths import is_within
from pyswarm.common.types import Volume
from pyswarm.common.types.hosts import PathInfo
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.mounts import paths_of, volume_id


def with_first_target(view: View, record: Volume, info: PathInfo) -> Volume:
    """Returns the record of a host path with ``real_path``, the place to which its symbolic links lead, set from
    its node's report ``info``. The record is unchanged if that is set already, or cannot be known yet, as during a
    restore.

    If the target is not accepted, for example because a task may have planted the link, the path itself is
    recorded as its target.
    """
    if record.real_path or not info.real_path or Dataset(record).is_partial:
        return record
    if record.mount_point not in ("", info.mount_point):
        return record  # its links may be on the disk that is not mounted
    may_be_planted = any(volume_id(record.node_id, above) in view.volumes for above in info.outside_of)
    is_accepted = is_acceptable(info) and not may_be_planted
    return replace(record, real_path=info.real_path if is_accepted else record.spec.name)


def is_acceptable(info: PathInfo) -> bool:
    """Returns whether the target of a host path's symbolic links, as a node has reported it, may be recorded: it
    is not too long, and is a place that the swarm may keep like a volume, unlike a system directory or a socket.
    """
    return not info.left_out and len(info.real_path) <= MAX_PATH_BYTES and not why_left_out(info.real_path)


def is_only_read(view: View, record: Volume) -> bool:
    """Returns whether services use the host path, and mount it, the paths in it and those above it only for
    reading. Returns False if a user of the path is not in ``view``, because its mounts are then unknown.
    """
    path = record.spec.name
    for claim in record.claims:
        service = view.services.get(claim.service_id)
        if service is None:
            return False
        for mount in service.spec.task_template.container_spec.mounts:
            written = () if mount.read_only else paths_of(service, mount)
            if any(is_within(source, path) or is_within(path, source) for source in written):
                return False
    return bool(record.claims)


def has_changed_link(record: Volume, info: PathInfo) -> bool:
    """Returns whether a symbolic link now leads the path to another target than the recorded one. A link that was
    removed does not count as a change.
    """
    return bool(record.real_path) and info.real_path not in ("", record.real_path, record.spec.name)
