"""What the plans for all slots of one service share: their inputs, and the answers that follow from them. Pure."""

from collections.abc import Collection, Mapping
from datetime import datetime
from typing import NamedTuple

from pyswarm.common.causes import Caused, UpdateCause, caused
from pyswarm.common.services.service_versions import ServiceVersion, versions_of
from pyswarm.common.types import (
    EPOCH,
    Node,
    NodeState,
    Service,
    Task,
    TaskState,
    timestamp,
)
from pyswarm.manager.consensus.state.taskhistory import (
    told_to_end_at,
)
from pyswarm.manager.resources.volume_records.lasting_data import runs_database
from pyswarm.manager.resources.volume_records.mounts import finds_data
from pyswarm.manager.resources.volume_records.shared_databases import outlasts_silence
from pyswarm.manager.tasks.orchestrator.capacity import ServiceCapacity
from pyswarm.manager.tasks.orchestrator.dirty import is_clean
from pyswarm.manager.tasks.orchestrator.fitness import Fitness
from pyswarm.manager.tasks.orchestrator.gates import is_gated
from pyswarm.manager.tasks.orchestrator.plan_rollback import can_keep_old_settings

#: How long after its stop grace period a task that has not ended counts as hanging.
HANGS_AFTER_S = 60.0


class OmittedSlots(NamedTuple):
    """How many slots a plan does not cover, and how many of these slots the rolling update has replaced or will
    replace. Each has a running task.
    """

    total: int
    in_update: int


NONE_OMITTED = OmittedSlots(0, 0)


class PlanContext:
    """The inputs for deciding which tasks of one service to create or stop, such as the service, the nodes and the
    time, and the state that the decisions for its replicas share.
    """

    def __init__(
        self,
        service: Service,
        nodes: Mapping[str, Node],
        now_s: float,
        waits_for: str | Caused[UpdateCause] = "",
        overbooked: Collection[str] = frozenset(),
        leading_since_s: float = 0.0,
        emptying: Collection[str] = frozenset(),
        omitted: OmittedSlots = NONE_OMITTED,
    ) -> None:
        self.service = service
        self.omitted = omitted
        self.emptying = emptying
        self.versions = versions_of(service)
        newest, stable = self.versions.newest, self.versions.stable
        self._fitness = Fitness(service, nodes, overbooked, newest)
        self._stable_fitness = self._fitness if stable is newest else Fitness(service, nodes, overbooked, stable)
        self.is_job = service.spec.mode.is_job
        #: The desired state of a task that is not held.
        self.goal = TaskState.COMPLETE if self.is_job else TaskState.RUNNING
        #: The limit of restarts if the restart policy has none; 0 for no limit.
        self.default_max_attempts = 0
        self.nodes = nodes
        self._clean: dict[str, bool] = {}
        self.now_s = now_s
        self.leading_since_s = leading_since_s
        #: The text that says which services an update waits for; empty if none. Its cause is set only if
        #: it says more than that the update waits.
        self.update_waits_for, self.update_wait_cause = caused(waits_for)
        #: The text that says which services new tasks are held for; empty if none.
        self.waits_for = self.update_waits_for if is_gated(service) else ""
        self.paused = False
        #: How many more tasks of each version fit under that version's maximum of replicas per node.
        self._room = ServiceCapacity()
        self._stable_room = self._room if stable is newest else ServiceCapacity()
        self.wake_at_s: float | None = None

    def wake_at(self, at_s: float) -> None:
        """Requests that the service is planned again no later than ``at_s``."""
        self.wake_at_s = at_s if self.wake_at_s is None else min(self.wake_at_s, at_s)

    def fitness_for(self, version: ServiceVersion) -> Fitness:
        """Returns what judges nodes for the tasks of one of the service's ``versions``."""
        return self._fitness if version is self.versions.newest else self._stable_fitness

    def room_for(self, version: ServiceVersion) -> ServiceCapacity:
        """Returns what counts the room for further tasks of one of the service's ``versions``."""
        return self._room if version is self.versions.newest else self._stable_room

    def is_clean(self, task: Task) -> bool:
        """Returns whether the task is up to date with the spec that its slot is to run.

        The result is cached, because an update asks several times.
        """
        known = self._clean.get(task.id)
        if known is None:
            version = self.versions.for_slot(task.slot_key)
            known = self._clean[task.id] = is_clean(version, task, self.nodes.get(task.node_id))
        return known

    def is_kept(self, task: Task) -> bool:
        """Returns whether the task has old settings, which its replacement is to keep as the update is paused."""
        return self.paused and can_keep_old_settings(self.service) and not self.is_clean(task)

    def node_name(self, task: Task) -> str:
        """Returns the name of the task's node, or the node's ID if the node was removed."""
        node = self.nodes.get(task.node_id)
        return task.node_id if node is None else node.display_name

    def has_stopped(self, task: Task) -> bool:
        """Returns whether the next task of this task's slot no longer has to wait for this task.

        That is so if the task has ended or was never placed, or its node was removed. It is also so if the node is
        down or the task is long past its stop grace period, unless the next task uses the same data. A database
        that hangs is always waited for, and so is a database on a node that is down if other hosts may reach its
        data. Host ports are not considered here, because the scheduler makes the next task wait for them.
        """
        if task.status.state.ended or not task.is_placed:
            return True
        node = self.nodes.get(task.node_id)
        if node is None:
            return True
        spec = self.versions.for_slot(task.slot_key).spec
        if finds_data(spec, task):
            return False
        if node.status.state is NodeState.DOWN:
            return not outlasts_silence(task, self.service)
        return not runs_database(spec, task) and self._hangs(task, node)

    def _hangs(self, task: Task, node: Node) -> bool:
        """Returns whether a task that was told to stop is ``HANGS_AFTER_S`` past its stop grace period. If not,
        requests that the service is planned again at that time.

        A process that waits for a lost file server cannot be killed, and an engine that hangs cannot be asked to
        stop it.
        """
        if task.is_wanted:
            told_s = self.now_s  # by this plan
        else:
            # A node that was down gets the order only when it is back.
            told_s = max(self.past_s(told_to_end_at(task)), self.past_s(node.status.since or EPOCH))
        due_s = told_s + task.stop_timeout_s + HANGS_AFTER_S
        if self.now_s >= due_s:
            return True
        self.wake_at(due_s)
        return False

    def running_since_s(self, task: Task) -> float:
        """Returns when a running task began to run.

        If that was not recorded, returns the time of the task's last change, which is never too early.
        """
        return self.past_s(task.status.running_since or task.updated_at)

    def past_s(self, at: datetime) -> float:
        """Converts a stored time to Unix seconds that are not in the future.

        A time in the future was recorded by an earlier leader with another clock, so it counts as the moment when
        this leader took over.
        """
        return at.timestamp() if at <= timestamp(self.now_s) else self.leading_since_s
