"""Gets the services of stacks placed on the nodes with volumes that existed before them, such as those that Docker
Compose and Docker Swarm leave behind.

The scheduler knows only the volumes of which the swarm has a record, so these volumes are recorded before the
service is stored.
"""

from collections.abc import Iterable, Iterator, Mapping

from msgspec.structs import replace

from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.docker.labels import PROJECT_LABEL, STACK_LABEL, VOLUME_LABEL
from pyswarm.common.docker.ownership import COMPOSE_PROJECT_LABEL
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.services.colocation import follows
from pyswarm.common.text import abridged
from pyswarm.common.types import (
    Service,
    ServiceSpec,
    Task,
    Volume,
    VolumeClaim,
    VolumeInfo,
    VolumeQuery,
    VolumeSpec,
)
from pyswarm.common.volumes.names import on_host
from pyswarm.manager.access.users import require_caller
from pyswarm.manager.consensus.state import Store, Transaction, View
from pyswarm.manager.control.validate import specs
from pyswarm.manager.control.validate.thread import run_check
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.manager.resources.volume_records.claims import put_volume, volumes_named
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.mounts import named_volumes, volume_id
from pyswarm.manager.resources.volume_records.ownership import as_found
from pyswarm.manager.tasks.scheduler.constraints import fits, readable
from pyswarm.proto.queries import LIST_VOLUMES

#: For how many slots volumes are looked for, if each slot of a service has a volume of its own.
_MAX_SLOTS = 100
_MAX_SHOWN = 5

#: The volumes that the nodes have listed, by the volume's name and then by the node's ID.
_Listed = Mapping[str, Mapping[str, VolumeInfo]]


async def record_existing(
    store: Store, queries: QueryBroker, spec: ServiceSpec, present: Service | None
) -> list[str]:
    """If a stack's service gets a new volume mount, looks on the nodes for those of its volumes whose place is not
    settled yet. Where just one node may have a volume's data, records that the service keeps its data there.
    Returns warnings.

    The service's tasks then go to that node. Nothing is done for a global service, or one with
    ``--volume-placement free``. ``present`` is None for a new service.
    """
    if not _may_have_existing_volumes(store.view, spec, present):
        return []
    # The templates in the volumes' names are filled in on the event loop below, so their limits are checked first.
    await run_check(specs.check_service, spec, present.spec if present is not None else None)
    wanted = [
        (slot, volume)
        for slot, volume in _volumes_by_first_slot(spec)
        if _is_undecided(store.view, spec, volume.name)
    ]
    if not wanted:
        return []
    hostnames = {node.id: node.display_name for node in store.view.nodes.values()}
    answers = await queries.ask_all(LIST_VOLUMES, dict.fromkeys(hostnames, VolumeQuery()))
    listed = _by_name_and_node(store.view, spec, [volume.name for _, volume in wanted], answers.replies, hostnames)

    def claim(tx: Transaction) -> None:
        for slot, volume in wanted:
            if not _is_undecided(tx.view, spec, volume.name):
                continue
            node_ids = _holders(tx.view, spec, volume, listed)
            if len(node_ids) == 1:
                info = listed[volume.name][node_ids[0]]
                _claim(tx, node_ids[0], volume, VolumeClaim(service_name=spec.name, slot=slot), info)

    holders = {volume.name: _holders(store.view, spec, volume, listed) for _, volume in wanted}
    if any(len(found) == 1 for found in holders.values()):
        await store.update(claim, reason="existing volumes")
    warnings = []
    if spec.replicas > _MAX_SLOTS and any(slot > 1 and holders[volume.name] for slot, volume in wanted):
        warnings.append(
            f"existing volumes were looked up for only {_MAX_SLOTS} replicas of {spec.name}: "
            "the others may start without their data"
        )
    if PROJECT_LABEL in spec.labels:
        return warnings  # ``compose up`` has asked the hosts itself.
    return warnings + _warnings(store.view, spec, holders, hostnames, answers.failed)


