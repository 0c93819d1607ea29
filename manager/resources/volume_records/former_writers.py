"""Finds the databases for whose end a task has to wait, by the rules in ``shared_databases.py``. Pure."""

from collections.abc import Iterator
from functools import cached_property

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.types import NodeState, Task
from pyswarm.manager.consensus.state import View
from pyswarm.manager.consensus.state.taskhistory import may_have_run
from pyswarm.manager.resources.volume_records.lasting_data import lasting_databases
from pyswarm.manager.resources.volume_records.shared_databases import (
    have_same_data,
    is_writer,
    outlasts_silence,
)


def needs_node_failover(view: View, task: Task) -> bool:
    """Returns ``outlasts_silence`` for the task and its service, or else the later service of the same name."""
    return outlasts_silence(task, view.services.get(task.service_id) or view.services.by_name(task.service_name))


class FormerWriters:
    """Finds the writers for which tasks have to wait. It remembers its search, so a changed view needs a new
    instance.
    """

    def __init__(self, view: View) -> None:
        self._view = view

    @cached_property
    def _all(self) -> list[Task]:
        return list(filter(self._is_awaited, self._view.tasks.values()))

    def awaited_by(self, task: Task) -> Iterator[Task]:
        """Yields the writers that have to end before the task may start."""
        own_slot = self._view.tasks.by_slot(task.service_id, task.slot_key)
        yield from (other for other in own_slot if other.id != task.id and self._is_awaited(other))
        if any(lasting_databases(task.spec.container_spec)):
            for other in self._all:
                is_in_own_slot = (other.service_id, other.slot_key) == (task.service_id, task.slot_key)
                if not is_in_own_slot and have_same_data(task, other):
                    yield other

    def silent_writer(self, task: Task) -> Task | None:
        """Returns a writer on a node that is down for which the task waits, or None. A task that may have started
        or was told to stop waits for nothing.
        """
        if not task.is_wanted or may_have_run(task):
            return None
        return next(filter(self.is_silent, self.awaited_by(task)), None)

    def waiting_for_node(self, node_id: str) -> Iterator[tuple[Task, Task]]:
        """Yields each task that waits for a writer on a node that is down, together with that writer."""
        if not any(self._is_awaited(task) and self.is_silent(task) for task in self._view.tasks.by_node(node_id)):
            return
        for task in self._view.tasks.values():
            if task.is_wanted and not task.status.state.ended and not may_have_run(task):
                yield from ((task, writer) for writer in self.awaited_by(task) if writer.node_id == node_id)

    def is_silent(self, writer: Task) -> bool:
        """Returns whether the writer's node is down."""
        return self._view.nodes.find(writer.node_id).status.state is NodeState.DOWN

    def wait_reason(self, writer: Task) -> str:
        """Returns why a task waits for the writer, with the user's choices if the writer's node is down."""
        ref = self._view.nodes.ref_of(writer.node_id)
        if not self.is_silent(writer):
            return f"the database of task {writer.id} has yet to stop on {ref}"
        return (
            f"the database of task {writer.id} may still run on {ref}, which is down: bring the host back, or "
            f"switch it off and run {quoted_command('pyswarm node failover', ref)}"
        )

    def _is_awaited(self, task: Task) -> bool:
        """Returns whether the task is a writer that is stopping, or is awaited on a node that is down."""
        if not is_writer(task) or task.node_id not in self._view.nodes:
            return False
        if self.is_silent(task):
            return needs_node_failover(self._view, task)
        return not task.is_wanted or task.service_id not in self._view.services
