"""Where the common database servers keep their data, and which mounts hold it. Pure.

A Compose project keeps all its data. Of the other services, a replicated service waits for the data of a known
database even in an anonymous volume or a bind mount, unless a label declares that data a cache.
"""

import re
from collections.abc import Collection, Iterable, Iterator
from pathlib import PurePosixPath

from msgspec.structs import replace

from pyswarm.common.docker.image_volumes import added_volumes, clean_path, mounted_paths, without_volumes
from pyswarm.common.docker.unnamed_data import is_anonymous_on_disk
from pyswarm.common.docker.volume_drivers import is_off_host_disk, local_options
from pyswarm.common.errors import FailedPrecondition, InvalidArgument
from pyswarm.common.types import ContainerSpec, Mount, ServiceSpec, Task

_POSTGRESQL = "PostgreSQL"
#: The data directories of the official images and of Bitnami's. From PostgreSQL 18 on, the official image keeps
#: each major version in a directory of its own.
_DATA_DIRECTORIES = {
    _POSTGRESQL: re.compile(r"/var/lib/postgresql(/data(/.+)?|/\d+(/docker)?)?|/bitnami/postgresql(/data)?"),
    "MySQL or MariaDB": re.compile(r"/var/lib/mysql|/bitnami/(mysql|mariadb)(/data)?"),
    "MongoDB": re.compile(r"/data/(db|configdb)|/bitnami/mongodb(/data)?"),
}
#: A template's field that differs between the replicas on one host.
_PER_REPLICA = re.compile(r"\{\{[^}]*\.Task\.")
#: A template's field that differs between services.
_PER_SERVICE = re.compile(r"\{\{[^}]*\.(Service|Task)\.(ID|Name)")
#: A placement constraint that only one host meets.
_ONE_HOST = re.compile(r"\s*node\.(id|hostname)\s*==", re.IGNORECASE)
#: A command line that starts a database server. The official images pass options to their server.
_SERVER_COMMAND = re.compile(r"^(-|$)|(^|[\s/;&])(postgres|postmaster|mysqld(_safe)?|mariadbd|mongod)([\s;]|$)")


def database_at(path: str) -> str:
    """Returns the name of the database server whose default data directory is this path of a container, or "".
    Only the directories of the usual images of PostgreSQL, MySQL, MariaDB and MongoDB are known.
    """
    return next((name for name, paths in _DATA_DIRECTORIES.items() if paths.fullmatch(clean_path(path))), "")


def database_mounts(container: ContainerSpec) -> Iterator[tuple[Mount, str]]:
    """Yields the writable volumes and bind mounts of a container that hold a database's data, each with the name
    of that database server. Such a mount has a known default data directory as its target, or is the innermost
    mount that contains PostgreSQL's ``PGDATA`` or ``POSTGRES_INITDB_WALDIR``.
    """
    named = [_mount_at(container, _variable(container, name)) for name in ("PGDATA", "POSTGRES_INITDB_WALDIR")]
    for mount in container.mounts:
        database = _POSTGRESQL if mount in named else database_at(mount.target)
        if database and mount.type in ("volume", "bind") and not mount.read_only:
            yield mount, database


def _mount_at(container: ContainerSpec, path: str) -> Mount | None:
    """Returns the innermost of a container's mounts that contains ``path``, or None."""
    above = [mount for mount in container.mounts if PurePosixPath(path).is_relative_to(clean_path(mount.target))]
    return max(above, key=lambda mount: len(clean_path(mount.target)), default=None)


def anonymous_database_paths(container: ContainerSpec, volume_paths: Iterable[str]) -> set[str]:
    """Returns the paths at which a container has a known database's data in an anonymous volume on its host.
    ``volume_paths`` are the paths at which it gets such a volume unless its spec has a mount there, such as those
    that its image declares with ``VOLUME``.
    """
    mounted = {clean_path(mount.target) for mount in container.mounts}
    of_image = (Mount(type="volume", target=path) for path in volume_paths if clean_path(path) not in mounted)
    as_created = replace(container, mounts=(*container.mounts, *of_image))
    return {clean_path(mount.target) for mount, _ in database_mounts(as_created) if is_anonymous_on_disk(mount)}


def require_database_in_place(task: Task, declared: Collection[str], image_env: Iterable[str]) -> None:
    """Raises FailedPrecondition if the task's image has moved the ``VOLUME`` in which the earlier tasks of its
    replica have kept a known database, so that the database would start empty. The same holds if the task mounts a
    database's data where the image does not look for it. ``declared`` are the image's ``VOLUME`` paths, and
    ``image_env`` its environment variables.
    """
    container, kept = without_volumes(task.spec).container_spec, added_volumes(task.spec)
    paths, mounted = set(map(clean_path, declared)), mounted_paths(container)
    former = sorted(anonymous_database_paths(container, kept) - paths - mounted)
    empty = sorted(paths - mounted - kept.keys())
    if former and empty:
        raise FailedPrecondition(
            f"the image has moved its VOLUME from {former[0]} to {', '.join(empty)}, so the database would start "
            f"empty: go back to the former image, or mount the volume {kept[former[0]]} where the image expects "
            "the data"
        )
    as_run = replace(container, env=(*image_env, *container.env))
    for mount, database in database_mounts(container):
        for path in empty:
            if mount.source and database_at(path) == database and _is_passed_over(as_run, mount, path, paths):
                raise FailedPrecondition(
                    f"the image keeps its data in {path} and not in {mount.target}, so the database would start "
                    f"empty: go back to the former image, or mount {mount.source} where the image expects the data"
                )


