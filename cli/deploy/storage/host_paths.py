"""Compares the hosts' paths that services mount with what the swarm has recorded. Pure.

A record holds a service to its data, and lets both move. Any other path can only hold it by a constraint.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence

from pyswarm.cli.composefile.cluster.mounts.host_paths import HostPath
from pyswarm.cli.composefile.cluster.mounts.paths import is_below, is_within
from pyswarm.cli.composefile.cluster.mounts.storage import Group, Storage, merged
from pyswarm.cli.composefile.convert.names import service_name
from pyswarm.cli.deploy.storage.choice import CHOOSE, Host, names_of
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.docker.path_labels import CACHE, INCLUDE, path_label
from pyswarm.common.docker.recorded_paths import PathUse
from pyswarm.common.volumes.names import on_host


class HostPaths:
    """For one project. ``hosts`` are all nodes, and ``earlier`` is what its deployed services use, by path."""

    def __init__(
        self, project: str, storage: Storage, hosts: Sequence[Host], earlier: Mapping[str, PathUse]
    ) -> None:
        self._project = project
        self._singles = storage.singles
        self._mounts = storage.host_paths
        self._hosts = hosts
        self._earlier = earlier
        self._wanted = {mount.path for mount in storage.host_paths if mount.is_wanted}
        #: By path, the network file system that it is on.
        self.shares: dict[str, str] = {}

    def without_shares(self, group: Group, kept: str, fitting: Sequence[Host]) -> list[Group]:
        """Adds the group's paths to ``shares`` that are on one, as these keep no services together."""
        self.shares |= {path: share for path in group.paths if (share := self._share(group, path, kept, fitting))}
        singles = (self._singles[service] for service in group.services)
        return merged(
            one._replace(paths={path: writes for path, writes in one.paths.items() if path not in self.shares})
            for one in singles
        )

    def _share(self, group: Group, path: str, kept: str, fitting: Sequence[Host]) -> str:
        """Another host may have other data at the path, so the host that the group has decides."""
        if any(host.about(path).record and self._holds(host, group, path) for host in self._hosts):
            return ""
        hosts = [host for host in self._hosts if host.constraint == kept] or fitting
        mounted = [host for host in hosts if host.keeps_paths and host.about(path).share]
        # While it is not mounted, the service must not start on the directory beneath.
        earlier = self._earlier.get(path, PathUse()).share
        if earlier and (not mounted or any(host.about(path).share == earlier for host in mounted)):
            return earlier
        if any(host.paths.get(path) == "data" for host in hosts):
            mounted = [host for host in mounted if host.paths.get(path) == "data"]
        return "".join(share for share, _ in Counter(host.about(path).share for host in mounted).most_common(1))

    def with_shares(self, group: Group, hosts: Sequence[Host]) -> list[Host]:
        """Those that have the group's network file systems, or cannot say."""
        paths = {path for service in group.services for path in self._singles[service].paths} & self.shares.keys()
        having = [h for h in hosts if h.error or all(h.about(path).share == self.shares[path] for path in paths)]
        return having or list(hosts)

    def parts(self, group: Group) -> list[Group]:
        """The groups that the managers see: a parent that is only read, left out or too large forms none."""
        if not any(host.keeps_paths for host in self._hosts):
            return [group]
        singles = (self._singles[service] for service in group.services)
        return merged(
            (one._replace(paths={p: w for p, w in one.paths.items() if p in group.paths}) for one in singles),
            self._is_apart,
        )

    def _is_apart(self, outer: str, inner: str) -> bool:
        has_own_record = any(is_below(host.about(inner).record, outer) for host in self._hosts)
        return inner in self._wanted and (outer not in self._wanted or has_own_record)

    def holders(self, group: Group) -> dict[str, list[Host]]:
        """By path, the hosts on which a record says that the group keeps its data."""
        found = {path: [host for host in self._hosts if self._holds(host, group, path)] for path in group.paths}
        return {path: hosts for path, hosts in found.items() if hosts}

    def _holds(self, host: Host, group: Group, path: str) -> bool:
        about = host.about(path)
        names = (service_name(self._project, service) for service in group.services)
        return not about.is_outdated and not set(about.services).isdisjoint(names)

    def _is_outdated(self, host: Host, path: str) -> bool:
        """A parent without a record is not, although it has an outdated copy in it."""
        is_kept = path in self._wanted or any(other.about(path).record for other in self._hosts)
        return is_kept and host.about(path).is_outdated

    def has_moved(self, group: Group) -> bool:
        """Whether a host has an outdated copy at or in one of its paths."""
        return any(host.about(path).is_outdated for host in self._hosts for path in group.paths)

    def holder(self, group: Group, fitting: Sequence[Host], *, may_adopt: bool) -> Host | None:
        """The host whose records hold the group, if any. If constraints rule that out, it is the one to which the
        user has copied the data. Raises CliError."""
        who, holders = ", ".join(group.services), self.holders(group)
        first, hosts = next(iter(holders.items()), ("", []))
        for path, others in holders.items():
            if not (both := [host for host in hosts if host in others]):
                move = _move(others[0], path, hosts[0])
                raise CliError(f"{who}: {path} is on {others[0].name}, but {first} is on {hosts[0].name}: {move}")
            hosts = both
        if allowed := [host for host in hosts if host in fitting]:
            return allowed[0]
        if not hosts or not fitting:
            return None
        copied = [host for host in fitting if may_adopt and _has_copy(host, hosts[0], holders)]
        with_data = [host for host in copied if any(host.paths.get(path) == "data" for path in holders)]
        if len(with_data) > 1:
            raise CliError(f"{who}: {first} has copies on {names_of(with_data)}: {CHOOSE}")
        if copied:
            return (with_data or copied)[0]
        raise CliError(
            f"{who}: {first} is on {hosts[0].name}, but constraints allow only {names_of(fitting)}: "
            f"{_move(hosts[0], first, fitting[0])}"
            + (" while the deployed service allows both" if first in self._earlier else "")
        )

    def current(self, group: Group, fitting: Sequence[Host]) -> list[Host]:
        """Without the hosts that have an outdated copy. A record counts as data, also while its host is down or
        its disk is not mounted. Raises CliError."""
        hosts = list(fitting)
        for path in group.paths if hosts else ():
            if not (left := [host for host in hosts if not self._is_outdated(host, path)]):
                newer = next((h for h in self._hosts if h.about(path).record and h not in hosts), None)
                remedy = _move(newer, path, hosts[0]) if newer else "see 'pyswarm status'"
                raise CliError(
                    f"{', '.join(group.services)}: {path} is outdated on {names_of(hosts)}, and no other host "
                    f"meets the constraints: {remedy}"
                )
            hosts = left

        def states(host: Host) -> dict[str, str]:
            recorded = (
                path
                for path in group.paths
                if (record := host.about(path).record)
                and (record == path or host.error or self._holds(host, group, path))
            )
            return {**host.paths, **dict.fromkeys(recorded, "data")}

        return [host._replace(paths=states(host)) for host in hosts]

    def require_one_parent(self, group: Group, fitting: Sequence[Host]) -> None:
        """For a group that nothing holds. A recovery has made the directories above a path on its new host, and
        only the user knows which host has the rest of their content. Raises CliError."""
        for path in group.paths:
            hosts = [host for host in fitting if host.error or host.paths.get(path) == "data"]
            is_parent = any(h.about(path).is_outdated and not self._is_outdated(h, path) for h in hosts)
            if is_parent and len(hosts) > 1:
                raise CliError(
                    f"{', '.join(group.services)}: {path} differs on {names_of(hosts)}, as a path in it has "
                    f"moved: {CHOOSE}"
                )

    def on(self, group: Group, host: Host, *, may_record: bool) -> "PathsOnHost":
        """What becomes of the group's paths on its host."""
        mounts = [mount for mount in self._mounts if mount.service in group.services and mount.path in group.paths]
        return PathsOnHost(group, mounts, host, self._wanted, may_record=may_record)

    def share_uses(self, service: str) -> dict[str, PathUse]:
        """The service's paths that are on network file systems."""
        paths = self._singles[service].paths.items()
        return {path: PathUse(writes, share=self.shares[path]) for path, writes in paths if path in self.shares}


