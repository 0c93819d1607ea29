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
from pyswarm.cli.composefile.cluster.mounts.translate import anonymous_name
from pyswarm.cli.deploy.stack.service_request import ServiceRequest, image_of
from pyswarm.cli.deploy.storage.image_data import is_cache, recorded, volume_ref
from pyswarm.cli.deploy.storage.image_paths import ImagePaths, container_paths, image_paths, pgdata_in
from pyswarm.cli.deploy.storage.moved_volumes import (
    FORMER_PGDATA,
    container_of,
    kept_at,
    left_mounts,
    mounts_of,
    of_source,
    still_needed,
    written_mounts,
)
from pyswarm.cli.shared.errors import CliError, DaemonError
from pyswarm.cli.shared.output import emit, warn
from pyswarm.common.compatibility import features
from pyswarm.common.compatibility.node_formats import read_by
from pyswarm.common.docker.image import repository_of
from pyswarm.common.docker.image_volumes import UNCHECKED, MovedVolume, named_mount
from pyswarm.common.docker.labels import ONE_OFF_LABEL, STACK_LABEL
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
    may_pull: bool = True


class Rename(NamedTuple):
    """The service ``new`` gets the ``volumes`` of the image of ``old``, or mounts an anonymous one."""

    old: str
    new: str
    volumes: list[Volume]
    is_anonymous: bool = False


