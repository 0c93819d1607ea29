"""Handles cache volumes, whose data may be discarded: when a plan suggests making a volume a cache, and how a
failover starts a cache empty. Pure.
"""

from msgspec.structs import replace

from pyswarm.common.docker.databases import database_at, database_mounts
from pyswarm.common.docker.recorded_paths import is_within, source_of
from pyswarm.common.docker.templates import has_template
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.types import Volume
from pyswarm.common.types.replication import Replication
from pyswarm.common.volumes.epochs import successor_epoch
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.resources.volume_records.groups import Group
from pyswarm.manager.resources.volume_records.mounts import volume_id
from pyswarm.manager.resources.volume_records.outdated import with_own_copy
from pyswarm.manager.resources.volume_records.relocation import with_other_data
from pyswarm.manager.volume_data.backups.defaults import has_own_interval
from pyswarm.manager.volume_data.operations.handover import hand_over


def may_be_cache(volume: Volume, group: Group) -> bool:
    """Returns whether the plan for a host's loss may suggest marking the volume as a cache: the user has turned
    its backups off, it has no standby, and no database among the ``group``'s services seems to keep its data
    there.
    """
    if not has_own_interval(volume) or volume.settings.backup_every_s or volume.settings.standby:
        return False
    if volume.spec.image_mount is not None and database_at(volume.spec.image_mount.target):
        return False
    containers = (service.spec.task_template.container_spec for service in group.services.values())
    sources = (
        source_of(mount) or mount.source for container in containers for mount, _ in database_mounts(container)
    )
    return not any(is_within(source, volume.spec.name) or has_template(source) for source in sources)


def start_empty(tx: Transaction, lost: Volume, node_id: str) -> None:
    """Hands a lost cache volume over to another node without its data. The next task there creates the volume
    empty.

    The data on the former node counts as outdated, as after any failover. Raises FailedPrecondition if the volume
    is no longer a cache, or the new node was removed or has a volume of that name.
    """
    name = lost.spec.name
    if not lost.settings.is_cache:
        raise FailedPrecondition(f"volume {name} is no cache any more")
    if node_id not in tx.view.nodes or volume_id(node_id, name) in tx.view.volumes:
        raise FailedPrecondition(f"{tx.view.nodes.display_name(node_id)} cannot take it any more: try again")
    outdated = with_own_copy(tx, lost)
    moved = with_other_data(tx, hand_over(tx, lost, node_id, Replication(epoch=successor_epoch(lost))))
    tx.update(replace(moved, has_data=False, is_labelled=False, outdated=outdated))
