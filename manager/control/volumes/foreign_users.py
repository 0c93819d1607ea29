"""Refuses the plan of a restore that would fail because a container outside the swarm runs on the data."""

from collections.abc import Iterable

from pyswarm.common.errors import VolumeInUse
from pyswarm.common.text import excerpt
from pyswarm.common.volumes.names import on_host
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.manager.volume_data.backups.restoring.replacement_plan import ReplacementPlan
from pyswarm.proto.queries import FOREIGN_USE


async def require_no_foreign_user(queries: QueryBroker, plans: Iterable[ReplacementPlan]) -> None:
    """Raises VolumeInUse if a node reports a running container, other than a task, on data that is to be replaced.
    A node that does not answer is no obstacle, as it checks again before the swap.
    """
    names: dict[str, list[str]] = {}
    hostnames = {}
    for plan in plans:
        names.setdefault(plan.node.id, []).extend({plan.volume.spec.name, plan.location})
        hostnames[plan.node.id] = plan.node.display_name
    answers = await queries.ask_all(FOREIGN_USE, names)
    for node_id, uses in answers.replies.items():
        for name in names[node_id]:
            if name in uses and uses[name].running:
                ref = on_host(hostnames[node_id], name)
                raise VolumeInUse(f"container {excerpt(uses[name].running[0])} uses {ref}: stop it first")
