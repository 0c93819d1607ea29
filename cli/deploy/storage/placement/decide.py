"""Decides on which hosts a project's data and services belong. Pure.

The rules:

1. Services that share a volume, a written path or a network namespace form a group, and a group has one host. A
   path on a network file system keeps no services together (``groups.py``).
2. The managers usually choose the host of a group that has only volumes. The client then names each service's
   partners (the services that it must be placed with), so that the first task gets a host that suits them all.
3. For any other group, the client chooses the host that has the group's data: the host from which the project is
   being taken over from Docker Compose, or the host with the records of its paths (``required_host.py``), or else
   the host with its volumes and files (``host_choice.py``).
4. ``up`` is refused if constraints allow no host with that data, or only one with a copy from before a move or a
   failover. It is usually also refused if the host is in doubt. But if several hosts have data at a written path
   and nothing else decides, one of them is taken, with a notice.
5. A written directory of the client becomes a volume on the group's host. The volume is filled only once.
6. A written path of the host is usually recorded as a volume, and a label of the service names it
   (``path_records.py``). The managers then keep the service with the path, and can move both.
7. A group is pinned to its host by a constraint only for data that the managers cannot follow, such as a written
   path without a record (``pins.py``, ``_must_be_pinned``).
8. A service with a single task that was taken over from Docker Compose stays on its old host if it has ports that
   answer only there, as on 127.0.0.1. A label says so (``port_hosts.py``), and new data of the service is put on
   that host if its constraints and other data allow that.
9. The same files and the same swarm give the same specs, because a changed constraint restarts a service.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from pyswarm.cli.composefile.cluster.mounts.storage import Directory, ServiceGroup
from pyswarm.cli.composefile.cluster.notices import Notices, literal
from pyswarm.cli.deploy.storage.placement.facts import PlacementFacts, PlacementHost
from pyswarm.cli.deploy.storage.placement.groups import (
    SplitGroup,
    candidate_hosts,
    movable_parts,
    split_groups,
)
from pyswarm.cli.deploy.storage.placement.host_choice import choose_host
from pyswarm.cli.deploy.storage.placement.messages import left_out_notice
from pyswarm.cli.deploy.storage.placement.path_records import PathRecords
from pyswarm.cli.deploy.storage.placement.pins import (
    is_left_to_managers,
    is_only_on_some_hosts,
    needs_host,
    needs_pin,
)
from pyswarm.cli.deploy.storage.placement.port_hosts import port_hosts
from pyswarm.cli.deploy.storage.placement.required_host import required_host
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.docker.recorded_paths import MAX_PATHS, PathUse, encode_paths, is_below
from pyswarm.common.text import abridged
from pyswarm.common.volumes.names import on_host


class Seed(NamedTuple):
    """A directory of the client whose volume does not exist yet, and the host that gets the volume."""

    directory: Directory
    host: PlacementHost


class Recording(NamedTuple):
    """A request to the managers to track the paths that some services bind-mount on a host like volumes, so that
    they can back them up and move them.
    """

    host: PlacementHost
    #: The value of each service's ``PATHS_LABEL``, by the service's name.
    services: dict[str, str]
    #: The paths that have no record yet.
    new: list[str]
    #: Whether the host has the user's own copy of paths that are recorded elsewhere, and takes their records over.
    adopts: bool = False

    @property
    def new_refs(self) -> list[str]:
        """The host paths that the managers do not track yet, in the form ``HOST:/PATH``."""
        return [on_host(self.host.name, path) for path in self.new]


@dataclass
class PlacementDecision:
    """Where ``up`` puts a project's data: the constraints and labels to add, the volumes to fill from the client's
    directories (``seeds``), and the host paths that the managers are to record (``recordings``).

    The dictionaries are by the name of a service.
    """

    #: The constraint that keeps a service on the host of its data.
    pins: dict[str, str] = field(default_factory=dict)
    #: The services that a service's first task must be placed with.
    partners: dict[str, list[str]] = field(default_factory=dict)
    #: How a service uses recorded paths and network file systems, by path.
    path_uses: dict[str, dict[str, PathUse]] = field(default_factory=dict)
    #: The ID of the node on which a service stays for its ports.
    port_hosts: dict[str, str] = field(default_factory=dict)
    seeds: list[Seed] = field(default_factory=list)
    recordings: list[Recording] = field(default_factory=list)
    notices: list[str] = field(default_factory=list)


def decide(facts: PlacementFacts) -> PlacementDecision:
    """Decides on which hosts the project's data belongs. Returns the constraints and labels for the services, the
    volumes to fill from the client's directories, and the host paths that the managers are to record.

    Raises CliError if the data cannot be placed, for example because a service could start without its data.
    """
    decision = PlacementDecision(partners=_earlier_partners(facts), notices=_notices_of_left_out_paths(facts))
    decision.port_hosts = port_hosts(facts)
    volume_counts = Counter(copy.node_id for copies in facts.copies.values() for copy in copies)
    backup_notices = Notices()
    for split in split_groups(facts):
        for group in split.groups:
            for records in _place_group(facts, decision, group, split.shares, volume_counts):
                _add_backup_notices(records, backup_notices)
        _add_share_uses(facts, decision, split, backup_notices)
    decision.notices += backup_notices.lines()
    return decision


def groups_needing_room(facts: PlacementFacts) -> list[ServiceGroup]:
    """Returns the groups that have no host yet, and for which the client chooses among several hosts.

    The client must ask which hosts have room for their tasks.
    """
    groups = []
    for split in split_groups(facts):
        for group in split.groups:
            has_host = facts.existing_volumes(group) or facts.pin_of(group) or facts.hosts_with_records(group)
            has_choice = len(candidate_hosts(facts, group, split.shares)) > 1
            if has_choice and not has_host and not is_left_to_managers(facts, group):
                groups.append(group)
    return groups


def _place_group(
    facts: PlacementFacts,
    decision: PlacementDecision,
    group: ServiceGroup,
    shares: Mapping[str, str],
    volume_counts: Counter[str],
) -> list[PathRecords]:
    """Chooses the host of a group, and adds to the decision what follows from that: the volumes to fill, the host
    paths to record, and the constraints or ``PlacedWith`` lists.

    Returns a ``PathRecords``, which tells which paths are recorded, for each part of the group that can move
    separately. The result is empty if no host is chosen: the choice is left to the managers, or no host meets the
    constraints and the data needs none. Raises CliError.
    """
    candidates = candidate_hosts(facts, group, shares)
    required = required_host(facts, group, candidates)
    if candidates and is_left_to_managers(facts, group):
        decision.partners |= _new_partners(facts, group)
        return []
    if not candidates and not needs_host(facts, group):
        # The scheduler will say which constraint no host meets.
        return []

    host, notices = choose_host(facts, group, candidates, required, volume_counts)
    volume_counts[host.id] += 1
    decision.notices += notices
    decision.seeds += _seeds(facts, group, host)

    parts = movable_parts(facts, group)
    all_records = [PathRecords(facts, part, host) for part in parts if facts.wanted_names(part)]
    for records in all_records:
        _add_records(facts, decision, records, required)
        if _must_be_pinned(facts, records, candidates):
            _add_pin(facts, decision, records, candidates)
        else:
            _leave_unpinned(facts, decision, records, candidates)
    return all_records


def _seeds(facts: PlacementFacts, group: ServiceGroup, host: PlacementHost) -> list[Seed]:
    """Returns a ``Seed`` (an order to fill a new volume on ``host``) for each directory of the client that the
    group's services mount and that has no volume yet.

    Raises CliError if a required directory is missing.
    """
    seeds = []
    for directory in facts.directories_to_seed(group):
        if directory.missing is not None:
            raise directory.missing
        seeds.append(Seed(directory, host))
    return seeds


def _add_records(
    facts: PlacementFacts, decision: PlacementDecision, records: PathRecords, required: PlacementHost | None
) -> None:
    """Adds to the decision how each service in ``records.group`` uses recorded paths, which becomes a label, and
    the request that has the managers record those paths.

    Raises CliError if the services have more such paths than one host may have.
    """
    labels = {}
    claimed_paths: set[str] = set()
    for key in facts.wanted_keys(records.group):
        name, uses = facts.name_of(key), records.uses_of(key)
        if uses is None:
            continue
        decision.path_uses[name] = uses
        if facts.wanted[name].claims_data:
            labels[name] = encode_paths(uses)
            claimed_paths.update(uses)
    if not labels or records.host.error:
        return
    if len(claimed_paths) > MAX_PATHS:
        raise CliError(
            f"{abridged(facts.wanted_keys(records.group))}: {len(claimed_paths)} paths of one host would be "
            f"recorded, and the limit is {MAX_PATHS}: mount a directory that contains several of them"
        )
    new_paths = [path for path in records.new_paths() if path in claimed_paths]
    recorded_on = facts.hosts_with_records(records.group).values()
    adopts = required is not None and any(required not in hosts for hosts in recorded_on)
    decision.recordings.append(Recording(records.host, labels, new_paths, adopts))


def _must_be_pinned(facts: PlacementFacts, records: PathRecords, candidates: Sequence[PlacementHost]) -> bool:
    """Returns whether a group needs a pin to stay on its host, as it has data there with which the managers would
    not keep it by themselves.
    """
    unrecorded = records.unrecorded_paths()
    if needs_pin(facts, records.group._replace(paths=unrecorded)):
        return True
    for path in unrecorded:
        contains_written_path = any(is_below(inner, path) for inner in facts.paths_to_record())
        if contains_written_path or is_only_on_some_hosts(path, candidates):
            return True
    # A host that does not answer may lack the path, as it did when the pin was added.
    is_in_doubt = any(host.error for host in candidates)
    return is_in_doubt and bool(unrecorded) and facts.pin_of(records.group) == records.host.constraint


def _add_pin(
    facts: PlacementFacts, decision: PlacementDecision, records: PathRecords, candidates: Sequence[PlacementHost]
) -> None:
    """Adds to the decision a placement constraint that keeps the services in ``records.group`` on their host, and
    a notice that names their data and any labels that would avoid the constraint.
    """
    group, host, unrecorded = records.group, records.host, records.unrecorded_paths()
    for name in facts.wanted_names(group):
        decision.pins[name] = host.constraint

    keys = ", ".join(facts.wanted_keys(group))
    data = [_shown_volume(facts, volume) for volume in group.volumes] + list(unrecorded)
    labels = records.labels_that_unpin({path for path in unrecorded if is_only_on_some_hosts(path, candidates)})
    advice = f"; to let it fail over, add the label {' and '.join(labels)}" if labels else ""
    decision.notices.append(f"{keys}: kept on {host.name}, with {', '.join(data)}{advice}")
    for path in unrecorded:
        if host.details(path).is_outdated:
            decision.notices.append(f"{keys}: a path in {path} has moved, and {host.name} has its outdated copy")


def _shown_volume(facts: PlacementFacts, volume: str) -> str:
    """Returns how a message names a volume: as ``./data`` if it stands for a directory of the client."""
    directory = facts.storage.directories.get(volume)
    return f"volume {volume}" if directory is None else directory.portable


def _leave_unpinned(
    facts: PlacementFacts, decision: PlacementDecision, records: PathRecords, candidates: Sequence[PlacementHost]
) -> None:
    """Handles a group of services that needs no placement constraint for its data: adds to the decision which
    services each one's first task must be placed with.

    It also adds a notice if a constraint that an earlier ``up`` has added is dropped, because the managers now
    track the services' paths.
    """
    group = records.group
    decision.partners |= _new_partners(facts, group)
    has_records = records.unrecorded_paths() != group.paths
    is_sent = any(facts.wanted[name].is_sent for name in facts.wanted_names(group))
    if facts.pin_of(group) and has_records and is_sent and len(candidates) > 1:
        keys = ", ".join(facts.wanted_keys(group))
        decision.notices.append(
            f"{keys}: no longer pinned to {records.host.name}, as its paths can now move and fail over"
        )


def _new_partners(facts: PlacementFacts, group: ServiceGroup) -> dict[str, list[str]]:
    """Returns, for each service of the group whose first task will create a volume, the services that this task
    must be placed with: those that share one of its volumes or run in its network namespace.

    Services are created one after the other, and the first must not get a host that suits only itself.
    """
    sent_names = [name for name in facts.wanted_names(group) if facts.wanted[name].is_sent]
    partners: dict[str, list[str]] = {}
    for name in sent_names:
        if not _creates_volume(facts, group, name):
            continue
        volumes = facts.wanted[name].mount_sources.intersection(group.volumes)
        partners[name] = []
        for other_name in sent_names:
            other = facts.wanted[other_name]
            if other_name != name and (volumes & other.mount_sources or other.network_owner == name):
                partners[name].append(other_name)
    return partners


def _earlier_partners(facts: PlacementFacts) -> dict[str, list[str]]:
    """Returns, by service, the ``PlacedWith`` list (the services that its first task had to be placed with) that a
    deployed service keeps once its volumes exist, so that its spec does not change.

    A service that no longer shares data with it is dropped from the list, or tasks would wait for that service
    after the volumes were removed.
    """
    partners = {}
    for group in facts.storage.groups:
        if not group.is_shared:
            continue
        members = facts.all_names(group)
        for name in facts.wanted_names(group):
            if name in facts.deployed and not _creates_volume(facts, group, name):
                partners[name] = [other for other in facts.deployed[name].partners if other in members]
    return partners


def _creates_volume(facts: PlacementFacts, group: ServiceGroup, name: str) -> bool:
    """Returns whether the service ``name`` mounts one of the volumes in ``group`` that neither exists nor will be
    filled from a directory of the client, so that its first task creates it.
    """
    volumes = facts.wanted[name].mount_sources.intersection(group.volumes)
    return any(volume not in facts.copies and volume not in facts.storage.directories for volume in volumes)


def _add_share_uses(
    facts: PlacementFacts, decision: PlacementDecision, split: SplitGroup, backup_notices: Notices
) -> None:
    """Notes in ``decision.path_uses``, which becomes a label of each service, the mounted paths that are on
    network file systems.

    Each such path that is written also gets a notice that it has no backups.
    """
    for key in facts.wanted_keys(split.whole):
        for path, is_written in facts.storage.singles[key].paths.items():
            if path not in split.shares:
                continue
            share = split.shares[path]
            decision.path_uses.setdefault(facts.name_of(key), {})[path] = PathUse(is_written, share=share)
            if is_written:
                why = f"is on the network file system {share}; any host that has that can run the service"
                backup_notices.add(left_out_notice("{path}", literal(why)), key, path=path)


def _add_backup_notices(records: PathRecords, backup_notices: Notices) -> None:
    """Adds a notice for each bind-mounted path that gets no backups for a reason that its host has reported."""
    for mount in records.mounts_without_backups():
        notice = records.left_out_notice_of(mount)
        if notice:
            backup_notices.add(notice, mount.service)


def _notices_of_left_out_paths(facts: PlacementFacts) -> list[str]:
    """Returns a notice for each written path that gets no backups of its own, for a reason that the Compose file
    shows.
    """
    notices = Notices()
    for mount in facts.storage.host_paths:
        if not mount.has_data or not mount.left_out or facts.name_of(mount.service) not in facts.wanted:
            continue
        parents = sorted(path for path in facts.paths_to_record() if is_below(mount.path, path))
        if parents and mount.service in facts.storage.singles:
            notices.add("{path} is backed up with {parent}", mount.service, path=mount.path, parent=parents[0])
        else:
            notices.add(left_out_notice("{path}", literal(mount.left_out)), mount.service, path=mount.path)
    return notices.lines()
