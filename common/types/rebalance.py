"""What ``swarm rebalance`` would do. Not stored."""

from pyswarm.common.types.base import Object


class TaskMove(Object, frozen=True, omit_defaults=False):
    """One step of ``swarm rebalance``, in which the task of one replica of a service is replaced by a task on
    another node. ``source`` and ``target`` are hostnames.
    """

    service_id: str
    slot: int
    name: str
    source: str
    target: str
    target_id: str
