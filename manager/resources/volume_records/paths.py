"""Maintains the records of the bind-mounted host paths that Compose projects write to. With a record, the swarm
keeps a path like a volume: it can back the path up, and keeps tasks on its host. Pure.

- A service's ``PATHS_LABEL`` names its paths. The records list the services that use them, and so say on which
  host a service's paths are.
- Nested paths normally share the record of the outermost path that is written to.
- If that outer path has its backups turned off, is declared a cache, or has large data that is not backed up yet,
  the written paths inside it have records of their own.
- Outside projects, no label is needed. A known database's path is recorded once the database runs there, and any
  path that a service brings from Docker Swarm is recorded in the takeover. Each replica has a path of its own.
- So are the paths of a service whose constraints name one host (``plain_paths.py``). The service keeps them if the
  constraint is removed, as it has to be for a failover.
"""

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress

from msgspec.structs import replace

from pyswarm.common.docker.databases import database_mounts
from pyswarm.common.docker.host_paths import why_left_out
from pyswarm.common.docker.image_volumes import is_cache
from pyswarm.common.docker.labels import PROJECT_LABEL
from pyswarm.common.docker.path_labels import INCLUDE, path_label
from pyswarm.common.docker.recorded_paths import (
    PATHS_LABEL,
    PathUse,
    bound_path,
    decode_paths,
    innermost,
    is_within,
    source_of,
)
from pyswarm.common.docker.unnamed_data import keeps_unnamed_data
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.ids import new_id
from pyswarm.common.services.colocation import follows, follows_by_name
from pyswarm.common.types import ContainerSpec, Service, ServiceSpec, Task, Volume, VolumeClaim, VolumeSpec
from pyswarm.common.types.copies import SetAsideReason
from pyswarm.common.types.hosts import PathInfo
from pyswarm.common.types.service import TakeoverStage
from pyswarm.common.types.volume import Obstacle, VolumeSettings
from pyswarm.common.volumes.names import is_path
from pyswarm.common.volumes.settings import with_options
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.resources.volume_records.claims import is_same_slot, put_volume, volumes_named
from pyswarm.manager.resources.volume_records.dataset import DataCondition, Dataset
from pyswarm.manager.resources.volume_records.managed import with_mount_settings, without_former_cache
from pyswarm.manager.resources.volume_records.mounts import (
    claim_of,
    path_of,
    paths_of,
    unrecorded_binds,
    volume_id,
)
from pyswarm.manager.resources.volume_records.ownership import with_stacks
from pyswarm.manager.resources.volume_records.plain_paths import recordable_paths
from pyswarm.manager.resources.volume_records.presence import as_inspected, with_inner_disks
from pyswarm.manager.resources.volume_records.removed import remember_removed
from pyswarm.manager.resources.volume_records.settings import check_settings
from pyswarm.manager.resources.volume_records.states import set_aside_of

#: How services use paths, by the name of the service and then by path.
Uses = Mapping[str, Mapping[str, PathUse]]
#: How many tasks get new ``paths`` at once, because the size of a transaction is limited.
_MAX_TASKS = 100


def recordable(label: str) -> dict[str, PathUse]:
    """Returns the host paths that the swarm may keep like volumes, each with how the service uses it. ``label`` is
    the value of a service's ``PATHS_LABEL``, in which ``compose up`` lists its host paths. Paths on network file
    systems are left out, and so are unsuitable paths such as system directories and sockets.
    """
    return {path: use for path, use in decode_paths(label).items() if not use.share and not why_left_out(path)}


def _sources(spec: ServiceSpec) -> set[str]:
    """Returns the host paths that the service mounts."""
    return set(filter(None, map(source_of, spec.task_template.container_spec.mounts)))


def _database_paths(service: Service, container: ContainerSpec, replicas: int = 1) -> set[str]:
    """Returns the host paths in which the service's replicas, and at least ``replicas`` of them, keep a known
    database's data if they run this container.
    """
    return {path for mount, _ in database_mounts(container) for path in paths_of(service, mount, replicas)}


def _uses_of(spec: ServiceSpec) -> dict[str, PathUse]:
    """Returns how the service uses each host path in its ``PATHS_LABEL`` that the swarm may keep like a volume:
    whether it writes there, and with which volume settings. Paths that it does not mount are left out, so that a
    label alone gives a service no access. Outside Compose projects, the service's mounts decide.
    """
    if PROJECT_LABEL not in spec.labels:
        return recordable_paths(spec)
    sources = _sources(spec)
    return {path: use for path, use in recordable(spec.labels.get(PATHS_LABEL, "")).items() if path in sources}


