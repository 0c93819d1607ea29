"""The facts from which ``up`` chooses the hosts of a project's data. Pure.

A ``ServiceGroup`` lists its services by their names in the Compose file, such as ``db``, which are called keys.
Everything else here uses their names in the swarm, such as ``shop_db``.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from pyswarm.cli.composefile.cluster.mounts.storage import Directory, ProjectStorage, ServiceGroup
from pyswarm.cli.composefile.convert.names import service_name
from pyswarm.cli.shared.node_refs import node_ref
from pyswarm.common.docker.recorded_paths import PathUse
from pyswarm.common.types.hosts import PathDetails, PathState


class PlacementHost(NamedTuple):
    """A node of the swarm, and what it has at the paths that the project mounts."""

    id: str
    name: str
    #: The placement constraint that selects this node alone.
    constraint: str
    #: Why the node takes no tasks, such as ``down``. Empty if it takes tasks.
    why_unavailable: str
    #: Why the node did not report its ``path_states``. Empty if it did.
    error: str
    path_states: Mapping[str, PathState]
    path_details: Mapping[str, PathDetails]

    def details(self, path: str) -> PathDetails:
        """Returns what the swarm knows about a path of this host, such as whether it is recorded or lies on a
        network file system.
        """
        return self.path_details.get(path) or PathDetails()

    def has_data(self, path: str) -> bool:
        """Returns whether the host has reported a file, or a directory with content, at the path."""
        return self.path_states.get(path) is PathState.DATA

    def has_empty_directory(self, path: str) -> bool:
        """Returns whether the host has reported an empty directory at the path."""
        return self.path_states.get(path) is PathState.EMPTY

    def lacks_data(self, path: str) -> bool:
        """Returns whether the host has reported that the path is missing or empty. Returns False if the host did
        not answer, as it may have data.
        """
        return self.path_states.get(path) in (PathState.MISSING, PathState.EMPTY)


class PortHostCandidate(NamedTuple):
    """The name and state of a node that may have to be a service's port host."""

    name: str
    takes_tasks: bool


class VolumeOnNode(NamedTuple):
    """A volume on one node, or a recorded path of that node. Several nodes can have a volume of the same name."""

    node_id: str
    hostname: str
    #: The services that keep their data in this copy.
    users: tuple[str, ...]
    #: False for a volume that only the node's engine knows, and the managers do not.
    is_recorded: bool


class WantedService(NamedTuple):
    """A service of the Compose file that is active in this ``up``."""

    #: The sources of its mounts: names of volumes, and paths.
    mount_sources: frozenset[str]
    #: The service in whose network namespace it runs. Empty if it has its own.
    network_owner: str
    #: False if this ``up`` leaves the service as it is even if the files have changed, as with ``--no-deps``.
    is_sent: bool
    #: True for the job of ``compose run``.
    is_one_off: bool
    #: True if it has a single task, and ports that answer only on that task's host.
    has_host_ports: bool
    #: The placement constraints that the Compose file gives it.
    constraints: Sequence[str]

    @property
    def claims_data(self) -> bool:
        """Whether this ``up`` registers the service as a user of its host paths, which keeps it with them. It does
        not for a service that it skips, as with ``--no-deps``, or for the job of ``compose run``, which only
        visits other services' data.
        """
        return self.is_sent and not self.is_one_off


class DeployedService(NamedTuple):
    """The placement that an earlier ``up`` has given to a service that is in the swarm, as its spec records it."""

    #: The constraint that was added for the service's data. Empty if there is none.
    pin: str
    #: The services with which its first task had to be placed.
    partners: tuple[str, ...]
    path_uses: Mapping[str, PathUse]
    #: The ID of the node on which it stays for its ports. Empty if there is none.
    port_host_id: str
    #: All its placement constraints, including ``pin``.
    constraints: Sequence[str]


