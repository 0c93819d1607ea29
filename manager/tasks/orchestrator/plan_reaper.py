"""Decides which tasks are deleted from the store, and which are marked as orphaned. Pure.

- A task is deleted only when it has ended, or was never assigned to a node.
- A task of a removed service or slot (replica) is deleted as soon as the first rule allows.
- Other ended tasks stay as their slot's history, up to the swarm's task history limit. ``_is_obsolete``,
  ``_of_removed_node`` and ``_too_old`` have the exceptions.
- During an update, the slot's last task that may have written to a volume or path stays, even if the slot was
  removed. It is the evidence that keeps an earlier release away from that data (``old_settings.py``).
- The task that stands for a replica's unnamed data stays in the history (``volume_records/unnamed_volumes.py``).
- A task on a node that is down may still run, so it stays in the store and keeps its address reserved.
- The task is marked as orphaned when its node is removed, or has been down for a day.
- Three kinds of task are not orphaned after that day: a container that a user attached to a network, a task that
  keeps running while only its Docker Engine is unreachable, and a task whose data another task may wait for.
  The first two kinds are spared only until they are told to stop.
"""

from collections.abc import Mapping, Sequence

from pyswarm.common.docker.labels import PROJECT_LABEL
from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.types import SECOND_NS, Node, NodeState, RestartPolicy, Service, Task, TaskState
from pyswarm.manager.consensus.state.taskhistory import may_have_run
from pyswarm.manager.resources.volume_records.lasting_data import writes_lasting_data
from pyswarm.manager.resources.volume_records.mounts import finds_data
from pyswarm.manager.resources.volume_records.shared_databases import outlasts_silence
from pyswarm.manager.resources.volume_records.unnamed_volumes import last_with_data
from pyswarm.manager.tasks.orchestrator import actions as act
from pyswarm.manager.tasks.orchestrator.actions import Step
from pyswarm.manager.tasks.orchestrator.plan_rollback import is_unfinished

#: How long a node must be down before its tasks are marked as orphaned.
ORPHAN_AFTER_S = 24 * 3600.0
#: The most restarts of a slot that are kept, and so counted, within the window of a restart policy.
MAX_COUNTED = 100
#: How many different images a slot's history may span in a Compose project. The container of an ended task keeps
#: its image on the host.
MAX_IMAGES = 3


def orphaned_at_s(node: Node) -> float | None:
    """Returns the time at which the node's tasks are orphaned if it stays down, or None if the node is not
    down.
    """
    if node.status.state is not NodeState.DOWN:
        return None
    return (node.status.since or node.updated_at).timestamp() + ORPHAN_AFTER_S


def plan_reap(
    tasks: Sequence[Task],
    service: Service | None,
    nodes: Mapping[str, Node],
    history_limit: int,
    now_s: float,
) -> tuple[Step, ...]:
    """Returns the steps that delete the unneeded tasks of one slot from the store, and mark its tasks on removed
    or long-lost nodes as orphaned.

    The slot's history is cut down to ``history_limit`` tasks, except for tasks that are still needed. A negative
    limit keeps the whole history. ``service`` is None if it was removed.
    """
    steps: list[Step] = []
    kept: list[Task] = []
    writer = _last_writer(tasks) if service is not None and is_unfinished(service) else None
    for task in tasks:
        if lost := _orphan_reason(task, service, nodes, now_s):
            steps.append(Step(None, (act.OrphanTask(task, lost),)))
            kept.append(task)
        elif task is not writer and _is_obsolete(task, service):
            steps.append(Step(None, (act.DeleteTask(task),)))
        else:
            kept.append(task)
    if service is not None and history_limit >= 0:
        old = _of_removed_node(kept, service, nodes) or _too_old(kept, service, history_limit, now_s)
        needed = (writer, last_with_data(service, kept)) if old else ()
        steps.extend(Step(None, (act.DeleteTask(task),)) for task in old if task not in needed)
    return tuple(steps)


def _last_writer(tasks: Sequence[Task]) -> Task | None:
    """Returns the last task of the latest release that may have written to a volume or path, or None."""
    # A task that has not ended may yet be rejected, so it is evidence only once it has run.
    ran = (t for t in tasks if t.status.running_since is not None or (t.status.state.ended and may_have_run(t)))
    return max(filter(writes_lasting_data, ran), key=lambda t: (t.spec_version, t.created_at), default=None)