def paths_on(view: View, node_id: str) -> dict[str, Volume]:
    """Returns the records of the bind-mounted host paths that the swarm keeps like volumes on a node, by path."""
    return {v.spec.name: v for v in view.volumes.values() if v.node_id == node_id and is_path(v.spec.name)}


def with_paths(tx: Transaction, service: Service) -> Service:
    """Returns the service with ``paths`` set to the bind-mounted host paths that the swarm keeps for it like
    volumes, so that its tasks stay with them. They include written paths that are yet to get a record.

    A path stays listed for as long as its record names the service as a user, so that a rollback finds it. But
    ``paths`` is empty for a project's service that is global, has ``--volume-placement free``, or has more
    replicas than one host may run.
    """
    if PROJECT_LABEL not in service.spec.labels:
        return replace(service, paths=_paths_outside_project(tx.view, service))
    is_named = PATHS_LABEL in service.spec.labels or bool(service.paths)
    if not (is_named and follows_by_name(service)):
        return replace(service, paths=())
    records = [volume for volume in tx.view.volumes.values() if is_path(volume.spec.name)]
    own = [v.spec.name for v in records if _is_claimed(v, service.spec.name)]
    project = service.spec.labels[PROJECT_LABEL]
    of_project = [v.spec.name for v in records if Dataset(v).owners.has_claim_of(project, tx.view.services.get)]
    found = [path for path in service.paths if path in own]
    for path, use in sorted(_uses_of(service.spec).items()):
        if record := innermost(own, path) or innermost(of_project, path):
            found.append(record)
        elif use.is_written and not innermost(found, path):
            found.append(path)
    return replace(service, paths=tuple(sorted(set(found))))


def _paths_outside_project(view: View, service: Service) -> tuple[str, ...]:
    """Returns the recorded paths of a service that is in no Compose project: those with a known database's data,
    those on a host that its constraints name or have named, and those that it has brought from Docker Swarm.
    """
    sources = _sources(service.spec) if service.move_in is TakeoverStage.STARTED else set()
    containers = []
    if keeps_unnamed_data(service.spec):
        # While an update is paused, the replacement of an old task has the mounts of the previous spec.
        specs = [spec for spec in (service.spec, service.previous_spec) if spec]
        containers = [spec.task_template.container_spec for spec in specs]
        sources |= {path for spec in specs for path in recordable_paths(spec)}
    if not sources and not any(source_of(mount) for c in containers for mount, _ in database_mounts(c)):
        return ()
    records = [v for v in view.volumes.values() if is_path(v.spec.name) and _is_claimed(v, service.spec.name)]
    last_slot = max((claim.slot for record in records for claim in record.claims), default=1)
    for container in containers:
        sources |= _database_paths(service, container, last_slot)
    claimed = [record.spec.name for record in records]
    return tuple(sorted({innermost(claimed, source) for source in sources} - {""}))


def claim_path(tx: Transaction, task: Task, path: str, info: PathInfo) -> None:
    """Records that the slot of a task outside Compose projects keeps data in a path of the task's node. ``info``
    is the node's report about the path.
    """
    new = Volume(id=volume_id(task.node_id, path), spec=VolumeSpec(name=path), node_id=task.node_id, uid=new_id())
    volume = tx.view.volumes.get(new.id) or with_inner_disks(as_inspected(new, info), info)
    put_volume(tx, _with_claims(volume, [claim_of(task)]))
    for labelled in with_stacks(tx.view, paths_on(tx.view, task.node_id)):
        if labelled != tx.view.volumes.get(labelled.id):
            tx.update(labelled)


def _is_claimed(volume: Volume, service_name: str) -> bool:
    return any(claim.service_name == service_name for claim in volume.claims)


def record_paths(tx: Transaction, node_id: str, uses: Uses) -> None:
    """Creates a record on the node for each host path that a service writes to, so that the swarm keeps the path
    like a volume, unless the record of an outer path covers it. ``uses`` says how the services use paths, by
    service name and path. Also applies the paths' volume settings, and notes the services as users of the records.
    """
    records = paths_on(tx.view, node_id)
    for path in sorted({path for own in uses.values() for path, use in own.items() if use.is_written}):
        outer = records.get(innermost(records, path))
        if outer is None or (outer.spec.name != path and not _covers_inner(outer)):
            new = Volume(id=volume_id(node_id, path), spec=VolumeSpec(name=path), node_id=node_id, uid=new_id())
            # An outdated copy of the outer path has one of this path in it.
            records[path] = replace(new, outdated=outer.outdated if outer is not None else ())
        if path in records:
            options = _options_of(path, uses)
            with suppress(InvalidArgument):  # the user was told when it was recorded
                records[path] = with_path_options(tx.view, records[path], options)
    for name, own in uses.items():
        for path in {innermost(records, used_path) for used_path in own} - {""}:
            records[path] = _with_claims(records[path], _claims_of(tx.view, name, node_id))
    for volume in with_stacks(tx.view, records):
        if volume != tx.view.volumes.get(volume.id):
            put_volume(tx, volume)