class PlacementFacts(NamedTuple):
    """The project's services, and the swarm's volumes and hosts, from which ``up`` decides where the data
    belongs.
    """

    project: str
    storage: ProjectStorage
    wanted: Mapping[str, WantedService]
    deployed: Mapping[str, DeployedService]
    #: The copies of the swarm's volumes and recorded paths, by the volume's name or the path. A volume whose
    #: restore is running or has failed is left out. May be empty if the project mounts no volumes or paths.
    copies: Mapping[str, Sequence[VolumeOnNode]]
    #: The ID of the node from which the project has moved in, or is moving in. Empty for any other project.
    server_id: str = ""
    #: All nodes by their IDs, if the project has moved in and a service has ports on its host. Empty otherwise.
    members: Mapping[str, PortHostCandidate] = {}
    #: All nodes, the oldest first. Empty if no group's placement depends on what the hosts have.
    hosts: Sequence[PlacementHost] = ()
    #: The IDs of the nodes that meet a service's own constraints, by the service's name. Only the services whose
    #: placement depends on what the hosts have are listed.
    allowed_node_ids: Mapping[str, frozenset[str]] = {}
    #: The IDs of the nodes that have no room for a group with new data, by the group's ``services``.
    full_node_ids: Mapping[tuple[str, ...], frozenset[str]] = {}

    def name_of(self, key: str) -> str:
        """Returns the name in the swarm of the service that has this key in the Compose file."""
        return service_name(self.project, key)

    def ref_of(self, node_id: str) -> str:
        """Returns the hostname or ID by which a suggested command refers to a node."""
        members = {host.id: host.name for host in self.hosts}
        copies = (copy for named in self.copies.values() for copy in named)
        return node_ref(node_id, members, {c.node_id: c.hostname for c in copies if c.node_id not in members})

    def all_names(self, group: ServiceGroup) -> list[str]:
        """Returns the swarm names of all services in ``group``, including those of inactive profiles."""
        return [self.name_of(key) for key in group.services]

    def wanted_keys(self, group: ServiceGroup) -> list[str]:
        """Returns the Compose file's names of the services in ``group`` that are active in this ``up``."""
        return [key for key in group.services if self.name_of(key) in self.wanted]

    def wanted_names(self, group: ServiceGroup) -> list[str]:
        """Returns the swarm names of the services in ``group`` that are active in this ``up``."""
        return [self.name_of(key) for key in self.wanted_keys(group)]

    def allowed_hosts(self, group: ServiceGroup) -> list[PlacementHost]:
        """Returns the hosts that meet the placement constraints of all active services in ``group``."""
        hosts = list(self.hosts)
        for name in self.wanted_names(group):
            hosts = [host for host in hosts if host.id in self.allowed_node_ids[name]]
        return hosts

    def pin_of(self, group: ServiceGroup) -> str:
        """Returns the placement constraint that an earlier ``up`` has added to keep the services in ``group`` with
        their data, or an empty text.
        """
        for name in self.all_names(group):
            if name in self.deployed and self.deployed[name].pin:
                return self.deployed[name].pin
        return ""

    def deployed_path_use(self, path: str) -> PathUse | None:
        """Returns what a deployed service's label says about a host path, such as whether it is written or on a
        network file system. Returns None if no service's label names the path.
        """
        for service in reversed(list(self.deployed.values())):
            if path in service.path_uses:
                return service.path_uses[path]
        return None

    def existing_volumes(self, group: ServiceGroup) -> dict[str, Sequence[VolumeOnNode]]:
        """Returns, for each volume of the services in ``group`` that exists, the nodes' volumes of that name.
        Several nodes can have one.
        """
        return {volume: self.copies[volume] for volume in group.volumes if volume in self.copies}

    def unrecorded_volumes(self, group: ServiceGroup) -> list[str]:
        """Returns the volumes of the services in ``group`` that some host's engine has, but that the managers do
        not track on any host.
        """
        unrecorded = []
        for volume, copies in self.existing_volumes(group).items():
            if not any(copy.is_recorded for copy in copies):
                unrecorded.append(volume)
        return unrecorded

    def directories_to_seed(self, group: ServiceGroup) -> list[Directory]:
        """Returns the client's directories, such as ``./data``, that an active service in ``group`` mounts as a
        volume which does not exist yet.
        """
        mounted: set[str] = set()
        for name in self.wanted_names(group):
            mounted |= self.wanted[name].mount_sources
        directories = []
        for volume in group.volumes:
            if volume in self.storage.directories and volume in mounted and volume not in self.copies:
                directories.append(self.storage.directories[volume])
        return directories

    def is_new(self, group: ServiceGroup) -> bool:
        """Returns whether this ``up`` creates one of the services in ``group``, or fills a new volume from a
        directory of the client that they mount.
        """
        has_new_service = any(name not in self.deployed for name in self.wanted_names(group))
        return has_new_service or bool(self.directories_to_seed(group))

    def is_recorded_for(self, group: ServiceGroup, path: str, host: PlacementHost) -> bool:
        """Returns whether the managers track the path on this host as the current data of a service in ``group``.
        A copy that a move or a failover has left behind does not count.
        """
        details = host.details(path)
        return not details.is_outdated and any(name in details.services for name in self.all_names(group))

    def hosts_with_records(self, group: ServiceGroup) -> dict[str, list[PlacementHost]]:
        """Returns, by path, the hosts on which the managers track a bind-mounted path as the current data of the
        services in ``group``. Untracked paths are left out.
        """
        hosts_by_path = {}
        for path in group.paths:
            hosts = [host for host in self.hosts if self.is_recorded_for(group, path, host)]
            if hosts:
                hosts_by_path[path] = hosts
        return hosts_by_path

    def paths_to_record(self) -> set[str]:
        """Returns the paths that the Compose file wants to have backed up and moved like volumes."""
        return {mount.path for mount in self.storage.host_paths if mount.is_wanted}


def written_paths(group: ServiceGroup) -> list[str]:
    """Returns the host paths to which the services in ``group`` write."""
    return [path for path, is_written in group.paths.items() if is_written]


def hostnames(hosts: Iterable[PlacementHost]) -> str:
    """Returns the names of the hosts for a message, separated by commas."""
    return ", ".join(host.name for host in hosts)
