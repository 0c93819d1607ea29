"""Decides whether a volume may get a synchronous standby (a DRBD replica on another node), and says what to do if
not. Pure.
"""

from datetime import datetime

from msgspec.structs import replace

from pyswarm.common.docker.volume_drivers import local_options
from pyswarm.common.drbd.replication_network import REPLICATION_PORTS
from pyswarm.common.errors import FailedPrecondition, InvalidArgument, LimitReached
from pyswarm.common.services.colocation import follows
from pyswarm.common.types import Service, Volume
from pyswarm.common.types.volume import VolumeSettings
from pyswarm.common.volumes.settings import own_options, with_options
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.claims import volumes_named
from pyswarm.manager.resources.volume_records.copies import remedies
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.groups import group_of, left_behind
from pyswarm.manager.resources.volume_records.managed import changed_options, volumes_of_slot
from pyswarm.manager.resources.volume_records.stranded import hostname_of
from pyswarm.manager.volume_data.roles.nodes import why_incapable, why_no_room
from pyswarm.manager.volume_data.synchronous import hosts

_REMEDY = "prepare or add a node, or leave out the standby"


def check_service(view: View, service: Service, present: Service | None, now: datetime) -> None:
    """Raises if a mount that is new in the service asks for a synchronous standby that it cannot get. Only the
    volumes of the first replica are checked. ``present`` is the service before the update, or None for a new
    service.
    """
    known = present.spec.task_template.container_spec.mounts if present is not None else ()
    mounts = service.spec.task_template.container_spec.mounts
    if not any("standby" in local_options(mount) for mount in mounts if mount not in known):
        return
    before = volumes_of_slot(present, present.spec, 1) if present is not None else ()
    for spec in volumes_of_slot(service, service.spec, 1):
        settings = with_options(VolumeSettings(), own_options(spec.options))
        if not settings.is_synchronous or spec in before:
            continue
        if service.spec.mode.is_global or not follows(service.spec.pyswarm):
            raise InvalidArgument(_not_following(service, spec.name))
        existing = [
            volume for volume in volumes_named(view, spec.name) if Dataset(volume).was_made and volume.claims
        ]
        if not existing:
            check_new(view, spec.name, settings, service)
        for volume in existing:
            changed = with_options(volume.settings, changed_options(spec, volume))
            check_volume(view, volume, changed, now, service)


def check_new(view: View, name: str, settings: VolumeSettings, service: Service | None = None) -> None:
    """Raises if the settings of a new volume ask for a synchronous standby, and the swarm cannot give it one, as
    when no two nodes can have the volume.
    """
    if not settings.is_synchronous:
        return
    _check_swarm(view)
    reasons = {
        node.id: hosts.why_unfit(node, [service] if service else []) or why_no_room(node, [settings])
        for node in view.nodes.values()
    }
    unfit = {node_id: reason for node_id, reason in reasons.items() if reason}
    if len(reasons) - len(unfit) < 2:
        why = hosts.listed(view, unfit)
        raise FailedPrecondition(f"volume {name} needs two nodes for a synchronous standby ({why}): {_REMEDY}")


def check_volume(
    view: View, volume: Volume, settings: VolumeSettings, now: datetime, changed: Service | None = None
) -> None:
    """Raises if an existing volume is to get a synchronous standby with these settings, and cannot. ``changed`` is
    the new version, not stored yet, of a service whose tasks run wherever the volume is.
    """
    if not settings.is_synchronous or volume.settings.is_synchronous:
        return
    _check_swarm(view)
    name, hostname = volume.spec.name, hostname_of(view, volume)
    if Dataset(volume).is_lost(view):
        raise FailedPrecondition(
            f"volume {name} cannot get a synchronous standby, as {hostname} is gone or no longer has it: "
            f"{remedies(view, volume)}"
        )
    if reason := why_incapable(view.nodes.find(volume.node_id)):
        raise FailedPrecondition(f"volume {name} cannot have a synchronous standby on {hostname}: {reason}")
    for service in left_behind(view, volume):
        if changed is None or service.id != changed.id:
            raise InvalidArgument(_not_following(service, name))
    group = group_of(view, volume)
    if changed is not None:
        group = group._replace(services=group.services | {changed.id: changed})
    together = [member for member in group.beside_first[1:] if member.settings.is_synchronous]
    choice = hosts.choose_standby(view, group, [replace(volume, settings=settings), *together], now)
    if not choice.node_id:
        raise FailedPrecondition(f"no node can have the standby of volume {name} ({choice.reason}): {_REMEDY}")


def _check_swarm(view: View) -> None:
    if sum(volume.settings.is_synchronous for volume in view.volumes.values()) >= len(REPLICATION_PORTS):
        raise LimitReached(f"the swarm has {len(REPLICATION_PORTS)} synchronous volumes, which is the limit")


def _not_following(service: Service, name: str) -> str:
    return (
        f"volume {name} cannot have a synchronous standby, as the tasks of {service.spec.name} would not follow "
        "it: the service is global or has --volume-placement free"
    )
