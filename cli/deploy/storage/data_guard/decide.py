"""Finds the data that services would start without after a change of image or name, and decides what becomes of
it. Pure.

The rules:

1. A service is checked when it is created or gets another image, and may be checked again after rule 6 has
   applied. Services whose label declares the data disposable (``cache``), and the jobs of ``compose run``, are not
   checked.
2. Data in one of the image's own volumes is left behind if the new image no longer has a ``VOLUME`` at its path.
   Data in a mount of the Compose file that was at a ``VOLUME`` of the former image is left behind only if the new
   image also keeps its data elsewhere: at a new ``VOLUME`` that would start empty, or at a ``PGDATA`` outside all
   mounts. The swarm records those mounts, because the former image may be unreadable after ``down``, or for a user
   who is no admin.
3. Data in an anonymous volume or a volume of the image is also left behind if a new service would have had it
   under the name of a service that is gone from the files. The new service then counts as renamed
   (``renames.py``).
4. ``up`` is refused until the user has chosen ``--keep-data`` or ``--start-empty``. One option decides for all
   services, so the refusal names all data. Neither option deletes data, but ``--keep-data`` removes the former
   service of a renamed one.
5. The choice for a path is a ``RemountedVolume``, which a label of the service's containers keeps
   (``moved_volumes.py``). The user is not asked again while it applies.
6. If the manager cannot read the new image, the paths are marked as unchecked, except with ``--start-empty``. The
   node that gets the image then refuses to start the task if data would be left behind at such a path.
"""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field

from pyswarm.cli.deploy.stack.service_request import image_of
from pyswarm.cli.deploy.storage.data_guard.facts import ImageVolume, ProjectFacts, ServiceFacts
from pyswarm.cli.deploy.storage.data_guard.image_data import is_cache
from pyswarm.cli.deploy.storage.data_guard.image_paths import ImagePaths, pgdata_in
from pyswarm.cli.deploy.storage.data_guard.moved_volumes import (
    FORMER_PGDATA,
    container_of,
    declared_mounts,
    kept_at,
    left_mounts,
    mounts_of,
    of_source,
    still_needed,
    written_mounts,
)
from pyswarm.cli.deploy.storage.data_guard.renames import (
    Rename,
    may_inherit_image_volumes,
    rename_by_image_volumes,
    renames_by_anonymous_volumes,
    unreadable_image_warnings,
)
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.docker.image_volumes import UNCHECKED, RemountedVolume, named_mount
from pyswarm.common.docker.labels import ONE_OFF_LABEL


@dataclass
class GuardDecision:
    """What becomes of the data that services would start without after a change of image or name: where it is
    mounted (``moves``), which services count as renamed, and what the user is asked or told.
    """

    #: All choices that apply to a service from now on, by the service's name.
    moves: dict[str, list[RemountedVolume]] = field(default_factory=dict)
    renames: list[Rename] = field(default_factory=list)
    #: A sentence for each piece of data about which the user has to choose.
    problems: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)


def decide(project: ProjectFacts, services: Iterable[ServiceFacts]) -> GuardDecision:
    """Returns what becomes of the data that the services would start without after a change of image or name.

    The decision may be applied only once ``require_answer`` has found that the user has made any choice that it
    needs. Raises CliError if it is unclear which service was renamed, or if the user's choice cannot be carried
    out.
    """
    decision = GuardDecision()
    for service in services:
        if _is_checked(service):
            _check_service(project, service, decision)
    return decision


def require_answer(project: ProjectFacts, decision: GuardDecision) -> None:
    """Raises CliError if a service would start without its data, and the user has given neither ``--keep-data``
    nor ``--start-empty``.
    """
    if decision.problems and not project.choice.answer:
        keep_data = quoted_command(project.choice.command, option("--keep-data"))
        start_empty = quoted_command(project.choice.command, option("--start-empty"))
        raise CliError(
            f"{'; '.join(decision.problems)}: to take the data along, run {keep_data}; "
            f"to start empty, run {start_empty}"
        )


def needs_running_image(project: ProjectFacts, service: ServiceFacts) -> bool:
    """Returns whether the image of the service's running container must be read to decide if the service would
    start without its data.
    """
    return _is_checked(service) and bool(_filled_mounts(project, service))


def needs_new_image(project: ProjectFacts, service: ServiceFacts) -> bool:
    """Returns whether the service's new image must be read to decide if the service would start without its data.
    Fill in ``service.running_image`` first.
    """
    if not _is_checked(service):
        return False
    has_data = service.name in project.image_volumes or bool(_mounts_at_risk(project, service))
    return has_data or may_inherit_image_volumes(project, service)


