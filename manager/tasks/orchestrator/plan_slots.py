"""Plans one slot of a service: which of its tasks keep running, which stop, and whether a new task is due.

A slot is one replica, such as ``web.3``, which successive tasks fill. A task is *wanted* until it is told to stop.
A *held* task has the desired state READY: its node prepares it, but does not start it.

- A task that ends by itself is usually replaced after the restart delay, unless the restart policy forbids that. A
  slot whose task is not restarted is *settled*, and still counts as a replica.
- A start that was cut short from outside is tried again, whatever the restart policy says.
- A task that cannot stay on its node is replaced without a delay, whatever the restart policy says. A global
  service gets no replacement while that node cannot take one.
- An up-to-date task that may still run on a node that is down, and perhaps fits nowhere else, is stopped only once
  its replacement is placed, unless it has another reason to leave.
- A new task is held until the slot's former task has ended. It does not wait for a node that is down or for a task
  that hangs, unless it uses the same data. It always waits for a database that hangs, and for a database on a
  file server (``volume_records/shared_databases.py``).
- In a start-first update or drain, the old task usually stops once the new task runs. In a stop-first update, the
  old task usually stops once the new task, its *successor*, is prepared.
- While an update is paused, a new task that does not run yet gives way to the replacement of the old task, which
  gets the old settings (``old_settings.py``).
- A slot of a job completes only once in each run.
"""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from pyswarm.common.causes import DecisionCause
from pyswarm.common.services.host_ports import in_the_way
from pyswarm.common.services.service_versions import is_canary
from pyswarm.common.types import (
    SECOND_NS,
    RestartPolicy,
    Service,
    Task,
    TaskState,
    timestamp,
)
from pyswarm.common.values.durations import go_duration
from pyswarm.manager.consensus.state.taskhistory import (
    could_not_get_image,
    may_have_run,
    update_despite_pause,
)
from pyswarm.manager.resources.volume_records.lasting_data import runs_database, written_data
from pyswarm.manager.tasks.orchestrator import actions as act
from pyswarm.manager.tasks.orchestrator import drain
from pyswarm.manager.tasks.orchestrator.details import changes_of, end_of, times, was_start_cut_short
from pyswarm.manager.tasks.orchestrator.gates import is_gated
from pyswarm.manager.tasks.orchestrator.move import move_among
from pyswarm.manager.tasks.orchestrator.plan_context import PlanContext
from pyswarm.manager.tasks.scheduler.requirements import host_ports

#: About how many held tasks of one replicated service get a changed ``waiting_for`` text each second, at most.
HOLD_TEXTS_PER_S = 100
#: Why a task cannot run beside the one that it replaces.
NO_ROOM = "no other node may have one more"


class _NodeLoss(NamedTuple):
    """Why a task cannot stay on its node, as the history of its replacement records it."""

    reason: str
    detail: str