def _covers_inner(outer: Volume) -> bool:
    """Returns whether a host path's record also stands for the paths inside it. It does unless the path gets no
    backups, because they are turned off, or it is a cache, left out or too large. Nor do the inner paths wait for
    a large backup.
    """
    settings = outer.settings
    if outer.pending_large is not None or outer.left_out:
        return False
    if settings.backup_every_s:
        return True
    is_off = settings.backups_off or settings.is_cache or "backup-every" in outer.spec.options
    return not is_off and outer.unprotected is not Obstacle.TOO_LARGE


def _options_of(path: str, uses: Uses) -> dict[str, str]:
    """Returns the volume options, such as ``backup-every``, that the services' labels give a host path, merged.
    ``cache`` is dropped unless all services that write to the path agree, because it allows the data to be
    discarded.
    """
    given = [uses[name][path] for name in sorted(uses) if path in uses[name]]
    options = {key: text for use in given for key, text in use.options.items()}
    if len({use.options.get("cache") for use in given if use.is_written}) > 1:
        del options["cache"]
    return options


def with_path_options(view: View, volume: Volume, options: Mapping[str, str]) -> Volume:
    """Returns a host path's record with the volume settings in ``options``, such as ``backup-every``, which come
    from services' labels. Raises InvalidArgument if the path cannot have them.
    """
    with_options(VolumeSettings(), options)
    spec = VolumeSpec(name=volume.spec.name, options=dict(options))
    changed = with_mount_settings(without_former_cache(volume, spec), spec)
    check_settings(view, spec.name, changed.settings, volume.settings)
    return changed


def _claims_of(view: View, service_name: str, node_id: str) -> list[VolumeClaim]:
    """Returns the claims that a service gets on a host path of the node: the entries which say that its replicas
    keep data there. There is one for replica 1, and one for each replica with a task there that was not told to
    stop. A service that does not exist yet gets a claim without a service id.
    """
    if (service := view.services.by_name(service_name)) is None:
        return [VolumeClaim(service_name=service_name, slot=1)]
    tasks = view.tasks.by_service(service.id)
    slots = {1, *(task.slot for task in tasks if task.node_id == node_id and task.slot and task.is_wanted)}
    return [VolumeClaim(service_id=service.id, service_name=service_name, slot=slot) for slot in sorted(slots)]


def _with_claims(volume: Volume, claims: Iterable[VolumeClaim]) -> Volume:
    """Returns a volume's record with these claims added, each of which says that a service replica keeps data
    there. Each replaces an earlier claim of the same replica.
    """
    for claim in claims:
        if all(replace(other, first_task="") != claim for other in volume.claims):
            others = (other for other in volume.claims if not is_same_slot(other, claim))
            volume = replace(volume, claims=(*others, claim))
    return volume


def regroup(tx: Transaction, node_id: str) -> bool:
    """Updates the records of the bind-mounted paths that the swarm keeps like volumes on a node, to match their
    services' labels. It splits and merges the records of nested paths as needed. Then it updates ``paths``, the
    list of such paths, in these services and their tasks. Returns whether tasks are left for another call.
    """
    view, records = tx.view, paths_on(tx.view, node_id)
    names = sorted({claim.service_name for volume in records.values() for claim in volume.claims})
    users = filter(None, map(view.services.by_name, names))
    services = [s for s in users if PATHS_LABEL in s.spec.labels or PROJECT_LABEL not in s.spec.labels]
    locked = {record_id for op in view.operations.values() if not op.state.ended for record_id in op.spec.volumes}
    usable = (DataCondition.INTACT, DataCondition.NOT_MADE)
    settled = {path: v for path, v in records.items() if Dataset(v).condition(view) in usable}
    uses: dict[str, dict[str, PathUse]] = {}
    for service in (s for s in services if follows_by_name(s) or _has_paths_only_on(view, s, node_id)):
        own = [path for path, volume in settled.items() if _is_claimed(volume, service.spec.name)]
        given = _uses_of(service.spec).items()
        uses[service.spec.name] = {
            p: use for p, use in given if innermost(own, p) and not _is_on_other_node(view, service, p, node_id)
        }
    record_paths(tx, node_id, uses)
    for volume in paths_on(view, node_id).values():
        if volume.id not in locked:
            _merge_or_release(tx, view.volumes.find(volume.id), services)
    tasks: list[Task] = []
    for service in services:
        if (changed := with_paths(tx, service)) != service:
            tx.update(changed)
        tasks += tasks_with_new_paths(view, changed)
    for task in tasks[:_MAX_TASKS]:
        tx.update(task)
    _forget_bound_volumes(tx, node_id)
    return len(tasks) > _MAX_TASKS


