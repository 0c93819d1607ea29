"""Chooses the host for a group of services, so that none starts without data that exists. Pure."""

import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from types import MappingProxyType
from typing import NamedTuple

from pyswarm.cli.composefile.cluster.mounts.storage import Group
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.types.hosts import PathDetails

CHOOSE = "choose a host with a constraint under deploy.placement, such as node.hostname==NAME"
_PLAIN_HOSTNAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]*")


class Host(NamedTuple):
    """A node. ``state`` says why it takes no tasks, and ``error`` why ``paths`` is not known. ``has_room``: the
    scheduler would place the group on it. ``keeps_paths``: paths can be recorded on it."""

    id: str
    name: str
    constraint: str
    state: str
    paths: Mapping[str, str]
    error: str
    is_outdated: bool
    has_room: bool = True
    keeps_paths: bool = False
    details: Mapping[str, PathDetails] = MappingProxyType({})

    def about(self, path: str) -> PathDetails:
        """What the swarm knows of a path of this host."""
        return self.details.get(path) or PathDetails()


class Copy(NamedTuple):
    """A volume on one node, with the services that keep data in it. ``is_known``: the managers have its record."""

    node_id: str
    hostname: str
    services: tuple[str, ...]
    is_known: bool


class Facts(NamedTuple):
    """What is known for one group. ``hosts`` are those that meet its constraints, the oldest first. ``copies`` has
    its volumes that exist. ``kept`` is the constraint that an earlier ``up`` gave it. ``is_new``: a service or a
    volume is about to be made. ``needs_host``: the choice matters even without a constraint. ``holder`` is
    the id of the node that has the records of its paths."""

    hosts: Sequence[Host]
    copies: Mapping[str, Sequence[Copy]]
    kept: str
    is_new: bool
    needs_host: bool
    holder: str = ""


class Choice(NamedTuple):
    """The group's host."""

    host: Host
    notices: list[str]


def constraint_of(node_id: str, hostname: str, hostnames: Sequence[str]) -> str:
    """The hostname is preferred, because a host that joins again is a new node."""
    is_unique = [name.lower() for name in hostnames].count(hostname.lower()) == 1
    is_usable = is_unique and _PLAIN_HOSTNAME.fullmatch(hostname)
    return f"node.hostname=={hostname}" if is_usable else f"node.id=={node_id}"


def require_kept_host(group: Group, kept: str, hosts: Sequence[Host], fitting: Sequence[Host]) -> None:
    """Raises CliError if the group would leave the host of the constraint ``kept``, and what it wrote there."""
    written = [path for path, is_written in group.paths.items() if is_written]
    if not kept or not written:
        return
    who, remedy = ", ".join(group.services), "or run 'pyswarm compose down' first to start without that data"
    host = next((host for host in hosts if host.constraint == kept), None)
    if host is None:
        where = kept.partition("==")[2]
        raise CliError(f"{who}: the data is on {where}, which has left the swarm: let it join again, {remedy}")
    for path in written if fitting and host not in fitting else ():
        if host.paths.get(path, "data") == "data" and all(other.paths.get(path) != "data" for other in fitting):
            raise CliError(
                f"{who}: {path} is on {host.name}, but constraints allow only {names_of(fitting)}: "
                f"copy it, {remedy}"
            )


