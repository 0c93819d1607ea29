"""Converts changes of the store to Docker's events. Pure.

Most changes of the store make no event. A service counts as updated when its spec or the state of its update
changes, and when it is stopped or started. A node counts as updated when its spec, its state, its reachability as
a manager or its number of nearly full volumes changes.
"""

from datetime import datetime
from typing import Literal

from msgspec.structs import replace

from pyswarm.common.docker.secret_versions import file_of, split_name
from pyswarm.common.types import ClusterEvent, Config, Network, Node, Secret, Service, Task, Volume
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.operation import Operation
from pyswarm.common.types.sync_status import Condition
from pyswarm.common.volumes.names import on_host
from pyswarm.manager.consensus.state.entry import Stored, kind_of

#: The objects whose changes make events.
EventSubject = Service | Node | Network | Secret | Config | Operation | Backup
Action = Literal["create", "update", "remove"]


def event_for_change(old: Stored | None, new: Stored | None, now_ns: int) -> ClusterEvent | None:
    """Returns the event for the creation, update or removal of a stored object, or None if the change makes no
    event.

    ``now_ns`` is used only as the time of a removal. Other events take their time from the object.
    """
    obj = new if new is not None else old
    if isinstance(new, Volume):
        return _standby_changed(old if isinstance(old, Volume) else None, new)
    if not isinstance(obj, EventSubject):
        return None
    if isinstance(obj, Backup):
        return _backup_changed(old, obj) if new is not None else None
    if isinstance(obj, Operation):
        return _operation_changed(old, obj) if new is not None else None
    if isinstance(obj, Secret | Config) and (obj.number > 1 or (new is not None and not obj.number)):
        return _version_changed(old, obj) if new is not None else None
    attributes = {"name": _name(obj)}
    action: Action = "update"
    if old is None:
        action, time_ns = "create", _to_nanoseconds(obj.created_at)
    elif new is None:
        action, time_ns = "remove", now_ns
    else:
        changes = _update_attributes(old, obj)
        if changes is None:
            return None
        attributes |= changes
        time_ns = _to_nanoseconds(obj.updated_at)
    return _event(obj, action, attributes, time_ns)


def _version_changed(old: Stored | None, file: Secret | Config) -> ClusterEvent | None:
    """Returns an update event of a secret or config if one of its versions was added or has got another spec, and
    None for any other change of a version.
    """
    if not file.number or (isinstance(old, Secret | Config) and old.spec == file.spec):
        return None
    event = _event(file, "update", {"name": split_name(file.spec.name)[0]}, _to_nanoseconds(file.updated_at))
    return replace(event, id=file_of(file.id))


def _backup_changed(old: Stored | None, backup: Backup) -> ClusterEvent | None:
    """Returns the event for a backup that was made or marked as removed, and None for any other change of its
    record.

    To users a backup is gone once it is marked as removed, although its record stays for longer. Adding or
    dropping a second copy of a backup makes no event.
    """
    if backup.is_dropped or (old is None and backup.copy_of):
        return None
    if isinstance(old, Backup) and (old.is_removed or not backup.is_removed):
        return None
    attributes = {"name": on_host(backup.spec.hostname, backup.spec.name)}
    shown = replace(backup, id=backup.original_id)
    return _event(shown, "create" if old is None else "remove", attributes, _to_nanoseconds(backup.updated_at))


def _operation_changed(old: Stored | None, op: Operation) -> ClusterEvent | None:
    """Returns the event for a long operation on volumes, such as a backup or a move, that has just begun or ended.
    Returns None for any other change of the operation.
    """
    if isinstance(old, Operation) and (old.state.ended or not op.state.ended):
        return None
    found = {"name": op.spec.name, "kind": op.spec.kind, "state": op.state.value, "error": op.error}
    attributes = {key: value for key, value in found.items() if value}
    return _event(op, "create" if old is None else "update", attributes, _to_nanoseconds(op.updated_at))