class DataGuard:
    """For one project. ``defined`` are the services in its files. ``renames`` count once
    ``require_answer`` has returned."""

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
        self._stack, self._defined = stack, defined
        self._undefined = sorted(self._recorded.keys() - set(defined))
        self._questions: list[str] = []
        self.renames: list[Rename] = []

    def require_answer(self) -> None:
        """Raises CliError with all that ``moves`` has found, as one option decides all of it."""
        if self._questions and not self._choice.answer:
            problems, command = "; ".join(self._questions), self._choice.command
            raise CliError(
                f"{problems}: to take the data along, run '{command} --keep-data'; "
                f"to start empty, run '{command} --start-empty'"
            )

    def moves(self, request: ServiceRequest, earlier: list[MovedVolume]) -> list[MovedVolume]:
        """The decisions for a service that is created, or gets another image. Raises CliError."""
        spec, name = request.spec, request.spec["Name"]
        if is_cache(spec) or ONE_OFF_LABEL in spec["Labels"]:
            return earlier
        service, own = self._before.services.get(name), self._recorded.get(name, [])
        sources = self._filled_mounts(spec, service) | {m.path: m.source for m in earlier if m.source}
        former = self._running_image(service) if sources else None
        if unchecked := {move.path for move in earlier if move.target == UNCHECKED}:
            former = ImagePaths(frozenset(unchecked).union(former.volumes if former else ()))
        moves = [move for move in earlier if move.target != UNCHECKED]
        if former is not None:
            # Other mounts do not depend on the image, and are no reason to pull it.
            used = {*former.volumes, former.pgdata, *(move.path for move in moves)}
            sources = {path: source for path, source in sources.items() if path in used}
        if service is None:
            moves += self._inherited_anonymous(spec)
        may_be_renamed = service is None and not own and bool(self._undefined)
        if not (own or sources or may_be_renamed):
            return moves
        image = self._image(image_of(spec), request)
        if may_be_renamed:
            own = self._inherited(spec, image or self._image_of_namesake(spec))
        if image is None:
            return moves + self._unchecked(spec, own, sources, former, {move.path for move in moves})
        moves = still_needed(moves, image)
        taken = {*mounts_of(spec), *(path for _, path in own), *(move.target for move in moves)}
        new = image.volumes - taken - self._unwritten(name)
        left = {path: volume_ref(v) for v, path in own if path not in {*image.volumes, *mounts_of(spec)}}
        if sources:
            former = former or (self._former_image(service, request) if new else None)
            left |= {path: sources[path] for path in left_mounts(spec, image, former, new) if path in sources}
        undecided = sorted(left.keys() - {move.path for move in moves})
        is_kept = self._choice.answer == "keep"
        for path in undecided:
            target = kept_at(path, undecided, new)
            self._questions.append(_moved(name, path, left[path], target, new))
            if is_kept and path not in sources:
                self._require_capable([volume for volume, each in own if each == path])
            moves.append(MovedVolume(path, sources.get(path, ""), target if is_kept else ""))
        return moves

    def _unchecked(
        self,
        spec: Mapping[str, Any],
        own: Sequence[tuple[Volume, str]],
        sources: Mapping[str, str],
        former: ImagePaths | None,
        decided: Collection[str],
    ) -> list[MovedVolume]:
        """What the nodes have to check, for an image that cannot be read here."""
        paths = {path for _, path in own} - mounts_of(spec).keys()
        paths |= sources.keys() & (former.volumes if former is not None else {FORMER_PGDATA})
        if FORMER_PGDATA in sources and pgdata_in(container_of(spec).get("Env")):
            paths.discard(FORMER_PGDATA)
        paths = set() if self._choice.answer == "empty" else paths.difference(decided)
        if paths and self._outdated_host():
            unread = f"{image_of(dict(spec))} cannot be read on this manager"
            warn(None, [escaped(f"{spec['Name']} starts empty if the VOLUME of its image has moved: {unread}")])
        return [MovedVolume(path, sources.get(path, ""), UNCHECKED) for path in sorted(paths)]

    def _filled_mounts(self, spec: Mapping[str, Any], service: Service | None) -> dict[str, str]:
        """The file's mounts that have data. For a new service, only PostgreSQL's former path is known."""
        mounts = written_mounts(spec).items()
        if service is not None:
            return dict(mounts & written_mounts(service["Spec"]).items())
        return {path: each for path, each in mounts if path == FORMER_PGDATA and of_source(self._volumes, each)}

    def _image(self, image: str, request: ServiceRequest) -> ImagePaths | None:
        return image_paths(self._client, image, request.auth, may_pull=self._choice.may_pull)

    def _running_image(self, service: Service | None) -> ImagePaths | None:
        running = self._before.running(service) if service is not None else []
        container_id = running[0]["Status"].get("ContainerStatus", {}).get("ContainerID") if running else None
        return container_paths(self._client, container_id) if container_id else None

    def _former_image(self, service: Service | None, request: ServiceRequest) -> ImagePaths | None:
        """A new build has taken the former one's name."""
        if service is None or (image := image_of(dict(service["Spec"]))) == image_of(request.spec):
            return None
        return self._image(image, request)

    def _image_of_namesake(self, spec: Mapping[str, Any]) -> ImagePaths:
        """For an image that cannot be read: where services with an image of its name have data."""
        paths: set[str] = set()
        for old in self._undefined:
            if (service := self._before.services.get(old)) is None:
                problem = _renamed(spec["Name"], old, self._recorded[old][0][1], self._recorded[old][0][0])
                warn(None, [escaped(f"if it was renamed, {problem}: its image cannot be read on this manager")])
            elif _repository(service["Spec"]) == _repository(spec):
                paths.update(path for _, path in self._recorded[old])
        return ImagePaths(frozenset(paths))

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
        problem = _renamed(name, old, own[0][1], own[0][0])
        if len(found) > 1 or any(each.old == old and each.new != name for each in self.renames):
            steps = [f"'pyswarm service rm {old}'"] if old in self._before.services else []
            steps += (f"'pyswarm volume adopt {volume_ref(each)} {name}'" for each, _ in own)
            raise CliError(
                f"{problem}, and several services may have been renamed: if this one was, run "
                f"{' and '.join(steps)}; to start empty, run '{self._choice.command} --start-empty'"
            )
        self._questions.append(problem)
        if self._choice.answer == "keep":
            self._require_capable([each for each, _ in own])
        self.renames.append(Rename(old, name, [each for each, _ in own]))
        return own

    def _inherited_anonymous(self, spec: Mapping[str, Any]) -> Iterator[MovedVolume]:
        """Likewise for the anonymous volumes of the file, whose names come from their service's."""
        name = spec["Name"]
        names = [volume["Name"] for volume in self._volumes if volume["Name"].startswith(f"{self._stack}_")]
        # A removed service's name is only known from these.
        services = {each[:at] for each in names for at, char in enumerate(each) if char == "-"}
        undefined = sorted(services.union(self._before.services).difference(self._defined))
        for path, source in written_mounts(spec).items() if self._choice.answer != "empty" else ():
            end = source.removeprefix(self._anonymous(name, path))
            if end == source or of_source(self._volumes, source):
                continue
            formers = {old: self._anonymous(old, path) + end for old in undefined}
            found = {old: each for old, former in formers.items() if (each := of_source(self._volumes, former))}
            for old, volumes in found.items():
                problem = _renamed(name, old, path, volumes[0])
                if len(found) > 1 or any(each.old == old and each.new != name for each in self.renames):
                    raise CliError(
                        f"{problem}, and several services may have been renamed: if this one was, mount an "
                        f"external volume with the name '{formers[old]}' there; to start empty, run "
                        f"'{self._choice.command} --start-empty'"
                    )
                self._questions.append(problem)
                self.renames.append(Rename(old, name, [], is_anonymous=True))
                yield MovedVolume(path, source, path, formers[old])

    def _anonymous(self, service: str, path: str) -> str:
        return anonymous_name(self._stack, service.removeprefix(f"{self._stack}_"), path)

    def _require_capable(self, volumes: Sequence[Volume]) -> None:
        for volume in volumes:
            node = self._before.nodes.get(volume["Pyswarm"]["NodeID"])
            if node is None or node["Status"]["State"] != "ready":
                raise CliError(f"the data in {volume_ref(volume)} cannot be taken along while its host is down")
        if hostname := self._outdated_host():
            raise CliError(f"--keep-data needs a newer release of pyswarm: upgrade {hostname}")

    def _outdated_host(self) -> str:
        for node in self._before.nodes.values():
            description = msgspec.convert(node["Description"], NodeDescription)
            if node["Status"]["State"] == "ready" and read_by(description) < features.MOVED_VOLUMES:
                return description.hostname
        return ""


