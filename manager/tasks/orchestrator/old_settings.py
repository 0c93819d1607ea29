"""Decides whether a new task gets the settings of the task that it replaces, because the update is paused. Pure.

While an update is paused, the replacement of an old task is made from that task's own spec, so that a crash, a
drain or a lost node does not spread the release that has failed. It gets the service's current spec instead if:

- a later release has run on one of its volumes or paths, and may have changed the data;
- one of its secrets, configs, networks or paths is gone, or its image cannot be had;
- the swarm's policy, or the service's access restrictions, do not allow the old settings.

The new task's history says which of the two has happened. The old placement constraints give way to the present
ones if only these leave the task a node.
"""

from collections.abc import Sequence
from datetime import datetime

from msgspec.structs import replace

from pyswarm.common.causes import DecisionCause
from pyswarm.common.docker.image_volumes import without_volumes
from pyswarm.common.docker.recorded_paths import PATHS_LABEL, innermost, source_of
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.services.published_ports import allowed_by, kept_by_automatic_rollback
from pyswarm.common.services.service_versions import ServiceVersion, is_canary
from pyswarm.common.types import (
    EndpointSpec,
    NodeAvailability,
    NodeState,
    Service,
    ServiceSpec,
    Task,
    TaskEvent,
    TaskSpec,
    TaskState,
)
from pyswarm.manager.access.policy import WORDS, permissions_of
from pyswarm.manager.consensus.state import View
from pyswarm.manager.consensus.state.references import first_missing
from pyswarm.manager.consensus.state.taskhistory import (
    KEPT,
    UPDATED,
    could_not_get_image,
    may_have_run,
    told_to_end_at,
    update_despite_pause,
    with_history_event,
)
from pyswarm.manager.resources.volume_records.lasting_data import written_data
from pyswarm.manager.resources.volume_records.mounts import claim_of, named_volumes
from pyswarm.manager.resources.volume_records.paths import recordable
from pyswarm.manager.tasks.orchestrator import actions as act
from pyswarm.manager.tasks.orchestrator.dirty import is_clean, is_same_release
from pyswarm.manager.tasks.orchestrator.plan_rollback import can_keep_old_settings, is_halted, started_at
from pyswarm.manager.tasks.scheduler import constraints


def with_settings_for_pause(
    view: View, service: Service, version: ServiceVersion, task: Task, at: datetime
) -> Task:
    """Returns a new task with the settings of the old task that it replaces, if the service's update is paused.

    ``task`` has its slot's ``version``. The tasks that it replaces must have been told to stop in ``view``,
    unless they run until it does.
    """
    if not (is_halted(service) and can_keep_old_settings(service)):
        return task
    old = _replaced_task(view.tasks.by_slot(service.id, task.slot_key))
    if old is not None and task.cause is DecisionCause.NODE_FITS:
        old = _model_for_returning_node(view, service, old)
    # A slot that is no canary any more must not keep a version that was never promoted.
    if old is None or old.spec_version > version.number:
        return task
    if is_clean(version, old, view.nodes.get(old.node_id)):
        # The reason has to outlast the restarts of the new release.
        noted = update_despite_pause(service, old)
        return task if noted is None else with_history_event(task, replace(noted, at=at))
    spec = _spec_of(old, version)
    if obstacle := _obstacle(view, service, version, old, spec):
        why = "got the new settings although the update is paused"
        event = TaskEvent(at=at, event=UPDATED, why=why, detail=obstacle, spec_version=service.spec_version)
        return with_history_event(task, event)
    task = replace(
        task,
        spec=_with_usable_constraints(view, task, old, spec.task_template),
        spec_version=old.spec_version,
        service_labels=spec.labels,
        ports=old.ports,
        mesh_network_id=old.mesh_network_id,
        domain_port=old.domain_port,
        domain_target=old.domain_target,
        image_key=old.image_key,
        build_architecture=old.build_architecture,
        pull_auth=old.pull_auth,
    )
    why = "the old settings, because the update is paused"
    return with_history_event(task, TaskEvent(at=at, event=KEPT, why=why, spec_version=service.spec_version))


def _replaced_task(in_slot: Sequence[Task]) -> Task | None:
    """Returns the task that a slot's new task replaces: the one that still runs, or else the last that was told to
    stop. Returns None if the update itself has stopped that task, or the slot was removed.
    """
    if wanted := [task for task in in_slot if task.is_wanted]:
        return min(wanted, key=lambda task: task.created_at)
    # Of tasks that were stopped together, the oldest has served.
    last = max(
        in_slot,
        key=lambda task: (told_to_end_at(task), task.stop_reason != act.UPDATE, -task.spec_version),
        default=None,
    )
    if last is None or last.stop_reason == act.UPDATE or last.desired_state is TaskState.REMOVE:
        return None
    return last


