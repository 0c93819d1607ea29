"""Writes the status reports of agents to the store: coalesced per task, in batches.

A report is answered once it is committed, so an agent that was answered need not repeat it to the next leader.
"""

import asyncio
from collections.abc import Mapping
from datetime import datetime

import msgspec
from msgspec.structs import replace

from pyswarm.common.compatibility import previous_release
from pyswarm.common.errors import FailedPrecondition, InvalidArgument, PyswarmError
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import FAILURES
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import Task, TaskState, TaskStatus
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.types.task import REPEATED_KILLS
from pyswarm.manager.consensus.state import MAX_CHANGES, Store, Transaction
from pyswarm.manager.consensus.state.retries import PASSING_ERRORS
from pyswarm.manager.resources.volume_records import note_created, release_rejected
from pyswarm.manager.resources.volume_records.declared_mounts import record_declared
from pyswarm.manager.resources.volume_records.image_volumes import record_written
from pyswarm.manager.resources.volume_records.unnamed_volumes import note_unnamed
from pyswarm.manager.tasks.dispatcher.batching import BatchTrigger
from pyswarm.manager.tasks.dispatcher.macs import networks_with
from pyswarm.manager.tasks.orchestrator.replacement import replace_outdated

#: By task ID, the error for each status that cannot be stored.
Refused = dict[str, PyswarmError]

log = get_logger("dispatcher")

_PART = "leader.statuses"
_HAS_CONTAINER = (TaskState.READY, TaskState.STARTING, TaskState.RUNNING, TaskState.COMPLETE, TaskState.FAILED)


class StatusReport(msgspec.Struct, frozen=True):
    """An agent's report about one task: its status, and its container's MAC addresses.

    ``macs`` maps network IDs to the MAC addresses that differ from those stored with the task.
    """

    status: TaskStatus
    macs: Mapping[str, str] = {}


def next_status(task: Task, reported: TaskStatus, at: datetime) -> TaskStatus | None:
    """Returns the status to store for a task whose agent reported at ``at``, or None if the report brings nothing
    new.

    An observed state never goes back, and a task that has ended keeps its status. The times when the task began to
    run, and when it ended or went out of service, are recorded by the leader's clock. A rolling update uses these
    times to tell whether the task failed early, whichever manager leads by then.
    """
    known = task.status
    if known.state.ended or reported.state.rank < known.state.rank:
        return None
    since = known.running_since
    if since is None and reported.state is TaskState.RUNNING:
        since = at
    ended = (known.ended_at or at) if reported.state.ended or reported.is_out_of_service else None
    # An agent that has restarted reports before it has inspected the image again.
    port, traits = reported.image_port or known.image_port, reported.traits or known.traits
    reported = replace(reported, image_port=port, traits=traits, image_volumes={}, declared_paths=None)
    reported = replace(reported, has_listened=reported.has_listened or known.has_listened)
    reported = replace(reported, image_digests=reported.image_digests or known.image_digests)
    kills = max(reported.memory_kills, known.memory_kills)
    killed_at = known.memory_killed_at + (at,) * min(kills - known.memory_kills, REPEATED_KILLS)
    reported = replace(reported, memory_kills=kills, memory_killed_at=killed_at[-REPEATED_KILLS:])
    status = replace(reported, running_since=since, ended_at=ended)
    repeated = replace(status, timestamp=known.timestamp, running_since=known.running_since)
    return None if repeated == known else status