class PlannedSlot:
    """One slot of a service during planning: its tasks, and the actions that the plan takes on them.

    Creating the object already plans the slot's restarts and its reaction to lost nodes. ``tasks`` are all stored
    tasks, oldest first. ``wanted`` are the tasks that are still to run once ``actions`` are carried out, and
    ``created`` is the action that creates a new task, if any. A global service has a slot for each node, with that
    ``node_id`` and the ``number`` 0. ``former`` are tasks of a job's earlier runs, for whose end a new task waits
    as for the slot's own former tasks.
    """

    # A plan of a large service makes many slots.
    __slots__ = (
        "_fitness", "_former", "_is_open", "_planning", "_unreachable", "actions", "created", "done", "gave_up",
        "leaving", "node_id", "number", "settled", "tasks", "version", "wanted",
    )  # fmt: skip

    def __init__(
        self,
        planning: PlanContext,
        number: int,
        tasks: Iterable[Task] = (),
        *,
        node_id: str = "",
        former: Sequence[Task] = (),
    ) -> None:
        self._planning = planning
        self.number = number
        self.node_id = node_id
        self.tasks = list(tasks)
        if len(self.tasks) > 1:
            self.tasks.sort(key=lambda t: (t.created_at, t.id))
        self._former = former
        #: The version that the slot is to run.
        self.version = planning.versions.for_slot(number or node_id)
        self._fitness = planning.fitness_for(self.version)
        self._is_open = not node_id or self._fitness.is_open(planning.nodes.get(node_id))
        self.wanted: list[Task] = []
        #: Tasks that may still run on a node that is down. They are stopped only once the replacement is placed.
        self._unreachable: list[Task] = []
        #: Tasks in ``wanted`` that leave a drained node, and end as soon as another task of the slot runs.
        self.leaving: list[Task] = []
        #: Whether a job's slot has completed.
        self.done = False
        self.actions: list[act.Action] = []
        self.created: act.CreateTask | None = None
        #: Whether the slot's last task ended and is not restarted.
        self.settled = False
        #: Whether an update's new task ended and is not restarted, so that the old task keeps running.
        self.gave_up = False
        self._examine()

    @property
    def key(self) -> int | str:
        """The slot's number, or for a global service its node's ID."""
        return self.number or self.node_id

    @property
    def is_canary(self) -> bool:
        """Whether the slot runs a version that is not promoted yet."""
        return is_canary(self._planning.service, self.key)

    @property
    def policy(self) -> RestartPolicy:
        """The restart policy of the slot's version."""
        return self.version.template.restart_policy

    @property
    def _waits_for(self) -> str:
        """The text that says which services the slot's new tasks are held for; empty if none."""
        text = self._planning.waits_for
        return text if text and is_gated(self._planning.service, self.version) else ""

    @property
    def order(self) -> tuple[int, str]:
        """The key by which a service's slots are sorted: the slot's number, and for a global service its node's
        ID.
        """
        return self.number, self.node_id

    @property
    def is_open(self) -> bool:
        """Whether new tasks may be created in the slot. It is False only for a global service's slot whose node
        cannot take new tasks, for example because it is paused.
        """
        return self._is_open

    @property
    def alive(self) -> bool:
        """Whether the slot counts as one of the service's replicas: it has or gets a task that is to run, or its
        last task has ended and the restart policy does not replace it.
        """
        return bool(self.wanted) or self.created is not None or self.settled

    @property
    def is_running(self) -> bool:
        """Whether the slot has a running task that is not to be stopped."""
        return any(t.status.state is TaskState.RUNNING for t in self.wanted)

    @property
    def is_at_rest(self) -> bool:
        """Whether only one task of the slot is to run, and this task runs and can stay on its node."""
        return len(self.wanted) == 1 and self._is_at_rest(self.wanted[0])

    @property
    def must_run_alone(self) -> bool:
        """Whether the slot's old task has to stop before an update's new task starts, whatever the order says."""
        is_database = any(runs_database(self.version.spec, task) for task in self.wanted)
        return is_database or bool(self.version.endpoint.exclusive_part)

    @property
    def successor(self) -> Task | None:
        """The new task that a stop-first update has created in the slot, while it is only being prepared and the
        task that it replaces has not been told to stop; else None.
        """
        if len(self.wanted) < 2:
            return None
        ids = {task.id for task in self.wanted}
        return next((t for t in self.wanted if t.desired_state is TaskState.READY and t.replaces in ids), None)

    @property
    def lacks_node(self) -> bool:
        """Whether the slot is empty, because the scheduler finds no node for its task."""
        return self.created is None and bool(self.wanted) and all(task.lacks_node for task in self.wanted)

    @property
    def is_stranded(self) -> bool:
        """Whether the slot lacks a node, and would lack one without the update too (``predecessors.py``)."""
        return self.lacks_node and all(task.may_lack_node for task in self.wanted)

    @property
    def lacks_address(self) -> bool:
        """Whether a task of the slot waits for a free IP address on a network, and no stopping task of the same
        slot is about to release one.
        """
        return any(task.waits_for_address for task in self.wanted) and self._blocking_task() is None

    def stop(self, task: Task, why: act.Reason, detail: str = "") -> None:
        """Plans the shutdown of one of the slot's tasks that were to run, with ``why`` as its stop reason.
        ``detail`` goes into the task's history.
        """
        self.actions.append(act.ChangeTask(task, TaskState.SHUTDOWN, why, detail))
        self.wanted.remove(task)
        if task in self.leaving:
            self.leaving.remove(task)

    def create(
        self,
        reason: act.Reason,
        delay_s: float = 0.0,
        *,
        detail: str = "",
        replaces: str = "",
        ended: Task | None = None,
    ) -> None:
        """Plans the creation of a new task in the slot, with ``reason`` and ``detail`` for its history.

        The task is prepared but not started while the slot's former task is still stopping or may still run, for
        ``delay_s`` seconds, and while it waits for other services. ``replaces`` is the ID of a running task that
        is stopped only once the new task is prepared. ``ended`` is the task whose end calls for a restart.
        """
        waits_for = self._waits_for
        held_for = self._hold_reason(delay_s, replaces)
        desired = TaskState.READY if held_for else self._planning.goal
        restarts = self._restarts(ended)
        if reason == act.RESTART and not (ended is not None and was_start_cut_short(ended)):
            restarts += 1
        self.created = act.CreateTask(
            self.number, desired, reason, self.node_id, detail, held_for, waits_for, restarts, replaces
        )
        self.actions.append(self.created)
        self.settled = False
        if delay_s > 0:
            self._planning.wake_at(self._planning.now_s + delay_s)

    def _hold_reason(self, delay_s: float, replaces: str) -> str:
        """Returns what a new task of the slot has to wait for, or an empty string if it can start at once."""
        # This call comes first in any case, because it also requests a plan for when a task counts as hanging.
        stopping = self._blocking_task()
        if self._waits_for:
            return self._waits_for
        if self._unreachable:
            return f"another node to take it, as task {self._unreachable[0].id} may still run"
        if replaces:
            return f"the end of task {replaces}, which it replaces"
        if stopping is not None:
            return f"task {stopping.id}, which stops"
        if delay_s > 0:
            return f"the restart delay of {go_duration(int(delay_s * SECOND_NS))}"
        return ""

    def promote(self) -> None:
        """Plans the start of the slot's tasks that have the desired state READY, if they have nothing more to wait
        for, such as a former task, a restart delay or other services.
        """
        held = [task for task in self.wanted if task.desired_state is TaskState.READY]
        if not held or self._unreachable or self._blocking_task() is not None:
            return
        if self.successor is not None:
            return
        for task in held:
            due_s = self._delay_ends_at_s(task)
            if self._waits_for:
                self._update_waiting_text(task)
            elif due_s > self._planning.now_s:
                self._planning.wake_at(due_s)
            else:
                self.actions.append(act.ChangeTask(task, self._planning.goal))

    def hand_over(self, *, start_first: bool) -> bool:
        """Plans the stop of the slot's running task once the new task that an update has created for the slot is
        prepared, or needs the running task's IP address.

        With ``start_first`` a prepared new task is started beside the running task instead. Returns whether either
        change was planned.
        """
        successor = self.successor
        if successor is None:
            return False
        if (due_s := self._delay_ends_at_s(successor)) > self._planning.now_s:
            self._planning.wake_at(due_s)
            return False
        replaced = [task for task in self.wanted if task is not successor]
        needs_address = _needs_address_of(successor, replaced[0])
        if not (successor.status.state is TaskState.READY or needs_address) or self._blocking_task() is not None:
            return False
        if start_first and not needs_address:
            self.actions.append(act.ChangeTask(successor, self._planning.goal))
            return True
        for task in replaced:
            self.stop(task, act.UPDATE, changes_of(task, self.version))
        return True

    def _update_waiting_text(self, task: Task) -> None:
        """Plans an update of the task's ``waiting_for`` text, which says for which services its start waits.

        The text changes often, so it is updated once a second at most, and less often in a large service.
        """
        text = self._waits_for
        if task.waiting_for == text:
            return
        updated_s = self._planning.past_s(task.updated_at) if task.waiting_for else 0.0
        due_s = updated_s + max(1.0, self._planning.service.spec.replicas / HOLD_TEXTS_PER_S)
        if self._planning.now_s < due_s:
            self._planning.wake_at(due_s)
        else:
            self.actions.append(act.WaitFor(task, text))

    def _delay_ends_at_s(self, task: Task) -> float:
        """Returns the time at which the task's restart delay ends, or the current time if it has no delay."""
        # Stored times are rounded, so the present time has to be rounded too.
        if task.reason != act.RESTART or task.created_at > timestamp(self._planning.now_s):
            # A task is from the future if a clock was set back, or if an earlier leader's clock differs.
            return self._planning.now_s
        return task.created_at.timestamp() + self.policy.effective_delay_s

    def _is_in_restart_delay(self, task: Task) -> bool:
        """Returns whether the task is not allowed to start yet (desired state READY), and its restart delay is not
        over.

        The node prepares the task meanwhile. If that fails, for example because the image is missing, the next
        task must not be created before the delay is over.
        """
        return task.desired_state is TaskState.READY and self._delay_ends_at_s(task) > self._planning.now_s

    def remove(self) -> None:
        """Plans the removal of the slot when the service is scaled down: its tasks get the desired state REMOVE,
        so that they stop and are then deleted. This replaces all changes planned for the slot so far.
        """
        # The wanted tasks come last. If the step is split over several transactions, the slot then still counts as
        # a slot to remove until the last transaction.
        self.actions = [
            act.ChangeTask(t, TaskState.REMOVE, act.stop_reason_or(t, act.SCALED_DOWN))
            for t in sorted(self.tasks, key=lambda t: t.is_wanted)
            if t.desired_state is not TaskState.REMOVE
        ]
        self.wanted, self.leaving, self.created, self.settled = [], [], None, False

    def is_dirty(self) -> bool:
        """Returns whether the slot has an outdated spec, and a rolling update still has to replace its task."""
        if self.created is not None or self.gave_up:
            return False
        if self.wanted:
            return not any(self._planning.is_clean(t) for t in self.wanted)
        return self.settled and not self._planning.is_clean(self.tasks[-1])

    def _blocking_task(self) -> Task | None:
        """Returns a task of the slot that is to stop, and whose end the slot's next task must wait for; None if
        there is none.
        """
        wanted = {t.id for t in self.wanted}
        known = (*self._former, *self.tasks)
        ending = (task for task in known if task.id not in wanted)
        return next((t for t in ending if not self._planning.has_stopped(t) or self._blocks_port(t)), None)

    def _blocks_port(self, task: Task) -> bool:
        """Returns whether the task has not ended and publishes a host port that its prepared replacement on the
        same node needs.

        The scheduler keeps all other tasks away from such a port.
        """
        return not task.status.state.ended and any(
            new.replaces == task.id
            and new.node_id == task.node_id
            and in_the_way(host_ports(task), host_ports(new))
            for new in self.wanted
        )

    def _examine(self) -> None:
        """Decides which of the slot's tasks stay, stops the others, and creates a replacement if one is due."""
        if not self._planning.is_job and len(self.tasks) == 1 and self._is_at_rest(self.tasks[0]):
            self.wanted.append(self.tasks[0])
            return
        self.done = self._planning.is_job and any(t.status.state is TaskState.COMPLETE for t in self.tasks)
        ended, loss = self._examine_wanted_tasks()
        refusal = self._restart_refusal(ended[-1]) if ended else ""
        for task in ended:
            self.stop(task, act.not_restarted(refusal) if refusal else act.ENDED, end_of(task))
        if self.done or any(task.is_placed for task in self.wanted):
            self._stop_unreachable_tasks()
        if self.done:
            return
        if self._planning.paused:
            self._stop_for_old_release(ended, refusal)
        if not self.wanted:
            self._refill(ended, refusal, loss)
        elif move_among(self.wanted) is None:
            self._examine_siblings(ended, refusal)

    def _stop_for_old_release(self, ended: list[Task], refusal: str) -> None:
        """Plans the stop of the paused update's new task if it does not run yet, and the old task beside it has
        ended or has to leave its node. The new task would otherwise take the old task's place.

        The new task stays if it may have written to the old task's data, or if it has the new settings only
        because the old ones could not be kept. ``ended`` and ``refusal`` are as for ``_refill``.
        """
        planning = self._planning
        kept = [task for task in self.tasks if task.is_wanted and planning.is_kept(task)]
        if not kept or any(task in self.wanted and task not in self.leaving for task in kept):
            return
        if refusal and ended[-1] in kept:
            return
        for task in list(self.wanted):
            if task.status.state is TaskState.RUNNING or update_despite_pause(planning.service, task):
                continue
            if not (may_have_run(task) and written_data(self.version.spec, kept[0], task)):
                self.stop(task, act.UPDATE_PAUSED)

    def _examine_wanted_tasks(self) -> tuple[list[Task], _NodeLoss | None]:
        """Sorts the slot's tasks that were not told to stop: ``wanted`` gets those that stay for now, and
        ``leaving`` those among them that run on a drained node until their replacement runs. Tasks that cannot
        stay on their nodes are taken out.

        Returns two things: those of the tasks that have ended and are now up to the restart policy, and the reason
        and details for the last task that cannot stay on its node, or None if there is no such task.
        """
        planning = self._planning
        ended: list[Task] = []
        loss = None
        for task in self.tasks:
            if not task.is_wanted or (planning.is_job and task.status.state is TaskState.COMPLETE):
                continue
            self.wanted.append(task)
            if task.status.state.ended and task.status.state is not TaskState.ORPHANED:
                if not self._is_in_restart_delay(task):
                    ended.append(task)
            elif self.done:
                self.stop(task, act.COMPLETED)
            elif self._fitness.leaves_late(task):
                self.leaving.append(task)
            elif task.node_id in planning.emptying and drain.stops_last(planning.service, task):
                planning.wake_at(planning.now_s + drain.POLL_S)
            elif reason := self._fitness.lost_because(task):
                loss = _NodeLoss(reason, f"task {task.id} on {planning.node_name(task)}")
                self._evict(task, reason)
        return ended, loss

    def _evict(self, task: Task, reason: str) -> None:
        """Plans the stop of a task that cannot stay on its node, or puts the stop off until the task's replacement
        has a node.

        The stop is put off for an up-to-date task that may still run on a node that is down, and perhaps fits
        nowhere else.
        """
        if self._fitness.keeps_until_replaced(task) and self._planning.is_clean(task):
            self.wanted.remove(task)
            self._unreachable.append(task)
        else:
            self.stop(task, reason, self._planning.node_name(task))

    def _stop_unreachable_tasks(self) -> None:
        """Stops the tasks on nodes that are down, which were kept in case no other node could replace them."""
        for task in self._unreachable:
            node_name = self._planning.node_name(task)
            self.actions.append(act.ChangeTask(task, TaskState.SHUTDOWN, act.NODE_DOWN, node_name))
        self._unreachable = []

    def _refill(self, ended: list[Task], refusal: str, loss: _NodeLoss | None) -> None:
        """Plans a new task in a slot whose task has lost its node or has ended, or sets ``settled`` if the slot's
        last task is not restarted.

        ``ended`` are the tasks that have just ended, and ``refusal`` says why the restart policy does not replace
        them. ``loss`` says why a task lost its node. A global service's slot gets no task while its node cannot
        take one.
        """
        if loss is not None:
            if self._is_open:
                self.create(loss.reason, detail=loss.detail)
        elif ended and not refusal:
            if self._is_open:
                delay_s = self.policy.effective_delay_s
                self.create(act.RESTART, delay_s, detail=end_of(ended[-1]), ended=ended[-1])
        elif self.tasks:
            self.settled = bool(ended) or self._is_settled(self.tasks[-1])

    def _is_at_rest(self, task: Task) -> bool:
        """Returns whether the task is running, has not been told to stop, and can certainly stay on its node.

        Most replicas have only such a task, so this is checked first.
        """
        return task.is_wanted and task.status.state is TaskState.RUNNING and self._fitness.keeps(task)

    def _examine_siblings(self, ended: list[Task], refusal: str) -> None:
        """Chooses which task of the slot to keep when an update or a drain has started a new task beside the old
        task.

        The old task is stopped once the new task runs. If the new task has ended, another is created, unless the
        restart policy forbids it, or the update is paused and no drain is under way. The old task then keeps
        running, except that it has to leave a drained node.

        ``ended`` are the tasks that have just ended, and ``refusal`` says why the restart policy does not replace
        them.
        """
        if (successor := self.successor) is not None and not self._planning.is_clean(successor):
            self.stop(successor, act.UPDATE)
        new = [t for t in self.wanted if self._is_new(t)]
        if new:
            self._keep_one_new_task(new)
            return
        may_retry = not self._planning.paused or bool(self.leaving)
        if may_retry and any(self._is_new(t) for t in ended):
            self._retry_replacement(ended[-1], refusal)
        if not self.gave_up and self.wanted:
            self.gave_up = any(self._was_refused(t) for t in self.tasks)

    def _retry_replacement(self, failed: Task, refusal: str) -> None:
        """Plans another task after ``failed``, the new task of an update or a drain, has ended. A non-empty
        ``refusal`` says why the restart policy forbids that.

        After a refusal the old task keeps running, unless its node is being drained.
        """
        if not refusal:
            replaces = next((t.id for t in self.wanted if t.id == failed.replaces), "")
            delay_s = self.policy.effective_delay_s
            self.create(act.RESTART, delay_s, detail=end_of(failed), replaces=replaces, ended=failed)
        elif self.leaving:
            # The node has to become empty, even without a replacement.
            for task in list(self.wanted):
                self.stop(task, act.NODE_DRAINED, self._planning.node_name(task))
            self.settled = True
        else:
            self.gave_up = True

    def _keep_one_new_task(self, new: list[Task]) -> None:
        """Keeps one of the ``new`` (up-to-date) tasks of the slot, preferably a running task, and plans the stop
        of the other new tasks.

        The slot's old tasks are stopped too, once the kept task is running.
        """
        running = [t for t in new if t.status.state is TaskState.RUNNING]
        chosen = (running or new)[0]
        for task in list(self.wanted):
            if task is chosen:
                continue
            if task in new:
                self.stop(task, act.SURPLUS)
            elif running:
                self.stop(task, act.NODE_DRAINED if task in self.leaving else act.UPDATE)

    def _is_new(self, task: Task) -> bool:
        """Returns whether the task has the spec that the slot is to run, and need not leave a drained node.

        That is the current spec, or the old spec if the update is paused and the slot has no up-to-date task.
        """
        planning = self._planning
        if task in self.leaving:
            return False
        return planning.is_clean(task) or (planning.is_kept(task) and not any(map(planning.is_clean, self.wanted)))

    @property
    def waits_to_leave(self) -> bool:
        """Whether the slot's task runs on a node that is being drained with ``--drain-order start-first``, and no
        replacement for it exists or is planned yet.
        """
        return bool(self.leaving) and self.created is None and len(self.leaving) == len(self.wanted)

    def stop_to_make_room(self) -> bool:
        """Plans the stop of the slot's running task if the new task that should start beside it has no node yet,
        and returns True.

        This makes room for the new task under the service's maximum of replicas per node. Returns False, and does
        nothing, if the slot has no such pair of tasks.
        """
        running = [task for task in self.wanted if task.status.state is TaskState.RUNNING]
        if not running or self.successor is not None or all(task.node_id for task in self.wanted):
            return False
        for task in running:
            self.stop(task, f"{act.NODE_DRAINED} ({NO_ROOM})" if task in self.leaving else act.UPDATE)
        return True

    def _was_refused(self, task: Task) -> bool:
        """Returns whether the task was created for the slot's version and has ended, and the restart policy
        refused a restart.
        """
        return (
            task.spec_version == self.version.number and self._is_settled(task) and self._planning.is_clean(task)
        )

    def _is_settled(self, task: Task) -> bool:
        """Returns whether the task has ended, and its stop reason says that it is not restarted."""
        return task.status.state.ended and act.is_given_up(task)

    def _restart_refusal(self, task: Task) -> str:
        """Returns why the restart policy does not replace an ended task, or an empty string if it does."""
        if self._planning.is_kept(task) and could_not_get_image(task):
            # The task was only an attempt to keep the old settings. The next task gets the new settings.
            return ""
        if was_start_cut_short(task):
            return ""
        policy = self.policy
        if policy.condition == "none":
            return "the restart condition is none"
        if (
            not self._planning.is_job
            and policy.condition == "on-failure"
            and task.status.state is TaskState.COMPLETE
        ):
            return "it completed"
        if max_attempts := policy.max_attempts or self._planning.default_max_attempts:
            attempts = self._restarts(task, (policy.window_ns or 0) / SECOND_NS)
            if attempts >= max_attempts:
                return f"restarted {times(attempts)} already"
        return ""

    def _restarts(self, ended: Task | None, window_s: float = 0.0) -> int:
        """Returns how often the slot was restarted with the spec that the replacement of ``ended`` is to get,
        within the last ``window_s`` if that is given. Restarts before the recovery of a dependency do not count.
        """
        if ended is not None and self._planning.is_kept(ended):
            alike = [t for t in self.tasks if t.spec_version == ended.spec_version]
        else:
            alike = [t for t in self.tasks if self._planning.is_clean(t)]
        first = max((i for i, t in enumerate(alike) if t.cause is DecisionCause.DEPENDENCY_RECOVERED), default=0)
        alike = alike[first:]
        restarted = [t for t in alike if t.reason == act.RESTART]
        if window_s:
            # If a clock was set back, it is not known how long ago the restarts from the future were.
            now = timestamp(self._planning.now_s)
            return sum(1 for t in restarted if 0 <= (now - t.created_at).total_seconds() <= window_s)
        # Each task carries the count so far, because most records of earlier restarts have been deleted.
        return max((t.restarts for t in alike), default=0)


def grouped(tasks: Iterable[Task]) -> dict[int, list[Task]]:
    """Groups the tasks by the number of their slot."""
    found: dict[int, list[Task]] = {}
    for task in tasks:
        found.setdefault(task.slot, []).append(task)
    return found


def steps_of(service: Service, slots: Iterable[PlannedSlot]) -> tuple[act.Step, ...]:
    """Returns one step (a group of changes that are stored together) for each slot that has planned changes, in
    the order of the slots.
    """
    ordered = sorted((slot for slot in slots if slot.actions), key=lambda s: s.order)
    return tuple(act.Step(service, tuple(slot.actions)) for slot in ordered)


def _needs_address_of(successor: Task, old: Task) -> bool:
    """Returns whether ``successor`` waits for an address, and the end of the task ``old`` would free one for it.
    That is not so if it may be waiting for a new fixed address, which another task has.
    """
    return (
        successor.waits_for_address
        and set(successor.network_ids) <= set(old.network_ids)
        and successor.spec.fixed_addresses.items() <= old.spec.fixed_addresses.items()
    )
