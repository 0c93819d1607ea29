"""Decides when a service counts as up, for the client and for the leader. Pure.

A replica is *filled* if it serves with the current spec, or has finished (``replicas.py``). A service is up if:

1. as many replicas are filled as the service wants, apart from stranded replicas; at least one must be filled,
2. no update or rollback is under way, and
3. the serving replicas have run for long enough to count as stable.

The callers differ only in how long they wait:

- ``compose up`` also waits until outdated tasks are gone.
- The leader marks a Compose project's deployments as healthy in its history. When it judges unasked, it waits
  longer than ``compose up``, so that the verdict of a waiting client comes first.
- As Docker does, ``service create`` and ``service update`` time the service as a whole instead of each task, and
  prefer the monitor period of the service's update settings.
"""

from collections.abc import Sequence
from typing import Final

from pyswarm.common.types.status import ReplicaHealth

#: How long a client wants a task to have run, and how long once another task of the service has failed.
CLIENT_STABLE_S: Final = 5.0
CLIENT_STABLE_AFTER_FAILURE_S: Final = 15.0
#: How long the leader wants a task to have run, and how long once the deployment has failed. Each time must exceed
#: the client's.
LEADER_STABLE_S: Final = 2 * CLIENT_STABLE_S
LEADER_STABLE_AFTER_FAILURE_S: Final = 4 * CLIENT_STABLE_AFTER_FAILURE_S


def filled_count(states: Sequence[ReplicaHealth]) -> int:
    """Returns how many of the replicas with these states serve or have finished."""
    return states.count(ReplicaHealth.SERVING) + states.count(ReplicaHealth.FINISHED)


def wanted_count(states: Sequence[ReplicaHealth], replicas: int | None) -> int:
    """Returns the service's number of ``replicas``, which is None for a global service. Only its tasks show on
    which nodes a global service belongs, and without any task it is not up.
    """
    return max(len(states), 1) if replicas is None else replicas


def awaited_count(states: Sequence[ReplicaHealth], replicas: int | None) -> int:
    """Returns how many replicas a wait counts on: all wanted replicas that are not stranded, but at least one."""
    wanted = wanted_count(states, replicas)
    return max(wanted - states.count(ReplicaHealth.STRANDED), min(wanted, 1))


def are_filled(states: Sequence[ReplicaHealth], replicas: int | None) -> bool:
    """Returns whether the replicas with these states meet rule 1. ``replicas`` is None for a global service."""
    return awaited_count(states, replicas) <= filled_count(states) <= wanted_count(states, replicas)
