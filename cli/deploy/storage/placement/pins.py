"""Says which groups of services the managers can keep with their data, and which need a pin. Pure.

A pin is the last resort, because a pinned service can neither move nor fail over.
"""

from collections.abc import Sequence

from pyswarm.cli.composefile.cluster.mounts.storage import ServiceGroup
from pyswarm.cli.deploy.storage.placement.facts import PlacementFacts, PlacementHost, written_paths


def needs_pin(facts: PlacementFacts, group: ServiceGroup) -> bool:
    """Returns whether a group needs a pin, as the managers could start one of its tasks away from data that it
    writes.

    All host paths in ``group`` count as paths without a record.
    """
    if written_paths(group):
        return True
    return group.is_shared and (group.has_tmpfs or _has_volume_that_stays_unrecorded(facts, group))


def needs_host(facts: PlacementFacts, group: ServiceGroup) -> bool:
    """Returns whether the services in ``group`` cannot be deployed unless one host suits all of them and their
    data: several tasks share data or a network namespace, the data needs a placement constraint, or a volume must
    be filled from a directory of the client.
    """
    return group.is_shared or needs_pin(facts, group) or bool(facts.directories_to_seed(group))


def is_left_to_managers(facts: PlacementFacts, group: ServiceGroup) -> bool:
    """Returns whether the managers choose the host of a group, so that the client need not."""
    if group.paths or needs_pin(facts, group) or facts.directories_to_seed(group):
        return False
    node_ids = {copy.node_id for copies in facts.existing_volumes(group).values() for copy in copies}
    if not node_ids or not facts.is_new(group):
        return True
    # The client checks a new service against the volumes that exist. If their host was removed from the swarm,
    # the managers have the better advice.
    return not node_ids <= {host.id for host in facts.hosts}


def is_only_on_some_hosts(path: str, hosts: Sequence[PlacementHost]) -> bool:
    """Returns whether one of the hosts has data at the path, and another one is known to have none."""
    return any(host.has_data(path) for host in hosts) and any(host.lacks_data(path) for host in hosts)


def _has_volume_that_stays_unrecorded(facts: PlacementFacts, group: ServiceGroup) -> bool:
    """Returns whether the services in ``group`` have an existing volume that the managers do not track, and will
    not begin to track by themselves, because several hosts have a volume of that name.
    """
    return any(len(facts.copies[volume]) > 1 for volume in facts.unrecorded_volumes(group))
