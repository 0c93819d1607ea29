"""Finds the data that a service would start without, as the ``VOLUME`` of its image has moved. Pure.

A *move* (``RemountedVolume``) is the decision about one such path, for example that its data is mounted at another
path, stays where it is, or is left out. Moves are kept in a label of the service's containers, so that a rollback
undoes them.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from copy import deepcopy
from typing import TYPE_CHECKING

from pyswarm.cli.composefile.cluster.mounts.sharing import SLOT
from pyswarm.cli.deploy.storage.data_guard.image_paths import ImagePaths, pgdata_in
from pyswarm.common.docker.image_volumes import UNCHECKED, RemountedVolume, clean_path, moved_volumes, moves_label
from pyswarm.common.docker.labels import MOVED_VOLUMES_LABEL
from pyswarm.common.docker.recorded_paths import bound_path, is_below, is_within
from pyswarm.common.volumes.names import is_path

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service, Volume
    from pyswarm.cli.api.types.specs import ContainerSpec, Mount, ServiceSpec


#: Where PostgreSQL's official image had its data up to version 17. Later versions look elsewhere, unless
#: ``PGDATA`` is set.
FORMER_PGDATA = "/var/lib/postgresql/data"


def container_of(spec: ServiceSpec) -> ContainerSpec:
    """Returns the ``ContainerSpec`` in a service's spec."""
    return spec["TaskTemplate"]["ContainerSpec"]


def mounts_of(spec: ServiceSpec) -> dict[str, Mount]:
    """Returns the mounts in a service's spec, by their normalized paths in the container."""
    return {clean_path(mount["Target"]): mount for mount in container_of(spec).get("Mounts") or ()}


def written_mounts(spec: ServiceSpec) -> dict[str, str]:
    """Returns the sources of a service's writable named volumes and bind mounts, by their paths in the
    container.
    """
    return {
        path: mount["Source"]
        for path, mount in mounts_of(spec).items()
        if mount.get("Type") in ("volume", "bind") and mount.get("Source") and not mount.get("ReadOnly")
    }


def of_source(volumes: Iterable[Volume], source: str) -> list[Volume]:
    """Returns the volumes that a mount's source names. They are several if the source has the template
    ``{{.Task.Slot}}``, which gives each replica its own volume.
    """
    pattern = re.compile("[0-9]+".join(map(re.escape, source.split(SLOT))))
    return [volume for volume in volumes if pattern.fullmatch(volume["Name"])]


def earlier_moves(spec: ServiceSpec, service: Service | None, recorded: Collection[str]) -> list[RemountedVolume]:
    """Returns the earlier choices about data at a former ``VOLUME`` path (where it is mounted, or that it is left
    out) that still apply to the new ``spec``. They are read from a label of the deployed ``service``.

    A choice applies while its path has the same mount source as before. ``recorded`` are the paths at which the
    service has data in volumes of its image.
    """
    labels = container_of(service["Spec"]).get("Labels") if service is not None else None
    mounts = mounts_of(spec)
    # A volume of the image has no source.
    sources = dict.fromkeys(set(recorded) - mounts.keys(), "")
    for path, mount in mounts.items():
        if mount.get("Source"):
            sources[path] = mount["Source"]
    return [move for move in moved_volumes(labels or {}) if sources.get(move.path) == move.source]


def with_moves(spec: ServiceSpec, moves: Sequence[RemountedVolume]) -> ServiceSpec:
    """Returns the spec with ``moves`` applied and stored in a container label. A move says at which path the data
    of a former ``VOLUME`` is mounted, that it is left out, that it comes from the volume of a renamed service, or
    that the node has yet to check the path.

    The Compose file's mounts are changed in the spec. The volumes of an image are not in the spec, so nodes
    remount those by the label. If PostgreSQL's data stays at its former path and the spec has no ``PGDATA``, that
    is set to the path. The argument is not changed.
    """
    if not moves:
        return spec
    spec = deepcopy(spec)
    container = container_of(spec)
    container["Labels"] = {**(container.get("Labels") or {}), MOVED_VOLUMES_LABEL: moves_label(moves)}
    for move in moves:
        if move.former_source:
            mounts_of(spec)[move.path]["Source"] = move.former_source
        elif move.target == UNCHECKED:
            continue
        elif move.source and move.target:
            mounts_of(spec)[move.path]["Target"] = move.target
        elif move.source:
            container["Mounts"].remove(mounts_of(spec)[move.path])
        is_left_in_place = move.path == move.target == FORMER_PGDATA and not move.former_source
        if is_left_in_place and not pgdata_in(container.get("Env")):
            container["Env"] = [*(container.get("Env") or ()), f"PGDATA={FORMER_PGDATA}"]
    return spec


