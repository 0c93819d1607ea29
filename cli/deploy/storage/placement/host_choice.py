"""Chooses the host for a group, so that no service starts without data that exists. Pure.

A group is a set of services that share volumes or bind-mounted paths. Four questions narrow the candidate hosts,
in this order. ``up`` is refused if no host is left, or if only the user can know which host has the data.

1. Whose data is current? A host drops out if a move or a failover has left its copy behind (``_current_hosts``).
2. Is the group bound to a host already, for example by its volumes (``_bound_hosts``)?
3. Which hosts have files at the group's paths (``_hosts_with_files``)?
4. Which of the remaining hosts suits best (``_preferred_host``)?
"""

from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from pyswarm.cli.composefile.cluster.mounts.storage import ServiceGroup
from pyswarm.cli.deploy.storage.placement.facts import (
    PlacementFacts,
    PlacementHost,
    VolumeOnNode,
    hostnames,
    written_paths,
)
from pyswarm.cli.deploy.storage.placement.messages import CHOOSE_A_HOST, move_advice, refusal
from pyswarm.cli.deploy.storage.placement.pins import needs_host
from pyswarm.cli.deploy.storage.placement.port_hosts import port_hosts
from pyswarm.common.command_lines import quoted_command
from pyswarm.common.types.hosts import PathState
from pyswarm.common.volumes.names import on_host


class HostChoice(NamedTuple):
    """The host that was chosen for a group. If only the files at the group's written paths have decided, and
    several hosts have such files, ``notices`` say whose files are used.
    """

    host: PlacementHost
    notices: list[str]


class _BoundHosts(NamedTuple):
    """The hosts that remain for a group before the files at its paths are looked at."""

    hosts: list[PlacementHost]
    #: Whether something binds the group to these hosts. If not, they are simply all hosts with current data.
    is_settled: bool


def choose_host(
    facts: PlacementFacts,
    group: ServiceGroup,
    candidates: Sequence[PlacementHost],
    required: PlacementHost | None,
    volume_counts: Counter[str],
) -> HostChoice:
    """Returns the one of the ``candidates`` on which a group of services has its data or will get it, with notices
    about data on other hosts.

    The ``required`` host is preferred, unless its data is outdated. ``volume_counts`` has the number of volumes on
    each node, by its ID. Raises CliError if no candidate fits, or if it is in doubt which host has the data.
    """
    if not candidates:
        raise refusal(group, "no host meets all placement constraints, and the data needs one")
    if required is None:
        _refuse_parent_on_several_hosts(facts, group, candidates)
    current = _current_hosts(facts, group, candidates)
    bound = _bound_hosts(facts, group, current, required)

    # The written paths that decide the host, because nothing else has.
    deciding_paths = [] if bound.is_settled else written_paths(group)
    _refuse_silent_hosts(group, deciding_paths, bound.hosts)
    hosts = _preferring_prepared(group, deciding_paths, _hosts_with_files(group, bound, current))

    filled_paths = _paths_with_data(group, current)
    chosen = _preferred_host(facts, group, hosts, volume_counts, has_files=bool(filled_paths))
    ambiguous_paths = [path for path in deciding_paths if path in filled_paths]
    return HostChoice(chosen, _notices_of_other_data(group, ambiguous_paths, hosts, chosen))


def _current_hosts(
    facts: PlacementFacts, group: ServiceGroup, candidates: Sequence[PlacementHost]
) -> list[PlacementHost]:
    """Returns the candidates that have no outdated copy of the group's paths. In the result, a path that the
    managers track on a host counts as having data there.
    """
    hosts = _without_outdated_copies(facts, group, candidates)
    return [_with_records_as_data(facts, group, host) for host in hosts]


