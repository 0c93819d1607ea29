"""Refuses an ``up`` that would start a service empty because its image's ``VOLUME`` has moved or it was renamed,
until the user has chosen to take the data along or to leave it."""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Literal, NamedTuple
from urllib.parse import quote

import msgspec

from pyswarm.cli.api.client import Client
from pyswarm.cli.composefile.cluster.mounts.paths import is_within
from pyswarm.cli.deploy.stack.service_request import ServiceRequest, image_of
from pyswarm.cli.deploy.storage.image_data import is_cache, recorded, volume_ref
from pyswarm.cli.deploy.storage.image_paths import ImagePaths, image_paths
from pyswarm.cli.deploy.storage.moved_volumes import (
    FORMER_PGDATA,
    kept_at,
    left_mounts,
    mounts_of,
    still_needed,
    written_mounts,
)
from pyswarm.cli.shared.errors import CliError, DaemonError
from pyswarm.cli.shared.output import emit, warn
from pyswarm.common import features
from pyswarm.common.docker.image_volumes import MovedVolume, named_mount
from pyswarm.common.docker.labels import ONE_OFF_LABEL, STACK_LABEL
from pyswarm.common.node_formats import read_by
from pyswarm.common.text import escaped
from pyswarm.common.types import NodeDescription

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service, Volume
    from pyswarm.cli.deploy.snapshot import Snapshot

_STOP_TIMEOUT_S = 300.0
_POLL_S = 1.0


class DataChoice(NamedTuple):
    """What the user has said, and the command to which the option for that is added."""

    answer: Literal["", "keep", "empty"] = ""
    command: str = "pyswarm compose up"


class Rename(NamedTuple):
    """The service ``new`` gets the volumes of ``old``."""

    old: str
    new: str
    volumes: list[Volume]


class DataGuard:
    """For one project. ``defined`` are the services in its files. ``renames`` gets those that were confirmed."""

    def __init__(
        self,
        client: Client,
        stack: str,
        before: Snapshot,
        volumes: Sequence[Volume],
        defined: Collection[str],
        choice: DataChoice,
    ) -> None:
        self._client, self._before, self._volumes, self._choice = client, before, volumes, choice
        #: By service, its volumes of images with their paths.
        self._recorded: dict[str, list[tuple[Volume, str]]] = {}
        for volume, mount in recorded(volumes):
            if (volume["Labels"] or {}).get(STACK_LABEL) == stack and "Shadowed" not in volume["Pyswarm"]:
                self._recorded.setdefault(mount.service_name, []).append((volume, mount.target))
        self._undefined = sorted(self._recorded.keys() - set(defined))
        self.renames: list[Rename] = []

    def moves(self, request: ServiceRequest, earlier: list[MovedVolume]) -> list[MovedVolume]:
        """The decisions for a service that is created, or gets another image. Raises CliError if one is needed."""
        spec, name = request.spec, request.spec["Name"]
        if is_cache(spec) or ONE_OFF_LABEL in spec["Labels"]:
            return earlier
        service, own = self._before.services.get(name), self._recorded.get(name, [])
        sources = self._filled_mounts(spec, service) | {m.path: m.source for m in earlier if m.source}
        may_be_renamed = service is None and not own and bool(self._undefined)
        if not (own or sources or may_be_renamed):
            return earlier
        if (image := image_paths(self._client, image_of(spec), request.auth)) is None:
            if service is not None and (own or FORMER_PGDATA in sources):
                unread = f"{image_of(spec)} cannot be read on this manager"
                warn(None, [escaped(f"{name} starts empty if the VOLUME of its image has moved: {unread}")])
            return earlier
        if may_be_renamed:
            own = self._inherited(spec, image)
        moves = still_needed(earlier, image)
        taken = {*mounts_of(spec), *(path for _, path in own), *(move.target for move in moves)}
        new = image.volumes - taken - self._unwritten(name)
        left = {path: volume_ref(v) for v, path in own if path not in {*image.volumes, *mounts_of(spec)}}
        if sources:
            found = left_mounts(spec, image, self._former_image(service, request) if new else None, new)
            left |= {path: sources[path] for path in found if path in sources}
        undecided = sorted(left.keys() - {move.path for move in moves})
        for path in undecided:
            target = kept_at(path, undecided, new)
            is_kept = self._is_kept(_moved(name, path, left[path], target, new))
            if is_kept and path not in sources:
                self._require_capable([volume for volume, each in own if each == path])
            moves.append(MovedVolume(path, sources.get(path, ""), target if is_kept else ""))
        return moves

    def _filled_mounts(self, spec: Mapping[str, Any], service: Service | None) -> dict[str, str]:
        """The file's mounts that have data. For a new service, only PostgreSQL's former path is known."""
        mounts = written_mounts(spec).items()
        if service is not None:
            return dict(mounts & written_mounts(service["Spec"]).items())
        names = {volume["Name"] for volume in self._volumes}
        return {path: source for path, source in mounts if path == FORMER_PGDATA and source in names}

    def _former_image(self, service: Service | None, request: ServiceRequest) -> ImagePaths | None:
        """A new build has taken the former one's name."""
        if service is None or (image := image_of(dict(service["Spec"]))) == image_of(request.spec):
            return None
        return image_paths(self._client, image, request.auth)

    def _unwritten(self, name: str) -> set[str]:
        """The paths at which the service's containers have a volume of their image that they do not write to."""
        unrecorded = (volume for volume in self._volumes if "ImageMount" not in volume["Pyswarm"])
        mounts = (named_mount(volume["Name"], volume["Labels"] or {}) for volume in unrecorded)
        return {mount.target for mount in mounts if mount is not None and mount.service_name == name}

    def _inherited(self, spec: Mapping[str, Any], image: ImagePaths) -> list[tuple[Volume, str]]:
        """What a new service takes over from one that is gone from the files and had data in the same place."""
        name, paths = spec["Name"], image.volumes - mounts_of(spec).keys()
        found = [
            old
            for old in self._undefined
            if any(is_within(path, each) for _, path in self._recorded[old] for each in paths)
        ]
        if not found or self._choice.answer == "empty":
            return []
        old, own = found[0], self._recorded[found[0]]
        volume, path = own[0]
        problem = f"{name} would start without the data that {old} has in {path}, in volume {volume_ref(volume)}"
        if len(found) > 1 or any(each.old == old for each in self.renames):
            steps = [f"'pyswarm service rm {old}'"] if old in self._before.services else []
            steps += (f"'pyswarm volume adopt {volume_ref(each)} {name}'" for each, _ in own)
            raise CliError(
                f"{problem}, and several services may have been renamed: if this one was, run "
                f"{' and '.join(steps)}; to start empty, run '{self._choice.command} --start-empty'"
            )
        self._is_kept(f"{problem}: if it was renamed, to take the data along")
        self._require_capable([each for each, _ in own])
        self.renames.append(Rename(old, name, [each for each, _ in own]))
        return own

    def _is_kept(self, question: str) -> bool:
        answer, command = self._choice
        if not answer:
            raise CliError(
                f"{question}, run '{command} --keep-data'; to start empty, run '{command} --start-empty'"
            )
        return answer == "keep"

    def _require_capable(self, volumes: Sequence[Volume]) -> None:
        for volume in volumes:
            node = self._before.nodes.get(volume["Pyswarm"]["NodeID"])
            if node is None or node["Status"]["State"] != "ready":
                raise CliError(f"the data in {volume_ref(volume)} cannot be taken along while its host is down")
        for node in self._before.nodes.values():
            description = msgspec.convert(node["Description"], NodeDescription)
            if node["Status"]["State"] == "ready" and read_by(description) < features.MOVED_VOLUMES:
                raise CliError(f"--keep-data needs a newer release of pyswarm: upgrade {description.hostname}")