def _standby_changed(old: Volume | None, new: Volume) -> ClusterEvent | None:
    """Returns a ``standby`` event if a fact about the volume's standby has changed, such as its state, node or
    error. Returns None otherwise.
    """
    if (attributes := _standby_change(old, new)) is None:
        return None
    time_ns, labels = _to_nanoseconds(new.updated_at), new.spec.labels
    return ClusterEvent(
        type="standby", action="update", id=new.uid, time_ns=time_ns, attributes=attributes, labels=labels
    )


def task_changed(old: Task | None, new: Task | None, service: Service | None, now_ns: int) -> ClusterEvent | None:
    """Returns the event for the creation, update or removal of a task, or None if the change makes no event.

    The event has the present labels of the task's ``service``, because they decide which users see the event.
    """
    task = new or old
    if task is None or (attributes := _task_change(old, new)) is None:
        return None
    action: Action = "update"
    if old is None:
        action = "create"
    elif new is None:
        action = "remove"
    return ClusterEvent(
        type="task",
        action=action,
        id=task.id,
        time_ns=now_ns if new is None else _to_nanoseconds(new.updated_at),
        attributes=attributes,
        labels=task.service_labels if service is None else service.spec.labels,
    )


def leader_changed(node: Node, *, leads: bool, now_ns: int) -> ClusterEvent:
    """Returns the event for a manager that begins or ceases to lead. No change of the store shows who leads."""
    words = {True: "true", False: "false"}
    attributes = {"name": _name(node), "leader.old": words[not leads], "leader.new": words[leads]}
    return _event(node, "update", attributes, now_ns)


def _event(obj: EventSubject, action: Action, attributes: dict[str, str], time_ns: int) -> ClusterEvent:
    return ClusterEvent(
        type=kind_of(obj),
        action=action,
        id=obj.id,
        time_ns=time_ns,
        attributes=attributes,
        labels=obj.spec.labels,
    )


def _name(obj: EventSubject) -> str:
    if isinstance(obj, Node):
        return obj.spec.name or obj.description.hostname
    return obj.spec.name


def _to_nanoseconds(moment: datetime) -> int:
    return round(moment.timestamp() * 1_000_000) * 1000


def _update_attributes(old: Stored, new: EventSubject) -> dict[str, str] | None:
    """Returns the attributes for the update event of an object, or None if the change makes no event."""
    changes: dict[str, str] = {}
    if isinstance(new, Service) and isinstance(old, Service):
        changes = _service_changes(old, new)
    elif isinstance(new, Node) and isinstance(old, Node):
        changes = _node_changes(old, new)
    same_spec = isinstance(old, type(new)) and old.spec == new.spec
    return None if same_spec and not changes else changes


def _add_if_changed(changes: dict[str, str], name: str, old: object, new: object) -> None:
    """Adds the attributes ``NAME.old`` and ``NAME.new`` to ``changes`` if the two values differ."""
    if old != new:
        changes[f"{name}.old"], changes[f"{name}.new"] = str(old), str(new)


def _service_changes(old: Service, new: Service) -> dict[str, str]:
    changes: dict[str, str] = {}
    _add_if_changed(changes, "image", old.spec.image, new.spec.image)
    if old.spec.mode.replicated is not None and new.spec.mode.replicated is not None:
        _add_if_changed(changes, "replicas", old.spec.replicas, new.spec.replicas)
    _add_if_changed(changes, "stopped", str(old.stopped is not None).lower(), str(new.stopped is not None).lower())
    # Docker's states cannot tell this wait from an update that has failed.
    _add_if_changed(
        changes, "awaitspromotion", str(old.awaits_promotion).lower(), str(new.awaits_promotion).lower()
    )
    if new.update_status is not None:
        has_failed_in_wait = old.awaits_promotion and not new.awaits_promotion and new.update_state == "paused"
        if old.update_status is None or has_failed_in_wait:
            changes["updatestate.new"] = new.update_status.docker_state
        else:
            _add_if_changed(changes, "updatestate", old.update_status.docker_state, new.update_status.docker_state)
    return changes