class StatusWriter:
    """Writes the task statuses that agents report to the swarm's store, in batches. Callers queue statuses with
    ``report``, and the loop ``run`` commits them.
    """

    def __init__(self, store: Store, clock: Clock) -> None:
        self._store = store
        self._pending: dict[str, StatusReport] = {}
        self._trigger = BatchTrigger(clock)
        self._committed: asyncio.Future[Refused] | None = None

    async def report(self, observed: dict[str, StatusReport]) -> None:
        """Queues status reports by task ID, and waits until they are stored or superseded by newer reports.

        Raises the commit's error, or the reason why one of the reports cannot be stored.
        """
        if not observed:
            return
        for task_id, heard in observed.items():
            waiting, rank = self._pending.get(task_id), heard.status.state.rank
            if waiting is None or rank >= waiting.status.state.rank:
                self._pending[task_id] = heard
            self._trigger.notify(urgent=rank >= TaskState.RUNNING.rank)
        if self._committed is None:
            self._committed = asyncio.get_running_loop().create_future()
        # Several reports wait for one commit; one caller that hangs up must not cancel it for the others.
        refused = await asyncio.shield(self._committed)
        if refused_ids := observed.keys() & refused.keys():
            task_id = refused_ids.pop()
            raise type(refused[task_id])(f"task {task_id}: {refused[task_id]}")

    async def run(self) -> None:
        """Commits the queued status reports in batches, until it is cancelled."""
        while True:
            await self._trigger.wait()
            committed, self._committed = self._committed, None
            batch, self._pending = self._pending, {}
            if committed is None:
                continue
            try:
                refused = await self._commit(batch)
            except PyswarmError as exc:
                _settle(committed, exc)
            except BaseException:
                self._committed = committed
                raise
            else:
                _settle(committed, refused)

    def close(self, error: PyswarmError) -> None:
        """Drops the queued reports, and raises ``error`` in every caller that still waits for a commit."""
        committed, self._committed = self._committed, None
        self._pending = {}
        if committed is not None:
            _settle(committed, error)

    async def _commit(self, batch: dict[str, StatusReport]) -> Refused:
        """Writes a batch of reports to the store, and returns the errors of those that cannot be stored, by task
        ID.

        A report that cannot be stored does not stop the other reports.
        """
        items, refused = list(batch.items()), Refused()
        for start in range(0, len(items), MAX_CHANGES):
            await self._write(items[start : start + MAX_CHANGES], refused)
        return refused

    async def _write(self, items: list[tuple[str, StatusReport]], refused: Refused) -> None:
        """Writes task status reports, given as pairs of task ID and report, in one transaction. If the transaction
        fails, for example because it is too large, each half is written in the same way.

        The error of a report that is refused even alone is added to ``refused``, by task ID.
        """

        def build(tx: Transaction) -> None:
            for task_id, heard in items:
                task = tx.view.tasks.get(task_id)
                if task is not None and not task.status.state.ended:
                    _apply(tx, task, heard)

        try:
            await self._store.update(build, reason="task status")
        except PASSING_ERRORS:
            raise
        except Exception as exc:  # noqa: BLE001 - only the report that causes it is refused
            if len(items) == 1:
                refused[items[0][0]] = _refusal(items[0][0], exc)
                return
            middle = len(items) // 2
            await self._write(items[:middle], refused)
            await self._write(items[middle:], refused)
        else:
            for task_id, _ in items:
                FAILURES.succeeded(_PART, FailedObject("task", task_id))


def _apply(tx: Transaction, task: Task, heard: StatusReport) -> None:
    """Stores a report about a task that has not ended, together with what it says about the task's volumes."""
    reported = heard.status
    if (reported.port_fault or reported.memory_kills) and not tx.can_store(previous_release.NEW_FORMAT):
        reported = replace(reported, port_fault=None, memory_kills=0)
    if reported.image_volumes:
        if outdated := record_written(tx, task, reported.image_volumes):
            replace_outdated(tx, outdated)
        task = tx.view.tasks.find(task.id)
    if reported.declared_paths is not None:
        record_declared(tx, task, reported.declared_paths)
    status = next_status(task, reported, tx.now) or task.status
    networks = networks_with(tx.view, task, heard.macs)
    if status is not task.status or networks != task.networks:
        tx.update(replace(task, status=status, networks=networks))
        if status.state is TaskState.REJECTED:
            release_rejected(tx, task)
        elif status.state in _HAS_CONTAINER:
            note_created(tx, task)
    if outdated := note_unnamed(tx, tx.view.tasks.find(task.id), reported.image_volumes):
        replace_outdated(tx, outdated)


def _refusal(task_id: str, error: Exception) -> PyswarmError:
    """Logs or reports why a task's status cannot be stored, and returns the error for its agent. The agent sets a
    refused report aside, and sends it again later.
    """
    if isinstance(error, FailedPrecondition | InvalidArgument):
        # Tasks with large specs cause this, because each change carries the whole task, and a log record has a
        # size limit.
        log.warning("cannot store a task status", task=task_id, reason=str(error))
        return error
    FAILURES.report(_PART, error, FailedObject("task", task_id))
    return FailedPrecondition("internal error of the manager")


def _settle(committed: "asyncio.Future[Refused]", outcome: Refused | PyswarmError) -> None:
    if committed.done():
        return
    if isinstance(outcome, dict):
        committed.set_result(outcome)
    else:
        committed.set_exception(outcome)
        committed.exception()  # the callers may all have hung up
