"""Finds the host that a group must use, and refuses a group that would leave its data behind. Pure.

That is usually the host from which the group's project is being taken over from Docker Compose, or else the host
with the records of the group's bind-mounted paths.
"""

from collections.abc import Collection, Sequence

from pyswarm.cli.composefile.cluster.mounts.storage import ServiceGroup
from pyswarm.cli.deploy.storage.placement.facts import PlacementFacts, PlacementHost, hostnames, written_paths
from pyswarm.cli.deploy.storage.placement.messages import CHOOSE_A_HOST, move_advice, refusal
from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.docker.recorded_paths import is_within
from pyswarm.common.volumes.names import is_path, on_host

_START_WITHOUT_DATA = "run 'pyswarm compose down' first to start without that data"


def required_host(
    facts: PlacementFacts, group: ServiceGroup, candidates: Sequence[PlacementHost]
) -> PlacementHost | None:
    """Returns the host that a group must use because of where its data is, or None if no particular host is
    required.

    ``candidates`` are the hosts on which the group may run. Raises CliError if its data is out of their reach, or
    it is unclear which host has it.
    """
    _refuse_records_of_removed_hosts(facts, group)
    host = _server_of_move_in(facts, group, candidates) or _host_with_records(facts, group, candidates)
    _refuse_leaving_pinned_host(facts, group, candidates)
    return host


def _refuse_records_of_removed_hosts(facts: PlacementFacts, group: ServiceGroup) -> None:
    """Raises CliError if the managers track a path that the services in ``group`` mount as their data on a node
    that was removed from the swarm.
    """
    node_ids = {host.id for host in facts.hosts}
    names = set(facts.wanted_names(group))
    has_host = bool(facts.hosts_with_records(group) or facts.pin_of(group))
    for record, copies in facts.copies.items():
        if not is_path(record) or not any(is_within(path, record) for path in group.paths):
            continue
        for copy in copies:
            # After ``compose down`` a record has no users. It is then the group's, unless the group has a host.
            is_of_group = not names.isdisjoint(copy.users) if copy.users else not has_host
            if is_of_group and copy.node_id not in node_ids:
                ref = facts.ref_of(copy.node_id)
                # A failover obeys the deployed constraints, which this refusal keeps ``up`` from changing.
                commands = [*_constraint_updates(facts, group), quoted_command("pyswarm node failover", ref)]
                raise refusal(
                    group,
                    f"{record} is on {copy.hostname}, which has left the swarm: run "
                    f"{' and then '.join(commands)}, or give the data up with "
                    f"{quoted_command('pyswarm volume rm --force', on_host(ref, record))}",
                )


def _constraint_updates(facts: PlacementFacts, group: ServiceGroup) -> list[str]:
    """Returns a quoted command for each deployed service in ``group`` that has a constraint which the Compose file
    lacks. The command gives the service the file's constraints, and leaves its pin alone.
    """
    commands = []
    for name in facts.wanted_names(group):
        deployed, wanted = facts.deployed.get(name), facts.wanted[name]
        if deployed is None or not wanted.claims_data:
            continue
        dropped = [each for each in deployed.constraints if each not in (*wanted.constraints, deployed.pin)]
        added = [each for each in wanted.constraints if each not in deployed.constraints]
        if dropped:
            options = [option("--constraint-rm", each) for each in dropped]
            options += [option("--constraint-add", each) for each in added]
            commands.append(quoted_command("pyswarm service update --detach", *options, name))
    return commands


def _server_of_move_in(
    facts: PlacementFacts, group: ServiceGroup, candidates: Sequence[PlacementHost]
) -> PlacementHost | None:
    """Returns the host from which the project is being taken over from Docker Compose (or from which
    ``--keep-live`` adds paths later), if the services in ``group`` have existing volumes or bind mounts and may
    run there; otherwise None.

    Raises CliError if they have existing volumes or written paths but may not run there, or if the swarm keeps one
    of their paths on another host.
    """
    server = next((host for host in facts.hosts if host.id == facts.storage.home), None)
    has_volumes = bool(facts.existing_volumes(group))
    if server is None or not (group.paths or has_volumes):
        return None
    if server not in candidates:
        if has_volumes or written_paths(group):
            raise refusal(group, f"the data is on {server.name}, but constraints or shares rule that host out")
        return None
    for path in group.paths:
        rivals = _other_hosts_with_record(facts, group, path, server)
        if rivals:
            ref = on_host(facts.ref_of(rivals[0].id), rivals[0].details(path).record)
            raise refusal(
                group,
                f"the swarm keeps {path} on {rivals[0].name}: if that on {server.name} is the right data, give "
                f"the other up with {quoted_command('pyswarm volume rm', ref)}",
            )
    return server


