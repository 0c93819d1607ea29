"""Finds a project's live paths, and reads this machine's copies of them."""

from __future__ import annotations

import os
import posixpath
import socket
import stat
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

from pyswarm.cli.api.volume_names import host_ref
from pyswarm.cli.composefile.cluster.mounts.storage import ProjectStorage
from pyswarm.cli.composefile.convert.names import service_name
from pyswarm.cli.deploy.storage.directories.live_baseline import LocalFile
from pyswarm.cli.deploy.storage.placement.decide import Recording
from pyswarm.cli.shared.node_refs import node_ref
from pyswarm.common.docker.labels import HOST_LABEL
from pyswarm.common.docker.recorded_paths import is_within
from pyswarm.common.volumes.file_digests import MAX_BYTES, MAX_FILES, PLACEHOLDERS, digest_of
from pyswarm.common.volumes.names import is_path, on_host

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Node, Volume
    from pyswarm.cli.api.types.specs import ServiceSpec


class LiveCopy(NamedTuple):
    """This machine's copy of a live path: a ``./directory`` or file of the project that the services mount from
    its place on a host.
    """

    #: The path as the Compose file spells it, such as ``./conf``.
    portable: str
    local_path: str
    #: The node that has the live path, by its hostname or else its ID, and the path there. The name is the
    #: placeholder ``HOST`` if the swarm does not track the path, and ``up`` has not constrained its service.
    host: str
    host_path: str
    #: The recorded path that is ``host_path`` or contains it. Empty if there is none.
    record: str
    #: Whether this ``up`` makes the record.
    is_new: bool
    #: The local paths of the project's other live paths, which may lie in this one.
    other_paths: frozenset[str]
    #: The hostname and the node IDs that can only mean this machine.
    own_names: frozenset[str]

    @property
    def ref(self) -> str:
        """The place from which the services mount the directory or file, as ``HOST:/PATH``."""
        return on_host(self.host, self.host_path)

    def is_on(self, host: str) -> bool:
        """Returns whether this machine is the node with this hostname or ID, and ``local_path`` is the same path
        as ``host_path``, which the services mount.
        """
        is_same_path = os.path.realpath(self.local_path) == os.path.realpath(self.host_path)
        return is_same_path and host in self.own_names

    def local_path_of(self, name: bytes) -> str:
        """Returns the path on this machine of the file ``name`` below ``local_path``. The empty name gives
        ``local_path`` itself, with links resolved.
        """
        return os.path.join(self.local_path, os.fsdecode(name)) if name else os.path.realpath(self.local_path)

    def portable_of(self, name: bytes) -> str:
        """Returns the path of the file ``name`` in this directory as the user would write it, such as
        ``./conf/app.conf``.
        """
        return posixpath.join(self.portable, os.fsdecode(name)) if name else self.portable

    def name_in_record(self, name: bytes) -> bytes:
        """Returns a file's name relative to ``record``, the recorded path that is or contains ``host_path``. The
        host knows the file by that name.
        """
        prefix = os.fsencode(self.host_path.removeprefix(self.record).lstrip("/"))
        return b"/".join(part for part in (prefix, name) if part)


class _Record(NamedTuple):
    """A path of a host that the swarm tracks like a volume. ``is_new`` says that the tracking begins with this
    ``up``.
    """

    host: str
    path: str
    is_new: bool


def live_copies(
    project: str,
    host_paths: Mapping[str, str],
    storage: ProjectStorage,
    specs: Mapping[str, ServiceSpec],
    volumes: Sequence[Volume],
    recordings: Sequence[Recording],
    nodes: Sequence[Node],
) -> list[LiveCopy]:
    """Returns this machine's copy of each live path that a service in ``specs`` mounts, even if the copy does not
    exist.

    ``host_paths`` maps each live path, such as ``./conf``, to its absolute path on the server. ``volumes`` are the
    swarm's volumes, and ``recordings`` are the host paths that this ``up`` has the swarm record.
    """
    local_paths = {portable: storage.paths.absolute(portable) for portable in host_paths}
    hostnames, own_names = {node["ID"]: node["Description"]["Hostname"] for node in nodes}, names_of_machine(nodes)
    copies = []
    for portable, host_path in sorted(host_paths.items()):
        mounts = [mount for mount in storage.host_paths if is_within(mount.path, host_path)]
        # Inactive services count for the record, as the job of ``compose run`` only visits its service's data.
        users = {service_name(project, mount.service) for mount in mounts}
        active_users = sorted(users & specs.keys())
        if not active_users:
            continue
        of_users = _records_of(users, volumes, recordings, hostnames)
        records = [record for record in of_users if is_within(host_path, record.path)]
        pinned_host = specs[active_users[0]]["Labels"].get(HOST_LABEL, "").partition("==")[2]
        no_record = _Record(pinned_host or "HOST", "", is_new=False)
        record = max(records, key=lambda record: (len(record.path), record.is_new), default=no_record)
        local_path = local_paths[portable]
        other_paths = frozenset(local_paths.values()) - {local_path}
        copies.append(
            LiveCopy(
                portable, local_path, record.host, host_path, record.path, record.is_new, other_paths, own_names
            )
        )
    return copies