def choose(group: Group, facts: Facts, load: Counter[str]) -> Choice:
    """Without any data, it is the upgraded host with room and the least ``load``. Raises CliError."""
    who = ", ".join(group.services)
    if not facts.hosts:
        raise CliError(f"{who}: no host meets all placement constraints, and the data needs one")
    holders = [host for host in facts.hosts if host.id == facts.holder]
    hosts = _with_volumes(who, facts._replace(hosts=holders or facts.hosts))
    is_settled = bool(facts.copies or holders)
    unknown = [name for name, copies in facts.copies.items() if not any(copy.is_known for copy in copies)]
    if kept := [host for host in hosts if host.constraint == facts.kept]:
        hosts, is_settled = kept, True
    elif unknown and len(hosts) > 1 and (facts.is_new or facts.needs_host):
        raise CliError(
            f"{who}: there is a volume {unknown[0]} on each of {names_of(hosts)}: take the one with the data by "
            f"'pyswarm volume adopt HOST/{unknown[0]}', remove the others with 'pyswarm volume rm', or {CHOOSE}"
        )
    elif facts.copies and len(hosts) > 1 and facts.needs_host:
        raise CliError(
            f"{who}: there is a volume {next(iter(facts.copies))} on each of {names_of(hosts)}: remove the copies "
            f"that you do not need with 'pyswarm volume rm', or {CHOOSE}"
        )
    with_data = [path for path in group.paths if any(host.paths.get(path) == "data" for host in facts.hosts)]
    undecided = [] if is_settled else [path for path, is_written in group.paths.items() if is_written]
    for path in (path for path in undecided if not any(host.about(path).record for host in hosts)):
        _require_answers(who, path, hosts)
    for path in with_data:
        hosts = _with_path(who, path, hosts, facts.hosts, is_settled=is_settled)
    for path in group.paths:
        hosts = [host for host in hosts if host.about(path).record] or hosts
    for path in undecided:
        hosts = [host for host in hosts if host.paths.get(path) == "empty"] or hosts
    available = [host for host in hosts if not host.state]
    if not available and facts.is_new:
        raise CliError(
            f"{who}: the data belongs on {hosts[0].name}, which is {hosts[0].state}: bring it back, see "
            "'pyswarm status'"
        )
    # Of several hosts with data, it has to be the same one after 'down'.
    hosts_left = available or hosts
    host = hosts_left[0] if with_data else min(hosts_left, key=lambda h: _rank(h, undecided, load))
    notices = [
        f"{who}: {path} has data on {names_of(hosts)}, and that on {host.name} is used; otherwise {CHOOSE}"
        for path in undecided
        if path in with_data and len(hosts) > 1
    ]
    return Choice(host, notices)


def _rank(host: Host, written: Sequence[str], load: Counter[str]) -> tuple[bool, bool, bool, int]:
    return host.is_outdated, not host.has_room, bool(written) and not host.keeps_paths, load[host.id]


def lacks_elsewhere(paths: Iterable[str], hosts: Sequence[Host]) -> bool:
    """Whether some of the hosts would not have what a group reads at these paths."""
    with_data = (path for path in paths if any(host.paths.get(path) == "data" for host in hosts))
    return any(host.paths.get(path, "data") != "data" for path in with_data for host in hosts)


def _with_volumes(who: str, facts: Facts) -> list[Host]:
    hosts = list(facts.hosts)
    for volume, copies in facts.copies.items():
        current = [copy for copy in copies if copy.services] or [c for c in copies if c.is_known] or copies
        having = [host for host in hosts if any(copy.node_id == host.id for copy in current)]
        if not having:
            where = current[0].hostname
            raise CliError(
                f"{who}: volume {volume} is on {where}, but constraints or other data allow only "
                f"{names_of(hosts)}: move it with 'pyswarm volume move {where}/{volume} {hosts[0].name}'"
            )
        hosts = having
    return hosts


def _with_path(who: str, path: str, hosts: list[Host], fitting: Sequence[Host], *, is_settled: bool) -> list[Host]:
    """The hosts with data at ``path``. A group that has its host already may not have written anything yet."""
    having = [host for host in hosts if host.paths.get(path) == "data"]
    if not having and is_settled:
        having = [host for host in hosts if host.paths.get(path) != "missing"]
    if not having:
        others = names_of([host for host in fitting if host.paths.get(path) == "data"])
        raise CliError(
            f"{who}: {path} is on {others}, but other data is on {names_of(hosts)}: copy it, or {CHOOSE}"
        )
    return having


def _require_answers(who: str, path: str, hosts: list[Host]) -> None:
    silent = next((host for host in hosts if host.error), None)
    if silent is not None and len(hosts) > 1:
        raise CliError(f"{who}: {silent.name} may have {path}, and cannot say ({silent.error}): wait, or {CHOOSE}")


def names_of(hosts: Sequence[Host]) -> str:
    """For a message."""
    return ", ".join(host.name for host in hosts)
