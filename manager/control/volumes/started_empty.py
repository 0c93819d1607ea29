"""Tells the user of ``compose up`` that a volume starts empty while the data of its predecessor can still be had.

Hosts are asked for their trash only if there is such a predecessor, so other deployments cost no query.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.docker.image_volumes import keeps_image_volumes, mounted_paths
from pyswarm.common.docker.labels import PROJECT_LABEL, SOURCE_LABEL, STACK_LABEL
from pyswarm.common.docker.templates import has_template
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.services.colocation import follows_by_name
from pyswarm.common.types import Service, ServiceSpec, Volume, timestamp
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.copies import TrashEntry
from pyswarm.common.types.volume import RemovedVolume
from pyswarm.common.volumes.names import on_host
from pyswarm.common.volumes.trash_refs import DELETION_ID, entry_ref
from pyswarm.manager.access.users import require_caller
from pyswarm.manager.consensus.state import View
from pyswarm.manager.control.asked_nodes import has_reported
from pyswarm.manager.control.validate import specs
from pyswarm.manager.control.validate.thread import run_check
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.manager.resources.volume_records.dataset import is_gone
from pyswarm.manager.resources.volume_records.deletions import short_ref
from pyswarm.manager.resources.volume_records.mounts import mounts_of_volume, stand_in
from pyswarm.manager.resources.volume_records.naming import display_names
from pyswarm.manager.resources.volume_records.outdated import removed_volumes
from pyswarm.manager.resources.volume_records.predecessors import is_predecessor
from pyswarm.manager.resources.volume_records.removed import last_record, may_be_in_trash, with_identity
from pyswarm.manager.tasks.deployments.history import history_of
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.projects.predecessor_backups import restore_command, short_id
from pyswarm.proto.queries import LIST_TRASH

_ANSWER_TIMEOUT_S = 3.0


async def empty_start_warnings(
    view: View, queries: QueryBroker, clock: Clock, spec: ServiceSpec, present: Service | None
) -> list[str]:
    """Returns a warning for each volume that a project's service is about to start empty, if a host's trash or a
    backup has the data of a predecessor. Call it before the service is stored or started.
    """
    if PROJECT_LABEL not in spec.labels or not removed_volumes(view):
        return []
    if any(has_template(mount.source) for mount in spec.task_template.container_spec.mounts):
        # The templates are filled in on the event loop below, so their limits are checked first.
        await run_check(specs.check_service, spec, present.spec if present is not None else None)
    replaced = list(_about_to_be_replaced(view, spec))
    if not replaced:
        return []
    now = timestamp(clock.now())
    with_trash = [node for node in view.nodes.values() if has_reported(node)]
    reporting = {node.id for node in with_trash if not node.status.is_away}
    node_ids = {record.node_id for _, record in replaced} & reporting
    if any(is_gone(view, r.node_id) and may_be_in_trash(view, removed, now) for removed, r in replaced):
        node_ids = reporting  # the host may have joined again, as another node
    trash = await _trash_of(view, queries, node_ids)
    entries = {entry.uid: entry for listed in trash.values() for entry in listed}
    silent = {node.id for node in with_trash} - trash.keys()
    project, whole_trash = spec.labels[PROJECT_LABEL], []
    # ``down -v`` has deleted the history. After further deployments, other volumes have new data that must stay.
    if entries and len(history_of(view, project)) <= 1:
        trash |= await _trash_of(view, queries, reporting - node_ids)
        if len(trash) == len(with_trash):
            whole_trash = [entry for listed in trash.values() for entry in listed]
    backups = records.by_volume(records.existing(view, records.listed(view)))
    warnings: dict[str, str] = {}
    for removed, record in replaced:
        entry = entries.get(removed.uid)
        if entry is not None and (warning := _deletion_warning(view, project, entry, whole_trash)):
            warnings.setdefault(_described(record), warning)
            continue
        backup = backups[removed.uid][-1] if removed.uid in backups else None
        ways = [_way_back(view, spec, removed, entry, backup)]
        if removed.uid not in entries and record.node_id in silent and may_be_in_trash(view, removed, now):
            host = view.nodes.ref_of(record.node_id)
            command = quoted_command("pyswarm volume undelete --replace", on_host(host, removed.name))
            ways.insert(
                0, f"the trash of {host} may have its data, which {command} brings back once {host} answers"
            )
        if way_back := "; ".join(filter(None, ways)):
            volume = _described(record)
            is_seeded = any(_is_newly_seeded(other, record) for other in view.volumes.named(removed.name))
            how = "with only the files of its directory" if is_seeded else "empty"
            warnings.setdefault(volume, f"{volume} starts {how}, as it was removed: {way_back}")
    return list(dict.fromkeys(warnings.values()))


async def _trash_of(view: View, queries: QueryBroker, node_ids: set[str]) -> dict[str, list[TrashEntry]]:
    """Returns the trash of those of the nodes that answer, by their IDs."""
    answers = await queries.ask_all(LIST_TRASH, dict.fromkeys(sorted(node_ids)), at_most_s=_ANSWER_TIMEOUT_S)
    return {
        node_id: [with_identity(view, replace(entry, node_id=node_id)) for entry in listed]
        for node_id, listed in answers.replies.items()
    }


def _deletion_warning(view: View, project: str, entry: TrashEntry, trash: Sequence[TrashEntry]) -> str:
    """Returns one warning for all volumes that were deleted together with ``entry``. It is the same for each of
    the project's services, so that the client prints it once. Empty unless the ``trash`` has several of
    them, and none has come back.
    """
    found = DELETION_ID.match(entry.id)
    if found is None or any(volume.trash_entry_id.startswith(found[0]) for volume in view.volumes.values()):
        return ""
    together = [other for other in trash if other.id.startswith(found[0])]
    uids = [other.uid for other in together]
    if len(uids) <= 1 or entry.labels.get(STACK_LABEL, project) != project:
        return ""
    volumes = (last_record(removed) for removed in removed_volumes(view) if removed.uid in uids)
    names = ", ".join(display_names(view, filter(None, volumes)))
    ref = short_ref(view, project, entry, trash)
    advice = _undelete_advice(view, *([ref] if ref else sorted(map(entry_ref, together))))
    return f"project {project} starts without the removed data of {names}: {advice}"


def _undelete_advice(view: View, *refs: str) -> str:
    command = quoted_command("pyswarm volume undelete --replace", *refs)
    caller = require_caller(view, ORIGIN.get())
    by_whom = "" if caller is None or caller.role == "admin" else ", if an admin runs it"
    return f"{command} brings its data back from the trash{by_whom}"


def _about_to_be_replaced(view: View, spec: ServiceSpec) -> Iterator[tuple[RemovedVolume, Volume]]:
    """Yields the removed volumes in whose place the service will get a new volume, the latest first, each with its
    last record. A volume is left out if a started service mounts it already, as its user has been told then.
    """
    is_shared = follows_by_name(Service(id="", spec=spec))
    for removed in reversed(removed_volumes(view)):
        record = removed.record
        if record is None or record.settings.is_cache or removed.is_moved_out:
            continue
        slots = [claim.slot for claim in removed.claims if claim.service_name == spec.name]
        slot = min(slots, default=1)
        task = stand_in(spec, slot, record.node_id)
        if not is_predecessor(removed, record.spec, task, is_shared=is_shared):
            continue
        started = (service.spec for service in view.services.values() if service.stopped is None)
        if any(_mounts(other, slot, record) for other in started if is_shared or other.name == spec.name):
            continue
        if _mounts(spec, slot, record) and not _has_other_volume(
            view, record, spec.name, None if is_shared else slot
        ):
            yield removed, record


def _mounts(spec: ServiceSpec, slot: int, record: Volume) -> bool:
    """Returns whether the service's replica would get a volume in the place of this one."""
    mount, container = record.spec.image_mount, spec.task_template.container_spec
    if not spec.mode.is_global and not spec.mode.is_job and slot > spec.replicas:
        return False
    if mount is None:
        return bool(mounts_of_volume(stand_in(spec, slot), record.spec.name))
    is_kept = keeps_image_volumes(spec.labels, container) and mount.target not in mounted_paths(container)
    return is_kept and mount.service_name == spec.name


