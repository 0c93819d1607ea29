"""Decides whether a volume may have the settings that a user asks for, such as a size, backups or a standby copy.
Pure.
"""

from pyswarm.common.docker.volume_drivers import local_options
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt
from pyswarm.common.types import Service, ServiceSpec, Volume
from pyswarm.common.types.volume import VolumeSettings
from pyswarm.common.values.sizes import human_bytes
from pyswarm.common.volumes.names import is_path
from pyswarm.common.volumes.reserve import BESIDE_RESERVE
from pyswarm.common.volumes.settings import BTRFS, check_size, has_snapshots, own_options, with_options
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.managed import can_be_managed, changed_options, volumes_of_slot
from pyswarm.manager.resources.volume_records.stranded import hostname_of


def check_settings(view: View, name: str, settings: VolumeSettings, present: VolumeSettings) -> None:
    """Raises InvalidArgument if the volume ``name`` cannot change from its ``present`` settings to
    ``settings``.
    """
    if is_path(name) and (settings.size_bytes or settings.standby or settings.file_system != BTRFS):
        raise InvalidArgument(f"{name} is a path, which has no size, file system or standby: use a named volume")
    if settings.is_cache and (settings.standby or settings.backup_every_s):
        other = "standby" if settings.standby else "backup-every"
        raise InvalidArgument(f"volume {name} cannot be a cache and have copies: set {other} 0, or cache false")
    _check_backups(view, name, settings, present)
    if settings.is_synchronous and not settings.size_bytes:
        raise InvalidArgument(f"volume {name} needs a size to have a synchronous standby: set both, as size 10G")
    if settings.has_asynchronous_standby and not (settings.size_bytes and settings.file_system == BTRFS):
        raise InvalidArgument(f"volume {name} needs a size and btrfs to have a standby")
    if not settings.size_bytes:
        if settings.file_system != present.file_system:
            raise InvalidArgument(f"volume {name} needs a size to have a file system of its own")
        return
    check_size(settings.size_bytes, settings.file_system)
    remedy = "back it up and restore it into a new volume"
    if settings.size_bytes < present.size_bytes:
        raise InvalidArgument(
            f"volume {name} has a size of {human_bytes(present.size_bytes)} and cannot shrink to "
            f"{human_bytes(settings.size_bytes)}: {remedy}"
        )
    if present.size_bytes and settings.file_system != present.file_system:
        raise InvalidArgument(f"volume {name} has {present.file_system}, which cannot be changed: {remedy}")


def _check_backups(view: View, name: str, settings: VolumeSettings, present: VolumeSettings) -> None:
    if settings.backup_every_s and not settings.backup_max_pause_s and not has_snapshots(settings):
        raise InvalidArgument(
            f"volume {name} has no snapshots, so each backup pauses its containers: agree to that by setting "
            "backup-max-pause, such as 30s"
        )
    stores = view.cluster.backup_stores.stores if view.cluster is not None else ()
    read_only = view.cluster.backup_stores.read_only if view.cluster is not None else ()
    if settings.backup_to != present.backup_to and settings.backup_to in (store.name for store in read_only):
        raise InvalidArgument(
            f"backup store {settings.backup_to} is read-only: give volume {name} another backup-to, or none"
        )
    if settings.backup_to not in ("", present.backup_to, *(store.name for store in stores)):
        raise InvalidArgument(
            f"backup store {excerpt(settings.backup_to)} not found: 'pyswarm backup store ls' lists the stores"
        )


def check_mounts(view: View, service: Service, present: Service | None) -> None:
    """Raises InvalidArgument if a mount that is new in the service has volume settings that cannot take effect.
    ``present`` is the stored service, or None for a new service.
    """
    known = present.spec.task_template.container_spec.mounts if present is not None else ()
    for mount in service.spec.task_template.container_spec.mounts:
        options = own_options(local_options(mount))
        if mount in known or not options:
            continue
        if mount.source in service.managed_volumes and can_be_managed(mount):
            check_settings(view, mount.source, with_options(VolumeSettings(), options), VolumeSettings())
        elif unknown := sorted(options.keys() - {"size"}):
            raise InvalidArgument(
                f"the volume option {unknown[0]} of {excerpt(mount.target)} needs a named volume that is the same "
                "for each task of a slot, without the options type, device and o"
            )
    if present is None or not service.managed_volumes:
        return
    for volume in view.volumes.values():
        claim = next((claim for claim in volume.claims if claim.service_id == service.id), None)
        if claim is not None and Dataset(volume).was_made:
            _check_change(view, service, present.spec, volume, claim.slot or 1)


def _check_change(view: View, service: Service, former: ServiceSpec, volume: Volume, slot: int) -> None:
    """Raises InvalidArgument if the service's changed mount asks an existing volume for settings that it cannot
    get, or for more space than its node has free.
    """
    name, present = volume.spec.name, volume.settings
    before = volumes_of_slot(service, former, slot)
    for spec in volumes_of_slot(service, service.spec, slot):
        if spec.name != name or spec in before:
            continue
        settings = with_options(present, changed_options(spec, volume))
        check_settings(view, name, settings, present)
        node = view.nodes.get(volume.node_id)
        space = node.description.volume_space if node is not None else None
        if space is not None and (more := settings.size_bytes - present.size_bytes) > space.free_bytes:
            raise InvalidArgument(
                f"volume {name} needs {human_bytes(more)} on {hostname_of(view, volume)}, which has "
                f"{human_bytes(space.free_bytes)} free for volumes {BESIDE_RESERVE}: "
                "choose a smaller size, or free some space"
            )