def _moved(name: str, path: str, ref: str, target: str, new: Collection[str]) -> str:
    change = f"has moved its VOLUME to {', '.join(sorted(new))}" if new else "has no VOLUME there"
    caveat = " (a new major version of PostgreSQL needs pg_upgrade to read it)" if path == FORMER_PGDATA else ""
    return (
        f"{name} would start without its data in {path}, in {ref}, as its image {change}: "
        f"to take the data along to {target}{caveat}"
    )


def move_notices(name: str, moves: Sequence[MovedVolume]) -> Iterator[str]:
    """Says where a service differs from its file, as ``down`` forgets that."""
    for path, source, target in moves:
        if source and target != path:
            what = f"has {source} at {target}" if target else f"runs without {source}"
            yield f"{name} {what}, as its image no longer uses {path}: change that mount in the file"


def carry_out(client: Client, rename: Rename, before: Snapshot) -> None:
    """Removes the former service, and gives its volumes away once its tasks have stopped."""

    def adopt(volume: Volume) -> None:
        path = f"/pyswarm/volumes/{quote(volume['Name'], safe='')}/adopt"
        client.post(path, None, node=volume["Pyswarm"]["NodeID"], slot=rename.new)

    if rename.old in before.services:
        # While the service exists, this only finds out whether the user may do it, and the host has the volume.
        try:
            adopt(rename.volumes[0])
        except DaemonError as exc:
            if exc.status != HTTPStatus.CONFLICT:
                raise
        emit(f"Removing service {rename.old}")
        client.delete(f"/services/{before.services[rename.old]['ID']}")
    until_s = time.monotonic() + _STOP_TIMEOUT_S
    for volume in rename.volumes:
        while True:
            try:
                adopt(volume)
                break
            except DaemonError as exc:
                if exc.status != HTTPStatus.CONFLICT or time.monotonic() > until_s:
                    raise
                time.sleep(_POLL_S)
