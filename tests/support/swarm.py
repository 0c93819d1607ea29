"""A leader's loops over a store, with agents in memory, in virtual time."""

import msgspec

from pyswarm.common.backupstores.keys import new_recovery_key
from pyswarm.common.ids import new_id
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.types import (
    Cluster,
    ContainerSpec,
    IPAMConfig,
    JobStatus,
    Network,
    NetworkAttachmentConfig,
    NetworkSpec,
    ReplicatedMode,
    Resources,
    Service,
    ServiceMode,
    ServiceSpec,
    Task,
    TaskSpec,
    TaskState,
    UpdateConfig,
    Version,
)
from pyswarm.common.types.backup_store import BackupStores
from pyswarm.manager.consensus.state import StoreLoop, Transaction
from pyswarm.manager.resources.allocator import Allocator
from pyswarm.manager.resources.allocator.attachments import AttachmentRequest, attachment
from pyswarm.manager.resources.allocator.subnets import allocate_network
from pyswarm.manager.tasks.orchestrator import Orchestrator, TaskReaper, VersionFollower
from pyswarm.manager.tasks.scheduler.scheduler import Scheduler
from support.auditor import Auditor
from support.fake_agents import FakeAgents
from support.store import local_store
from support.virtual_clock import VirtualClock

#: Long enough for all loops to do what can be done at once.
SETTLE_S = 0.5
#: Longer than the monitor period of an update.
WATCHED_S = 8.0
ROLLBACK = UpdateConfig(failure_action="rollback")
_NONE = Resources()


class SoleLeader:
    """Stands for Raft with this manager as the only member."""

    is_leader = True
    leader = None
    term = 1
    timeout_extension_s = cut_off_s = 0.0

    async def read_barrier(self) -> None:
        """Returns at once, as there are no other members."""


class Swarm:
    """A leader's loops over a store, and the agents. An auditor checks everything they do."""

    def __init__(self) -> None:
        self.clock = VirtualClock()
        self.store, self.proposer = local_store(self.clock)
        self.agents = FakeAgents(self.store, self.clock)
        self.auditor = Auditor(self.store, self.clock)
        self.failures: list[BaseException] = []
        self._leader: TaskGroupOwner | None = None
        self._others = TaskGroupOwner("agents", lambda name, error: self.failures.append(error))

    async def start(self, nodes: int, resources: Resources = _NONE) -> None:
        await self.store.update(
            lambda tx: tx.create(
                Cluster(id="cluster", backup_stores=BackupStores(recovery_key=new_recovery_key()))
            )
        )
        for number in range(1, nodes + 1):
            await self.agents.add_node(f"h{number}", resources)
        for loop in self.others():
            self._others.spawn(loop.run(), loop.name)
        self.lead()
        await self.clock.settle()

    def lead(self) -> None:
        """Starts the leader's loops, as after an election."""
        self._leader = TaskGroupOwner("leader", lambda name, error: self.failures.append(error))
        for loop in self.loops():
            self._leader.spawn(loop.run(), loop.name)

    def others(self) -> list[FakeAgents | Auditor]:
        """Returns the loops that run whoever leads: the fake agents and the auditor."""
        return [self.agents, self.auditor]

    def loops(self) -> list[StoreLoop]:
        kinds: list[type[StoreLoop]] = [Allocator, Scheduler, Orchestrator, VersionFollower, TaskReaper]
        return [kind(self.store, self.clock) for kind in kinds]

    async def depose(self) -> None:
        """Stops the leader's loops."""
        assert self._leader is not None
        await self._leader.stop()

    async def stop(self) -> None:
        await self.depose()
        await self._others.stop()
        self.store.validate()
        assert not self.failures, self.failures

    async def create(self, name: str, replicas: int = 1, image: str = "busybox", **spec: object) -> Service:
        service = Service(id=f"svc-{name}", spec=service_spec(name, replicas, image, **spec))
        if service.spec.mode.is_job:
            service = msgspec.structs.replace(service, job_status=JobStatus())
        await self.store.update(lambda tx: tx.create(service))
        return service

    async def update(self, service: Service, **changes: object) -> None:
        """Replaces a service's spec in the store with one built from ``changes``, as ``service update`` does. A
        job starts its next run.
        """
        spec = service_spec(service.spec.name, **changes)  # type: ignore[arg-type]

        def build(tx: Transaction) -> None:
            current = tx.view.services.find(service.id)
            changed = msgspec.structs.replace(
                current,
                spec=spec,
                previous_spec=current.spec,
                update_status=None,
                spec_version=current.version.index,
            )
            if current.job_status is not None:
                run = Version(index=current.job_status.job_iteration.index + 1)
                changed = msgspec.structs.replace(
                    changed, job_status=JobStatus(job_iteration=run, last_execution=tx.now)
                )
            tx.update(changed)

        await self.store.update(build)

    async def network(self, name: str, subnet: str = "") -> str:
        ipam = (IPAMConfig(subnet=subnet),) if subnet else ()
        network = Network(id=f"net-{name}", spec=NetworkSpec(name=name, ipam=ipam, attachable=True))
        await self.store.update(lambda tx: tx.create(allocate_network(tx.view, network)))
        return network.id

    async def attach(self, node_id: str, network: str) -> str:
        """Does the same as ``docker run --network`` on that node; returns the id of the task for the container."""
        request, task_id = AttachmentRequest(network=network), new_id()
        await self.store.update(lambda tx: tx.create(attachment(tx.view, node_id, task_id, request, tx.now)))
        return task_id

    def tasks(self, service: Service) -> list[Task]:
        return sorted(self.store.view.tasks.by_service(service.id), key=lambda t: (t.slot, t.created_at))

    def running(self, service: Service) -> list[Task]:
        return [
            t
            for t in self.tasks(service)
            if t.status.state is TaskState.RUNNING and t.desired_state is TaskState.RUNNING
        ]

    def update_state(self, service: Service) -> str:
        status = self.store.view.services.find(service.id).update_status
        return status.state if status is not None else ""


def service_spec(name: str, replicas: int = 1, image: str = "busybox", **more: object) -> ServiceSpec:
    networks = tuple(NetworkAttachmentConfig(target=str(n)) for n in more.pop("networks", ()))  # type: ignore[attr-defined]
    names = ("update_config", "rollback_config", "endpoint_spec", "pyswarm", "labels")
    of_service = {key: more.pop(key) for key in names if key in more}
    mode = more.pop("mode", None) or ServiceMode(replicated=ReplicatedMode(replicas=replicas))
    template = TaskSpec(container_spec=ContainerSpec(image=image), networks=networks, **more)  # type: ignore[arg-type]
    return ServiceSpec(
        name=name,
        task_template=template,
        mode=mode,  # type: ignore[arg-type]
        **of_service,  # type: ignore[arg-type]
    )