def _has_other_volume(view: View, record: Volume, service_name: str, slot: int | None) -> bool:
    """Returns whether a volume is in the place of the removed one already. With a ``slot``, only the volumes of
    that replica count.
    """
    if record.spec.image_mount is not None:
        return any(volume.spec.image_mount == record.spec.image_mount for volume in view.volumes.values())
    for volume in view.volumes.named(record.spec.name):
        if _is_newly_seeded(volume, record):
            continue
        if slot is None or any((c.service_name, c.slot) == (service_name, slot) for c in volume.claims):
            return True
    return False


def _is_newly_seeded(volume: Volume, removed: Volume) -> bool:
    """Returns whether ``compose up`` has filled the volume from a ``./directory``, and no task has used it yet."""
    return SOURCE_LABEL in volume.spec.labels and not volume.claims and volume.uid != removed.uid


def _described(record: Volume) -> str:
    mount = record.spec.image_mount
    if mount is None:
        return f"volume {record.spec.name}"
    return f"the volume of {mount.service_name}.{mount.slot} at {mount.target}"


def _way_back(
    view: View, spec: ServiceSpec, removed: RemovedVolume, entry: TrashEntry | None, backup: Backup | None
) -> str:
    """Returns the advice that gives the new volume the removed volume's data, or an empty text if that is gone."""
    if entry is not None:
        return _undelete_advice(view, entry_ref(entry))
    if backup is None or removed.record is None or removed.removed_at is None:
        return ""
    if removed.record.spec.image_mount is None and follows_by_name(Service(id="", spec=spec)):
        command = quoted_command("pyswarm volume restore --replace", short_id(backup), removed.name)
    else:
        # The name does not say which volume is meant.
        command = restore_command(view, spec.labels[PROJECT_LABEL], backup, removed.removed_at)
    return f"{command} restores its backup of {backup.fresh_at:%Y-%m-%d %H:%M:%S %Z}"