def _is_passed_over(container: ContainerSpec, mount: Mount, volume_path: str, declared: Collection[str]) -> bool:
    """Returns whether a database would use the image's ``VOLUME`` at ``volume_path`` instead of the mount.

    A mount above that path is left alone, as it has never had the data, which the swarm keeps in the ``VOLUME``.
    """
    target, data_directory = clean_path(mount.target), _variable(container, "PGDATA")
    if target in declared or PurePosixPath(volume_path).is_relative_to(target):
        return False
    if data_directory:
        return _mount_at(container, data_directory) is None
    return not PurePosixPath(target).is_relative_to(volume_path)


def require_one_writer(spec: ServiceSpec, before: Iterable[ServiceSpec]) -> None:
    """Raises InvalidArgument if several replicas of a service may write to a volume or bind mount with the data of
    a known database server. They may if at least as many share that data in one of the specs that the service runs
    ``before`` the change, as an earlier release or Docker Swarm has allowed. A job is not checked.
    """
    as_large = (earlier for earlier in before if earlier.replicas >= spec.replicas)
    known = {mount.source for earlier in as_large for mount, _ in _shared_by_replicas(earlier)}
    for mount, database in _shared_by_replicas(spec):
        if mount.source not in known:
            raise InvalidArgument(
                f"the replicas of {spec.name} would share {mount.source} at {mount.target}, and two writers "
                f"corrupt the data of {database}: give each replica its own volume, or keep one replica, which "
                "survives the loss of its host on a volume with a standby (its labels pyswarm.size and "
                "pyswarm.standby)"
            )


def _shared_by_replicas(spec: ServiceSpec) -> Iterator[tuple[Mount, str]]:
    """Yields each mount with the data of a known database server that several replicas of the service may share,
    with the name of that server. Yields nothing for a job.
    """
    template, mode = spec.task_template, spec.mode
    container = template.container_spec
    has_own_data = _PER_REPLICA.search(_variable(container, "PGDATA"))
    if mode.is_job or (not mode.is_global and spec.replicas < 2) or has_own_data:
        return
    is_one_per_host = mode.is_global or template.placement.max_replicas == 1
    if is_one_per_host and any(map(_ONE_HOST.match, template.placement.constraints)):
        return
    for mount, database in database_mounts(container):
        if mount.source and not _PER_REPLICA.search(mount.source) and (not is_one_per_host or _is_remote(mount)):
            yield mount, database


def shared_database(spec: ServiceSpec, other: ServiceSpec) -> tuple[Mount, str] | None:
    """Returns the mount of ``spec`` in which both services would run a known database server on the same data,
    with the name of that server. Returns None if there is no such mount.

    A job is no server. Neither is a tool, whose command names no server and runs another program than the other
    service's command does.
    """
    if spec.mode.is_job or other.mode.is_job:
        return None
    ours, theirs = spec.task_template.container_spec, other.task_template.container_spec
    our_words, their_words = (*ours.command, *ours.args), (*theirs.command, *theirs.args)
    are_servers = all(_SERVER_COMMAND.search(" ".join(words)) for words in (our_words, their_words))
    if not are_servers and our_words[:1] != their_words[:1]:
        return None
    their_paths = [_data_path(theirs, mount) for mount, _ in database_mounts(theirs)]
    for mount, database in database_mounts(ours):
        path = _data_path(ours, mount)
        if not mount.source or _PER_SERVICE.search(str(path)):
            continue
        if any(path.is_relative_to(their_path) or their_path.is_relative_to(path) for their_path in their_paths):
            return mount, database
    return None


def _data_path(container: ContainerSpec, mount: Mount) -> PurePosixPath:
    """Returns where a mount has a database's data: at a path of the host, or at a relative path that begins with
    the name of a volume.
    """
    path = PurePosixPath(mount.source, mount.volume_options.subpath if mount.volume_options is not None else "")
    data_directory = PurePosixPath(_variable(container, "PGDATA"))
    if data_directory.is_relative_to(clean_path(mount.target)):
        return path / data_directory.relative_to(clean_path(mount.target))
    return path


def _variable(container: ContainerSpec, name: str) -> str:
    variables = dict(variable.partition("=")[::2] for variable in container.env)
    return variables.get(name, "")


def _is_remote(mount: Mount) -> bool:
    """Returns whether a volume's data is neither on the host's disks nor in its memory, so that other hosts may
    share it.
    """
    driver = mount.volume_options.driver_config if mount.volume_options is not None else None
    return is_off_host_disk(driver) and local_options(mount).get("type") != "tmpfs"
