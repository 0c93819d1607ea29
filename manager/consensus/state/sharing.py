"""Keeps equal parts of tasks in memory only once: a service may have 100,000 tasks, all in memory.

A task that was just decoded has copies of its own of everything: its spec, the texts and times of its status and
history, the ids of its service and node. Kept like that it takes far more memory, and equal specs are recognised
only by comparing them.
"""

import sys
from datetime import datetime
from typing import Any

from msgspec.structs import replace

from pyswarm.common.types import EPOCH, Service, Task, TaskEvent, TaskStatus, Version
from pyswarm.manager.consensus.state.entry import Stored
from pyswarm.manager.consensus.state.view import View

#: A limit above the number of kinds there are, so that no log entry can make the table grow for ever.
_MAX_KINDS = 32


class SharedParts:
    """Replaces parts of a task by equal ones that are in memory already. Values stay the same.

    It looks at the task's predecessor, its service, its node, and the last task stored, which is often of the same
    transaction.
    """

    def __init__(self) -> None:
        self._events: dict[str, TaskEvent] = {}
        self._status = TaskStatus()
        self._at = EPOCH

    def task(self, task: Task, old: Stored | None, view: View, version: Version) -> Task:
        """Returns the task as it is to be stored, at ``version``; ``old`` is what it replaces."""
        parts: dict[str, Any] = {"version": version, "updated_at": self._time(task.updated_at)}
        if isinstance(old, Task):
            self._as_before(task, old, parts)
        else:
            parts["created_at"] = self._time(task.created_at)
        if "spec" not in parts:
            service = view.services.get(task.service_id)
            if service is not None:
                _as_in_service(task, service, parts)
        if "node_id" not in parts and task.node_id:
            node = view.nodes.get(task.node_id)
            if node is not None:
                parts["node_id"] = node.id
        if task.status == self._status:
            parts["status"] = self._status
        else:
            self._status = task.status
        if task.history:
            parts["history"] = self._history(task, old.history if isinstance(old, Task) else ())
        return replace(task, **parts)

    def _as_before(self, task: Task, old: Task, parts: dict[str, Any]) -> None:
        parts["id"] = old.id
        if task.created_at == old.created_at:
            parts["created_at"] = old.created_at
        if task.service_id == old.service_id:
            parts["service_id"] = old.service_id
        if task.service_name == old.service_name:
            parts["service_name"] = old.service_name
        if task.node_id == old.node_id:
            parts["node_id"] = old.node_id
        if task.reason == old.reason:
            parts["reason"] = old.reason
        if task.image_key == old.image_key:
            parts["image_key"] = old.image_key
        if task.networks == old.networks:
            parts["networks"] = old.networks
        if task.spec == old.spec:
            parts["spec"] = old.spec
            if task.service_labels == old.service_labels:
                parts["service_labels"] = old.service_labels

    def _time(self, at: datetime) -> datetime:
        if at != self._at:
            self._at = at
        return self._at

    def _history(self, task: Task, known: tuple[TaskEvent, ...]) -> tuple[TaskEvent, ...]:
        if task.history[: len(known)] != known:
            known = ()
        newer = task.history[len(known) :]
        return (*known, *map(self._event, newer)) if newer else known

    def _event(self, event: TaskEvent) -> TaskEvent:
        newest = self._events.get(event.event)
        if newest != event:
            texts = {name: sys.intern(getattr(event, name)) for name in ("event", "why", "detail")}
            newest = replace(event, **texts)
            if len(self._events) < _MAX_KINDS or event.event in self._events:
                self._events[newest.event] = newest
        return newest


def _as_in_service(task: Task, service: Service, parts: dict[str, Any]) -> None:
    parts["service_id"] = service.id
    if task.service_name == service.spec.name:
        parts["service_name"] = service.spec.name
    if task.image_key == service.spec.pyswarm.image_key:
        parts["image_key"] = service.spec.pyswarm.image_key
    for spec in (service.spec, service.previous_spec):
        if spec is not None and spec.task_template == task.spec:
            parts["spec"] = spec.task_template
            if spec.labels == task.service_labels:
                parts["service_labels"] = spec.labels
            return