def _repository(spec: Mapping[str, Any]) -> str:
    return repository_of(image_of(dict(spec)))


def _renamed(name: str, old: str, path: str, volume: Volume) -> str:
    return f"{name} would start without the data that {old} has in {path}, in volume {volume_ref(volume)}"


def _moved(name: str, path: str, ref: str, target: str, new: Collection[str]) -> str:
    change = f"has moved its VOLUME to {', '.join(sorted(new))}" if new else "has no VOLUME there"
    caveat = ", and a new major version of PostgreSQL needs pg_upgrade to read it" if path == FORMER_PGDATA else ""
    return (
        f"{name} would start without its data in {path}, in {ref}, as its image {change} "
        f"(it can be mounted at {target}{caveat})"
    )


def move_notices(name: str, moves: Sequence[MovedVolume]) -> Iterator[str]:
    """Says where a service differs from its file, as ``down`` forgets that."""
    for path, source, target, _ in moves:
        if source and target not in (path, UNCHECKED):
            what = f"has {source} at {target}" if target else f"runs without {source}"
            yield f"{name} {what}, as its image no longer uses {path}: change that mount in the file"


def carry_out(client: Client, renames: Sequence[Rename], before: Snapshot) -> None:
    """Removes the former services, and gives their volumes away once their tasks have stopped."""

    def adopt(volume: Volume, service: str) -> bool:
        path = f"/pyswarm/volumes/{quote(volume['Name'], safe='')}/adopt"
        try:
            client.post(path, None, node=volume["Pyswarm"]["NodeID"], slot=service)
        except DaemonError as exc:
            if exc.status != HTTPStatus.CONFLICT or time.monotonic() > until_s:
                raise
            return False
        return True

    def is_used(rename: Rename) -> bool:
        tasks = before.tasks_of(before.services[rename.old]) if rename.is_anonymous else []
        containers = {task["Status"].get("ContainerStatus", {}).get("ContainerID") for task in tasks}
        listed = client.get("/pyswarm/volumes")["Volumes"] if containers else ()
        used = [each for each in listed if containers.intersection(each["Pyswarm"]["UsedBy"] or ())]
        if used and time.monotonic() > until_s:
            raise CliError(f"{rename.old} still uses volume {volume_ref(used[0])}: try again once it has stopped")
        return bool(used)

    until_s = time.monotonic() + _STOP_TIMEOUT_S
    present = [rename for rename in renames if rename.old in before.services]
    for rename in present:
        # While the service exists, this only finds out whether the user may do it, and the host has the volume.
        for volume in rename.volumes[:1]:
            adopt(volume, rename.new)
    for old in sorted({rename.old for rename in present}):
        emit(f"Removing service {old}")
        client.delete(f"/services/{before.services[old]['ID']}")
    for rename in renames:
        for volume in rename.volumes:
            while not adopt(volume, rename.new):
                time.sleep(_POLL_S)
    while any(map(is_used, present)):
        time.sleep(_POLL_S)
