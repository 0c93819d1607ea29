"""Views, through which readers see the store's tables: the committed state, or that state with a transaction's
changes.
"""

from abc import ABC, abstractmethod
from collections.abc import Mapping
from typing import cast

from pyswarm.common.compatibility import previous_release
from pyswarm.common.compatibility.formats import NEWEST_FORMAT
from pyswarm.common.types import Cluster, Config, Network, Secret
from pyswarm.common.types.backup import Backup, ForeignBackup
from pyswarm.common.types.baseline import Baseline
from pyswarm.common.types.deployment import DeclaredNames, Deployment, DeploymentFile, ProjectLock
from pyswarm.common.types.domain_certificate import DomainCertificate
from pyswarm.common.types.drill import ProjectDrills, Rehearsal
from pyswarm.common.types.image_checks import TagRecord
from pyswarm.common.types.operation import Operation
from pyswarm.common.types.zone import Zone
from pyswarm.manager.consensus.state.entry import Stored
from pyswarm.manager.consensus.state.staged import (
    StagedFileTable,
    StagedNodeTable,
    StagedServiceTable,
    StagedTable,
    StagedTaskTable,
    StagedVolumeTable,
)
from pyswarm.manager.consensus.state.tables import (
    FileTable,
    LiveFileTable,
    LiveNodeTable,
    LiveServiceTable,
    LiveTable,
    LiveTaskTable,
    LiveVolumeTable,
    NodeTable,
    ServiceTable,
    Table,
    TaskTable,
    VolumeTable,
)


class View(ABC):
    """Read access to all tables of the store.

    A view is not a copy, so after an ``await`` it may show a later state. The objects in it are immutable, and may
    be kept.
    """

    nodes: NodeTable
    services: ServiceTable
    tasks: TaskTable
    networks: Table[Network]
    secrets: FileTable[Secret]
    configs: FileTable[Config]
    volumes: VolumeTable
    clusters: Table[Cluster]
    operations: Table[Operation]
    backups: Table[Backup]
    foreign_backups: Table[ForeignBackup]
    baselines: Table[Baseline]
    deployments: Table[Deployment]
    deployment_files: Table[DeploymentFile]
    project_locks: Table[ProjectLock]
    declared_names: Table[DeclaredNames]
    drills: Table[ProjectDrills]
    rehearsals: Table[Rehearsal]
    domain_certificates: Table[DomainCertificate]
    zones: Table[Zone]
    tag_records: Table[TagRecord]
    #: All tables, by the name of their kind.
    tables: Mapping[str, Table[Stored]]

    @property
    @abstractmethod
    def index(self) -> int:
        """The index of the last Raft log entry that was applied to this state."""

    @property
    def cluster(self) -> Cluster | None:
        """The one cluster object; None before ``swarm init`` stored it."""
        return next(iter(self.clusters.values()), None)


class LiveView(View):
    """The view of the committed state, which the state machine changes as it applies entries."""

    def __init__(self) -> None:
        self.nodes: LiveNodeTable = LiveNodeTable("node")
        self.services: LiveServiceTable = LiveServiceTable("service")
        self.tasks: LiveTaskTable = LiveTaskTable("task")
        self.networks: LiveTable[Network] = LiveTable("network")
        self.secrets: LiveFileTable[Secret] = LiveFileTable("secret")
        self.configs: LiveFileTable[Config] = LiveFileTable("config")
        self.volumes: LiveVolumeTable = LiveVolumeTable("volume")
        self.nodes.volumes = self.volumes
        self.clusters: LiveTable[Cluster] = LiveTable("cluster")
        self.operations: LiveTable[Operation] = LiveTable("operation")
        self.backups: LiveTable[Backup] = LiveTable("backup")
        self.foreign_backups: LiveTable[ForeignBackup] = LiveTable("foreign-backup")
        self.baselines: LiveTable[Baseline] = LiveTable("baseline")
        self.deployments: LiveTable[Deployment] = LiveTable("deployment")
        self.deployment_files: LiveTable[DeploymentFile] = LiveTable("deployment-file")
        self.project_locks: LiveTable[ProjectLock] = LiveTable("project-lock")
        self.declared_names: LiveTable[DeclaredNames] = LiveTable("declared-names")
        self.drills: LiveTable[ProjectDrills] = LiveTable("project-drills")
        self.rehearsals: LiveTable[Rehearsal] = LiveTable("rehearsal")
        self.domain_certificates: LiveTable[DomainCertificate] = LiveTable("certificate")
        self.zones: LiveTable[Zone] = LiveTable("zone")
        self.tag_records: LiveTable[TagRecord] = LiveTable("tag-record")
        self.applied = 0
        self.tables: Mapping[str, LiveTable[Stored]] = cast(
            Mapping[str, LiveTable[Stored]],
            {
                t.kind: t
                for t in (
                    *(self.volumes, self.clusters, self.nodes, self.networks, self.secrets, self.configs),
                    *(self.services, self.tasks, self.operations, self.backups, self.domain_certificates),
                    *(self.baselines, self.deployments, self.deployment_files, self.project_locks),
                    *(self.zones, self.drills, self.tag_records, self.rehearsals, self.declared_names),
                    self.foreign_backups,
                )
            },
        )

    @property
    def index(self) -> int:
        return self.applied

    @property
    def format(self) -> int:
        """The lowest format that can hold all objects in this state. A manager's release of pyswarm must be able
        to read that format.
        """
        newest = previous_release.FORMAT
        for table in self.tables.values():
            for number in table.newer.values():
                if number >= NEWEST_FORMAT:
                    # The search ends early, because there may be very many objects and usually the first has the
                    # newest format.
                    return number
                newest = max(newest, number)
        return newest