class PathsOnHost:
    """``wanted`` are the project's paths that are to have records. Without ``may_record``, they get no new one."""

    def __init__(
        self, group: Group, mounts: Sequence[HostPath], host: Host, wanted: set[str], *, may_record: bool
    ) -> None:
        self._group, self._mounts, self._host, self._wanted = group, mounts, host, wanted
        #: The paths that have a record, or will get one.
        self.recorded = {
            mount.path
            for mount in mounts
            if mount.is_wanted
            and (host.about(mount.path).record or (may_record and not host.about(mount.path).left_out))
        }
        #: By path, the record that would stand for it, but has only the symbolic link that leads to its files.
        self._linked_from = {
            mount.path: outer
            for mount in mounts
            for outer in host.about(mount.path).outside_of
            if (record := host.about(mount.path).record) != mount.path and outer in (record, *self.recorded)
        }
        self.recorded -= self._linked_from.keys()

    @property
    def new(self) -> list[str]:
        """The outermost of those that have no record yet."""
        new = (path for path in sorted(self.recorded) if not self._host.about(path).record)
        return [path for path in new if not any(is_below(path, outer) for outer in self.recorded)]

    def _is_covered(self, mount: HostPath) -> bool:
        if mount.path in self._linked_from:
            return False
        record = self._host.about(mount.path).record
        # An excluded path is about to lose its own record.
        is_recorded = bool(record) and not (mount.left_out and record == mount.path)
        return is_recorded or any(is_within(mount.path, outer) for outer in self.recorded)

    @property
    def unrecorded(self) -> dict[str, bool]:
        """The part of the group's ``paths`` that only a constraint can keep it with."""
        paths = {
            mount.path
            for mount in self._mounts
            if not self._is_covered(mount) and not (mount.is_cache and self._is_private(mount))
        }
        return {path: writes for path, writes in self._group.paths.items() if path in paths}

    def _is_private(self, mount: HostPath) -> bool:
        others = (other.path for other in self._mounts if other.service != mount.service)
        return not any(is_within(mount.path, other) or is_within(other, mount.path) for other in others)

    @property
    def has_parent(self) -> bool:
        """Whether a path without a record shows one that the project writes to, which other hosts lack."""
        return any(is_below(inner, path) for path in self.unrecorded for inner in self._wanted)

    def uses(self, service: str) -> dict[str, PathUse] | None:
        """What the managers have to know of the service's paths, if anything. They give up the record of an
        excluded path only if they are told."""
        uses: dict[str, PathUse] = {}
        mounts = [mount for mount in self._mounts if mount.service == service]
        for mount in mounts:
            if mount.is_wanted and mount.path in self.recorded:
                uses[mount.path] = PathUse(options=mount.options)
            elif self._is_covered(mount):
                uses.setdefault(mount.path, PathUse(is_written=False))
        return uses if uses or (self._host.keeps_paths and any(m.is_excluded for m in mounts)) else None

    def waiting(self, services: Collection[str]) -> list[str]:
        """Those of the services that have a path which should have a record, and gets none."""
        mounts = (mount for mount in self._mounts if mount.is_wanted and mount.path not in self.recorded)
        return [mount.service for mount in mounts if mount.service in services]

    def left_out(self) -> Iterator[tuple[str, str]]:
        """Notices with their services, for the paths that get no record for a reason that only the host knows."""
        for mount in self._mounts:
            why = self._host.about(mount.path).left_out
            if not why and (outer := self._linked_from.get(mount.path)):
                why = f"leads out of {outer} by a symbolic link; mount the link's target instead"
            if why and mount.is_wanted and mount.path not in self.recorded:
                yield left_out_notice(mount.path, why), mount.service

    def labels_that_free(self, is_lacking: Callable[[str], bool]) -> list[str]:
        """The labels with which the group's recorded paths could fail over; empty if none would do."""
        labels = {}
        for mount in self._mounts:
            writes = self.unrecorded.get(mount.path)
            if writes is None or not (writes or is_lacking(mount.path)):
                continue
            if mount.has_data and mount.left_out and self._is_private(mount):
                labels[mount.path] = path_label(mount.target, CACHE)
            elif not (writes or mount.left_out or mount.path in self._linked_from):
                labels[mount.path] = path_label(mount.target, INCLUDE)
            elif mount.has_data or not writes:
                return []
        return list(labels.values()) if self.recorded else []


def left_out_notice(path: str, why: str) -> str:
    """``why`` follows "it"."""
    return f"{path} is left out of backups, as it {why}"


def _has_copy(host: Host, holder: Host, paths: Collection[str]) -> bool:
    """Whether it has data wherever the holder may have some, and none that the swarm knows."""
    is_own = host.keeps_paths and not any(host.about(p).is_outdated or host.about(p).record for p in paths)
    return is_own and all(host.paths.get(path) == "data" or holder.paths.get(path) == "empty" for path in paths)


def _move(source: Host, path: str, target: Host) -> str:
    ref = on_host(source.name, source.about(path).record or path)
    return f"move it with 'pyswarm volume move {ref} {target.name}'"
