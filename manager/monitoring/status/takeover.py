"""Says whether the takeover of a Docker Swarm could be undone now, as far as the managers can tell. Pure.

The undo itself also looks at the hosts' files and standalone containers (``cli/provision/takeover/way_back.py``).
"""

from collections.abc import Iterator
from datetime import datetime
from typing import NamedTuple

from pyswarm.common.docker.labels import UNDO_UNTIL_LABEL
from pyswarm.common.types import NodeState
from pyswarm.common.types.service import TakeoverStage
from pyswarm.manager.consensus.state import View


class UndoOffer(NamedTuple):
    """The last day of an undo that would work, or else what is in its way. Both are empty without a takeover."""

    until: str = ""
    obstacle: str = ""


def undo_offer(view: View, now: datetime, *, has_leader: bool) -> UndoOffer:
    """Returns what the status says about the way back to Docker Swarm."""
    last_day = view.cluster.spec.labels.get(UNDO_UNTIL_LABEL, "") if view.cluster is not None else ""
    if not last_day:
        return UndoOffer()
    if now.date().isoformat() > last_day:
        return UndoOffer(obstacle=f"its certificates have expired, and {last_day} was the last day")
    obstacle = next(_obstacles(view), "") if has_leader else "the swarm has no leader"
    return UndoOffer(obstacle=obstacle) if obstacle else UndoOffer(until=last_day)


def _obstacles(view: View) -> Iterator[str]:
    services = {s.id: s for s in view.services.values() if s.move_in is not TakeoverStage.NONE}
    # All nodes of Docker Swarm have joined before its services were copied.
    copied_at = min((service.created_at for service in services.values()), default=None)
    for node in sorted(view.nodes.values(), key=lambda node: node.display_name):
        name, engine = node.display_name, node.description.engine
        if copied_at is not None and node.created_at > copied_at:
            yield f"node {name} has joined since the takeover"
        if node.status.state is not NodeState.READY:
            yield f"node {name} is down"
        if engine.live_restore:
            yield f"the engine of {name} has live-restore"
        if engine.has_nftables:
            yield f"the engine of {name} has the firewall backend nftables"
    for volume in view.volumes.values():
        if volume.settings.size_bytes and any(claim.service_id in services for claim in volume.claims):
            yield f"volume {volume.spec.name} has a size"
