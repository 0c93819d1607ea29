"""Finds out where a project's data is, and chooses the hosts that the managers cannot. Changes nothing.

The managers keep services with the volumes and paths that they know. A constraint is added for other data, such as
a system's path, and for every shared volume while a manager of release 0.3 may lead.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from pyswarm.cli.api.client import Client
from pyswarm.cli.composefile.cluster.mounts.directories import is_directory
from pyswarm.cli.composefile.cluster.mounts.paths import is_below, is_within
from pyswarm.cli.composefile.cluster.mounts.storage import Directory, Group, Storage
from pyswarm.cli.composefile.cluster.notices import Notices
from pyswarm.cli.composefile.convert.names import service_name
from pyswarm.cli.composefile.convert.stack import Stack
from pyswarm.cli.deploy.storage import shadowing
from pyswarm.cli.deploy.storage.choice import (
    Copy,
    Facts,
    Host,
    choose,
    constraint_of,
    lacks_elsewhere,
    require_kept_host,
)
from pyswarm.cli.deploy.storage.host_paths import HostPaths, PathsOnHost, left_out_notice
from pyswarm.cli.deploy.storage.recording import Recording
from pyswarm.cli.shared.errors import CliError, Unsupported
from pyswarm.common.docker.labels import HOST_LABEL, ONE_OFF_LABEL, PROJECT_LABEL
from pyswarm.common.docker.recorded_paths import PATHS_LABEL, PathUse, decode_paths, encode_paths
from pyswarm.common.types.hosts import PathDetails
from pyswarm.common.volumes.names import is_path, on_host

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service, Volume

_HOSTS = "/pyswarm/stacks/hosts"

Spec = dict[str, Any]


class Seed(NamedTuple):
    """A volume that does not exist yet, and the node that gets it."""

    directory: Directory
    host: Host


class Placed(NamedTuple):
    """``stack`` has the constraints and labels that its data needs."""

    stack: Stack
    seeds: list[Seed]
    notices: list[str]
    recordings: list[Recording]


def place_data(
    client: Client, stack: Stack, storage: Storage, deployed: Mapping[str, Service], skipped: Collection[str] = ()
) -> Placed:
    """``deployed`` are the stack's services in the swarm, by name. Those that are ``skipped`` will be neither
    created nor updated. Raises CliError."""
    if storage.missing:
        raise storage.missing[0]
    shadowing.require_sent_files(stack, storage, deployed)
    if not storage.groups and not any(map(is_directory, storage.sent)):
        return Placed(stack, [], _left_out(stack, storage), [])
    volumes = [one for one in client.get("/pyswarm/volumes")["Volumes"] if _is_complete(one)]
    placement = _Placement(client, stack, storage, deployed, volumes, skipped)
    placement.place()
    seeded = [seed.directory for seed in placement.seeds]
    shadowing.require_unmounted(seeded, deployed)
    specs = [placement.specs[spec["Name"]] for spec in stack.services]
    notices = [
        *_left_out(stack, storage),
        *placement.notices,
        *shadowing.check_earlier(stack.name, storage, volumes, seeded),
    ]
    shadowing.require_same_volumes(stack, storage, seeded, deployed)
    return Placed(stack._replace(services=specs), placement.seeds, notices, placement.recordings)


def _left_out(stack: Stack, storage: Storage) -> list[str]:
    names, notices = {spec["Name"] for spec in stack.services}, Notices()
    wanted = {one.path for one in storage.host_paths if one.is_wanted}
    for one in storage.host_paths:
        if one.has_data and one.left_out and service_name(stack.name, one.service) in names:
            outer = next((path for path in sorted(wanted) if is_below(one.path, path)), "")
            is_part = outer and one.service in storage.singles
            text = f"{one.path} is backed up with {outer}" if is_part else left_out_notice(one.path, one.left_out)
            notices.add(text, one.service)
    return notices.lines()


def _is_complete(volume: Volume) -> bool:
    return volume["Pyswarm"].get("Restore") not in ("running", "failed")


class _Placement:
    def __init__(
        self,
        client: Client,
        stack: Stack,
        storage: Storage,
        deployed: Mapping[str, Service],
        volumes: list[Volume],
        skipped: Collection[str],
    ) -> None:
        self._client = client
        self._project = stack.name
        self._storage = storage
        self._deployed = deployed
        self._skipped = frozenset(skipped)
        self._copies: dict[str, list[Copy]] = {}
        for volume in volumes:
            about = volume["Pyswarm"]
            services = tuple(claim["ServiceName"] for claim in about["Claims"])
            copy = Copy(about["NodeID"], about["Hostname"], services, bool(services) or "Settings" in about)
            self._copies.setdefault(volume["Name"], []).append(copy)
        self._load = Counter(volume["Pyswarm"]["NodeID"] for volume in volumes)
        self._keeps_groups = False
        self.specs = {spec["Name"]: spec for spec in stack.services}
        self.seeds: list[Seed] = []
        self.notices: list[str] = []
        self.recordings: list[Recording] = []
        self._uses: dict[str, dict[str, PathUse]] = {}
        self._about_paths = Notices()
        self._hosts: list[Host] = []
        #: By service, the ids of the nodes that meet its constraints.
        self._fits: dict[str, set[str]] = {}

    def place(self) -> None:
        """Fills in ``specs``, ``seeds``, ``recordings`` and ``notices``."""
        for group in self._storage.groups:
            self._keep_partners(group)
        # Once a single task has its volumes, the managers keep it with them.
        groups = [
            group
            for group in filter(self._names, self._storage.groups)
            if self._needs_host(group) or group.paths or (self._is_new(group) and self._existing(group))
        ]
        if not groups:
            return
        paths = sorted({path for group in groups for path in group.paths})
        names = [name for group in groups for name in self._names(group)]
        query = {"Placements": [{"Constraints": self._constraints(name)} for name in names], "Paths": paths}
        try:
            nodes = self._client.post(_HOSTS, query)
        except Unsupported as exc:
            if needy := next(filter(self._needs_host, groups), None):
                who = ", ".join(needy.services)
                raise CliError(f"{who}: the mounts need a newer release of pyswarm: upgrade the swarm") from exc
            return
        self._keeps_groups = any(node.get("KeepsGroups") for node in nodes)
        hostnames = [node.get("Hostname", "") for node in nodes]
        self._hosts = [_host(node, paths, hostnames) for node in nodes]
        self._fits = {name: {node["ID"] for node in nodes if node["Fits"][at]} for at, name in enumerate(names)}
        of_hosts = HostPaths(self._project, self._storage, self._hosts, self._earlier_uses())
        for whole in groups:
            for group in of_hosts.without_shares(whole, self._kept(whole), self._fitting(whole)):
                parts = of_hosts.parts(group)
                # They start on one host, as with Docker Compose, and may be parted by a move or a failover.
                is_parted = of_hosts.has_moved(group) or len(self._places(parts, of_hosts)) > 1
                for each in filter(self._names, parts if is_parted else [group]):
                    self._settle(each, of_hosts)
            self._use_shares(whole, of_hosts)
        for name, uses in self._uses.items():
            self.specs[name] = _labelled(self.specs[name], uses)
        self.notices += self._about_paths.lines()

    def _fitting(self, group: Group) -> list[Host]:
        return [host for host in self._hosts if all(host.id in self._fits[name] for name in self._names(group))]

    def _earlier_uses(self) -> dict[str, PathUse]:
        labels = (service["Spec"].get("Labels") or {} for service in self._deployed.values())
        return {path: use for each in labels for path, use in decode_paths(each.get(PATHS_LABEL, "{}")).items()}

    def _places(self, parts: list[Group], of_hosts: HostPaths) -> set[str]:
        """The constraints of the hosts to which records and earlier constraints hold them."""
        held = (host for part in parts for hosts in of_hosts.holders(part).values() for host in hosts)
        used = {c.node_id for part in parts for each in self._existing(part).values() for c in each if c.services}
        places = {host.constraint for host in (*held, *(host for host in self._hosts if host.id in used))}
        return places.union(filter(None, map(self._kept, parts)))

    def _use_shares(self, group: Group, of_hosts: HostPaths) -> None:
        for service in self._started(group):
            if uses := of_hosts.share_uses(service):
                self._uses.setdefault(service_name(self._project, service), {}).update(uses)
            for path, use in uses.items():
                if use.is_written:
                    why = f"is on the network file system {use.share}; any host that has that can run the service"
                    self._about_paths.add(left_out_notice(path, why), service)

    def _settle(self, group: Group, of_hosts: HostPaths) -> None:
        self._require_present_hosts(group, is_held=bool(of_hosts.holders(group) or self._kept(group)))
        fitting = of_hosts.with_shares(group, self._fitting(group))
        may_adopt = all(map(self._keeps_data, self._names(group)))
        holder = self._home(group, of_hosts, fitting) or of_hosts.holder(group, fitting, may_adopt=may_adopt)
        require_kept_host(group, self._kept(group), self._hosts, fitting)
        if not (holder or self._kept(group) or self._existing(group)):
            of_hosts.require_one_parent(group, fitting)
        if fitting and self._is_left_to_managers(group, self._hosts):
            self._name_partners(group)
        elif fitting or self._needs_host(group):
            host = self._choose(group, of_hosts.current(group, fitting), holder)
            for part in filter(self._names, of_hosts.parts(group) if host.keeps_paths else [group]):
                # The constraint of a host that is down stays, unless its paths have their records.
                may_record = host.keeps_paths and not (host.error and self._kept(part))
                may_record &= any(map(self._keeps_data, self._names(part)))
                paths = of_hosts.on(part, host, may_record=may_record)
                adopts = holder is not None and any(holder not in each for each in of_hosts.holders(part).values())
                self._record(part, host, paths, adopts=adopts)
                self._constrain(part, host, paths, fitting)

    def _keeps_data(self, name: str) -> bool:
        """Whether the service is sent, and is to have claims. The job of ``run`` follows those of others."""
        return name not in self._skipped and ONE_OFF_LABEL not in self.specs[name]["Labels"]

    def _home(self, group: Group, of_hosts: HostPaths, fitting: list[Host]) -> Host | None:
        """The host from which the project moves in, if the group has data. Raises CliError."""
        home = next((host for host in self._hosts if host.id == self._storage.home), None)
        if home is None or not (group.paths or self._existing(group)):
            return None
        who = ", ".join(group.services)
        if home not in fitting:
            if not (self._existing(group) or any(group.paths.values())):
                return None
            raise CliError(f"{who}: the data is on {home.name}, but constraints or shares rule that host out")
        for path in group.paths:
            newer = [host for host in of_hosts.holders(group).get(path, ()) if host is not home]
            if home.about(path).is_outdated:
                newer = [host for host in self._hosts if host is not home and host.about(path).record] or newer
            if newer:
                ref = on_host(newer[0].name, newer[0].about(path).record)
                raise CliError(
                    f"{who}: the swarm keeps {path} on {newer[0].name}: if that on {home.name} is the right "
                    f"data, give the other up with 'pyswarm volume rm {ref}'"
                )
        return home

    def _require_present_hosts(self, group: Group, *, is_held: bool) -> None:
        """A removed node is in no answer, but its records remain. After ``down`` they name no service."""
        names, present = set(self._names(group)), {host.id for host in self._hosts}
        for record, copies in self._copies.items():
            if is_path(record) and any(is_within(path, record) for path in group.paths):
                for copy in copies:
                    is_own = not names.isdisjoint(copy.services) if copy.services else not is_held
                    if copy.node_id not in present and is_own:
                        raise CliError(
                            f"{', '.join(group.services)}: {record} is on {copy.hostname}, which has left the "
                            f"swarm: run 'pyswarm node failover {copy.hostname}', or give the data up with "
                            f"'pyswarm volume rm --force {on_host(copy.hostname, record)}'"
                        )

    def _is_left_to_managers(self, group: Group, hosts: list[Host]) -> bool:
        """A new service is checked against the volumes that exist, unless their host was removed: the managers
        say what to do then."""
        if not self._keeps_groups or group.paths or self._needs_constraint(group) or self._unseeded(group):
            return False
        holders = {copy.node_id for copies in self._existing(group).values() for copy in copies}
        return not (holders and self._is_new(group) and holders <= {host.id for host in hosts})

    def _name_partners(self, group: Group) -> None:
        """Services are created one after the other, and the first must not get a host that suits it alone."""
        names = (name for name in self._names(group) if name not in self._skipped)
        sent = {name: self._mounted(name).intersection(group.volumes) for name in names}
        for name, volumes in sent.items():
            if self._makes_volume(name, group):
                partners = [
                    other
                    for other in sent
                    if other != name and (volumes & sent[other] or self._network_service(other) == name)
                ]
                self.specs[name] = _placed_with(self.specs[name], partners)

    def _network_service(self, name: str) -> str:
        return str(self.specs[name]["TaskTemplate"].get("Pyswarm", {}).get("NetworkService", ""))

    def _keep_partners(self, group: Group) -> None:
        """They no longer matter once the volumes exist, but removing them would update the services. One that
        has left the group is dropped, or tasks would wait for it once the volumes are removed."""
        members = {service_name(self._project, service) for service in group.services}
        for name in self._names(group) if group.is_shared else ():
            present = self._deployed[name]["Spec"].get("Pyswarm", {}) if name in self._deployed else {}
            if "PlacedWith" in present and not self._makes_volume(name, group):
                partners = [other for other in present["PlacedWith"] if other in members]
                self.specs[name] = _placed_with(self.specs[name], partners)

    def _makes_volume(self, name: str, group: Group) -> bool:
        """Whether the service mounts a volume that neither exists nor will be seeded."""
        mounted = self._mounted(name).intersection(group.volumes)
        return not mounted <= self._copies.keys() | self._storage.directories.keys()

    def _with_room(self, group: Group, hosts: list[Host]) -> list[Host]:
        if not self._keeps_groups or self._existing(group) or self._kept(group) or len(hosts) < 2:
            return hosts
        specs = [_demands(self.specs[name]) for name in self._names(group)]
        roomy = {node["ID"] for node in self._client.post(_HOSTS, {"Groups": [specs]}) if node["HasRoom"][0]}
        return [host._replace(has_room=host.id in roomy) for host in hosts]

    def _choose(self, group: Group, hosts: list[Host], holder: Host | None) -> Host:
        facts = Facts(
            self._with_room(group, hosts) if holder is None else hosts,
            self._existing(group),
            self._kept(group),
            self._is_new(group),
            self._needs_host(group),
            holder.id if holder else "",
        )
        host, notices = choose(group, facts, self._load)
        self.notices += notices
        self._load[host.id] += 1
        for directory in self._unseeded(group):
            if directory.missing is not None:
                raise directory.missing
            if host.is_outdated:
                raise CliError(
                    f"{directory.portable} belongs on {host.name}, which runs an earlier release of pyswarm: "
                    "upgrade it first"
                )
            self.seeds.append(Seed(directory, host))
        return host

    def _record(self, group: Group, host: Host, paths: PathsOnHost, *, adopts: bool) -> None:
        found = {service_name(self._project, service): paths.uses(service) for service in self._started(group)}
        uses = {name: own for name, own in found.items() if own is not None}
        self._uses |= uses
        sent = {name: encode_paths(own) for name, own in uses.items() if self._keeps_data(name)}
        if sent and not host.error:
            new = [path for path in paths.new if any(path in uses[name] for name in sent)]
            self.recordings.append(Recording(host, sent, new, adopts))
        for text, service in paths.left_out():
            self._about_paths.add(text, service)
        if not host.keeps_paths and (waiting := paths.waiting(self._started(group))):
            text = f"paths get backups at the first 'up' after the managers and {host.name} are upgraded"
            for service in waiting:
                self._about_paths.add(text, service)

    def _constrain(self, whole: Group, host: Host, paths: PathsOnHost, hosts: list[Host]) -> None:
        group, kept = whole._replace(paths=paths.unrecorded), self._kept(whole)
        who = ", ".join(self._started(group))
        # A host that does not answer may lack a path, as it did when the constraint was added.
        is_unsure = not self._keeps_groups or any(each.error for each in hosts)
        if (
            self._needs_constraint(group)
            or paths.has_parent
            or lacks_elsewhere(group.paths, hosts)
            or (is_unsure and group.paths and kept == host.constraint)
        ):
            for name in self._names(group):
                self.specs[name] = _constrained(self.specs[name], host.constraint)
            directories = self._storage.directories
            data = [directories[v].portable if v in directories else f"volume {v}" for v in group.volumes]
            labels = paths.labels_that_free(lambda path: lacks_elsewhere([path], hosts))
            advice = f"; to let it fail over, add the label {' and '.join(labels)}" if labels else ""
            self.notices.append(f"{who}: kept on {host.name}, with {', '.join([*data, *group.paths])}{advice}")
            for path in (path for path in group.paths if host.about(path).is_outdated):
                self.notices.append(f"{who}: a path in {path} has moved, and {host.name} has its outdated copy")
            return
        is_freed = bool(kept) and group.paths != whole.paths and len(hosts) > 1
        if is_freed and not self._skipped.issuperset(self._names(group)):
            self.notices.append(f"{who}: no longer pinned to {host.name}, as its paths can now move and fail over")
        if self._keeps_groups:
            self._name_partners(group)

    def _started(self, group: Group) -> list[str]:
        return [service for service in group.services if service_name(self._project, service) in self.specs]

    def _names(self, group: Group) -> list[str]:
        return [service_name(self._project, service) for service in self._started(group)]

    def _constraints(self, name: str) -> list[str]:
        return list(self.specs[name]["TaskTemplate"].get("Placement", {}).get("Constraints", ()))

    def _kept(self, group: Group) -> str:
        present = (self._deployed.get(service_name(self._project, service)) for service in group.services)
        labels = (service["Spec"].get("Labels") or {} for service in present if service)
        return next((str(found[HOST_LABEL]) for found in labels if HOST_LABEL in found), "")

    def _existing(self, group: Group) -> dict[str, list[Copy]]:
        return {name: self._copies[name] for name in group.volumes if name in self._copies}

    def _unseeded(self, group: Group) -> list[Directory]:
        """Only those that a service which is started now mounts."""
        mounted = {source for name in self._names(group) for source in self._mounted(name)}
        new = (name for name in group.volumes if name in mounted and name not in self._copies)
        return [self._storage.directories[name] for name in new if name in self._storage.directories]

    def _mounted(self, name: str) -> set[str]:
        mounts = self.specs[name]["TaskTemplate"]["ContainerSpec"].get("Mounts", ())
        return {mount.get("Source", "") for mount in mounts}

    def _is_new(self, group: Group) -> bool:
        return bool(self._unseeded(group)) or any(name not in self._deployed for name in self._names(group))

    def _needs_constraint(self, group: Group) -> bool:
        if any(group.paths.values()):
            return True
        if self._keeps_groups:
            unknown = [copies for copies in self._existing(group).values() if not any(c.is_known for c in copies)]
            # Managers that keep paths also record a volume that only one host has.
            is_recorded = any(host.keeps_paths for host in self._hosts)
            is_unknown = any(len(copies) > 1 or not is_recorded for copies in unknown)
            return group.is_shared and (group.has_tmpfs or is_unknown)
        users = {name for copies in self._existing(group).values() for copy in copies for name in copy.services}
        own = {service_name(self._project, service) for service in group.services}
        # Release 0.3 does not lead a new task to a volume that only other services use.
        joins_others = bool(users - own) and (own.isdisjoint(users) or bool(self._kept(group)))
        return group.is_shared or joins_others

    def _needs_host(self, group: Group) -> bool:
        return group.is_shared or self._needs_constraint(group) or bool(self._unseeded(group))


def _host(node: Any, paths: list[str], hostnames: list[str]) -> Host:
    hostname = node.get("Hostname", "")
    constraint = constraint_of(node["ID"], hostname, hostnames)
    states = dict(zip(paths, node.get("Paths", ()), strict=False))
    state, error = node.get("State", ""), node.get("Error", "")
    host = Host(node["ID"], hostname or node["ID"], constraint, state, states, error, node.get("Outdated", False))
    details = zip(paths, msgspec.convert(node.get("PathDetails", []), list[PathDetails]), strict=False)
    return host._replace(keeps_paths=node.get("KeepsPaths", False), details=dict(details))


def _demands(spec: Spec) -> Spec:
    """The parts of a spec that decide where its tasks fit."""
    template = {key: value for key, value in spec["TaskTemplate"].items() if key in ("Placement", "Resources")}
    template["ContainerSpec"] = {"Image": spec["TaskTemplate"]["ContainerSpec"]["Image"]}
    whole: Spec = {key: spec[key] for key in ("Mode", "EndpointSpec") if key in spec}
    return {"TaskTemplate": template, "Labels": {PROJECT_LABEL: spec["Labels"].get(PROJECT_LABEL, "")}, **whole}


def _placed_with(spec: Spec, partners: list[str]) -> Spec:
    return {**spec, "Pyswarm": {**spec.get("Pyswarm", {}), "PlacedWith": partners}} if partners else spec


def _labelled(spec: Spec, uses: Mapping[str, PathUse]) -> Spec:
    return {**spec, "Labels": {**spec["Labels"], PATHS_LABEL: encode_paths(uses)}}


def _constrained(spec: Spec, constraint: str) -> Spec:
    template = spec["TaskTemplate"]
    placement = template.get("Placement", {})
    constraints = list(dict.fromkeys([*placement.get("Constraints", ()), constraint]))
    return {
        **spec,
        "Labels": {**spec["Labels"], HOST_LABEL: constraint},
        "TaskTemplate": {**template, "Placement": {**placement, "Constraints": constraints}},
    }