def _by_name_and_node(
    view: View,
    spec: ServiceSpec,
    names: Iterable[str],
    replies: Mapping[str, list[VolumeInfo]],
    hostnames: Mapping[str, str],
) -> _Listed:
    """Returns the volumes with these ``names`` in the nodes' replies, by name and then by node ID. Volumes with
    the option ``device`` are left out.

    Raises FailedPrecondition if ``spec`` is a service of ``stack deploy``, and Docker Compose still runs
    containers of the same project on one of the volumes that the swarm has no record of.
    """
    listed: dict[str, dict[str, VolumeInfo]] = {name: {} for name in names}
    for node_id, infos in replies.items():
        for info in infos:
            if info.name in listed and "device" not in info.options:
                _require_unused(view, spec, info, hostnames[node_id])
                listed[info.name][node_id] = info
    return listed


def _warnings(
    view: View,
    spec: ServiceSpec,
    holders: Mapping[str, list[str]],
    hostnames: Mapping[str, str],
    silent_ids: Iterable[str],
) -> list[str]:
    """Returns warnings about volumes that may be on a node that did not answer and, for a service with at most one
    replica, about volumes that are on several nodes.

    ``holders`` has the IDs of the nodes with each volume, by the volume's name.
    """
    unknown = [name for name in holders if not holders[name] and not volumes_named(view, name)]
    silent = sorted(hostnames[node_id] for node_id in silent_ids)
    warnings = []
    for name, node_ids in holders.items():
        if len(node_ids) > 1 and spec.replicas <= 1:
            hosts = abridged(sorted(hostnames[node_id] for node_id in node_ids), _MAX_SHOWN)
            adopt = quoted_command("pyswarm volume adopt", on_host("HOST", name), spec.name)
            warnings.append(
                f"there is a volume {name} on each of {hosts}, and {spec.name} may start with any or none: "
                f"choose with {adopt}"
            )
    if unknown and silent:
        warnings.append(
            f"{abridged(silent, _MAX_SHOWN)} did not answer, and may have a volume "
            f"{', '.join(unknown)}: {spec.name} starts without that data"
        )
    return warnings


def _require_unused(view: View, spec: ServiceSpec, info: VolumeInfo, hostname: str) -> None:
    """Raises FailedPrecondition if containers run on the volume ``info``, and Docker Compose has made that volume
    for a project with the name of the spec's stack.

    Only volumes of which the swarm has no record are checked, as no task has used those. The services of pyswarm's
    own ``compose up`` are not checked, as that command has asked the hosts itself.
    """
    stack = spec.labels[STACK_LABEL]
    is_used_by_compose = info.has_running_user and info.labels.get(COMPOSE_PROJECT_LABEL) == stack
    if is_used_by_compose and PROJECT_LABEL not in spec.labels and not volumes_named(view, info.name):
        raise FailedPrecondition(
            f"containers on {hostname} use Docker Compose's volume {info.name}: use "
            f"{quoted_command('pyswarm compose', option('-p', stack), 'up', option('--move-in'))}, or run "
            f"{quoted_command('docker compose', option('-p', stack), 'down')} there first"
        )


def _may_have_existing_volumes(view: View, spec: ServiceSpec, present: Service | None) -> bool:
    """Returns whether existing volumes have to be looked for: the service belongs to a stack that the caller may
    use, mounts a new volume, is not global, and keeps its tasks on the nodes of their volumes.
    """
    stack, user = spec.labels.get(STACK_LABEL), require_caller(view, ORIGIN.get())
    if not stack or (user is not None and user.stacks and stack not in user.stacks):
        return False
    known = {mount.source for mount in present.spec.task_template.container_spec.mounts} if present else set()
    mounts = spec.task_template.container_spec.mounts
    is_new = any(mount.type == "volume" and mount.source not in known for mount in mounts)
    return is_new and not spec.mode.is_global and follows(spec.pyswarm)


