"""The format that each feature needs. Pure.

A format is a version number for what is stored and sent, and format N came with release 0.N. Managers must read a
feature's format to store the feature, and nodes to take part in it. Stored fields declare their format with
``Since``. See docs/design/raft.md, "Managers of two releases".
"""

from typing import Final

#: Agents fill in the templates of secrets and configs.
TEMPLATED_FILES: Final = 2
#: Services remember which image a tag meant.
REMEMBERED_IMAGES: Final = 2
#: Managers encrypt their journal and snapshots.
ENCRYPTED_DISKS: Final = 2

#: Services have domains, and hosts run the proxy.
DOMAINS: Final = 3
#: Encrypted and routed networks. Earlier hosts would carry every network in clear VXLAN.
TRANSPORTS: Final = 3
#: Nodes have a separate address for the packets of containers. Earlier hosts know one address of each node, and
#: would not answer a connection from its other address.
DATA_PATH_ADDRS: Final = 3
#: Volumes with a size or other settings.
MANAGED_VOLUMES: Final = 3
#: The records of volumes outlast their node.
KEPT_VOLUMES: Final = 3
#: Nodes do the jobs of backups, moves and standbys, and keep backups.
VOLUME_JOBS: Final = 3
#: Tasks know their image's content, so that a new build replaces them.
REBUILDS: Final = 3
#: A rolling update prepares the new task before it stops the old one.
PREPARED_REPLACEMENTS: Final = 3
#: Secrets and configs remember which content a stack last deployed.
DEPLOYED_DIGESTS: Final = 3
#: The swarm remembers that a user was once limited to stacks.
FORMERLY_LIMITED_USERS: Final = 3

#: Domains have options, such as a login (``Endpoint.has_domain_options``). An earlier proxy would serve a
#: protected service to everybody.
DOMAIN_OPTIONS: Final = 4
#: Managers keep the services that share a volume on one node, without a constraint.
GROUPS: Final = 4
#: The swarm's default schedule of backups, for which nodes survey volumes and report their pauses.
DEFAULT_BACKUPS: Final = 4
#: Nodes keep the records of backups and look for damage, and managers remember it.
CHECKED_BACKUPS: Final = 4
#: The swarm remembers which nodes have the images of services, and keeps a second copy of each.
IMAGE_COPIES: Final = 4
#: The volumes of images outlive the tasks of Compose projects.
IMAGE_VOLUMES: Final = 4
#: Nodes swap the data of a volume for a backup's, and send single paths of a backup.
REPLACED_VOLUMES: Final = 4
#: Services are stopped, sent signals, and remember a pulled image. Earlier agents keep their own grace period.
STOPPED_SERVICES: Final = 4
#: The swarm remembers which lost nodes have an earlier epoch of a volume, and these nodes set that copy aside by
#: its name.
OUTDATED_COPIES: Final = 4
#: The swarm remembers that a node has lost a volume.
MISSING_VOLUMES: Final = 4
#: The managers remember what ``compose up`` has sent to the volume of a directory, and nodes take its edits.
BASELINES: Final = 4
#: Jobs have schedules. An earlier manager would run such a job at once.
SCHEDULED_JOBS: Final = 4
#: Tasks run in the network namespace of another service's task.
SIDECARS: Final = 4
#: Nodes report what containers have from their images, and tasks are moved to even out the nodes.
CONTAINER_TRAITS: Final = 4
#: Nodes replicate volumes with DRBD, and the leader fails them over by itself.
SYNCHRONOUS_STANDBYS: Final = 4

#: The swarm has targets for notifications, and remembers what it has announced.
NOTIFICATIONS: Final = 5
#: Published ports are limited to some clients. An earlier host would let everybody in.
RESTRICTED_PORTS: Final = 5
#: Agents lower a CPU limit to what their host has. Earlier ones pass it on, and their engine refuses it.
LOWERED_CPU_LIMITS: Final = 5
#: Nodes copy the volumes that one task writes to their standbys at one moment.
STANDBY_SETS: Final = 5
#: The volume of an image follows a ``VOLUME`` that has moved, and a service that was renamed.
MOVED_VOLUMES: Final = 5
#: Nodes report why their manager cannot join the others.
JOIN_ERRORS: Final = 5
#: A daemon stands down when another host is the same node.
NODE_CONFLICTS: Final = 5
#: Services and tasks know that their image is a Compose build, and for which architecture.
COMPOSE_BUILDS: Final = 5
#: Volumes are declared to be caches. Earlier agents would pass the option on, and their engine refuses it.
CACHE_VOLUMES: Final = 5
#: The swarm remembers the protected paths that have lost their service, and keeps them closed.
CLOSED_PATHS: Final = 5
#: Domains are wildcards. An earlier proxy would leave out their services.
WILDCARD_DOMAINS: Final = 5
#: The leader corrects times that a wrong clock has put into the future.
REDATED_BACKUPS: Final = 5
#: A volume remembers that its retention waits after a jump of the clock.
RETENTION_WAITS: Final = 5
#: The volumes of a group are backed up at one moment, and their backups remember that.
BACKUP_SETS: Final = 5
#: Backups on the disks of nodes have a copy on a second host. An earlier manager would take it for another backup.
BACKUP_COPIES: Final = 5
#: The paths of hosts that Compose projects write to have the records of volumes, and nodes do their jobs.
HOST_PATHS: Final = 5
#: The swarm keeps the last deployments of Compose projects, and their locks.
DEPLOYMENTS: Final = 5
#: All data of a project is backed up and restored by one command, and backed up before a deployment.
PROJECT_BACKUPS: Final = 5

