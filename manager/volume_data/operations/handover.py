"""Gives a volume to another node at the end of a failover or a recovery, or once its synchronous standby (its DRBD
replica) has taken over. Pure.
"""

from msgspec.structs import replace

from pyswarm.common.types import Volume
from pyswarm.common.types.replication import Replication
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.consensus.state.taskhistory import given_up
from pyswarm.manager.resources.volume_records.former_writers import needs_node_failover
from pyswarm.manager.resources.volume_records.groups import group_of
from pyswarm.manager.resources.volume_records.relocation import move_record, relocated
from pyswarm.manager.resources.volume_records.stopped import tasks_using
from pyswarm.manager.tasks.orchestrator.features.recovery_order import start_in_order
from pyswarm.manager.tasks.orchestrator.plan_rollback import with_new_deadline
from pyswarm.manager.tasks.orchestrator.replacement import replace_tasks

_REASON = "failover of its volume"


def hand_over(tx: Transaction, volume: Volume, node_id: str, replication: Replication) -> Volume:
    """Stores that the volume is now on the node ``node_id``, with its ``uid`` and its claims, and returns the new
    ``Volume`` object. The tasks on the former node that use it, or must run beside it, are replaced without
    waiting for that node to stop them, and start in the order of their dependencies.
    """
    slots, services, _ = group_of(tx.view, volume)
    for service in services.values():
        if (resumed := with_new_deadline(service, tx.now)) is not service:
            tx.update(resumed)
    for service_id, slot in slots:
        replace_tasks(tx, service_id, slot, volume.node_id, _REASON)
    # The former node may have died a moment ago, so nothing waits for its tasks. It disconnects them once it hears
    # of the failover. A database that also writes to a file server is still waited for.
    of_group = (task for slot in slots for task in tx.view.tasks.by_slot(*slot) if task.node_id == volume.node_id)
    for task in {task.id: task for task in (*of_group, *tasks_using(tx.view, volume))}.values():
        if task.is_placed and not task.status.state.ended and not needs_node_failover(tx.view, task):
            tx.update(given_up(task, tx.now, f"volume {volume.spec.name} has failed over to another node"))
    start_in_order(tx, services)
    return move_record(tx, volume, replace(relocated(volume, node_id), has_data=True, replication=replication))