def _node_changes(old: Node, new: Node) -> dict[str, str]:
    changes: dict[str, str] = {}
    _add_if_changed(changes, "availability", old.spec.availability.value, new.spec.availability.value)
    _add_if_changed(changes, "role", old.spec.role.value, new.spec.role.value)
    _add_if_changed(changes, "state", old.status.state.value, new.status.state.value)
    if old.manager_status is not None and new.manager_status is not None:
        _add_if_changed(changes, "reachability", _reachability(old), _reachability(new))
    _add_if_changed(changes, "volumes.nearly-full", _nearly_full_count(old), _nearly_full_count(new))
    return changes


def _nearly_full_count(node: Node) -> str:
    """Returns the number of the node's nearly full volumes. Their names are left out, because a user who may see
    the node may not be allowed to see its volumes.
    """
    space = node.description.volume_space
    return str(len(space.nearly_full) if space is not None else 0)


def _reachability(node: Node) -> str:
    """Returns a manager's reachability for events: "unreachable" if its node is away, and else "reachable". Unlike
    ``node ls``, this ignores the connections between the managers.
    """
    return "unreachable" if node.status.is_away else "reachable"


def _standby_change(old: Volume | None, new: Volume) -> dict[str, str] | None:
    """Returns the attributes for an event about the volume's standby, or None if the standby's mode, state, node,
    error and note of unsent data are unchanged. A routine update of the copy therefore makes no event.
    """
    before, after = _standby_facts(old) if old is not None else {"state": "off"}, _standby_facts(new)
    if before == after:
        return None
    state = new.replication
    if state.copied_at is not None:
        after["age"] = f"{(new.updated_at - state.copied_at).total_seconds():.0f}s"
    return {"name": new.spec.name, "node.id": new.node_id, **after}


def _standby_facts(volume: Volume) -> dict[str, str]:
    """Returns the facts about the volume's standby as attributes of an event, such as its ``state``, its node in
    ``standby.id`` and its ``error``. Empty values are left out.
    """
    state = volume.replication
    if (status := state.sync_status) is not None:
        standby_id = state.synchronous.roles.standby_id if state.synchronous is not None else ""
        facts = {"mode": "sync", "state": status.condition.value, "standby.id": standby_id}
        facts["error"] = status.detail if status.condition is not Condition.PENDING else ""
        return {key: value for key, value in facts.items() if value}
    if state.newer_node_id:
        word = "outdated-volume"
    elif not volume.settings.has_asynchronous_standby:
        word = "off"
    elif state.copied_at is None:
        word = "pending"
    else:
        word = "late" if state.is_late else "current"
    found = {"state": word, "standby.id": state.standby_node_id, "error": state.error, "unsent": state.unsent}
    return {key: value for key, value in found.items() if value}


def _task_change(old: Task | None, new: Task | None) -> dict[str, str] | None:
    """Returns the attributes for the event of a task that was created or removed, or has changed its state,
    desired state or health.

    Returns None for any other change, and for a task that only stands for a standalone container on an overlay
    network.
    """
    task = new or old
    if task is None or task.is_attachment:
        return None
    before, after = _states(old), _states(new)
    if before == after:
        return None
    found = {
        "name": task.name,
        "service.id": task.service_id,
        "service.name": task.service_name,
        "node.id": task.node_id,
        "error": task.status.err,
    }
    for name in before.keys() | after.keys():
        if before.get(name) != after.get(name):
            found[f"{name}.old"], found[f"{name}.new"] = before.get(name, ""), after.get(name, "")
    if task.status.state.ended and task.status.container_status is not None:
        found["exitCode"] = str(task.status.container_status.exit_code)
    return {key: value for key, value in found.items() if value}


def _states(task: Task | None) -> dict[str, str]:
    if task is None:
        return {}
    states = {"state": task.status.state.value, "desiredstate": task.desired_state.value}
    return {**states, "unhealthy": "true"} if task.status.unhealthy else states