def _model_for_returning_node(view: View, service: Service, last: Task) -> Task | None:
    """Returns the task whose settings a global service's task gets on a node that has been away, or None if the
    stable version applies. ``last`` is the node's last task, which may have missed updates that have completed.
    """
    if service.canaries is not None and not is_canary(service, last.slot_key):
        return None
    # A node that left after this update began has missed nothing, and others may run a release that has failed.
    if (begun := started_at(service)) is not None and told_to_end_at(last) > begun:
        return last
    others = (
        t for t in view.tasks.by_service(service.id) if t.is_wanted and t.spec_version < service.spec_version
    )
    oldest = min(others, key=lambda task: task.spec_version, default=last)
    return oldest if oldest.spec_version > last.spec_version else last


def _spec_of(old: Task, version: ServiceVersion) -> ServiceSpec:
    """Returns the spec that an old task was made from, with the access restrictions that a rollback would keep."""
    spec = replace(
        version.spec,
        labels=old.service_labels,
        task_template=without_volumes(old.spec),
        endpoint_spec=EndpointSpec(ports=old.ports),
    )
    return replace(spec, labels=spec.labels | kept_by_automatic_rollback(version.spec, spec))


def _with_usable_constraints(view: View, new: Task, old: Task, kept: TaskSpec) -> TaskSpec:
    """Returns the ``kept`` spec, with the constraints of the ``new`` task if only these leave it a node.

    The old constraints come first, because the new constraints may be what has paused the update.
    """
    present = new.spec.placement.constraints
    if present == kept.placement.constraints:
        return kept
    volumes = (v for spec in named_volumes(old) for v in view.volumes.claimed_by(claim_of(old), spec.name))
    tied_to = {new.node_id} if new.node_id else {volume.node_id for volume in volumes}
    nodes = [
        node
        for node in view.nodes.values()
        if node.status.state is NodeState.READY
        and node.spec.availability is NodeAvailability.ACTIVE
        and (not tied_to or node.id in tied_to)
    ]

    def leave_a_node(texts: Sequence[str]) -> bool:
        required = constraints.readable(texts)
        return any(constraints.fits(required, node) for node in nodes)

    if leave_a_node(kept.placement.constraints) or not leave_a_node(present):
        return kept
    return replace(kept, placement=replace(kept.placement, constraints=present))


def _obstacle(view: View, service: Service, version: ServiceVersion, old: Task, spec: ServiceSpec) -> str:
    """Returns why the replacement of ``old`` cannot have the old ``spec``, or an empty string if it can."""
    tasks = view.tasks.by_service(service.id)
    if data := _data_of_later_release(version, old, tasks):
        return f"the new release has run on {data}"
    if gone := first_missing(view, spec) or _missing_ingress(view, old) or _forgotten_path(service, version, spec):
        return f"{gone} is gone"
    if any(_lacked_image(task, old) for task in tasks):
        return f"the old image {spec.image} is gone"
    allowed = view.cluster.spec.pyswarm.policy.allowed if view.cluster is not None else ()
    if forbidden := permissions_of(spec.task_template).difference(allowed):
        return f"the swarm's policy no longer allows {WORDS[min(forbidden)]}"
    try:
        allowed_by(spec)
    except InvalidArgument:
        return "the old ports cannot be limited to the allowed clients"
    return ""


def _data_of_later_release(version: ServiceVersion, old: Task, tasks: Sequence[Task]) -> str:
    """Names a volume or path of ``old`` on which a task of a later release may have run. Returns an empty string
    if there is none.
    """
    if not old.spec.container_spec.mounts:
        return ""
    # Scaling raises the version too, and a rollback brings an old release back under a new version.
    number = max(task.spec_version for task in tasks if is_same_release(task, old))
    later = (task for task in tasks if task.spec_version > number and may_have_run(task))
    return next(filter(None, (written_data(version.spec, old, task) for task in later)), "")


def _missing_ingress(view: View, old: Task) -> str:
    return "the ingress network" if old.mesh_network_id and old.mesh_network_id not in view.networks else ""


def _forgotten_path(service: Service, version: ServiceVersion, spec: ServiceSpec) -> str:
    """Names a path that the old ``spec`` writes to, and that no longer keeps the service's tasks on its host."""
    recorded = recordable(spec.labels.get(PATHS_LABEL, ""))
    present = set(map(source_of, version.template.container_spec.mounts))
    for mount in spec.task_template.container_spec.mounts:
        path = source_of(mount)
        if path in recorded and not (mount.read_only or path in present or innermost(service.paths, path)):
            return f"the mount of {path}"
    return ""


def _lacked_image(task: Task, old: Task) -> bool:
    """Returns whether the task is ``old`` or a later attempt to replace it, and could not get the old image."""
    is_attempt = task.slot_key == old.slot_key and task.spec_version == old.spec_version
    return is_attempt and task.created_at >= old.created_at and could_not_get_image(task)