def with_shared(
    moves: Mapping[str, list[RemountedVolume]], specs: Mapping[str, ServiceSpec]
) -> dict[str, list[RemountedVolume]]:
    """Returns ``moves`` (the changes to each service's data mounts), extended so that all users of a renamed
    service's anonymous volume keep that volume.

    Other services mount such a volume through ``volumes_from``. Both arguments and the result are by the name of a
    service.
    """
    former_sources = {}
    for own_moves in moves.values():
        for move in own_moves:
            if move.former_source:
                former_sources[move.source] = move.former_source
    extended = {}
    for name, own_moves in moves.items():
        extended[name] = list(own_moves)
        moved_paths = {move.path for move in own_moves}
        for path, mount in mounts_of(specs[name]).items():
            source = mount.get("Source")
            if source in former_sources and path not in moved_paths:
                extended[name].append(RemountedVolume(path, source, path, former_sources[source]))
    return extended


def still_needed(moves: Iterable[RemountedVolume], image: ImagePaths) -> list[RemountedVolume]:
    """Returns those of the ``moves`` (choices to mount the data of a former ``VOLUME`` path elsewhere, or to leave
    it out) that still apply to a service with this image.

    A move is dropped if the image has a ``VOLUME`` at the former path again, or no longer has one at the path to
    which the data was moved. A move that gives a renamed service its old volume always stays.
    """
    needed = []
    for move in moves:
        is_undone = move.path in image.volumes
        is_outdated = move.target not in ("", move.path, *image.volumes)
        if move.former_source or not (is_undone or is_outdated):
            needed.append(move)
    return needed


def declared_mounts(spec: ServiceSpec, volumes: Iterable[Volume]) -> set[str]:
    """Returns the paths of the Compose file's mounts that were at a ``VOLUME`` of the service's image when it last
    ran.

    The swarm records that with the volumes, so any user can read it, also after ``down``.
    """
    paths = set()
    for volume in volumes:
        for declared in volume["Pyswarm"].get("DeclaredAt", ()):
            path = declared["Target"]
            is_mounted = declared["ServiceName"] == spec["Name"] and path in written_mounts(spec)
            if is_mounted and _has_data_in(mounts_of(spec)[path], volume):
                paths.add(path)
    return paths


def _has_data_in(mount: Mount, volume: Volume) -> bool:
    """Returns whether a mount shows the files of ``volume``, which is a volume or a recorded path."""
    if not is_path(volume["Name"]):
        return bool(of_source([volume], mount["Source"]))
    driver = (mount.get("VolumeOptions") or {}).get("DriverConfig") or {}
    host_path = mount["Source"] if mount["Type"] == "bind" else bound_path(driver.get("Options") or {})
    return bool(host_path) and is_within(clean_path(host_path), volume["Name"])


def left_mounts(
    spec: ServiceSpec,
    image: ImagePaths,
    former: ImagePaths | None,
    new: Collection[str],
    declared: Collection[str],
) -> Iterator[str]:
    """Yields the paths of the Compose file's writable mounts whose data the service's new ``image`` would leave
    behind, as it keeps its data elsewhere: at one of the ``new`` paths, or at a ``PGDATA`` outside all mounts.

    ``new`` are the paths at which the image would get an empty volume, and ``declared`` are the mounts' paths that
    were a ``VOLUME`` of the image when the service last ran. If nothing is known of the ``former`` image, a mount
    also counts if it lies below one of the ``new`` paths.
    """
    for path in written_mounts(spec).keys() - image.volumes:
        if path == FORMER_PGDATA and image.pgdata:
            pgdata = pgdata_in(container_of(spec).get("Env")) or image.pgdata
            is_left = not any(is_within(pgdata, target) for target in mounts_of(spec))
        elif path in declared:
            is_left = bool(new)
        elif former is not None:
            is_left = bool(new) and path in former.volumes
        else:
            is_left = any(is_below(path, new_path) for new_path in new)
        if is_left:
            yield path


def kept_at(path: str, left: Collection[str], new: Collection[str]) -> str:
    """Returns the path in the container at which ``--keep-data`` mounts the data that is at ``path``.

    ``left`` are the paths with data that the image no longer uses, and ``new`` are the image's new ``VOLUME``
    paths. If there is exactly one of each, the data goes to the new path, unless it lies below that already.
    Otherwise it stays at ``path``.
    """
    if len(new) != 1 or len(left) != 1:
        return path
    (new_path,) = new
    return path if is_below(path, new_path) else new_path


def move_notices(name: str, moves: Iterable[RemountedVolume]) -> Iterator[str]:
    """Yields a notice for each mount of the Compose file that ``moves`` put at another path or leave out, because
    the service's image no longer uses the mount's path.

    The notice asks the user to change the file, because ``down`` forgets these choices.
    """
    for path, source, target, _ in moves:
        if source and target not in (path, UNCHECKED):
            what = f"has {source} at {target}" if target else f"runs without {source}"
            yield f"{name} {what}, as its image no longer uses {path}: change that mount in the file"
