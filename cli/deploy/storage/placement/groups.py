"""Divides a project's services into the groups that each get one host. Pure.

The Compose file alone says which services share data. The hosts' answers can split such a group in two ways:

- A path on a network file system (a share) is the same on several hosts, so it keeps no services together.
- A parent directory that the managers do not track like a volume, such as ``/srv:ro`` above ``/srv/db``, starts on
  the same host as the paths in it, as with Docker Compose. But the managers can move those paths away, and then
  each part is placed by itself.
"""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from pyswarm.cli.composefile.cluster.mounts.storage import ServiceGroup, merged
from pyswarm.cli.deploy.storage.placement.facts import PlacementFacts, PlacementHost
from pyswarm.cli.deploy.storage.placement.pins import needs_host
from pyswarm.common.docker.recorded_paths import is_below


class SplitGroup(NamedTuple):
    """A group of services that share data in the Compose file, and the smaller groups into which it splits.

    It splits at paths on network file systems, and at parent directories whose inner paths have moved to other
    hosts.
    """

    whole: ServiceGroup
    #: The network file system that a path is on, by path.
    shares: Mapping[str, str]
    #: The groups that each get one host. They have an active service, and no paths that are on shares.
    groups: list[ServiceGroup]


def groups_to_place(facts: PlacementFacts) -> list[ServiceGroup]:
    """Returns the groups whose placement may depend on what the hosts have. Groups without an active service are
    left out.

    A group is also left out if it is a single service whose only data is in volumes, and the managers can place
    that service without the client's help.
    """
    groups = []
    for group in facts.storage.groups:
        if not facts.wanted_names(group):
            continue
        joins_existing_volumes = facts.is_new(group) and bool(facts.existing_volumes(group))
        if group.paths or needs_host(facts, group) or joins_existing_volumes:
            groups.append(group)
    return groups


def split_groups(facts: PlacementFacts) -> list[SplitGroup]:
    """Returns the groups whose placement may depend on what the hosts have, each split into the parts that get one
    host.

    A group splits at paths on network file systems, and at mounted parent directories whose inner paths have moved
    to other hosts.
    """
    splits = []
    shares: dict[str, str] = {}
    for whole in groups_to_place(facts):
        # Several groups can read one path. A share that an earlier group has found counts for them too.
        shares = shares | _find_shares(facts, whole)
        groups: list[ServiceGroup] = []
        for group in merged(_single_services(facts, whole, whole.paths.keys() - shares.keys())):
            parts = movable_parts(facts, group)
            groups += parts if _has_come_apart(facts, group, parts) else [group]
        splits.append(SplitGroup(whole, shares, [group for group in groups if facts.wanted_names(group)]))
    return splits


def movable_parts(facts: PlacementFacts, group: ServiceGroup) -> list[ServiceGroup]:
    """Splits a group into the parts that the managers can move to other hosts separately, and returns them.

    A service that mounts a parent directory is not tied to a service whose path inside it is to be recorded, if
    the parent is not to be recorded (for example because it is only read), or if the managers already record the
    inner path separately from the parent.
    """
    paths_to_record = facts.paths_to_record()

    def is_separate(parent: str, path: str) -> bool:
        has_own_record = any(is_below(host.details(path).record, parent) for host in facts.hosts)
        return path in paths_to_record and (parent not in paths_to_record or has_own_record)

    return merged(_single_services(facts, group, group.paths), is_separate)


def candidate_hosts(facts: PlacementFacts, group: ServiceGroup, shares: Mapping[str, str]) -> list[PlacementHost]:
    """Returns the hosts on which a group may run: those that meet the services' constraints, and that have the
    services' network file systems (``shares``, by path) mounted or do not answer.

    If there is no such host, all hosts that meet the constraints are returned.
    """
    allowed = facts.allowed_hosts(group)
    share_paths = [path for key in group.services for path in facts.storage.singles[key].paths if path in shares]
    with_shares = []
    for host in allowed:
        if host.error or all(host.details(path).share == shares[path] for path in share_paths):
            with_shares.append(host)
    return with_shares or allowed


def _single_services(
    facts: PlacementFacts, group: ServiceGroup, kept_paths: Collection[str]
) -> list[ServiceGroup]:
    """Returns a separate ``ServiceGroup`` for each service of ``group``, with only those of its host paths that
    are in ``kept_paths``.
    """
    singles = []
    for key in group.services:
        single = facts.storage.singles[key]
        paths = {path: is_written for path, is_written in single.paths.items() if path in kept_paths}
        singles.append(single._replace(paths=paths))
    return singles


def _find_shares(facts: PlacementFacts, group: ServiceGroup) -> dict[str, str]:
    """Returns the network file systems that the bind-mounted paths of the services in ``group`` are on, by path. A
    path that the managers already track as these services' data is left out.
    """
    # Other hosts may have unrelated data at a path, so a group that is pinned asks only its own host.
    pin = facts.pin_of(group)
    hosts = [host for host in facts.hosts if host.constraint == pin] or facts.allowed_hosts(group)
    shares = {}
    for path in group.paths:
        if any(host.details(path).record and facts.is_recorded_for(group, path, host) for host in facts.hosts):
            continue
        share = _share_at(facts, path, hosts)
        if share:
            shares[path] = share
    return shares


def _share_at(facts: PlacementFacts, path: str, hosts: Sequence[PlacementHost]) -> str:
    """Returns the network file system that the path is on, or an empty text.

    That is the one which a deployed service's label names, unless the ``hosts`` have only others mounted there.
    Otherwise it is the most common among the hosts that have one there. If any host has data at the path, only
    hosts with data count.
    """
    mounting = [host for host in hosts if host.details(path).share]
    deployed_use = facts.deployed_path_use(path)
    deployed_share = deployed_use.share if deployed_use is not None else ""
    # While no host has the share mounted, the service must not start on the empty directory beneath it.
    if deployed_share and (not mounting or any(host.details(path).share == deployed_share for host in mounting)):
        return deployed_share
    if any(host.has_data(path) for host in hosts):
        mounting = [host for host in mounting if host.has_data(path)]
    if not mounting:
        return ""
    counts = Counter(host.details(path).share for host in mounting)
    return counts.most_common(1)[0][0]


def _has_come_apart(facts: PlacementFacts, group: ServiceGroup, parts: Sequence[ServiceGroup]) -> bool:
    """Returns whether the ``parts`` of a group of services must be placed separately: some host has a copy at one
    of the group's paths that a move or a failover has left behind, or the parts' data and earlier constraints are
    on more than one host.
    """
    if any(host.details(path).is_outdated for host in facts.hosts for path in group.paths):
        return True
    places: set[str] = set()
    for part in parts:
        places |= _present_places(facts, part)
    return len(places) > 1


def _present_places(facts: PlacementFacts, group: ServiceGroup) -> set[str]:
    """Returns a placement constraint, such as ``node.hostname==h1``, for each host on which the services in
    ``group`` have tracked paths or volumes in use, or to which an earlier ``up`` has constrained them.
    """
    node_ids: set[str] = set()
    for hosts in facts.hosts_with_records(group).values():
        node_ids.update(host.id for host in hosts)
    for copies in facts.existing_volumes(group).values():
        node_ids.update(copy.node_id for copy in copies if copy.users)
    places = {host.constraint for host in facts.hosts if host.id in node_ids}
    if facts.pin_of(group):
        places.add(facts.pin_of(group))
    return places
