"""The ports on which nodes replicate synchronous volumes. Pure."""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from pyswarm.common.drbd.replication_network import replication_port
from pyswarm.common.types import Volume
from pyswarm.common.types.synchronous import Stage


class Replicated(NamedTuple):
    """A volume's port and its two nodes. ``standby_id`` is empty while it has only one."""

    port: int
    primary_id: str
    standby_id: str


def replicated(volumes: Iterable[Volume]) -> Iterator[Replicated]:
    """One for each volume that is on DRBD, or is still to be taken off it."""
    for volume in volumes:
        record = volume.replication.synchronous
        if record is not None and (roles := record.roles).stage is not Stage.OFF:
            yield Replicated(replication_port(roles.resource), roles.primary_id, roles.standby_id)
