"""Builds the jobs with which nodes replicate a btrfs volume to another node (``agent.volumes.replication``), for
standbys and moves. Pure.
"""

import math
from collections.abc import Sequence
from datetime import datetime

import msgspec
from msgspec.structs import replace

from pyswarm.common.types import Volume
from pyswarm.common.types.copies import SetAside
from pyswarm.common.types.replication import ReplicaOrder, Replication
from pyswarm.manager.volume_data.operations.steps import Order
from pyswarm.proto import jobs as actions


def replica_order(volume: Volume, target_id: str, began_at_s: int = 0) -> ReplicaOrder:
    """Returns the request for a node's job about the volume's btrfs replica on the node ``target_id``, such as to
    send, receive or delete it.
    """
    return ReplicaOrder(
        uid=volume.uid,
        name=volume.spec.name,
        epoch=volume.replication.epoch,
        size_bytes=volume.settings.size_bytes,
        labels=volume.spec.labels,
        target_id=target_id,
        began_at_s=began_at_s,
    )


def round_orders(volume: Volume, target_id: str, began_at_s: int = 0) -> tuple[Order, Order]:
    """Returns the two jobs, to send and to receive, which bring the btrfs replica of a volume on the node
    ``target_id`` up to date. The result of the first job is the number of bytes sent.
    """
    return _transfer(volume.node_id, replica_order(volume, target_id, began_at_s))


def set_orders(volumes: Sequence[Volume], target_id: str, began_at_s: int, set_id: str) -> list[tuple[Order, ...]]:
    """Returns the steps that bring the btrfs replicas of several volumes of one node up to date together: a job
    that snapshots them at one moment, and then the jobs to send and to receive each volume. The copies on the node
    ``target_id`` change only with the last step.
    """
    uids, node_id = tuple(volume.uid for volume in volumes), volumes[0].node_id
    bodies = [
        msgspec.structs.replace(replica_order(volume, target_id, began_at_s), set_id=set_id, set_uids=uids)
        for volume in volumes
    ]
    snapshots = Order.of(node_id, actions.SNAPSHOT_REPLICAS, bodies)
    return [(snapshots,), *(_transfer(node_id, body) for body in bodies)]


def _transfer(node_id: str, body: ReplicaOrder) -> tuple[Order, Order]:
    return (
        Order.of(node_id, actions.SEND_REPLICA, body, peer=body.target_id),
        Order.of(body.target_id, actions.RECEIVE_REPLICA, body, peer=node_id),
    )


def promote_order(volume: Volume, target_id: str, set_aside: SetAside | None = None) -> Order:
    """Returns the job that turns the volume's replica on the node ``target_id`` into the volume that tasks mount.
    The job's result is the volume's new epoch. ``set_aside`` is the mark that a moved copy keeps.
    """
    order = replace(replica_order(volume, target_id), set_aside=set_aside)
    return Order.of(target_id, actions.PROMOTE_REPLICA, order)


def promoted(state: Replication, target_id: str, epoch: int) -> Replication:
    """Returns a volume's replication state after its replica on the node ``target_id`` has become the volume.
    ``epoch`` is the new value of the counter that tells which copy is the valid one. A standby on a third node is
    kept, unless the promoted replica was already newer than the volume.
    """
    new = Replication(epoch=max(epoch, state.epoch + 1), synchronous=state.synchronous)
    if state.standby_node_id == target_id or state.newer_node_id:
        return new
    return msgspec.structs.replace(new, standby_node_id=state.standby_node_id, copied_at=state.copied_at)


def age_s(volume: Volume, now: datetime) -> int | None:
    """Returns the age in seconds, rounded up, of the data in the volume's asynchronous standby, or None if it has
    none.
    """
    copied_at = volume.replication.copied_at
    return None if copied_at is None else copy_age_s(copied_at, now)


def copy_age_s(copied_at: datetime, now: datetime) -> int:
    """Returns the age of a copy in seconds, rounded up, because users are promised to lose no more than that."""
    return max(math.ceil((now - copied_at).total_seconds()), 0)