def _volumes_by_first_slot(spec: ServiceSpec) -> Iterator[tuple[int, VolumeSpec]]:
    """Yields each named volume of the spec once, as a pair of the number of the first replica that mounts it and
    the volume. At most ``_MAX_SLOTS`` replicas are looked at.
    """
    seen: set[str] = set()
    for slot in range(1, min(max(spec.replicas, 1), _MAX_SLOTS) + 1):
        task = Task(id="", service_name=spec.name, service_labels=spec.labels, slot=slot, spec=spec.task_template)
        new = [volume for volume in named_volumes(task) if volume.name not in seen]
        if not new:
            return
        seen.update(volume.name for volume in new)
        yield from ((slot, volume) for volume in new)


def _is_undecided(view: View, spec: ServiceSpec, name: str) -> bool:
    """Returns whether none of the swarm's records of volumes called ``name`` settles where the service has its
    data.

    A record settles that, for example, if it names this service as a user, or if the volume comes from a restore.
    """
    for volume in volumes_named(view, name):
        data = Dataset(volume)
        if data.is_from_restore or data.removed_host is not None or volume.is_labelled:
            return False
        if any(PROJECT_LABEL in spec.labels or claim.service_name == spec.name for claim in volume.claims):
            return False
    return True


def _holders(view: View, spec: ServiceSpec, volume: VolumeSpec, listed: _Listed) -> list[str]:
    """Returns the IDs of the nodes whose volume of this name may have the service's data. ``listed`` has the
    nodes' volumes, by name and then by node ID.

    If the swarm has records of that name, as from ``volume adopt``, only their nodes count. Otherwise all nodes
    count, except those that may still have the data of a removed volume of that name. Among several nodes, and if
    another service has the volume, only the nodes that meet the service's constraints are returned.
    """
    outdated = _nodes_with_given_up_data(view, volume.name)
    infos = listed[volume.name]
    if known := volumes_named(view, volume.name):
        listed_ids = [record.node_id for record in known if record.node_id in infos]
        found = [node_id for node_id in listed_ids if VOLUME_LABEL not in infos[node_id].labels]
    else:
        found = [node_id for node_id in infos if node_id not in outdated and node_id in view.nodes]
    if len(found) < 2 and not any(record.claims for record in known):
        return found
    constraints = readable(spec.task_template.placement.constraints)
    return [node_id for node_id in found if (node := view.nodes.get(node_id)) and fits(constraints, node)]


def _nodes_with_given_up_data(view: View, name: str) -> set[str]:
    """Returns the IDs of the nodes that may still have data of a removed volume called ``name``: because the node
    did not answer at the removal, or because the volume had continued on another node before.
    """
    node_ids: set[str] = set()
    if view.cluster is None:
        return node_ids
    for removed in view.cluster.removed_volumes:
        if removed.name == name:
            node_ids.add(removed.given_up_on)
            node_ids.update(copy.node_id for copy in removed.outdated)
    return node_ids


def _claim(tx: Transaction, node_id: str, mounted: VolumeSpec, claim: VolumeClaim, listed: VolumeInfo) -> None:
    """Adds ``claim``, which says that a service's replica keeps data in a volume, to the swarm's record of the
    node's volume. Creates that record if there is none.

    The mount's options are not recorded here. The placement of the first task applies them, and would skip options
    that the record has already.
    """
    object_id = volume_id(node_id, mounted.name)
    volume = tx.view.volumes.get(object_id) or Volume(
        id=object_id, node_id=node_id, spec=replace(mounted, options={})
    )
    labels = volume.spec.labels if volume.claims else {**mounted.labels, **volume.spec.labels}
    claimed = replace(volume, spec=replace(volume.spec, labels=labels), claims=(*volume.claims, claim))
    put_volume(tx, claimed if volume.claims else as_found(tx, claimed, listed.labels))
