"""What the drivers of a container's task and of a network attachment have in common: the record of one task, what
the managers want of it, and what they are told."""

import asyncio
from datetime import datetime

import msgspec

from pyswarm.agent.engine import ContainerInfo
from pyswarm.agent.tasks.context import NodeContext
from pyswarm.agent.tasks.db import PutTask, TaskRecord
from pyswarm.agent.tasks.reports import TaskReport
from pyswarm.common.types import Task, TaskState, TaskStatus, timestamp
from pyswarm.common.types.task import ContainerTraits


class TaskDriver:
    """One task. Commands only note what is wanted and wake the loop; only the loop acts."""

    def __init__(self, record: TaskRecord, context: NodeContext, *, allowed: bool) -> None:
        self.record = record
        self._context = context
        self._allowed = allowed
        self._dropped = False
        self._changed = asyncio.Event()
        #: The MAC addresses the engine gave the container, by network id, as last seen.
        self._macs: dict[str, str] = {}
        #: See ``TaskStatus.image_port``.
        self._image_port = 0
        self._traits: ContainerTraits | None = None

    @property
    def task(self) -> Task:
        """The task as last assigned."""
        return self.record.task

    @property
    def state(self) -> TaskState:
        """The state last observed."""
        return self.record.status.state

    @property
    def report(self) -> TaskReport:
        """What to tell the managers."""
        known = {attached.network_id: attached.mac for attached in self.task.networks}
        status = msgspec.structs.replace(self.record.status, image_port=self._image_port, traits=self._traits)
        return TaskReport(status, {id_: mac for id_, mac in self._macs.items() if known.get(id_) != mac})

    @property
    def given_up(self) -> bool:
        """Whether the managers have given this task up, and may have given its addresses to others."""
        return self._dropped or self.task.status.state is TaskState.ORPHANED

    @property
    def _desired(self) -> TaskState:
        """The state the managers want. A task that was given up has to end, whatever they wanted before."""
        desired = self.task.desired_state
        return max(desired, TaskState.SHUTDOWN, key=lambda state: state.rank) if self.given_up else desired

    # --- commands ---

    def assign(self, task: Task) -> None:
        """Takes the managers' newest version of the task."""
        self.record = msgspec.structs.replace(self.record, task=task)
        self._dropped = False
        self._changed.set()

    def drop(self) -> None:
        """Notes that the managers no longer know the task."""
        self._dropped = True
        self._changed.set()

    def allow(self) -> None:
        """Lets the loop act, as the current leader has spoken."""
        self._allowed = True
        self._changed.set()

    # --- status ---

    def _now(self) -> datetime:
        return timestamp(self._context.clock.now())

    def _set(self, status: TaskStatus) -> int:
        """Takes a new status, to be stored and reported; returns the journal's mark."""
        if status == self.record.status:
            return 0
        self.record = msgspec.structs.replace(self.record, status=status, reported=False)
        mark = self._context.journal.save(PutTask(self.record))
        if status.state.ended:
            self._context.networks.release(self.task)
            self._ended()
        self._context.on_status(self.task.id)
        return mark

    def _note_macs(self, container: ContainerInfo) -> None:
        """Reports MAC addresses that differ from those the managers know, as other hosts send to the known ones.
        Engines from 28 on choose one unless they are told one, which is not always possible, and choose again
        whenever the container starts."""
        macs = self._context.networks.macs(self.task, container)
        if macs and macs != self._macs:
            before, self._macs = self.report.macs, macs
            if self.report.macs != before:
                self._context.on_status(self.task.id)

    def _ended(self) -> None:
        """Called when the task has ended, before its status is reported."""
