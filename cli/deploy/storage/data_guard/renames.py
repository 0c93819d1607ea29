"""Recognizes a new service as a renamed one, by the data that it would have had under its former name. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

from pyswarm.cli.api.volume_names import volume_ref
from pyswarm.cli.deploy.stack.service_request import image_of
from pyswarm.cli.deploy.storage.data_guard.facts import ImageVolume, ProjectFacts, ServiceFacts
from pyswarm.cli.deploy.storage.data_guard.moved_volumes import mounts_of, of_source, written_mounts
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.docker.image import repository_of
from pyswarm.common.docker.image_volumes import RemountedVolume
from pyswarm.common.docker.recorded_paths import is_within
from pyswarm.common.volumes.derived_names import anonymous_name

if TYPE_CHECKING:
    from pyswarm.cli.api.types.specs import ServiceSpec


class Rename(NamedTuple):
    """A renamed service: the service ``new`` takes the place and the data of the service ``old``."""

    old: str
    new: str
    #: What the new service would start without, for the question to the user.
    problem: str
    #: The volumes of the old service's image, which the new service adopts.
    volumes: Sequence[ImageVolume] = ()
    #: For an anonymous volume of the Compose file: the change that mounts the old service's volume instead.
    anonymous_move: RemountedVolume | None = None


def may_inherit_image_volumes(project: ProjectFacts, service: ServiceFacts) -> bool:
    """Returns whether the service is new and has no data in volumes of its image's ``VOLUME`` paths, while a
    service with such data is gone from the Compose files. The new service may then be that service, renamed.
    """
    is_new = service.name not in project.deployed and service.name not in project.image_volumes
    return is_new and bool(project.former_services())


def rename_by_image_volumes(
    project: ProjectFacts, service: ServiceFacts, other_renames: Sequence[Rename]
) -> Rename | None:
    """Recognizes a new service as a renamed one: returns a ``Rename`` if a service that is gone from the Compose
    files has a volume of its image at or below a ``VOLUME`` of the new service's image, at which the new service
    mounts nothing.

    Returns None if there is no such service, and with ``--start-empty``. Raises CliError if it is unclear which
    service was renamed to which.
    """
    if project.choice.answer == "empty":
        return None
    data_paths = _image_data_paths(project, service) - mounts_of(service.spec).keys()
    old_names = []
    for old_name in project.former_services():
        old_paths = [volume.path for volume in project.image_volumes[old_name]]
        if any(is_within(old_path, path) for old_path in old_paths for path in data_paths):
            old_names.append(old_name)
    if not old_names:
        return None
    old_name = old_names[0]
    volumes = project.image_volumes[old_name]
    problem = _problem(service.name, old_name, volumes[0].path, volumes[0].ref)
    if len(old_names) > 1 or _has_other_successor(old_name, service.name, other_renames):
        commands = [quoted_command("pyswarm service rm", old_name)] if old_name in project.deployed else []
        commands += [quoted_command("pyswarm volume adopt", volume.ref, service.name) for volume in volumes]
        raise _ambiguous_rename(project, problem, f"run {' and '.join(commands)}")
    return Rename(old_name, service.name, problem, volumes)


def unreadable_image_warnings(project: ProjectFacts, service: ServiceFacts) -> list[str]:
    """Returns a warning for each service with data that is gone from the Compose files, if it cannot be told
    whether the new ``service`` is that service, renamed.

    That is so if the new image cannot be read, and ``compose down`` has removed the former service's spec.
    """
    if service.new_image is not None:
        return []
    warnings = []
    for old_name in project.former_services():
        if old_name not in project.deployed:
            volume = project.image_volumes[old_name][0]
            problem = _problem(service.name, old_name, volume.path, volume.ref)
            warnings.append(f"if it was renamed, {problem}: its image cannot be read on this manager")
    return warnings


def renames_by_anonymous_volumes(
    project: ProjectFacts, service: ServiceFacts, other_renames: Sequence[Rename]
) -> list[Rename]:
    """Returns a ``Rename`` for each anonymous volume of a new service that does not exist yet, and at whose path a
    service that is gone from the Compose files has left one. The result is empty with ``--start-empty``.

    The name of an anonymous volume is derived from its service's name, so it changes with a rename. Raises
    CliError if it is unclear which service was renamed to which.
    """
    if service.name in project.deployed or project.choice.answer == "empty":
        return []
    renames = []
    for path, source in written_mounts(service.spec).items():
        former_sources = _former_anonymous_sources(project, service.name, path, source)
        for old_name, former_source in former_sources.items():
            ref = volume_ref(of_source(project.volumes, former_source)[0])
            problem = _problem(service.name, old_name, path, ref)
            if len(former_sources) > 1 or _has_other_successor(old_name, service.name, other_renames):
                remedy = f"mount an external volume with the name '{former_source}' there"
                raise _ambiguous_rename(project, problem, remedy)
            move = RemountedVolume(path, source, target=path, former_source=former_source)
            renames.append(Rename(old_name, service.name, problem, anonymous_move=move))
    return renames


def _image_data_paths(project: ProjectFacts, service: ServiceFacts) -> frozenset[str]:
    """Returns the ``VOLUME`` paths of the service's image.

    If the image cannot be read, returns the data paths of the deployed services that are gone from the Compose
    files and have an image of the same repository.
    """
    if service.new_image is not None:
        return service.new_image.volumes
    paths: set[str] = set()
    for old_name in project.former_services():
        old_spec = project.deployed.get(old_name)
        if old_spec is not None and _repository(old_spec) == _repository(service.spec):
            paths.update(volume.path for volume in project.image_volumes[old_name])
    return frozenset(paths)


def _former_anonymous_sources(project: ProjectFacts, name: str, path: str, source: str) -> dict[str, str]:
    """Returns the mount sources of the existing anonymous volumes that services which are gone from the Compose
    files had at ``path``, by service.

    The result is empty unless ``source`` is an anonymous volume of the service ``name`` that does not exist yet.
    """
    own_prefix = _anonymous_prefix(project, name, path)
    if not source.startswith(own_prefix) or of_source(project.volumes, source):
        return {}
    slot_suffix = source.removeprefix(own_prefix)
    sources = {}
    for old_name in _possible_former_names(project):
        former_source = _anonymous_prefix(project, old_name, path) + slot_suffix
        if of_source(project.volumes, former_source):
            sources[old_name] = former_source
    return sources


def _possible_former_names(project: ProjectFacts) -> list[str]:
    """Returns the names that services of the project may have had, and that the files no longer define."""
    names = set(project.deployed)
    # The name of a removed service is only known from its volumes, where a dash follows it.
    for volume in project.volumes:
        if volume["Name"].startswith(f"{project.name}_"):
            words = volume["Name"].split("-")
            names.update("-".join(words[:count]) for count in range(1, len(words)))
    return sorted(names.difference(project.defined))


def _anonymous_prefix(project: ProjectFacts, name: str, path: str) -> str:
    """Returns the name of a service's anonymous volume at the path, without any suffix for the replica's
    number.
    """
    return anonymous_name(project.name, name.removeprefix(f"{project.name}_"), path)


def _has_other_successor(old_name: str, new_name: str, renames: Sequence[Rename]) -> bool:
    """Returns whether one of the renames gives the old service another new name than ``new_name``."""
    return any(rename.old == old_name and rename.new != new_name for rename in renames)


def _repository(spec: ServiceSpec) -> str:
    return repository_of(image_of(spec))


def _problem(new_name: str, old_name: str, path: str, ref: str) -> str:
    return f"{new_name} would start without the data that {old_name} has in {path}, in volume {ref}"


def _ambiguous_rename(project: ProjectFacts, problem: str, remedy: str) -> CliError:
    """Returns the error for a new service of which it is unclear which former service it replaces."""
    return CliError(
        f"{problem}, and several services may have been renamed: if this one was, {remedy}; "
        f"to start empty, run {quoted_command(project.choice.command, option('--start-empty'))}"
    )
