"""Refuses an ``up`` that would start a service without its data in an image's ``VOLUME``, or with older data.

A service usually gets a volume for each ``VOLUME`` of its image at which the Compose file mounts nothing, and the
swarm records that volume once it has data. The rules:

1. A new service is refused if such a volume was made for it, but the swarm has no record of it or of another
   volume in its place.
2. A service is refused if it would go back to such a volume after it has run without it, as the data is older.
3. A service is refused if a volume that does not exist yet would take the place of such a volume that is in use.
   That is not checked if the new volume's name has a template.
4. A service that stops using any other volume is not refused, but gets a notice if it could write to that volume.
5. These rules never refuse a service that is labelled as a cache.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING

import msgspec

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.polling import polls
from pyswarm.cli.api.volume_names import volume_ref
from pyswarm.cli.deploy.storage.data_guard.moved_volumes import container_of, mounts_of, of_source, written_mounts
from pyswarm.cli.parsing.typed_command import typed_compose
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.command_lines import quoted_command
from pyswarm.common.docker.image_volumes import moved_volumes, named_mount
from pyswarm.common.docker.labels import IMAGE_VOLUMES_LABEL, STACK_LABEL
from pyswarm.common.docker.templates import has_template
from pyswarm.common.types.volume import ImageMount

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service, Volume
    from pyswarm.cli.api.types.specs import ServiceSpec


#: How long to wait for hosts to remove the volumes that were never written to. After ``down`` they go with their
#: containers, which takes a moment.
_REMOVAL_TIMEOUT_S = 30.0
_POLL_S = 1.0


def check_image_data(
    client: Client, specs: Sequence[ServiceSpec], deployed: Mapping[str, Service]
) -> tuple[list[Volume], list[str]]:
    """Raises CliError if a service would start without its data in an image's ``VOLUME``, or with older data, by
    the rules of this module. Otherwise returns all volumes of the swarm, and notices about the volumes that the
    services no longer use.

    ``specs`` are the services that may be created or updated. Without any, both lists are empty.
    """
    wanted = {spec["Name"]: spec for spec in specs}
    new = {name: spec for name, spec in wanted.items() if name not in deployed and not is_cache(spec)}
    volumes = _settled_volumes(client, new) if wanted else []
    unrecorded = next(_unrecorded_volumes(volumes, new), None)
    if unrecorded is not None:
        volume, mount = unrecorded
        ref = volume_ref(volume)
        raise CliError(
            f"{mount.service_name} would start without its data in {mount.target}, as the swarm has no record of "
            f"volume {ref}: keep it with {quoted_command('pyswarm volume adopt', ref)}, or delete it with "
            f"{quoted_command('pyswarm volume rm', ref)}"
        )
    names = {volume["Name"] for volume in volumes}
    notices: list[str] = []
    for volume, mount in recorded(volumes):
        if (spec := wanted.get(mount.service_name)) is not None and _is_of_stack(volume, spec):
            service = deployed.get(mount.service_name)
            notices += _check_recorded_volume(
                volume, mount.target, spec, service["Spec"] if service else None, names
            )
    for name in wanted.keys() & deployed.keys():
        notices += _notices_of_replaced_volumes(wanted[name], deployed[name]["Spec"], volumes)
    return volumes, notices


def _notices_of_replaced_volumes(
    spec: ServiceSpec, deployed_spec: ServiceSpec, volumes: Sequence[Volume]
) -> Iterator[str]:
    """Yields a notice for each existing volume that the deployed spec writes to, and that the new spec no longer
    mounts.

    That is not refused, because users start again with an empty volume by giving it another name.
    """
    sources = {mount.get("Source") for mount in mounts_of(spec).values()}
    moves = moved_volumes(container_of(deployed_spec).get("Labels") or {})
    sources |= {move.former_source for move in moves if move.source in sources}
    for path, source in written_mounts(deployed_spec).items():
        if source in sources:
            continue
        left_names = ", ".join(sorted({volume["Name"] for volume in of_source(volumes, source)}))
        if left_names:
            successor = mounts_of(spec).get(path, {}).get("Source")
            instead = f", and gets {successor} instead" if successor else ""
            yield (
                f"{spec['Name']} no longer uses volume {left_names} at {path}{instead}; "
                f"the data stays in {left_names}"
            )


def _settled_volumes(client: Client, new: Mapping[str, ServiceSpec]) -> list[Volume]:
    """Returns the swarm's volumes. First waits for the hosts to remove the volumes that were made for a ``VOLUME``
    of the ``new`` services' images and never got data, which happens a moment after ``down``.

    The wait ends when no such volume is left, one poll after no container uses any of them, or at the timeout.
    """
    was_used = True
    for volumes in polls(lambda: client.get("/pyswarm/volumes")["Volumes"], _POLL_S, _REMOVAL_TIMEOUT_S):
        found = [volume for volume, _ in _unrecorded_volumes(volumes, new)]
        if not found or not was_used:
            break
        was_used = any(volume["Pyswarm"]["UsedBy"] for volume in found)
    return list(volumes)


def recorded(volumes: Sequence[Volume]) -> Iterator[tuple[Volume, ImageMount]]:
    """Yields each volume that the swarm tracks as the data of a ``VOLUME`` of an image, with its service, replica
    number and path in the container.

    The swarm tracks such a volume only once it has data.
    """
    for volume in volumes:
        if "ImageMount" in volume["Pyswarm"]:
            yield volume, msgspec.convert(volume["Pyswarm"]["ImageMount"], ImageMount)


def _unrecorded_volumes(
    volumes: Sequence[Volume], new: Mapping[str, ServiceSpec]
) -> Iterator[tuple[Volume, ImageMount]]:
    """Yields each volume that was made for an image's ``VOLUME`` of one of the ``new`` services, but that the
    swarm does not track as that service's data. Each comes with its service, replica number and path.

    That happens to a volume that never got data, and in a swarm that was restored from an earlier backup. A volume
    is left out if its replica has a tracked volume at the same path, or if the new spec mounts something else
    there.
    """

    def place(volume: Volume, mount: ImageMount) -> tuple[ImageMount, str]:
        return mount, "" if mount.slot else volume["Pyswarm"]["NodeID"]

    taken = {place(volume, mount) for volume, mount in recorded(volumes)}
    for volume in volumes:
        mount = named_mount(volume["Name"], volume["Labels"] or {})
        if mount is None or "ImageMount" in volume["Pyswarm"] or place(volume, mount) in taken:
            continue
        spec = new.get(mount.service_name)
        if spec is not None and _is_of_stack(volume, spec) and mounts_of(spec).get(mount.target) is None:
            yield volume, mount


def _check_recorded_volume(
    volume: Volume, path: str, spec: ServiceSpec, deployed_spec: ServiceSpec | None, volume_names: set[str]
) -> Iterator[str]:
    """Checks the volume in which a service has had the data of its image's ``VOLUME`` at ``path`` against the
    service's new ``spec``.

    Raises CliError if the service would go back to older data in the volume, or would get a new, empty volume in
    its place. Otherwise yields a notice if the service no longer uses the volume. The deployed spec is None for a
    service that is not in the swarm.
    """
    name, ref = spec["Name"], volume_ref(volume)
    down = quoted_command(typed_compose(), "down", name.removeprefix(spec["Labels"][STACK_LABEL] + "_"))
    removal = quoted_command("pyswarm volume rm", ref)
    if deployed_spec is None:
        was_unused = "Shadowed" in volume["Pyswarm"]
        down_first = ""
    else:
        was_unused = is_cache(deployed_spec) or mounts_of(deployed_spec).get(path) is not None
        down_first = f"{down} and "
    mount = mounts_of(spec).get(path)
    if mount is None and not is_cache(spec):
        if was_unused:
            raise CliError(
                f"{name} would go back to the older data that it had in {path}, in volume {ref}: if you want "
                f"that, run {down_first}{quoted_command('pyswarm volume adopt', ref)}; to start empty, run "
                f"{down_first}{removal}"
            )
        return
    source = mount.get("Source", "") if mount is not None and mount.get("Type") == "volume" else ""
    if (
        source
        and source not in volume_names
        and not has_template(source)
        and not was_unused
        and not is_cache(spec)
    ):
        raise CliError(
            f"{name} keeps the data of {path} in volume {ref}, and would start without it on the new volume "
            f"{source}: to take it along, run {down}, {quoted_command('pyswarm volume backup', ref)} and "
            f"{quoted_command('pyswarm volume restore BACKUP', source)}; to start empty, run {down} and {removal}"
        )
    # The containers of ended tasks keep a volume in use.
    steps = down_first + removal
    yield f"{name} no longer uses volume {ref}, which has its earlier data of {path}; to delete it, run {steps}"


def is_cache(spec: ServiceSpec) -> bool:
    """Returns whether a label says that the data in the volumes of the service's image may be lost."""
    label_sets = (spec.get("Labels"), spec["TaskTemplate"]["ContainerSpec"].get("Labels"))
    return any((labels or {}).get(IMAGE_VOLUMES_LABEL) == "cache" for labels in label_sets)


def _is_of_stack(volume: Volume, spec: ServiceSpec) -> bool:
    return bool((volume["Labels"] or {}).get(STACK_LABEL) == spec["Labels"][STACK_LABEL])