def _other_hosts_with_record(
    facts: PlacementFacts, group: ServiceGroup, path: str, server: PlacementHost
) -> list[PlacementHost]:
    """Returns the hosts other than ``server`` that have the current data of the path, according to the swarm."""
    others = [host for host in facts.hosts if host.id != server.id]
    if server.details(path).is_outdated:
        successors = [host for host in others if host.details(path).record]
        if successors:
            return successors
    return [host for host in others if facts.is_recorded_for(group, path, host)]


def _host_with_records(
    facts: PlacementFacts, group: ServiceGroup, candidates: Sequence[PlacementHost]
) -> PlacementHost | None:
    """Returns the host on which the managers track the paths that the services in ``group`` mount. If constraints
    rule that host out, returns the one of the ``candidates`` to which the user has copied the data.

    Returns None if no path is tracked, or if there are no candidates. Raises CliError if the paths are on
    different hosts, or if a copy is needed and no single candidate has one.
    """
    hosts_by_path = facts.hosts_with_records(group)
    if not hosts_by_path:
        return None
    first_path, hosts = next(iter(hosts_by_path.items()))
    for path, hosts_of_path in hosts_by_path.items():
        common = [host for host in hosts if host in hosts_of_path]
        if not common:
            advice = move_advice(facts, path, hosts_of_path[0], hosts[0])
            raise refusal(
                group, f"{path} is on {hosts_of_path[0].name}, but {first_path} is on {hosts[0].name}: {advice}"
            )
        hosts = common
    for host in hosts:
        if host in candidates:
            return host
    if not candidates:
        return None
    return _host_with_users_copy(facts, group, list(hosts_by_path), hosts[0], candidates)


def _host_with_users_copy(
    facts: PlacementFacts,
    group: ServiceGroup,
    paths: Sequence[str],
    recorded_on: PlacementHost,
    candidates: Sequence[PlacementHost],
) -> PlacementHost:
    """Returns the candidate host to which the user has copied, by hand, the ``paths`` that the managers track on
    the host ``recorded_on``.

    Raises CliError if no candidate has such a copy, if several have one, or if this ``up`` does not update all
    active services in ``group``.
    """
    copied_to = []
    # The records follow the copy, so all services that use them must be updated in this ``up``.
    if all(facts.wanted[name].claims_data for name in facts.wanted_names(group)):
        copied_to = [host for host in candidates if _has_users_copy(host, recorded_on, paths)]
    if not copied_to:
        advice = move_advice(facts, paths[0], recorded_on, candidates[0])
        if facts.deployed_path_use(paths[0]) is not None:
            advice += " while the deployed service allows both"
        raise refusal(
            group,
            f"{paths[0]} is on {recorded_on.name}, but constraints allow only {hostnames(candidates)}: {advice}",
        )
    with_data = [host for host in copied_to if any(host.has_data(path) for path in paths)]
    if len(with_data) > 1:
        raise refusal(group, f"{paths[0]} has copies on {hostnames(with_data)}: {CHOOSE_A_HOST}")
    return with_data[0] if with_data else copied_to[0]


def _has_users_copy(host: PlacementHost, recorded_on: PlacementHost, paths: Collection[str]) -> bool:
    """Returns whether the host seems to have a copy of the paths that the user has made by hand from the host
    ``recorded_on``.

    The host must have neither a recorded copy of any of the paths, nor one that a move or a failover has left
    behind. It must have data at each path, except where ``recorded_on`` has an empty directory.
    """
    for path in paths:
        if host.details(path).is_outdated or host.details(path).record:
            return False
        if not host.has_data(path) and not recorded_on.has_empty_directory(path):
            return False
    return True


def _refuse_leaving_pinned_host(
    facts: PlacementFacts, group: ServiceGroup, candidates: Sequence[PlacementHost]
) -> None:
    """Raises CliError if services that an earlier ``up`` has constrained to the host of their data would start on
    another host, without what they have written to their bind-mounted paths. If the host of their data has left
    the swarm, any written path causes the error.
    """
    pin = facts.pin_of(group)
    if not pin or not written_paths(group):
        return
    pinned = next((host for host in facts.hosts if host.constraint == pin), None)
    if pinned is None:
        name = pin.partition("==")[2]
        raise refusal(
            group, f"the data is on {name}, which has left the swarm: let it join again, or {_START_WITHOUT_DATA}"
        )
    if not candidates or pinned in candidates:
        return
    for path in written_paths(group):
        if not pinned.lacks_data(path) and not any(host.has_data(path) for host in candidates):
            raise refusal(
                group,
                f"{path} is on {pinned.name}, but constraints allow only {hostnames(candidates)}: "
                f"copy it, or {_START_WITHOUT_DATA}",
            )