def _has_paths_only_on(view: View, service: Service, node_id: str) -> bool:
    """Returns whether a service outside Compose projects follows its recorded paths, which are all on one node and
    include those of its first replica. Such paths are kept as a project's are.
    """
    if PROJECT_LABEL in service.spec.labels or not follows(service.spec.pyswarm):
        return False
    records = (record for path in service.paths for record in volumes_named(view, path))
    claims = {(v.node_id, c.slot) for v in records for c in v.claims if c.service_id == service.id}
    return (node_id, 1) in claims and all(claimed_on == node_id for claimed_on, _ in claims)


def _is_on_other_node(view: View, service: Service, path: str, node_id: str) -> bool:
    """Returns whether the service's data in the host path ``path`` is recorded on another node than ``node_id``,
    as after an inner path has moved away from its outer path.
    """
    claim = VolumeClaim(service_id=service.id, service_name=service.spec.name, slot=1)
    record = innermost(service.paths, path)
    return any(volume.node_id != node_id for volume in view.volumes.claimed_by(claim, record))


def _merge_or_release(tx: Transaction, volume: Volume, services: Iterable[Service]) -> None:
    """Removes from a host path's record the claims that it no longer needs: all claims if the record of an outer
    path takes them over, or else those of services that have stopped using the record.

    A record that loses its last claim is deleted, unless the path is missing or its node is gone. The record of a
    missing path without claims is deleted too, if the path has no backups or only held writes that a failover had
    left behind.
    """
    view, path = tx.view, volume.spec.name
    others = {name: record for name, record in paths_on(view, volume.node_id).items() if name != path}
    outer = others.get(innermost(others, path))
    if outer is not None and volume.claims and _absorbs(view, outer, volume):
        tx.update(_with_claims(outer, (replace(claim, first_task="") for claim in volume.claims)))
        kept: tuple[VolumeClaim, ...] = ()
    else:
        leaving = {service.spec.name for service in services if _leaves(view, service, volume, others)}
        kept = tuple(claim for claim in volume.claims if claim.service_name not in leaving)
    # This is the case for replaced data that its user has deleted. Unsent data is backed up only as a step of its
    # return, so its backups do not keep the record.
    mark = set_aside_of(volume)
    is_unsent = mark is not None and mark.reason is SetAsideReason.UNSENT
    data = Dataset(volume)
    is_deleted = data.is_missing_on_host and not volume.claims and (is_unsent or not data.copies(view))
    if kept == volume.claims and not is_deleted:
        return
    if kept or (data.is_lost(view) and not is_deleted):
        tx.update(replace(volume, claims=kept))
    else:
        remember_removed(tx, replace(volume, claims=()), is_given_up=False)
        tx.delete(volume)


def _absorbs(view: View, outer: Volume, inner: Volume) -> bool:
    """Returns whether the record of an outer host path takes over the services of the record of a path inside it,
    so that the inner record can go. If backups are in use, the inner path keeps its own record and backups until
    the outer path has a backup that is newer than the inner record.
    """
    if (
        not _covers_inner(outer)
        or not outer.claims
        or Dataset(outer).is_lost(view)
        or Dataset(inner).is_lost(view)
    ):
        return False
    has_default = view.cluster is not None and view.cluster.spec.pyswarm.volume_backup_every_s
    if not (has_default or outer.settings.backup_every_s or Dataset(inner).copies(view)):
        return True
    return any(copy.at > inner.created_at for copy in Dataset(outer).copies(view))


