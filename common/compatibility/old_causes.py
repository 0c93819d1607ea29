"""Gives the texts of a stored object the causes (``causes.py``) that they lack. Pure.

Releases up to 0.8 stored no causes, and neither did a swarm's only manager of release 0.9. ``older_texts.py``
finds them from the words. A text that has a cause keeps it. If an object lacks no cause, each function returns the
same instance.
"""

from typing import Any, TypeVar

from msgspec.structs import replace

from pyswarm.common import older_texts
from pyswarm.common.causes import NO_FACTS, DecisionCause
from pyswarm.common.types import Cluster, Node, Object, Service, Task, TaskEvent, TaskStatus, Volume
from pyswarm.common.types.operation import Operation

T = TypeVar("T", bound=Object)


def _with(obj: T, **fields: Any) -> T:
    """Returns ``obj`` with these fields. That is ``obj`` itself if it has them, so that its parts stay shared."""
    changed = {name: value for name, value in fields.items() if value != getattr(obj, name)}
    return replace(obj, **changed) if changed else obj


def of_status(status: TaskStatus) -> TaskStatus:
    """Returns a task's status with the causes of its message and its error."""
    causes = status.causes or older_texts.task_causes(status.message, status.err)
    return status if causes == status.causes else replace(status, causes=causes)


def of_task(task: Task) -> Task:
    """Returns the task with the causes of its status, its reasons, its placement and its past failures."""
    return _with(
        task,
        status=of_status(task.status),
        cause=task.cause or older_texts.decision_cause(task.reason),
        stop_cause=task.stop_cause or older_texts.decision_cause(task.stop_reason),
        history=tuple(map(_of_event, task.history)),
        past_failures=tuple(_with(past, status=of_status(past.status)) for past in task.past_failures),
    )


def _of_event(event: TaskEvent) -> TaskEvent:
    # Only a placement stores its cause, and no other placement has one.
    if event.cause is None and older_texts.decision_cause(event.why) is DecisionCause.TAKES_ROOM:
        return replace(event, cause=DecisionCause.TAKES_ROOM)
    return event


def of_node(node: Node) -> Node:
    """Returns the node with the causes of its status and of the errors in its description."""
    status, description = node.status, node.description
    return _with(
        node,
        status=_with(status, cause=status.cause or older_texts.node_cause(status.message)),
        description=_with(
            description,
            engine_cause=description.engine_cause or older_texts.node_cause(description.engine_error),
            refused_key=description.refused_key or older_texts.refused_wireguard_key(description.wireguard_error),
        ),
    )


def of_service(service: Service) -> Service:
    """Returns the service with the facts in the message of its update."""
    status = service.update_status
    if status is None or status.facts != NO_FACTS:
        return service
    return _with(
        service, update_status=_with(status, facts=older_texts.update_facts(status.state, status.message))
    )


def of_operation(op: Operation) -> Operation:
    """Returns the operation with the stage of its step and the causes of its error."""
    return _with(
        op, stage=op.stage or older_texts.stage(op.step), causes=op.causes or older_texts.error_causes(op.error)
    )


def of_volume(volume: Volume) -> Volume:
    """Returns the volume's record with the cause in the status of its synchronous standby."""
    if (status := volume.replication.sync_status) is None:
        return volume
    status = _with(status, cause=status.cause or older_texts.sync_cause(status.detail))
    return _with(volume, replication=_with(volume.replication, sync_status=status))


def of_cluster(cluster: Cluster) -> Cluster:
    """Returns the cluster object with the fact that a target of notifications has lost a message."""
    targets = tuple(
        _with(target, has_lost_message=target.has_lost_message or older_texts.is_lost_message(target.error))
        for target in cluster.notifications.targets
    )
    return _with(cluster, notifications=_with(cluster.notifications, targets=targets))