def names_of_machine(nodes: Iterable[Node]) -> frozenset[str]:
    """Returns the hostname and the node IDs that can only mean this machine. Nodes that share its hostname are
    told apart by their addresses.
    """
    hostname = socket.gethostname()
    named = [node for node in nodes if node["Description"]["Hostname"] == hostname]
    own = [node for node in named if len(named) == 1 or _has_address(node["Status"].get("Addr", ""))]
    own_ids = frozenset(node["ID"] for node in own)
    return own_ids | {hostname} if own == named else own_ids


def _has_address(addr: str) -> bool:
    """Returns whether this machine has the IPv4 address."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.bind((addr, 0))
        except OSError:
            return False
    return bool(addr)


def read_files(copy: LiveCopy) -> dict[bytes, LocalFile]:
    """Returns the files and links in ``copy``, this machine's version of a project path that services mount from a
    host, by relative name. Raises ValueError if they are too many or too large to compare.

    Files that cannot be read are left out, as the user cannot have edited them.
    """
    statuses = {}
    size_bytes = 0
    for name, status in _walk(copy):
        statuses[name] = status
        size_bytes += status.st_size
        if len(statuses) > MAX_FILES or size_bytes > MAX_BYTES:
            raise ValueError(f"this copy has more than {MAX_FILES:,} files or {MAX_BYTES // 1024**3} GiB")
    files = {}
    for name, status in statuses.items():
        try:
            files[name] = LocalFile(digest_of(copy.local_path_of(name), status.st_mode), status.st_ctime)
        except OSError:
            continue
    return files


def has_files(copy: LiveCopy) -> bool:
    """Returns whether ``copy``, this machine's version of a project path that services mount from a host, has any
    file in which the user could have made an edit.
    """
    return next(_walk(copy), None) is not None


def _walk(copy: LiveCopy) -> Iterator[tuple[bytes, os.stat_result]]:
    """Yields the relative name and the ``lstat`` result of each file and link at or below ``copy.local_path``.
    Leaves out ``.git``, placeholders such as ``.gitkeep``, the ``other_paths``, and what cannot be read.
    """
    pending = [b""]
    while pending:
        name = pending.pop()
        path = copy.local_path_of(name)
        try:
            status = os.lstat(path)
            children = os.listdir(os.fsencode(path)) if stat.S_ISDIR(status.st_mode) else []
        except OSError:
            continue
        if stat.S_ISREG(status.st_mode) or stat.S_ISLNK(status.st_mode):
            yield name, status
        for child in children:
            child_name = posixpath.join(name, child)
            is_ignored = child == b".git" or child in PLACEHOLDERS
            if not is_ignored and copy.local_path_of(child_name) not in copy.other_paths:
                pending.append(child_name)


def _records_of(
    users: Collection[str],
    volumes: Sequence[Volume],
    recordings: Sequence[Recording],
    hostnames: Mapping[str, str],
) -> list[_Record]:
    """Returns the recorded paths that the services ``users`` use or have on their host, and those that this ``up``
    begins to record for them.
    """
    own_recordings = [recording for recording in recordings if not recording.services.keys().isdisjoint(users)]
    # After ``compose down`` the records name no service, and only the placement knows their host.
    node_ids = {recording.host.id for recording in own_recordings}
    records = []
    for volume in volumes:
        about = volume["Pyswarm"]
        is_used = any(claim["ServiceName"] in users for claim in about["Claims"])
        if is_path(volume["Name"]) and (is_used or about["NodeID"] in node_ids):
            records.append(_Record(host_ref(volume), volume["Name"], is_new=False))
    for recording in own_recordings:
        host = node_ref(recording.host.id, hostnames, {})
        records += [_Record(host, path, is_new=True) for path in recording.new]
    return records
