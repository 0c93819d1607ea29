"""Adds to a transaction the timeline's entries for what the transaction changes. Pure.

- A host is lost when its node goes down, and has returned when the node is ready. If it is soon lost again in the
  same way, the same entry counts that.
- A failover or restore has one entry from its beginning to its end. Its parts have none.
- The failed backups of the same data with the same error are one entry.
"""

from collections.abc import Iterator
from datetime import timedelta

from msgspec.structs import replace

from pyswarm.common.causes import NodeCause, UpdateCause
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.nodes.reboots import is_rebooting
from pyswarm.common.text import capitalized, one_line
from pyswarm.common.types import Node, NodeState, Service, Task
from pyswarm.common.types.operation import RECOVERY_KINDS, Operation, OperationState
from pyswarm.common.types.timeline import TimelineEntry, TimelineKind
from pyswarm.common.volumes.names import split_ref
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.consensus.state.timeline import Timeline, affected_by_name
from pyswarm.manager.monitoring.timeline.changes import change_entries
from pyswarm.manager.monitoring.timeline.crashes import crash_entry, has_crashed, memory_kill_entry
from pyswarm.manager.monitoring.timeline.entries import (
    MAX_TEXT_CHARS,
    SCHEDULED_GAP,
    is_clock_set_back,
    is_repetition,
    recent_entries,
)
from pyswarm.manager.monitoring.timeline.left_data import left_data_entries
from pyswarm.manager.resources.volume_records.ownership import stacks_in
from pyswarm.manager.tasks.orchestrator import plan_rollback as rollback
from pyswarm.manager.volume_data.backups.records import BACKUP, COPY
from pyswarm.manager.volume_data.operations import failover
from pyswarm.manager.volume_data.recovery import node_failover

_FLAPPING_GAP = timedelta(minutes=10)
_UPDATE_FAILURES = {
    rollback.PAUSED: "Update paused",
    rollback.ROLLBACK_STARTED: "Update rolled back",
    rollback.ROLLBACK_PAUSED: "Rollback paused",
}
_UPDATE_CAUSES: dict[UpdateCause | None, str] = {
    UpdateCause.TASK_FAILED: "a task failed",
    UpdateCause.NO_PROGRESS: "no progress within the deadline",
    UpdateCause.DEPENDENCY_WENT_BACK: "a dependency was rolled back",
    UpdateCause.IMPOSSIBLE: "the previous version cannot be restored",
}


def narrate(tx: Transaction, timeline: Timeline, user: str | None) -> None:
    """Adds the entries to the transaction. ``user`` has requested it, and is None for the swarm's own changes."""
    for entry in _entries(tx, timeline, user):
        tx.add_to_timeline(entry)
    if tx.timeline_entries and is_clock_set_back(timeline, tx.now):
        # The other entries may be replaced by their repetitions, and then no longer show when the clock went back.
        kind, text = TimelineKind.CLOCK, "The leader's clock was set back"
        tx.add_to_timeline(
            TimelineEntry(id=f"clock/{tx.view.index}", kind=kind, type="swarm", text=text, at=tx.now)
        )


def _entries(tx: Transaction, timeline: Timeline, user: str | None) -> Iterator[TimelineEntry]:
    if user is not None:
        yield from change_entries(tx, user)
    for old, new in tx.changed("task"):
        if not (isinstance(old, Task) and isinstance(new, Task)):
            continue
        if (kills := new.status.memory_kills - old.status.memory_kills) > 0:
            yield memory_kill_entry(tx, timeline, new, kills)
        if has_crashed(old, new):
            yield crash_entry(tx, timeline, new)
    yield from left_data_entries(tx, timeline)
    for old, new in tx.changed("service"):
        if isinstance(old, Service) and isinstance(new, Service):
            yield from _failed_update(tx, old, new)
    for old, new in tx.changed("node"):
        if isinstance(old, Node):
            yield from _host_loss(tx, timeline, old, new if isinstance(new, Node) else None)
    for old, new in tx.changed("operation"):
        if not isinstance(new, Operation) or (isinstance(old, Operation) and old.state is new.state):
            continue
        if new.spec.kind in RECOVERY_KINDS and not new.spec.parent:
            yield _recovery(tx, timeline, new, user or "")
        elif new.spec.kind in (BACKUP, COPY) and new.state is OperationState.FAILED:
            yield _failed_backup(tx, timeline, new)


def _failed_update(tx: Transaction, old: Service, new: Service) -> Iterator[TimelineEntry]:
    before, after = old.update_status, new.update_status
    if after is None or (before is not None and before.state == after.state):
        return
    facts = after.facts
    cause = facts.reason if facts.cause is UpdateCause.WORSE_CANARIES else _UPDATE_CAUSES.get(facts.cause)
    if after.state in _UPDATE_FAILURES and cause:
        yield TimelineEntry(
            id=f"{new.id}/{tx.view.index}/update",
            kind=TimelineKind.FAILED_UPDATE,
            type="service",
            name=new.spec.name,
            text=f"{_UPDATE_FAILURES[after.state]}: {cause}",
            at=tx.now,
            stacks=(new.spec.labels.get(STACK_LABEL, ""),),
        )


