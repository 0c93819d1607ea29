"""Remembers removed volumes, so that their identity outlasts their removal. Pure."""

from msgspec.structs import replace

from pyswarm.common.compatibility import features
from pyswarm.common.types import Volume, VolumeClaim
from pyswarm.common.types.volume import RemovedVolume
from pyswarm.common.volumes.names import is_path
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.resources.volume_records.locations import is_per_node
from pyswarm.manager.resources.volume_records.outdated import MAX_REMEMBERED, with_own_copy

#: The number of removed volumes that are remembered. Those with outdated copies are forgotten last.
MAX_REMOVED = 200


def remember_removed(tx: Transaction, removed: Volume, *, is_given_up: bool) -> None:
    """Adds a volume whose record is deleted to the swarm's list of removed volumes, if it had data, if nodes have
    outdated copies of it, or if its services would create a new volume of its name. That new volume must not start
    with one of the outdated copies.

    ``is_given_up`` says that the volume's node has not answered, and may still have the data. For a host path,
    that data is then noted as an outdated copy.
    """
    cluster = tx.view.cluster
    if is_given_up and is_path(removed.spec.name):
        removed, is_given_up = replace(removed, outdated=with_own_copy(tx, removed)), False
    keeps_record = removed.has_data and bool(removed.uid) and tx.can_store(features.DATA_IDENTITY)
    if cluster is None or not (keeps_record or removed.outdated or may_have_successor(tx, removed)):
        return
    kept = RemovedVolume(
        uid=removed.uid,
        name=removed.spec.name,
        outdated=removed.outdated,
        epoch=removed.replication.epoch,
        claims=tuple(
            VolumeClaim(service_name=c.service_name, slot=c.slot) for c in removed.claims[:MAX_REMEMBERED]
        ),
        given_up_on=removed.node_id if is_given_up else "",
    )
    if keeps_record:
        kept = replace(kept, record=replace(removed, claims=kept.claims, outdated=()), removed_at=tx.now)
    volumes = [*cluster.removed_volumes, kept]
    if len(volumes) > MAX_REMOVED:
        volumes.remove(next((candidate for candidate in volumes if not candidate.outdated), volumes[0]))
    tx.update(replace(cluster, removed_volumes=tuple(volumes)))


def may_have_successor(tx: Transaction, removed: Volume) -> bool:
    """Returns whether the service replicas that have used a removed volume would get a new volume of the same name
    in its place. It is False until all managers can store that relation.
    """
    is_followed = bool(removed.claims) and not is_per_node(removed, tx.view.services.get)
    is_named = bool(removed.uid) and removed.spec.image_mount is None
    return is_followed and is_named and tx.can_store(features.OUTDATED_COPIES)