def _bound_hosts(
    facts: PlacementFacts, group: ServiceGroup, current: list[PlacementHost], required: PlacementHost | None
) -> _BoundHosts:
    """Narrows the ``current`` hosts by the three things that can bind a group, in this order:

    - The ``required`` host, if it is among them. That is usually the host on which Docker Compose runs the
      project, or on which the managers track the group's paths (``required_host.py``).
    - The group's existing volumes, which the host must have.
    - The host to which an earlier ``up`` has constrained the group, if that host remains.
    """
    required_hosts = [host for host in current if required is not None and host.id == required.id]
    hosts = _with_volumes(facts, group, required_hosts or current)
    pinned_hosts = _pinned_among(facts, group, hosts)
    hosts = pinned_hosts or hosts
    _refuse_volume_on_several_hosts(facts, group, hosts)
    return _BoundHosts(hosts, is_settled=bool(required_hosts or pinned_hosts or facts.existing_volumes(group)))


def _hosts_with_files(
    group: ServiceGroup, bound: _BoundHosts, current: Sequence[PlacementHost]
) -> list[PlacementHost]:
    """Narrows the ``bound`` hosts by each path of the group at which a ``current`` host has files."""
    hosts = bound.hosts
    for path in _paths_with_data(group, current):
        hosts = _with_files(group, path, hosts, current, is_settled=bound.is_settled)
    return hosts


def _preferred_host(
    facts: PlacementFacts,
    group: ServiceGroup,
    hosts: list[PlacementHost],
    volume_counts: Counter[str],
    *,
    has_files: bool,
) -> PlacementHost:
    """Returns the best of the ``hosts``, all of which the group's data allows. A host on which clients expect the
    group's ports comes first, and then a host that takes tasks.

    If the group ``has_files`` at its paths, the oldest such host is taken, so that the choice is the same after
    ``compose down``. Otherwise ``_best_for_new_data`` decides.
    """
    available = _available(facts, group, _port_host_among(facts, group, hosts) or hosts)
    if has_files:
        return available[0]
    return _best_for_new_data(facts, group, available, volume_counts)


def _pinned_among(
    facts: PlacementFacts, group: ServiceGroup, hosts: Sequence[PlacementHost]
) -> list[PlacementHost]:
    """Returns a list with the host to which an earlier ``up`` has constrained the services in ``group`` for their
    data, if that is among ``hosts``. The list is empty otherwise.
    """
    return [host for host in hosts if host.constraint == facts.pin_of(group)]


def _paths_with_data(group: ServiceGroup, hosts: Sequence[PlacementHost]) -> list[str]:
    """Returns the paths that the services in ``group`` bind-mount, and at which one of the hosts has data."""
    return [path for path in group.paths if any(host.has_data(path) for host in hosts)]


def _preferring_prepared(
    group: ServiceGroup, deciding_paths: Sequence[str], hosts: list[PlacementHost]
) -> list[PlacementHost]:
    """Narrows the hosts to those on which the managers track the bind-mounted paths of the services in ``group``,
    then to those with empty directories at the ``deciding_paths`` (written paths that decide the host), as the
    user has prepared those.

    A step that would leave no host is skipped.
    """
    for path in group.paths:
        hosts = [host for host in hosts if host.details(path).record] or hosts
    for path in deciding_paths:
        # An empty directory shows where the user has prepared the path.
        hosts = [host for host in hosts if host.has_empty_directory(path)] or hosts
    return hosts


def _has_outdated_copy(facts: PlacementFacts, host: PlacementHost, path: str) -> bool:
    """Returns whether the host's data at the path was left behind when the path moved or failed over to another
    host.

    A parent directory that the managers do not track is not outdated itself, even if it contains such data.
    """
    if not host.details(path).is_outdated:
        return False
    return path in facts.paths_to_record() or any(other.details(path).record for other in facts.hosts)


def _refuse_parent_on_several_hosts(
    facts: PlacementFacts, group: ServiceGroup, candidates: Sequence[PlacementHost]
) -> None:
    """Raises CliError if the services in ``group`` mount a directory from which an inner path has moved to another
    host, and nothing says which host has the directory's own content.

    A move creates the directories above a path on its new host, so both hosts seem to have the directory.
    """
    if facts.pin_of(group) or facts.existing_volumes(group):
        return
    for path in group.paths:
        hosts = [host for host in candidates if host.error or host.has_data(path)]
        contains_moved_path = any(
            host.details(path).is_outdated and not _has_outdated_copy(facts, host, path) for host in hosts
        )
        if contains_moved_path and len(hosts) > 1:
            raise refusal(
                group, f"{path} differs on {hostnames(hosts)}, as a path in it has moved: {CHOOSE_A_HOST}"
            )


