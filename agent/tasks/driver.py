"""The base class of the objects that each run one task on this node: a service's task (``manager.py``), or a task
that represents a standalone container's connection to an overlay network (``attachments.py``).
"""

import asyncio
from datetime import datetime
from typing import Any

import msgspec

from pyswarm.agent.engine import ContainerInfo
from pyswarm.agent.tasks import transitions
from pyswarm.agent.tasks.context import NodeContext
from pyswarm.agent.tasks.db import PutTask, TaskRecord
from pyswarm.agent.tasks.reports import TaskReport
from pyswarm.common.types import Task, TaskState, TaskStatus, timestamp


class TaskDriver:
    """The base class of the objects that each run one task on this node. It holds the task with its desired state
    and its status, and has changes of the status stored and reported to the leader.

    Methods such as ``assign``, ``drop`` and ``allow`` only record what is wanted, and wake the subclass's ``run``
    loop, which carries it out.
    """

    def __init__(self, record: TaskRecord, context: NodeContext, *, allowed: bool) -> None:
        self.record = record
        self._context = context
        self._allowed = allowed
        self._dropped = False
        #: Set to wake the task's loop.
        self.changed = asyncio.Event()
        #: The MAC addresses the engine gave the container, by network id, as last seen.
        self._macs: dict[str, str] = {}

    @property
    def task(self) -> Task:
        """The task as the leader last sent it to this node."""
        return self.record.task

    @property
    def state(self) -> TaskState:
        """The state of the task, such as RUNNING, as this node last observed it."""
        return self.record.status.state

    @property
    def report(self) -> TaskReport:
        """The status report for the managers, with the container's MAC addresses that they do not know yet."""
        known = {attached.network_id: attached.mac for attached in self.task.networks}
        macs = {id_: mac for id_, mac in self._macs.items() if known.get(id_) != mac}
        return TaskReport(self._reported_status(), macs)

    def _reported_status(self) -> TaskStatus:
        """Returns the status for the managers. A subclass adds the facts that the task database does not keep."""
        return self.record.status

    @property
    def given_up(self) -> bool:
        """Whether the managers no longer assign the task to this node, as after its deletion, or have marked it as
        orphaned. They may then have given its addresses to other tasks.
        """
        return self._dropped or self.task.status.state is TaskState.ORPHANED

    @property
    def _desired(self) -> TaskState:
        """The task's desired state. It is at least SHUTDOWN if the managers no longer assign the task to this node
        or have marked it as orphaned.
        """
        desired = self.task.desired_state
        return max(desired, TaskState.SHUTDOWN, key=lambda state: state.rank) if self.given_up else desired

    @property
    def must_end(self) -> bool:
        """Whether the task's container has to stop, or must not be started."""
        return transitions.must_end(self._desired, dropped=self._dropped)

    async def done_or_changed(self, *works: asyncio.Future[Any]) -> None:
        """Waits until one of the futures is done, or the task's loop is woken, as by a new version of the task or
        an event of the engine.
        """
        changed = asyncio.ensure_future(self.changed.wait())
        try:
            await asyncio.wait([*works, changed], return_when=asyncio.FIRST_COMPLETED)
        finally:
            changed.cancel()

    # --- commands ---

    def assign(self, task: Task) -> None:
        """Replaces the task with the managers' newest version of it, and wakes the loop."""
        self.record = msgspec.structs.replace(self.record, task=task)
        self._dropped = False
        self.changed.set()

    def drop(self) -> None:
        """Records that the task is no longer assigned to this node, so that the loop ends and removes it."""
        self._dropped = True
        self.changed.set()

    def allow(self) -> None:
        """Lets the task's ``run`` loop act on the desired state, as by starting or stopping the container. Call it
        once the leader has sent the full list of this node's tasks, because a task from the local database may be
        outdated.
        """
        self._allowed = True
        self.changed.set()

    # --- status ---

    def report_again(self) -> None:
        """Has the task's status sent to the leader, even if the stored status is unchanged."""
        self._context.on_status(self.task.id)

    def now(self) -> datetime:
        """Returns the time for a new status."""
        return timestamp(self._context.clock.now())

    def set_status(self, status: TaskStatus) -> int:
        """Sets the task's status, and has it stored in the task database and reported to the leader. Returns the
        number to pass to ``TaskJournal.durable`` to wait until it is on disk, or 0 if the status is unchanged.
        """
        if status == self.record.status:
            return 0
        record = msgspec.structs.replace(self.record, status=status, reported=False)
        mark = self._context.journal.save(PutTask(record))
        self.record = record
        if status.state.ended:
            self._context.networks.release(self.task)
            self._ended()
        self.report_again()
        return mark

    def note_macs(self, container: ContainerInfo) -> None:
        """Records the container's MAC addresses, and reports those that differ from what the managers know,
        because other hosts send to the known addresses.

        Engines from version 28 on choose a MAC address unless they are given one, which is not always possible.
        They choose again whenever the container starts.
        """
        macs = self._context.networks.macs(self.task, container)
        if macs and macs != self._macs:
            before, self._macs = self.report.macs, macs
            if self.report.macs != before:
                self.report_again()

    def _ended(self) -> None:
        """A hook for subclasses, which is called when the task has ended and before its final status is
        reported.
        """
