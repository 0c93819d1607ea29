"""Decides when a service counts as up, for the client and for the leader. Pure.

A slot is one replica of a service. It is *filled* if one of its tasks with the current spec serves (runs and is
healthy), or has completed and need not run again. A service is up if:

1. as many slots are filled as the service wants, apart from *stranded* slots, which wait for a node because a
   host is away; at least one slot must be filled,
2. no update or rollback is under way, and
3. the serving tasks have run for long enough to count as stable.

The callers differ on purpose:

- ``compose up`` is strict: it also waits until outdated and surplus tasks are gone, and until every serving task
  is stable.
- The leader, which marks a Compose project's deployments as healthy in its history, needs only enough slots with a
  stable task. When it judges unasked, it waits longer than ``compose up``, so that the verdict of a waiting client
  comes first. For a job it asks instead whether a service that depends on the job's completion could start.
- ``service create`` and ``service update`` take only ``CLIENT_STABLE_S`` from here. As Docker does, they time the
  service as a whole instead of each task, and prefer the monitor period of the service's update settings.
"""

import enum
from collections.abc import Hashable, Sequence, Set
from typing import Final, NamedTuple

#: How long a client wants a task to have run, and how long once another task of the service has failed.
CLIENT_STABLE_S: Final = 5.0
CLIENT_STABLE_AFTER_FAILURE_S: Final = 15.0
#: How long the leader wants a task to have run, and how long once the deployment has failed. Each time must exceed
#: the client's.
LEADER_STABLE_S: Final = 2 * CLIENT_STABLE_S
LEADER_STABLE_AFTER_FAILURE_S: Final = 4 * CLIENT_STABLE_AFTER_FAILURE_S


class Readiness(enum.Enum):
    """How close a service is to being up."""

    #: Slots are not filled yet or, for a strict caller, outdated or surplus tasks remain.
    INCOMPLETE = enum.auto()
    #: The slots are filled, but a task is not stable yet, or an update is still under way.
    VERIFYING = enum.auto()
    UP = enum.auto()


class ServingTask(NamedTuple):
    """A running and healthy task that has its service's current spec. ``slot`` identifies the replica that it is,
    and ``running_s`` is for how long it has run.
    """

    slot: Hashable
    running_s: float


class ServiceSlots(NamedTuple):
    """How many slots (replicas) a service wants, and which of them have a running and healthy, or a completed,
    task at one moment. A global service's slots are its nodes.
    """

    wanted: int
    serving: Sequence[ServingTask]
    #: The slots whose up-to-date task has completed, and need not run again.
    completed: Set[Hashable]
    #: Whether an update or a rollback is under way.
    is_updating: bool
    #: Whether tasks of an earlier spec are still wanted. Only a strict caller has to say so.
    has_outdated_tasks: bool = False
    stranded: Set[Hashable] = frozenset()

    @property
    def filled(self) -> int:
        """The number of the service's replicas that have a running and healthy task, or a completed task, with the
        current spec.
        """
        return len({*self.completed, *(task.slot for task in self.serving)})


def needed_slots(wanted: int, stranded: int) -> int:
    """Returns how many of a service's ``wanted`` slots must be filled while ``stranded`` slots wait for a node."""
    return max(wanted - stranded, min(wanted, 1))


def readiness_of(slots: ServiceSlots, stable_s: float, *, strict: bool) -> Readiness:
    """Returns ``INCOMPLETE`` while a service has fewer running or completed replicas than it wants, ``VERIFYING``
    while too few of them have run for ``stable_s`` or an update is under way, and otherwise ``UP``.

    With ``strict``, the result is also ``INCOMPLETE`` while tasks with an earlier spec or surplus tasks remain,
    and every running task must have run for ``stable_s``.
    """
    needed = needed_slots(slots.wanted, len(slots.stranded - {task.slot for task in slots.serving}))
    if slots.filled < needed:
        return Readiness.INCOMPLETE
    if strict and (slots.has_outdated_tasks or len(slots.serving) > slots.wanted):
        return Readiness.INCOMPLETE
    stable = [task for task in slots.serving if task.running_s >= stable_s]
    is_stable = len(stable) == len(slots.serving) if strict else slots._replace(serving=stable).filled >= needed
    return Readiness.UP if is_stable and not slots.is_updating else Readiness.VERIFYING


def wanted_global_slots(with_wanted_task: Set[Hashable], completed: Set[Hashable]) -> int:
    """Returns on how many nodes a global service must have a task to count as up: those in ``with_wanted_task``,
    where the managers want one of its tasks to run, and those in ``completed``, where one has completed.

    Only its tasks show on which nodes a global service belongs. The result is at least 1, so that a service
    without any task is not up.
    """
    return max(1, len({*with_wanted_task, *completed}))