def _without_outdated_copies(
    facts: PlacementFacts, group: ServiceGroup, candidates: Sequence[PlacementHost]
) -> list[PlacementHost]:
    """Returns the candidate hosts on which none of the paths that the services in ``group`` mount was left behind
    by a move or a failover. Raises CliError if no candidate remains.
    """
    hosts = list(candidates)
    for path in group.paths:
        current = [host for host in hosts if not _has_outdated_copy(facts, host, path)]
        if not current:
            successors = [host for host in facts.hosts if host.details(path).record and host not in hosts]
            advice = move_advice(facts, path, successors[0], hosts[0]) if successors else "see 'pyswarm status'"
            raise refusal(
                group,
                f"{path} is outdated on {hostnames(hosts)}, and no other host meets the constraints: {advice}",
            )
        hosts = current
    return hosts


def _with_records_as_data(facts: PlacementFacts, group: ServiceGroup, host: PlacementHost) -> PlacementHost:
    """Returns ``host`` with those paths of the services in ``group`` that the managers track there marked as
    having data, even if the host is down or its disk is not mounted.

    A path that merely lies inside a directory which is tracked for other services is marked only if the host does
    not answer.
    """
    states = dict(host.path_states)
    for path in group.paths:
        record = host.details(path).record
        if record and (record == path or host.error or facts.is_recorded_for(group, path, host)):
            states[path] = PathState.DATA
    return host._replace(path_states=states)


def _with_volumes(facts: PlacementFacts, group: ServiceGroup, hosts: list[PlacementHost]) -> list[PlacementHost]:
    """Returns those of the hosts that have all existing volumes of the services in ``group``. Raises CliError if
    none has them.

    If several nodes have a volume of one name, only the volumes that services use count, or else those that the
    managers track, or else all.
    """
    for volume, copies in facts.existing_volumes(group).items():
        best_copies = _most_trusted(copies)
        node_ids = {copy.node_id for copy in best_copies}
        having = [host for host in hosts if host.id in node_ids]
        if not having:
            hostname = best_copies[0].hostname
            ref = on_host(facts.ref_of(best_copies[0].node_id), volume)
            raise refusal(
                group,
                f"volume {volume} is on {hostname}, but constraints or other data allow only {hostnames(hosts)}: "
                f"move it with {quoted_command('pyswarm volume move', ref, facts.ref_of(hosts[0].id))}",
            )
        hosts = having
    return hosts


def _most_trusted(copies: Sequence[VolumeOnNode]) -> Sequence[VolumeOnNode]:
    """Of several nodes' volumes of one name, returns those that services use, or else those that the managers
    track, or else all.
    """
    used = [copy for copy in copies if copy.users]
    recorded = [copy for copy in copies if copy.is_recorded]
    return used or recorded or copies


def _refuse_volume_on_several_hosts(
    facts: PlacementFacts, group: ServiceGroup, hosts: Sequence[PlacementHost]
) -> None:
    """Raises CliError if several ``hosts`` have the volumes of the services in ``group`` and a choice must be made
    now, as only the user knows which has the data.

    A choice must be made if the services need one common host, or if one of them is new and the managers do not
    track a volume.
    """
    existing = list(facts.existing_volumes(group))
    if not existing or len(hosts) == 1:
        return
    unrecorded = facts.unrecorded_volumes(group)
    if unrecorded and (facts.is_new(group) or needs_host(facts, group)):
        raise refusal(
            group,
            f"there is a volume {unrecorded[0]} on each of {hostnames(hosts)}: take the one with the data by "
            f"{quoted_command('pyswarm volume adopt', on_host('HOST', unrecorded[0]))}, remove the others with "
            f"'pyswarm volume rm', or {CHOOSE_A_HOST}",
        )
    if needs_host(facts, group):
        raise refusal(
            group,
            f"there is a volume {existing[0]} on each of {hostnames(hosts)}: remove the copies that you do not "
            f"need with 'pyswarm volume rm', or {CHOOSE_A_HOST}",
        )


