"""Finds the task whose network namespace a sidecar's task joins. Pure.

A sidecar is a service whose tasks run in the network namespace of another service's tasks
(``manager.resources.volume_records.sidecars``).
"""

from collections.abc import Sequence
from typing import Protocol

from msgspec.structs import replace

from pyswarm.common.causes import Caused, TaskCause
from pyswarm.common.services.sidecars import has_network, same_stack, why_no_owner
from pyswarm.common.types import Service, Task, TaskState


class _Services(Protocol):
    def get(self, object_id: str, /) -> Service | None: ...

    def by_name(self, name: str, /) -> Service | None: ...


class _Tasks(Protocol):
    def by_service(self, service_id: str, /) -> Sequence[Task]: ...

    def by_slot(self, service_id: str, slot: int | str, /) -> Sequence[Task]: ...


class Owners:
    """Finds, for each task of a sidecar, the task whose namespace it must join.

    An instance lasts for one round of scheduling.
    """

    def __init__(self, services: _Services, tasks: _Tasks) -> None:
        self._services = services
        self._tasks = tasks
        #: The IDs of the nodes that this round of planning has assigned, by task ID.
        self.placed: dict[str, str] = {}

    def task_for(self, sidecar: Task) -> Task | str | Caused[TaskCause]:
        """Returns the task whose network namespace the sidecar's task must join, or a text that says why there is
        none.

        The text is empty if such a task exists and has no error but cannot be joined now, for example because it
        is about to be placed.
        """
        name = sidecar.spec.pyswarm.network_service
        owner, service = self._services.by_name(name), self._services.get(sidecar.service_id)
        if owner is None or service is None or not same_stack(service.spec.labels, owner):
            return f"its stack has no service {name}, whose network it uses"
        if why := why_no_owner(owner.spec, service.spec):
            return f"it cannot use the network of {name}: {why}"
        if owner.stopped is not None:
            return f"{name}, whose network it uses, is stopped"
        tasks = self._candidates(owner, sidecar)
        if ready := [task for task in tasks if has_network(task)]:
            # Of two tasks in a slot, the newer one may never run.
            return max(ready, key=lambda t: (t.status.state is TaskState.RUNNING, t.created_at, t.id))
        if not tasks:
            where = f"in slot {sidecar.slot}" if sidecar.slot else "on this node"
            return f"{name}, whose network it uses, has no task {where}"
        status = tasks[0].status
        if not status.err:
            return ""
        text = f"it needs the network of task {tasks[0].name}: {status.err}"
        return Caused(text, TaskCause.OWNER_HELD) if TaskCause.HELD in status.causes else text

    def _candidates(self, owner: Service, sidecar: Task) -> list[Task]:
        tasks = [task for task in self._tasks.by_slot(owner.id, sidecar.slot_key) if task.is_wanted]
        if not tasks and sidecar.job_iteration is not None and sidecar.slot:
            # A job's slots count its completions.
            tasks = [task for task in self._tasks.by_service(owner.id) if task.is_wanted]
        return [self._as_planned(task) for task in tasks]

    def _as_planned(self, task: Task) -> Task:
        """Returns the task as assigned to its node if the current round of scheduling has chosen a node for it
        that is not stored yet, and otherwise unchanged.
        """
        if task.is_placed or task.id not in self.placed:
            return task
        return replace(task, node_id=self.placed[task.id], status=replace(task.status, state=TaskState.ASSIGNED))