#: Nodes remember which volumes and paths Docker Compose has mounted, so that the swarm can let go of them. A
#: volume remembers where it was last used.
MOVED_OUT_VOLUMES: Final = 6
#: The leader keeps a service that has moved in on the node where clients expect its ports.
PORT_HOSTS: Final = 6
#: Nodes compare the files of recorded paths, and write the edits that a user sends to them.
PATH_EDITS: Final = 6
#: Paths with the spaces and joiners of any script have records. An earlier manager would drop such a record.
PATH_SPELLINGS: Final = 6
#: Leaders number their orders by Raft's term. An earlier leader takes the time, which is a lower number.
COUNTED_ORDERS: Final = 6
#: A volume remembers that a service has mounted it at a ``VOLUME`` of its image.
DECLARED_MOUNTS: Final = 6
#: The swarm remembers where the links of a path lead, and what a backup takes of a disk. Nodes restore a path
#: behind a link, and one that is a mount point.
PATHS_IN_PLACE: Final = 6
#: The silence of ``node reboot`` covers only the problems that the reboot causes.
REBOOT_SILENCES: Final = 6
#: A zone remembers the names that its provider has refused, and those that bypass a proxied wildcard.
ZONE_FINDINGS: Final = 6
#: The swarm remembers which outdated copies of paths have unsent writes, and returns the unsent data of a task.
UNSENT_DATA: Final = 6
#: Hosts relay published ports from IPv6 to the routing mesh.
IPV6_PORTS: Final = 6

#: Records say which copies are set aside, who has made a volume, and which removed volumes it has replaced.
DATA_IDENTITY: Final = 7
#: Managers tell each other of leaders that have stalled, and lengthen their election timeouts.
EXTENDED_ELECTION_TIMEOUTS: Final = 7
#: Nodes keep deleted volumes in a trash, and the swarm has a setting for it.
VOLUME_TRASH: Final = 7
#: The default schedule backs up large data. Nodes report their disk's size, and need no temporary copy of it.
LARGE_BACKUPS: Final = 7
#: Services remember their last recovery, after which they start in the order of their dependencies.
RECOVERY_ORDER: Final = 7
#: A service publishes one port on an IPv4 and on an IPv6 address. An earlier leader would refuse its updates.
PORT_PAIRS: Final = 7
#: The labels that limit ports to one IP version take ranges, and ports without a protocol. An earlier leader would
#: leave such ports open.
PORT_SPELLINGS: Final = 7
#: A zone remembers where the swarm's records end a wildcard.
ENDED_WILDCARDS: Final = 7
#: Nodes carry out restore drills, and the swarm remembers their results.
DRILLS: Final = 7
#: The swarm remembers since when each problem that is not announced yet has lasted.
PENDING_ALERTS: Final = 7
#: A notification target remembers why its URL would be refused today.
URL_FLAWS: Final = 7

#: The record of a node says which images its processor cannot run.
FOREIGN_IMAGES: Final = 8
#: Nodes run a container that keeps prunes away from volumes, and save images outside their engines. An earlier
#: release takes that container for a user's, so it waits until the managers can no longer go back.
PRUNE_GUARDS: Final = 8
#: Nodes compare live files with their newest backup, and the swarm keeps a backup that differs.
COMPARED_BACKUPS: Final = 8
#: The result of a drill says how many volumes and checks it has not tested.
DRILL_COUNTS: Final = 8
#: A project's history remembers which notices ``compose up`` has printed.
SHOWN_NOTICES: Final = 8
#: Tasks record whether they have listened, what their start has to prove, and the failures before them.
START_TERMS: Final = 8
#: The record of a path has the disks that are mounted inside it, and its unsent copy remembers all its disks.
PATH_DISKS: Final = 8
#: Nodes report when their trash is about to delete entries early, and what it has deleted.
TRASH_REPORTS: Final = 8
#: The name of a Compose project's service may be too long for the DNS. An earlier leader would refuse its updates,
#: and an earlier node would put the name into its answer to a reverse lookup.
LONG_SERVICE_NAMES: Final = 8
#: Services have fixed addresses. An earlier host would not resolve their names while no task is ready.
FIXED_ADDRESSES: Final = 8

#: Nodes report what fails in pyswarm's own processes.
REPORTED_FAILURES: Final = 9
#: Messages are stored with their causes. Earlier releases decide by the words.
CAUSES: Final = 9
#: Nodes mark the paths that have moved away from them, and a restored swarm starts no task there.
MOVED_PATHS: Final = 9
#: Tasks report each port on which they listen, and their successors have to open these ports.
INHERITED_PORTS: Final = 9
#: The swarm keeps the replaced certificates of domains. On request, it revokes them and replaces its ACME key.
REVOCATIONS: Final = 9
#: The swarm remembers the digests of tags, and managers' nodes look them up.
IMAGE_CHECKS: Final = 9
#: Networks keep their projects apart. An earlier host would let every container reach every other.
ISOLATED_NETWORKS: Final = 9
#: Drills rehearse updates, for which nodes run jobs in the copy.
REHEARSALS: Final = 9