def needs_deployed_image(project: ProjectFacts, service: ServiceFacts) -> bool:
    """Returns whether the image in the service's deployed spec must be read to decide if the service would start
    without its data.

    Fill in ``service.running_image`` and ``service.new_image`` first.
    """
    deployed = project.deployed.get(service.name)
    if deployed is None or service.new_image is None or _former_image(service) is not None:
        return False
    # If the image's name is unchanged, a rebuild has overwritten that tag, so the former image cannot be read any
    # more.
    if image_of(deployed) == image_of(service.spec):
        return False
    volumes = project.image_volumes.get(service.name, ())
    moves = still_needed(_checked_moves(service), service.new_image)
    empty_paths = _empty_paths(project, service, service.new_image, volumes, moves)
    return bool(empty_paths) and bool(_mounts_at_risk(project, service))


def _is_checked(service: ServiceFacts) -> bool:
    """Returns whether ``up`` checks that the service does not start without its data. It does not if a label
    declares the data disposable (``cache``), or for a job of ``compose run``.
    """
    return not is_cache(service.spec) and ONE_OFF_LABEL not in service.spec["Labels"]


def _check_service(project: ProjectFacts, service: ServiceFacts, decision: GuardDecision) -> None:
    """Finds the data that one service would start without, and adds the outcome to ``decision``: the former
    services that it replaces under a new name, where such data is mounted from now on, the questions to the user,
    and warnings. Raises CliError.
    """
    moves = _checked_moves(service)
    volumes = project.image_volumes.get(service.name, ())
    for rename in _find_renames(project, service, decision):
        decision.renames.append(rename)
        decision.problems.append(rename.problem)
        if rename.anonymous_move is not None:
            moves.append(rename.anonymous_move)
        else:
            volumes = rename.volumes

    if service.new_image is not None:
        moves = still_needed(moves, service.new_image)
        moves += _new_moves(project, service, service.new_image, volumes, moves, decision)
    else:
        moves += _unchecked_moves(project, service, volumes, moves)
    decision.moves[service.name] = moves


def _find_renames(project: ProjectFacts, service: ServiceFacts, decision: GuardDecision) -> list[Rename]:
    """Returns a ``Rename`` for each piece of data that this new service takes over from a service which is gone
    from the Compose files, and adds warnings to the decision. Raises CliError if it is unclear which service was
    renamed, or if ``--keep-data`` cannot be carried out.
    """
    renames = renames_by_anonymous_volumes(project, service, decision.renames)
    if may_inherit_image_volumes(project, service):
        decision.warnings += unreadable_image_warnings(project, service)
        rename = rename_by_image_volumes(project, service, decision.renames)
        if rename is not None:
            _refuse_impossible_keep(project, rename.volumes)
            renames.append(rename)
    return renames


def _new_moves(
    project: ProjectFacts,
    service: ServiceFacts,
    image: ImagePaths,
    volumes: Sequence[ImageVolume],
    moves: Sequence[RemountedVolume],
    decision: GuardDecision,
) -> list[RemountedVolume]:
    """Returns a ``RemountedVolume`` for each path with data that the service's new ``image`` no longer uses, and
    that the earlier choices in ``moves`` do not cover.

    Each says where the data is mounted from now on, or that it is left out. A sentence about each such path is
    added to ``decision.problems``. Raises CliError if ``--keep-data`` cannot be carried out.
    """
    empty_paths = _empty_paths(project, service, image, volumes, moves)
    sources = _mounts_at_risk(project, service)
    # The name of the volume or the source of the mount that has the data, by path.
    left_behind = {}
    for volume in volumes:
        if volume.path not in image.volumes and volume.path not in mounts_of(service.spec):
            left_behind[volume.path] = volume.ref
    former_image = _former_image(service) or service.deployed_image
    declared = declared_mounts(service.spec, project.volumes)
    for path in left_mounts(service.spec, image, former_image, empty_paths, declared):
        if path in sources:
            left_behind[path] = sources[path]

    paths = sorted(left_behind.keys() - {move.path for move in moves})
    new_moves = []
    for path in paths:
        target = kept_at(path, paths, empty_paths)
        decision.problems.append(_moved_problem(service.name, path, left_behind[path], target, empty_paths))
        if path not in sources:
            _refuse_impossible_keep(project, [volume for volume in volumes if volume.path == path])
        is_kept = project.choice.answer == "keep"
        new_moves.append(RemountedVolume(path, sources.get(path, ""), target if is_kept else ""))
    return new_moves


def _unchecked_moves(
    project: ProjectFacts, service: ServiceFacts, volumes: Sequence[ImageVolume], moves: Sequence[RemountedVolume]
) -> list[RemountedVolume]:
    """Returns a ``RemountedVolume`` with the target ``UNCHECKED`` for each path at which a service has the data of
    a ``VOLUME``, if its new image was not read. Paths that the earlier choices in ``moves`` cover are left out.

    The node that gets the image then checks whether the image still uses these paths. The result is empty with
    ``--start-empty``.
    """
    if project.choice.answer == "empty":
        return []
    sources = _mounts_at_risk(project, service)
    former_image = _former_image(service)
    former_paths = former_image.volumes if former_image is not None else {FORMER_PGDATA}
    paths = {volume.path for volume in volumes} - mounts_of(service.spec).keys()
    paths |= sources.keys() & {*former_paths, *declared_mounts(service.spec, project.volumes)}
    if FORMER_PGDATA in sources and pgdata_in(container_of(service.spec).get("Env")):
        # The Compose file tells PostgreSQL where its data is, so the image does not matter.
        paths.discard(FORMER_PGDATA)
    paths -= {move.path for move in moves}
    return [RemountedVolume(path, sources.get(path, ""), UNCHECKED) for path in sorted(paths)]


