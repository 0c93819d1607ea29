"""Refuses changes of a project's mounts that would hide existing data. Pure."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

from pyswarm.cli.api.volume_names import volume_ref
from pyswarm.cli.composefile.cluster.mounts.directories import is_directory
from pyswarm.cli.composefile.cluster.mounts.storage import INNER_LABEL, Directory, ProjectStorage
from pyswarm.cli.composefile.convert.names import service_name
from pyswarm.cli.composefile.convert.stack import Stack
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.command_lines import quoted_command
from pyswarm.common.docker.escaped_braces import unescaped
from pyswarm.common.docker.labels import SOURCE_LABEL, STACK_LABEL
from pyswarm.common.docker.recorded_paths import is_below, is_within
from pyswarm.common.docker.secret_archives import archive_of

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service, Volume
    from pyswarm.cli.api.types.specs import ContainerSpec


def require_sent_files(stack: Stack, storage: ProjectStorage, deployed: Mapping[str, Service]) -> None:
    """Raises CliError if the source of a bind mount is missing on this machine, and an empty directory would
    replace the files that an earlier ``up`` has sent from there.

    A clone of the project may lack files that another clone has sent, such as keys.
    """
    wanted = {secret.spec["Name"] for secret in stack.secrets}
    for service, target, portable in storage.absent:
        for name, present, _ in _updated_services(stack, deployed):
            if name != service_name(stack.name, service):
                continue
            for secret in present.get("Secrets") or ():
                file_name = secret["File"]["Name"]
                if target in (file_name, archive_of(file_name)) and secret["SecretName"] not in wanted:
                    raise CliError(
                        f"{portable} does not exist, and an empty directory would replace what {name} has at "
                        f"{target}: get a copy of it, or create the directory if it is to be empty"
                    )


def require_same_volumes(
    stack: Stack, storage: ProjectStorage, seeds: list[Directory], deployed: Mapping[str, Service]
) -> None:
    """Raises CliError if a service would leave the volume of a ``./directory`` behind, as the mount's source has
    changed.

    The new source is a directory that would get a new volume, or the same directory written as an absolute path.
    On a single host, data follows a directory that is renamed or spelled differently, but a volume does not.
    """
    new = {directory.volume: directory.portable for directory in seeds}
    for name, present, wanted in _updated_services(stack, deployed):
        successors = {mount["Target"]: mount.get("Source", "") for mount in wanted.get("Mounts", ())}
        for mount in present.get("Mounts") or ():
            old = ((mount.get("VolumeOptions") or {}).get("Labels") or {}).get(SOURCE_LABEL)
            if old is None or mount["Source"] in storage.directories:
                continue
            old, source = unescaped(old), unescaped(successors.get(mount["Target"], ""))
            if new.get(source) == old:
                raise CliError(
                    f"{old} has changed between a file and a directory, so {name} would start without the data in "
                    f"the volume {mount['Source']}: change it back, or remove the service first"
                )
            if source in new or source == storage.paths.absolute(old):
                raise CliError(
                    f"{name} keeps the data of {old} in the volume {mount['Source']}, and would start without it "
                    f"on {new.get(source, source)}: write {old} again, or remove the service first"
                )


def mounts_client_volume(deployed: Mapping[str, Service]) -> bool:
    """Returns whether a service mounts the volume of a ``./directory`` or a ``./file``."""
    containers = (service["Spec"]["TaskTemplate"]["ContainerSpec"] for service in deployed.values())
    mounts = (mount for container in containers for mount in container.get("Mounts") or ())
    return any(SOURCE_LABEL in ((mount.get("VolumeOptions") or {}).get("Labels") or {}) for mount in mounts)


def _updated_services(
    stack: Stack, deployed: Mapping[str, Service]
) -> Iterator[tuple[str, ContainerSpec, ContainerSpec]]:
    """Yields the name, the deployed container spec and the new container spec of each service that is in the swarm
    already.
    """
    for spec in stack.services:
        if (service := deployed.get(spec["Name"])) is not None:
            present = service["Spec"]["TaskTemplate"]["ContainerSpec"]
            yield spec["Name"], present, spec["TaskTemplate"]["ContainerSpec"]


def require_unmounted(seeds: list[Directory], deployed: Mapping[str, Service]) -> None:
    """Raises CliError if a directory would be copied into a new volume while a deployed service writes to that
    path of its host.

    ``stack deploy`` treats a relative path as a path of the host, so a stack that is taken over has its data
    there.
    """
    for name, service in deployed.items():
        for mount in service["Spec"]["TaskTemplate"]["ContainerSpec"].get("Mounts") or ():
            if mount["Type"] != "bind" or mount.get("ReadOnly"):
                continue
            for directory in seeds:
                if is_within(unescaped(mount["Source"]), directory.path):
                    raise CliError(
                        f"{name} keeps data in {mount['Source']} on its host, and {directory.portable} would be "
                        "filled from this machine instead: write the absolute path, or remove the service first"
                    )


def check_earlier(
    project: str, storage: ProjectStorage, volumes: list[Volume], seeds: list[Directory]
) -> Iterator[str]:
    """Compares the project's mounted directories, such as ``./data``, with the volumes that were made for
    directories under earlier versions of the Compose file. ``seeds`` are the directories that would get a new
    volume.

    Raises CliError if a directory would hide the data in such a volume. Yields a notice for each volume that is
    now unused, because its directory or file is read-only and is sent from this machine.
    """
    for volume in volumes:
        labels = volume["Labels"] or {}
        if labels.get(STACK_LABEL) != project or SOURCE_LABEL not in labels:
            continue
        source, ref = labels[SOURCE_LABEL], volume_ref(volume)
        path = storage.paths.absolute(source)
        remedy = f"or give the data up with {quoted_command('pyswarm volume rm', ref)}"
        left_out = [f"{path}/{name}" for name in json.loads(labels.get(INNER_LABEL, "[]"))]
        for directory in seeds:
            if is_below(directory.path, path) and not any(is_within(directory.path, inner) for inner in left_out):
                raise CliError(
                    f"{directory.portable} would become a new volume, but its data is in that of {source}: "
                    f"mount {source} instead, {remedy}"
                )
        if volume["Name"] in storage.directories:
            continue
        for directory in storage.directories.values():
            if is_below(path, directory.path):
                raise CliError(
                    f"{directory.portable} would lack {source}, whose data is in a volume of its own: "
                    f"keep mounting {source} in some service, {remedy}"
                )
        sent_directories = filter(is_directory, storage.sent)
        if path in storage.sent or any(
            is_within(path, sent) or is_within(sent, path) for sent in sent_directories
        ):
            yield f"{source} is no longer written to, so it is sent from this machine; its volume {ref} is unused"