def _refuse_silent_hosts(group: ServiceGroup, paths: Sequence[str], hosts: Sequence[PlacementHost]) -> None:
    """Raises CliError if there are several ``hosts`` to choose from, and one that does not answer may have data at
    one of these paths. A path that the managers track on one of the hosts does not count.
    """
    silent = [host for host in hosts if host.error]
    if not silent or len(hosts) == 1:
        return
    for path in paths:
        if not any(host.details(path).record for host in hosts):
            raise refusal(
                group,
                f"{silent[0].name} may have {path}, and cannot say ({silent[0].error}): wait, or {CHOOSE_A_HOST}",
            )


def _with_files(
    group: ServiceGroup,
    path: str,
    hosts: Sequence[PlacementHost],
    candidates: Sequence[PlacementHost],
    *,
    is_settled: bool,
) -> list[PlacementHost]:
    """Returns those of ``hosts`` that have data at the path. Raises CliError if only other ``candidates`` have
    data there.

    ``is_settled`` says that the services in ``group`` have their host already. Then, if none has data, a host
    counts unless it has reported the path as missing.
    """
    having = [host for host in hosts if host.has_data(path)]
    if not having and is_settled:
        # A group that has its host already may not have written anything there yet.
        having = [host for host in hosts if host.path_states.get(path) is not PathState.MISSING]
    if not having:
        others = hostnames(host for host in candidates if host.has_data(path))
        raise refusal(
            group, f"{path} is on {others}, but other data is on {hostnames(hosts)}: copy it, or {CHOOSE_A_HOST}"
        )
    return having


def _port_host_among(
    facts: PlacementFacts, group: ServiceGroup, hosts: Sequence[PlacementHost]
) -> list[PlacementHost]:
    """Returns those of ``hosts`` on which clients expect the published ports of a service in ``group``, usually
    because Docker Compose ran the service there.
    """
    by_service = port_hosts(facts)
    node_ids = {by_service[name] for name in facts.wanted_names(group) if name in by_service}
    return [host for host in hosts if host.id in node_ids]


def _available(facts: PlacementFacts, group: ServiceGroup, hosts: list[PlacementHost]) -> list[PlacementHost]:
    """Returns those of the hosts that take tasks. If none does, raises CliError if this ``up`` creates a service
    of ``group`` or fills a volume for it, and otherwise returns all the hosts.
    """
    available = [host for host in hosts if not host.why_unavailable]
    if not available and facts.is_new(group):
        raise refusal(
            group,
            f"the data belongs on {hosts[0].name}, which is {hosts[0].why_unavailable}: bring it back, "
            "see 'pyswarm status'",
        )
    return available or hosts


def _best_for_new_data(
    facts: PlacementFacts, group: ServiceGroup, hosts: Sequence[PlacementHost], volume_counts: Counter[str]
) -> PlacementHost:
    """Returns the best host for a group of services whose mounted paths have no data on any host.

    It prefers a host that has room for the tasks, and then the host with the fewest volumes.
    """
    full_node_ids = facts.full_node_ids.get(group.services, frozenset())
    return min(hosts, key=lambda host: (host.id in full_node_ids, volume_counts[host.id]))


def _notices_of_other_data(
    group: ServiceGroup, paths: Sequence[str], hosts: Sequence[PlacementHost], chosen: PlacementHost
) -> list[str]:
    """Returns a notice for each of the paths if several hosts have data there, which says whose data is used."""
    if len(hosts) == 1:
        return []
    return [
        f"{', '.join(group.services)}: {path} has data on {hostnames(hosts)}, and that on {chosen.name} is used; "
        f"otherwise {CHOOSE_A_HOST}"
        for path in paths
    ]