def _checked_moves(service: ServiceFacts) -> list[RemountedVolume]:
    """Returns the user's earlier choices about where the service's data is mounted after an image has moved its
    ``VOLUME``. Entries that only say that the image could not be read (``UNCHECKED``) are left out.
    """
    return [move for move in service.earlier_moves if move.target != UNCHECKED]


def _former_image(service: ServiceFacts) -> ImagePaths | None:
    """Returns the container paths at which the service has kept data so far, or None if they are unknown.

    They are the ``VOLUME`` paths of its running container, and the data paths that an earlier ``up`` has noted
    because it could not read the new image.
    """
    unchecked_paths = frozenset(move.path for move in service.earlier_moves if move.target == UNCHECKED)
    if not unchecked_paths:
        return service.running_image
    if service.running_image is None:
        return ImagePaths(unchecked_paths)
    return ImagePaths(unchecked_paths | service.running_image.volumes)


def _filled_mounts(project: ProjectFacts, service: ServiceFacts) -> dict[str, str]:
    """Returns, by path, the sources of the Compose file's mounts that may have data of the service, because it is
    known to have mounted them writable before. A writable, existing volume at PostgreSQL's former data path also
    counts for a service that is not deployed.
    """
    deployed = project.deployed.get(service.name)
    declared = declared_mounts(service.spec, project.volumes)
    sources = {}
    for path, source in written_mounts(service.spec).items():
        if path in declared:
            is_filled = True
        elif deployed is not None:
            is_filled = written_mounts(deployed).get(path) == source
        else:
            # Release 0.5 has not recorded such mounts, but PostgreSQL's path is well known.
            is_filled = path == FORMER_PGDATA and bool(of_source(project.volumes, source))
        if is_filled:
            sources[path] = source
    for move in service.earlier_moves:
        if move.source:
            sources[move.path] = move.source
    return sources


def _mounts_at_risk(project: ProjectFacts, service: ServiceFacts) -> dict[str, str]:
    """Returns, by path, the sources of the mounts with data that a new image may stop using.

    These are the mounts at which the former image kept its data. If that image is unknown, they are all mounts
    that may have data of the service.
    """
    sources = _filled_mounts(project, service)
    former_image = _former_image(service)
    if former_image is None:
        return sources
    data_paths = {*former_image.volumes, former_image.pgdata, *(move.path for move in _checked_moves(service))}
    data_paths |= declared_mounts(service.spec, project.volumes)
    return {path: source for path, source in sources.items() if path in data_paths}


def _empty_paths(
    project: ProjectFacts,
    service: ServiceFacts,
    image: ImagePaths,
    volumes: Sequence[ImageVolume],
    moves: Sequence[RemountedVolume],
) -> frozenset[str]:
    """Returns the ``VOLUME`` paths of ``image`` that are new to the service, and would get an empty volume."""
    known_paths = set(mounts_of(service.spec))
    known_paths.update(volume.path for volume in volumes)
    known_paths.update(move.target for move in moves)
    # A volume of the image has no record while the service has never written to it.
    for volume in project.volumes:
        if "ImageMount" not in volume["Pyswarm"]:
            mount = named_mount(volume["Name"], volume["Labels"] or {})
            if mount is not None and mount.service_name == service.name:
                known_paths.add(mount.target)
    return image.volumes - known_paths


def _refuse_impossible_keep(project: ProjectFacts, volumes: Iterable[ImageVolume]) -> None:
    """Raises CliError if the user has chosen ``--keep-data``, but the data in these volumes cannot be kept now,
    because a volume's host is down.
    """
    if project.choice.answer != "keep":
        return
    for volume in volumes:
        if not volume.is_host_ready:
            raise CliError(f"the data in {volume.ref} cannot be taken along while its host is down")


def _moved_problem(name: str, path: str, ref: str, target: str, empty_paths: Collection[str]) -> str:
    """Returns the sentence that tells the user that a service would start without its data at ``path``."""
    change = f"has moved its VOLUME to {', '.join(sorted(empty_paths))}" if empty_paths else "has no VOLUME there"
    caveat = ", and a new major version of PostgreSQL needs pg_upgrade to read it" if path == FORMER_PGDATA else ""
    return (
        f"{name} would start without its data in {path}, in {ref}, as its image {change} "
        f"(it can be mounted at {target}{caveat})"
    )