def _leaves(view: View, service: Service, record: Volume, others: Iterable[str]) -> bool:
    """Returns whether the service is to be removed as a user from the record of a host path.

    It is if the service has mounts in that path, and each of them is missing from its ``PATHS_LABEL`` or lies in
    one of the ``others``, a recorded path further in. The service stays while it may roll back. It also stays if
    the path is not among the service's ``paths`` yet, because it was then entered for an update that is still to
    come.
    """
    path = record.spec.name
    if PROJECT_LABEL not in service.spec.labels:
        return _leaves_outside_project(service, record)
    if path not in service.paths or _may_roll_back(view, service):
        return False
    mounted = {source for source in _sources(service.spec) if is_within(source, path)}
    used = mounted & _uses_of(service.spec).keys()
    return bool(mounted) and all(innermost([path, *others], source) != path for source in used)


def _leaves_outside_project(service: Service, record: Volume) -> bool:
    """Returns whether a service outside Compose projects gives up a recorded path that it mounts, for example
    because a label declares the service a cache or excludes the path. A known database leaves only as a cache.
    """
    spec, container, path = service.spec, service.spec.task_template.container_spec, record.spec.name
    if service.move_in is not TakeoverStage.NONE:
        return False
    if any(is_within(source, path) for source in _database_paths(service, container)):
        return is_cache(spec.labels, container)
    mounted = {source for source in _sources(spec) if is_within(source, path)}
    is_user = any(claim.service_id == service.id for claim in record.claims)
    return is_user and bool(mounted) and mounted.isdisjoint(recordable_paths(spec))


def _may_roll_back(view: View, service: Service) -> bool:
    """Returns whether an update of the service is under way or about to begin, so that a rollback may still
    follow.
    """
    if service.canaries is not None:
        return True
    if service.update_status is not None and service.update_status.state == "updating":
        return True
    wanted = (task for task in view.tasks.by_service(service.id) if task.is_wanted and not task.status.state.ended)
    return service.update_status is None and any(_differs_beyond_mounts(task, service) for task in wanted)


def _differs_beyond_mounts(task: Task, service: Service) -> bool:
    """Returns whether the task's container spec differs from its service's in anything but the mounts."""
    own, wanted = task.spec.container_spec, service.spec.task_template.container_spec
    return replace(own, mounts=wanted.mounts) != wanted


def tasks_with_new_paths(view: View, service: Service) -> Iterator[Task]:
    """Yields each task whose ``paths`` differ from its service's, with the service's paths. A task that is placed
    already is left out unless these paths are recorded on its node: all of them in a Compose project, and
    elsewhere those that the task mounts.
    """
    for task in view.tasks.by_service(service.id):
        if task.status.state.ended or task.paths == service.paths:
            continue
        needed = set(service.paths)
        if PROJECT_LABEL not in service.spec.labels:
            needed &= {innermost(service.paths, path_of(task, m)) for m in task.spec.container_spec.mounts}
        if not task.is_placed or all(volume_id(task.node_id, path) in view.volumes for path in needed):
            yield replace(task, paths=service.paths)


def _forget_bound_volumes(tx: Transaction, node_id: str) -> None:
    """Deletes the node's records of named volumes with ``o: bind`` if the swarm now keeps the bound host path
    itself for all their services, unless such a volume has a backup or standby. Release 0.4 recorded these volumes
    by name, although the files belong to the path.
    """
    view = tx.view
    for volume in [v for v in view.volumes.values() if v.node_id == node_id and v.claims]:
        if (device := bound_path(volume.spec.options)) and not Dataset(volume).copies(view):
            users = (view.services.by_name(claim.service_name) for claim in volume.claims)
            if all(service is not None and innermost(service.paths, device) for service in users):
                tx.delete(volume)


def inclusion(service: Service, source: str = "") -> str:
    """Returns advice on how a Compose project can make the swarm keep a bind-mounted path like a volume, with
    backups and with tasks that stay on its host.

    The advice is about the path ``source``, or else about the service's first bind mount that the swarm does not
    keep yet, but could. Empty if there is no such way.
    """
    mounts = (m for m in unrecorded_binds(service) if source in ("", m.source) and not why_left_out(source_of(m)))
    if PROJECT_LABEL not in service.spec.labels or (mount := next(mounts, None)) is None:
        return ""
    if not mount.read_only and PATHS_LABEL not in service.spec.labels:
        return f"run 'pyswarm compose up' again, which has the swarm keep {mount.source} or says why it cannot"
    advice = f"have the swarm keep {mount.source} with the label {path_label(mount.target, INCLUDE)}"
    return advice if mount.read_only else f"{advice}, unless 'pyswarm compose up' names another obstacle"
