"""Finds the data that would be lost with its host although nothing has failed, for a notice in the status.
Pure.
"""

from collections.abc import Iterator, Set
from typing import Literal

from pyswarm.common.command_lines import command_line, option
from pyswarm.common.docker.host_paths import may_hold_data
from pyswarm.common.text import abridged
from pyswarm.common.types import Service, Volume
from pyswarm.common.types.status import Unprotected
from pyswarm.common.volumes.names import on_host
from pyswarm.common.volumes.settings import has_snapshots
from pyswarm.manager.consensus.state import View
from pyswarm.manager.monitoring.status.wording import instruction
from pyswarm.manager.resources.volume_records.dataset import Dataset, only_project
from pyswarm.manager.resources.volume_records.mounts import is_named_by_node, unrecorded_binds
from pyswarm.manager.resources.volume_records.naming import (
    display_name,
    largest_first,
)
from pyswarm.manager.resources.volume_records.paths import inclusion
from pyswarm.manager.resources.volume_records.states import set_aside_of
from pyswarm.manager.volume_data.backups import defaults, records
from pyswarm.manager.volume_data.backups.scheduling import protection

_Kind = Literal["volume", "path"]

_MAX_HOSTNAMES = 3
_REMEDIES = {
    None: "Its first copy is pending.",
    protection.Gap.NO_OTHER_HOST: "Add a node, or a store with 'pyswarm backup store add'.",
    protection.Gap.LEFT_OUT: "This host path is left out of backups: keep data in a named volume, or below /srv.",
}
_UNRECORDED_REMEDIES: dict[_Kind, str] = {
    "path": "This host path is not backed up: keep data in a named volume.",
    "volume": "A volume named after its node is not backed up: copy the data to a volume with a fixed name.",
}


def unprotected(view: View, problem_ids: Set[str]) -> tuple[Unprotected, ...]:
    """Returns the volumes and writable bind-mounted host paths whose data has no copy on another host or in a
    backup store. Host paths that hold no user's data, such as sockets, and those on a known network file system do
    not count.

    A volume is left out if one of the ``problem_ids`` already reports its backup or standby copy. So is one that
    is not known to have data, is a cache, is lost already, or is set aside.
    """
    found = (*_volumes(view, problem_ids), *_unrecorded(view))
    return tuple(sorted(found, key=lambda entry: (entry.kind != "volume", entry.remedy, entry.hostname)))


def _volumes(view: View, problem_ids: Set[str]) -> Iterator[Unprotected]:
    backups = records.by_volume(records.existing(view, view.backups.values()))
    for volume in largest_first(view, view.volumes.values()):
        own_ids = (f"backup/{volume.id}", f"backup/{volume.id}/schedule", f"volume/{volume.id}/standby")
        is_reported = not problem_ids.isdisjoint(own_ids)
        data = Dataset(volume)
        if not data.was_made or volume.settings.is_cache or is_reported or data.is_lost(view):
            continue
        if set_aside_of(volume) is not None:
            continue
        found, gap = protection.protection_and_gap(view, volume, backups.get(volume.uid, ()))
        if not found.copies:
            yield Unprotected(
                kind="volume",
                hostname=view.nodes.find(volume.node_id).display_name,
                name=volume.spec.name,
                display_name=display_name(view, volume),
                project=only_project(view, [volume]),
                services=tuple(sorted({claim.service_name for claim in volume.claims})),
                remedy=_REMEDIES.get(gap) or f"To back it up: {_schedule_command(view, volume)}",
            )


def _schedule_command(view: View, volume: Volume) -> str:
    if volume.claims and not defaults.has_own_interval(volume) and not defaults.swarm_interval_s(view):
        return command_line("pyswarm swarm update --volume-backup-every 1h")
    pause = [] if has_snapshots(volume.settings) else [option("--backup-max-pause", "30s")]
    ref = on_host(view.nodes.ref_of(volume.node_id), volume.spec.name)
    return command_line("pyswarm volume update --backup-every 1d", *pause, ref)


def _unrecorded(view: View) -> Iterator[Unprotected]:
    """Yields an entry for each host path and each volume name that services write to, and of which the swarm keeps
    no record.
    """
    users: dict[tuple[_Kind, str], tuple[set[str], set[str]]] = {}
    remedies: dict[str, str] = {}
    for service in view.services.values():
        for kind, name in _unrecorded_of(service):
            if kind == "path" and (advice := inclusion(service, name)):
                remedies[name] = instruction(advice)
            tasks = (task for task in view.tasks.by_service(service.id) if task.is_wanted)
            for node in filter(None, (view.nodes.get(task.node_id) for task in tasks)):
                hostnames, services = users.setdefault((kind, name), (set(), set()))
                hostnames.add(node.display_name)
                services.add(service.spec.name)
    for (kind, name), (hostnames, services) in sorted(users.items()):
        yield Unprotected(
            kind=kind,
            hostname=abridged(sorted(hostnames), _MAX_HOSTNAMES),
            name=name,
            display_name=name,
            services=tuple(sorted(services)),
            remedy=remedies.get(name, _UNRECORDED_REMEDIES[kind]),
        )


def _unrecorded_of(service: Service) -> Iterator[tuple[_Kind, str]]:
    for mount in unrecorded_binds(service):
        if not mount.read_only and may_hold_data(mount.source):
            yield "path", mount.source
    for mount in service.spec.task_template.container_spec.mounts:
        if not mount.read_only and is_named_by_node(mount):
            yield "volume", mount.source
