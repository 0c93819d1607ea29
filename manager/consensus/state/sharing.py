"""Lets tasks share equal parts in memory, because a service may have 100,000 tasks.

A task that was just decoded has its own copy of everything: its spec, the texts and times of its status and
history, and the IDs of its service and node. Stored like that it would take far more memory, and equal specs could
be recognised only by comparing them.
"""

import sys
from datetime import datetime
from typing import Any

from msgspec.structs import replace

from pyswarm.common.types import EPOCH, Service, Task, TaskEvent, TaskStatus, Version
from pyswarm.manager.consensus.state.entry import Stored
from pyswarm.manager.consensus.state.view import View

#: The most kinds of task events that are cached. It exceeds the number of real kinds, and keeps log entries from
#: growing the cache for ever.
_MAX_KINDS = 32


class SharedParts:
    """Saves memory by replacing parts of a task with equal objects that are in memory already. No value changes.

    The equal objects come from the task's previous version, its service, its node, and the last task stored, which
    is often of the same transaction.
    """

    def __init__(self) -> None:
        self._events: dict[str, TaskEvent] = {}
        self._status = TaskStatus()
        self._at = EPOCH

    def task(self, task: Task, old: Stored | None, view: View, version: Version) -> Task:
        """Returns ``task`` with its version set to ``version``, and its parts replaced by shared equal objects.
        ``old`` is the task's previous version.
        """
        parts: dict[str, Any] = {"version": version, "updated_at": self._time(task.updated_at)}
        if isinstance(old, Task):
            self._share_with_previous(task, old, parts)
        else:
            parts["created_at"] = self._time(task.created_at)
        if "spec" not in parts:
            service = view.services.get(task.service_id)
            if service is not None:
                _share_with_service(task, service, parts)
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

    def _share_with_previous(self, task: Task, old: Task, parts: dict[str, Any]) -> None:
        """Adds to ``parts``, by field name, values of the task's previous version ``old`` that are equal in
        ``task``, such as the spec and the networks. The caller reuses those objects to save memory.
        """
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
        """Returns a datetime equal to ``at``, reusing the object from the previous call if that is equal."""
        if at != self._at:
            self._at = at
        return self._at

    def _history(self, task: Task, known: tuple[TaskEvent, ...]) -> tuple[TaskEvent, ...]:
        """Returns the task's history (its list of recent events), built from the event objects in ``known`` and
        from cached events where they are equal.
        """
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


def _share_with_service(task: Task, service: Service, parts: dict[str, Any]) -> None:
    """Adds to ``parts`` the service's own objects for the task's fields that equal them, such as the spec and
    labels. The caller reuses those objects to save memory.
    """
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
