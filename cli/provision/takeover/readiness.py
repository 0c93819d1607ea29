"""Says which services are not up yet after a switch, why, and whether waiting can help. Pure.

Waiting cannot help a service

1. whose replica has failed, and is not restarted,
2. whose image a registry has refused for lack of a login,
3. whose task has had no suitable node for ``UNPLACED_S`` while all nodes are ready, or
4. whose container could not be created or started ``MAX_FAILED_STARTS`` times, unless another service is still on
   its way, such as the server of its volume.

A container that exits may only miss another service, so its restarts are waited for.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from pyswarm.cli.api.causes import has_stop_cause, task_causes
from pyswarm.cli.api.types.objects import Node, Service, Task
from pyswarm.cli.provision.takeover.inventory import count_of
from pyswarm.cli.provision.takeover.record import MovedService, ReplicaState
from pyswarm.cli.tasks.replicas import is_meant_to_end, replicas_in
from pyswarm.cli.tasks.states import is_complete
from pyswarm.common.causes import DecisionCause, TaskCause
from pyswarm.common.text import one_line
from pyswarm.common.types.status import ReplicaHealth

#: A host takes some seconds to report that a port of Docker Swarm's task is free.
UNPLACED_S = 15.0
MAX_FAILED_STARTS = 3
#: The engine names the cause of a failed start last, after several hundred characters of paths and context.
_MAX_REASON_CHARS = 2000


class Lack(NamedTuple):
    """A service of which too few replicas are up."""

    name: str
    reason: str
    #: Whether one of the rules 1 to 3 applies.
    is_final: bool = False
    keeps_failing: bool = False


class Readiness:
    """Follows the tasks of services over the rounds of one wait."""

    def __init__(self, services: Sequence[MovedService]) -> None:
        self._services = services
        #: The IDs of the tasks that had failed before the wait. Their cause may have been repaired.
        self._earlier_ids: set[str] | None = None
        #: The tasks that could not start during the wait, by ID. The swarm's history may be shorter.
        self._failed: dict[str, Task] = {}
        self._unplaced_since_s: dict[str, float] = {}
        #: The IDs of the tasks that are up, of the services whose replicas all ran before.
        self.up_ids: frozenset[str] = frozenset()

    def lacks(
        self, present: Sequence[Service], tasks: Sequence[Task], nodes: Sequence[Node], now_s: float
    ) -> list[Lack]:
        """Returns the services of which fewer replicas are up than before, and than they are to have now."""
        failed = {task["ID"]: task for task in tasks if _could_not_start(task)}
        if self._earlier_ids is None:
            self._earlier_ids = set(failed)
        self._failed |= {key: task for key, task in failed.items() if key not in self._earlier_ids}
        are_nodes_ready = all(node["Status"]["State"] == "ready" for node in nodes)
        unplaced = (task["ID"] for task in tasks if are_nodes_ready and _is_unplaced(task))
        self._unplaced_since_s = {key: self._unplaced_since_s.get(key, now_s) for key in unplaced}
        by_id = {service["ID"]: service for service in present}
        lacks, up_ids = [], set[str]()
        for service in (service for service in self._services if service.id in by_id):
            own = [task for task in tasks if task["ServiceID"] == service.id]
            up = _up_tasks(by_id[service.id], own, nodes)
            count = count_of(by_id[service.id]["Spec"])
            needed = service.running if count is None else min(service.running, count)
            if needed == service.running == len(service.replicas):
                up_ids.update(task["ID"] for task in up)
            if len(up_keys := set(map(_key, up))) < needed:
                lacks.append(self._lack(service, [task for task in own if _key(task) not in up_keys], now_s))
        self.up_ids = frozenset(up_ids)
        return lacks

    def _lack(self, service: MovedService, tasks: Sequence[Task], now_s: float) -> Lack:
        """Judges the tasks of those replicas of a service that are not up. A replica that did not run before the
        switch may fail without harm.
        """
        idle = {replica.key for replica in service.replicas if replica.state is not ReplicaState.RUNS}
        tasks = sorted((task for task in tasks if _key(task) not in idle), key=lambda task: task["CreatedAt"])
        newest: Mapping[int | str, Task] = {_key(task): task for task in tasks}
        failed = [
            task for task in self._failed.values() if task["ServiceID"] == service.id and _key(task) in newest
        ]
        final = [task for task in failed if TaskCause.NO_ACCESS in task_causes(task)]
        for task in newest.values():
            waited_s = now_s - self._unplaced_since_s.get(task["ID"], now_s)
            if waited_s >= UNPLACED_S or has_stop_cause(task, DecisionCause.NOT_RESTARTED):
                final.append(task)
        keys = [_key(task) for task in failed]
        keeps_failing = any(keys.count(key) >= MAX_FAILED_STARTS for key in newest)
        return Lack(service.name, _reason(final or tasks), bool(final), keeps_failing)


def is_hopeless(lacks: Sequence[Lack]) -> bool:
    """Returns whether waiting cannot bring all of these services up."""
    return any(lack.is_final for lack in lacks) or (bool(lacks) and all(lack.keeps_failing for lack in lacks))


def _key(task: Task) -> int | str:
    return task.get("Slot") or task.get("NodeID", "")


def _up_tasks(service: Service, tasks: list[Task], nodes: Sequence[Node]) -> list[Task]:
    """Returns the tasks that serve, or have ended as they were meant to. On the way back they are Docker Swarm's
    tasks, which do not say that they stay ended.
    """
    replicas = replicas_in(service, tasks, nodes, {task["ID"] for task in tasks})
    ended = [task for task in tasks if is_complete(task) and is_meant_to_end(service["Spec"], task["Spec"])]
    return [replica.task for replica in replicas if replica.state is ReplicaHealth.SERVING] + ended


def _is_unplaced(task: Task) -> bool:
    is_waiting = task["Status"]["State"] == "pending" and task["DesiredState"] in ("running", "ready")
    return is_waiting and TaskCause.NO_SUITABLE_NODE in task_causes(task)


def _could_not_start(task: Task) -> bool:
    state = task["Status"]["State"]
    return state == "rejected" or (state == "failed" and TaskCause.START_FAILED in task_causes(task))


def _reason(tasks: Sequence[Task]) -> str:
    """Returns the latest error of the tasks, which are ordered by age, or else what the newest task does."""
    if not tasks:
        return "it has no task"
    error = next(filter(None, (task["Status"].get("Err") for task in reversed(tasks))), "")
    status = tasks[-1]["Status"]
    return one_line(error or status.get("Message") or status["State"], _MAX_REASON_CHARS)