def _orphan_reason(task: Task, service: Service | None, nodes: Mapping[str, Node], now_s: float) -> str:
    """Returns the reason for marking the task as orphaned now, or an empty string if it is not to be marked.

    A task that has not ended is orphaned if its node was removed or has been down for a day, because the node will
    not report the task's end. The day does not count for a standalone container's network attachment, for a task
    that keeps running by live-restore while only its engine is down, or for a task whose data its replacement
    would use, also on a file server. The first two exceptions end when the task is told to stop.
    """
    if not task.is_placed or task.status.state.ended:
        return ""
    node = nodes.get(task.node_id)
    if node is None:
        return "the task's node was removed from the swarm"
    at_s = orphaned_at_s(node)
    if at_s is None or at_s > now_s:
        return ""
    if task.is_wanted and (not task.service_id or node.runs_on):
        return ""
    if service is not None and _has_needed_data(service, task):
        return ""
    if outlasts_silence(task, service):
        return ""
    return "the task's node was down for 24 hours"


def _has_needed_data(service: Service, task: Task) -> bool:
    """Returns whether a replacement of the task, with any version that the service runs, would use its data."""
    return any(finds_data(version.spec, task) for version in versions_of(service).running)


def _is_obsolete(task: Task, service: Service | None) -> bool:
    """Returns whether the task can be deleted from the store regardless of the task history limit.

    That is so if its service or slot was removed, and the task has ended or was never assigned to a node. It is
    also so if the task was told to stop before it was assigned.
    """
    unwanted = service is None or task.desired_state is TaskState.REMOVE
    if not task.is_placed:
        return unwanted or not task.is_wanted
    return unwanted and task.status.state.ended


def _of_removed_node(kept: Sequence[Task], service: Service, nodes: Mapping[str, Node]) -> Sequence[Task]:
    """Returns the ended tasks of a global service whose node was removed, unless they have data that is still
    needed.

    No later task would push these records out of the history. Returns nothing for a job, because its next run
    removes such tasks.
    """
    if service.spec.mode.everywhere is None:
        return ()
    return [
        t for t in kept if t.node_id not in nodes and t.status.state.ended and not _has_needed_data(service, t)
    ]


def _too_old(kept: Sequence[Task], service: Service, history_limit: int, now_s: float) -> Sequence[Task]:
    """Returns the oldest ended tasks of a slot that exceed the task history limit, and can be deleted. In a
    Compose project the history is also limited to ``MAX_IMAGES`` different images.

    The newest task always stays, because it represents its slot if the restart policy does not replace it. A task
    that completed in a job's current run stays too. So do the restarts that the restart policy still has to count.
    """
    if len(kept) < 2:
        return ()  # Most slots have no history, and each change of a task comes here.
    ordered = sorted(kept, key=lambda t: (t.created_at, t.id))
    if PROJECT_LABEL in service.spec.labels:
        history_limit = min(history_limit, _count_with_recent_images(ordered))
    policies = (version.template.restart_policy for version in versions_of(service).running)
    excess = len(kept) - max(
        history_limit, *(_needed_by_restart_policy(ordered, policy, now_s) for policy in policies)
    )
    if excess <= 0:
        return ()
    ended = [t for t in ordered[:-1] if t.status.state.ended and not t.is_wanted and not _completed(t, service)]
    return ended[:excess]


def _count_with_recent_images(ordered: Sequence[Task]) -> int:
    """Returns how many of the newest tasks use no more than ``MAX_IMAGES`` different images between them.

    ``ordered`` has the oldest task first.
    """
    images: set[tuple[str, str]] = set()
    for count, task in enumerate(reversed(ordered)):
        images.add((task.spec.container_spec.image, task.image_key))
        if len(images) > MAX_IMAGES:
            return count
    return len(ordered)


def _needed_by_restart_policy(ordered: Sequence[Task], policy: RestartPolicy, now_s: float) -> int:
    """Returns how many of a replica's newest tasks must stay in the store so that the restart policy can count
    recent restarts.

    Returns 0 unless the policy has both a maximum of attempts and a window.
    """
    if not policy.max_attempts or not policy.window_ns:
        return 0
    since_s = now_s - policy.window_ns / SECOND_NS
    needed = sum(1 for t in ordered if t.reason == act.RESTART and t.created_at.timestamp() >= since_s)
    return min(needed, policy.max_attempts, MAX_COUNTED) + 1


def _completed(task: Task, service: Service) -> bool:
    """Returns whether the task completed in its job service's current run. If such a task were deleted, its
    replica would run again.
    """
    status = service.job_status
    return (
        task.status.state is TaskState.COMPLETE
        and status is not None
        and task.job_iteration == status.job_iteration.index
    )