def _host_loss(tx: Transaction, timeline: Timeline, old: Node, new: Node | None) -> Iterator[TimelineEntry]:
    if new is not None and new.status.state is old.status.state:
        return
    loss = timeline.open_entries(TimelineKind.HOST_LOSS).get(old.id)
    if loss is not None and (new is None or new.status.state is NodeState.READY):
        outcome = "removed" if new is None else "returned"
        yield replace(loss, text=_with_outcome(loss.text, outcome), until=tx.now, is_open=False)
    elif loss is None and new is not None and new.status.state is NodeState.DOWN:
        yield _lost(tx, timeline, old, new)


def _with_outcome(loss: str, outcome: str) -> str:
    return f"{loss}, and {outcome}"


def _lost(tx: Transaction, timeline: Timeline, old: Node, new: Node) -> TimelineEntry:
    name, text = new.display_name, "Lost"
    if new.status.cause is NodeCause.LEFT:
        text = "Left the swarm"
    elif is_rebooting(new):
        text = "Went down for a reboot"
    elif new.status.engineless:
        text = "Lost its Docker Engine"
    tasks = (task for task in tx.view.tasks.by_node(new.id) if not task.status.state.ended)
    affected = affected_by_name(tx.view.services.get(task.service_id) for task in tasks)
    losses = (entry for entry in recent_entries(timeline, name, tx.now, _FLAPPING_GAP) if entry.key == new.id)
    if (earlier := next(losses, None)) is not None and earlier.text == _with_outcome(text, "returned"):
        affected |= earlier.affected
        return replace(earlier, text=text, until=tx.now, is_open=True, count=earlier.count + 1, affected=affected)
    return TimelineEntry(
        id=f"{new.id}/{tx.view.index}/loss",
        kind=TimelineKind.HOST_LOSS,
        type="node",
        name=name,
        text=text,
        at=(old.status.since if old.status.state is NodeState.DISCONNECTED else None) or tx.now,
        is_open=True,
        key=new.id,
        nodes=(name,),
        affected=affected,
    )


def _recovery(tx: Transaction, timeline: Timeline, op: Operation, user: str) -> TimelineEntry:
    is_of_node = op.spec.kind == node_failover.KIND
    what = "failover" if is_of_node or op.spec.kind == failover.KIND else "restore"
    entry = timeline.open_entries(TimelineKind.RECOVERY).get(op.id)
    if entry is None:
        entry = _about_data(tx, op, TimelineKind.RECOVERY, op.id)
        entry = replace(entry, at=op.created_at, user=user, is_open=True, text=capitalized(what))
        if is_of_node:
            affected = affected_by_name(map(tx.view.services.by_name, op.result.split()))
            entry = replace(entry, type="node", nodes=(op.spec.name,), affected=affected)
    if not op.state.ended:
        return entry
    # All users see the entries of nodes, and the error may name the data of any stack.
    error = f": {op.error}" if op.error and not is_of_node else ""
    text = one_line(f"{capitalized(what)} {op.state.value}{error}", MAX_TEXT_CHARS)
    return replace(entry, text=text, until=tx.now, is_open=False)


def _failed_backup(tx: Transaction, timeline: Timeline, op: Operation) -> TimelineEntry:
    entry = _about_data(tx, op, TimelineKind.FAILED_BACKUP, "/".join((op.spec.kind, *sorted(op.causes))))
    entry = replace(entry, text=one_line(f"{capitalized(op.spec.kind)} failed: {op.error}", MAX_TEXT_CHARS))
    for earlier in recent_entries(timeline, entry.name, tx.now, SCHEDULED_GAP):
        if is_repetition(entry, earlier):
            return replace(earlier, until=tx.now, count=earlier.count + 1)
    return entry


def _about_data(tx: Transaction, op: Operation, kind: TimelineKind, key: str) -> TimelineEntry:
    """Returns an entry without a text for an operation on volumes."""
    hostname = split_ref(op.spec.name)[0]
    return TimelineEntry(
        id=op.id,
        kind=kind,
        type="volume",
        name=one_line(op.spec.name, MAX_TEXT_CHARS),
        at=tx.now,
        key=key,
        stacks=tuple(sorted(stacks_in(op.spec.labels))),
        nodes=(hostname,) if hostname and tx.view.nodes.named(hostname) else (),
        affected=affected_by_name(
            tx.view.services.get(claim.service_id)
            for volume in filter(None, map(tx.view.volumes.get, op.spec.volumes))
            for claim in volume.claims
        ),
    )