class StagedView(View):
    """A view of the committed state with one transaction's uncommitted changes on top."""

    def __init__(self, live: View) -> None:
        self._live = live
        self.nodes: StagedNodeTable = StagedNodeTable(live.nodes, LiveNodeTable)
        self.services: StagedServiceTable = StagedServiceTable(live.services, LiveServiceTable)
        self.tasks: StagedTaskTable = StagedTaskTable(live.tasks, LiveTaskTable)
        self.networks: StagedTable[Network] = StagedTable(live.networks, LiveTable)
        self.secrets: StagedFileTable[Secret] = StagedFileTable(live.secrets, LiveFileTable)
        self.configs: StagedFileTable[Config] = StagedFileTable(live.configs, LiveFileTable)
        self.volumes: StagedVolumeTable = StagedVolumeTable(live.volumes, LiveVolumeTable)
        self.nodes.volumes = self.volumes
        self.clusters: StagedTable[Cluster] = StagedTable(live.clusters, LiveTable)
        self.operations: StagedTable[Operation] = StagedTable(live.operations, LiveTable)
        self.backups: StagedTable[Backup] = StagedTable(live.backups, LiveTable)
        self.foreign_backups: StagedTable[ForeignBackup] = StagedTable(live.foreign_backups, LiveTable)
        self.baselines: StagedTable[Baseline] = StagedTable(live.baselines, LiveTable)
        self.deployments: StagedTable[Deployment] = StagedTable(live.deployments, LiveTable)
        self.deployment_files: StagedTable[DeploymentFile] = StagedTable(live.deployment_files, LiveTable)
        self.project_locks: StagedTable[ProjectLock] = StagedTable(live.project_locks, LiveTable)
        self.declared_names: StagedTable[DeclaredNames] = StagedTable(live.declared_names, LiveTable)
        self.drills: StagedTable[ProjectDrills] = StagedTable(live.drills, LiveTable)
        self.rehearsals: StagedTable[Rehearsal] = StagedTable(live.rehearsals, LiveTable)
        self.domain_certificates: StagedTable[DomainCertificate] = StagedTable(live.domain_certificates, LiveTable)
        self.zones: StagedTable[Zone] = StagedTable(live.zones, LiveTable)
        self.tag_records: StagedTable[TagRecord] = StagedTable(live.tag_records, LiveTable)
        self.tables: Mapping[str, StagedTable[Stored]] = cast(
            Mapping[str, StagedTable[Stored]],
            {
                t.kind: t
                for t in (
                    *(self.volumes, self.clusters, self.nodes, self.networks, self.secrets, self.configs),
                    *(self.services, self.tasks, self.operations, self.backups, self.domain_certificates),
                    *(self.baselines, self.deployments, self.deployment_files, self.project_locks),
                    *(self.zones, self.drills, self.tag_records, self.rehearsals, self.declared_names),
                    self.foreign_backups,
                )
            },
        )

    @property
    def index(self) -> int:
        return self._live.index
