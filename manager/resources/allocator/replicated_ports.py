"""Lists the TCP ports on which DRBD replicates volumes synchronously from one node to another. Pure."""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from pyswarm.common.drbd.replication_network import replication_port
from pyswarm.common.types import Volume
from pyswarm.common.types.synchronous import Stage


class Replicated(NamedTuple):
    """The TCP port on which DRBD replicates a volume, and the IDs of the volume's two nodes: the primary and the
    standby. ``standby_id`` is empty while the volume has no standby.
    """

    port: int
    primary_id: str
    standby_id: str


def replicated(volumes: Iterable[Volume]) -> Iterator[Replicated]:
    """Yields the replication port and the nodes of each volume that is on DRBD, or has yet to be taken off it."""
    for volume in volumes:
        record = volume.replication.synchronous
        if record is not None and (roles := record.roles).stage is not Stage.OFF:
            yield Replicated(replication_port(roles.resource), roles.primary_id, roles.standby_id)
