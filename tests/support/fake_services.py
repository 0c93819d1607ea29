"""The services, tasks and networks of a cluster without a store."""

from collections.abc import AsyncGenerator, Callable, Sequence
from typing import Any

import msgspec
from msgspec.structs import replace

from pyswarm.common.errors import (
    AlreadyExists,
    FailedPrecondition,
    InvalidArgument,
    PyswarmError,
    UpdateOutOfSequence,
)
from pyswarm.common.ids import new_id
from pyswarm.common.types import (
    ENGINE_NETWORKS,
    ContainerStatus,
    GivenAuth,
    JobStatus,
    Network,
    NetworkCheck,
    Node,
    Service,
    ServiceDiagnosis,
    ServiceStatus,
    Task,
    TaskDiagnosis,
    TaskNetwork,
    TaskState,
    TaskStatus,
    Version,
)
from pyswarm.manager.control.validate.mode import with_numbers
from pyswarm.manager.control.validate.specs import check_service
from pyswarm.proto.control.base_client import Warn
from support.fake_files import NOW, FakeFiles, find, labelled, matches


class FakeServices(FakeFiles):
    """The services of ``FakeControl``, with their tasks and networks. As soon as a task is made, ``place`` decides
    where it is."""

    def __init__(self) -> None:
        super().__init__()
        self.nodes: dict[str, Node] = {}
        self.networks: dict[str, Network] = {}
        self.list_error: PyswarmError | None = None
        #: The warnings that changes of services return, and the answer to ``why``.
        self.warnings: list[str] = []
        self.waiting: tuple[TaskDiagnosis, ...] = ()
        self.checked = NetworkCheck()
        self.part_size = 1000
        self.place: Callable[[Task], Task] = self.run_everywhere

    def run_everywhere(self, task: Task) -> Task:
        """Returns the task as running on one of the nodes, chosen by its slot. A job's task is returned as
        complete.
        """
        nodes = list(self.nodes)
        container = ContainerStatus(container_id=new_id() * 2, pid=4711)
        state, message = TaskState.RUNNING, "started"
        if task.job_iteration is not None:
            state, message = TaskState.COMPLETE, "finished"
        status = TaskStatus(timestamp=NOW, state=state, message=message, container_status=container)
        return replace(task, node_id=task.node_id or nodes[task.slot % len(nodes)], status=status)

    def keep_pending(self, reason: str) -> Callable[[Task], Task]:
        """Returns a function for ``place`` that leaves every task pending, with ``reason`` as its error."""

        def place(task: Task) -> Task:
            return replace(task, status=TaskStatus(timestamp=NOW, state=TaskState.PENDING, err=reason))

        return place

    async def get_service(self, ref: str) -> Service:
        return find(self.services, ref, "service", lambda s: s.spec.name)

    async def list_services(self, filters: Any = None) -> list[Service]:
        if self.list_error is not None:
            raise self.list_error
        return [
            s
            for s in self.services.values()
            if matches(filters, "id", s.id.startswith)
            and matches(filters, "name", s.spec.name.startswith)
            and labelled(filters, s.spec.labels)
        ]

    async def service_statuses(self, filters: Any = None) -> list[ServiceStatus]:
        return [self._status(service) for service in await self.list_services(filters)]

    async def list_replicas(self, _filters: Any = None) -> list[Any]:
        """Answers as a leader of the previous release, so that the client has to judge the replicas itself."""
        raise InvalidArgument("unknown kind of object")

    def _status(self, service: Service) -> ServiceStatus:
        iteration = service.job_status.job_iteration.index if service.job_status else None
        tasks = [t for t in self.tasks.values() if t.service_id == service.id and t.job_iteration == iteration]
        states = [t.status.state for t in tasks if t.is_wanted]
        wanted = {"replicated": service.spec.replicas, "replicated-job": service.spec.max_concurrent}
        return ServiceStatus(
            service_id=service.id,
            running_tasks=states.count(TaskState.RUNNING),
            desired_tasks=wanted.get(service.spec.mode.kind, len(states) - states.count(TaskState.COMPLETE)),
            completed_tasks=states.count(TaskState.COMPLETE),
        )

    async def check_stack(self, services: Sequence[Any]) -> tuple[str, str, str]:
        """Validates the services' specs. Returns the kind, name and error of the first invalid service, or three
        empty strings.
        """
        for spec in services:
            try:
                check_service(spec)
            except InvalidArgument as exc:
                return "service", spec.name, str(exc)
        return "", "", ""

    async def why(self, ref: str, slot: str = "") -> ServiceDiagnosis:
        """Returns the entries of ``waiting`` for the service's tasks.

        ``slot`` chooses by the end of the task's name.
        """
        service = await self.get_service(ref)
        asked = f".{slot}" if slot else ""
        tasks = tuple(t for t in self.waiting if t.name.startswith(service.spec.name) and t.name.endswith(asked))
        return ServiceDiagnosis(service_id=service.id, service_name=service.spec.name, tasks=tasks)

    async def create_service(self, spec: Any, registry_auth: str = "", warn: Warn = print) -> Service:
        if not spec.name:
            spec = replace(spec, name="nameless")
        check_service(spec)
        spec = await self._stored(spec)
        if any(s.spec.name == spec.name for s in self.services.values()):
            raise AlreadyExists(
                "rpc error: code = AlreadyExists desc = name conflicts with an existing object: "
                f"service {spec.name} already exists"
            )
        service = Service(
            id=new_id(),
            version=self._version(),
            created_at=NOW,
            updated_at=NOW,
            spec=spec,
            job_status=JobStatus(last_execution=NOW) if spec.mode.is_job else None,
            pull_auth=GivenAuth(value=registry_auth),
        )
        for text in self.warnings:
            warn(text)
        self.services[service.id] = service
        self._reconcile(service)
        return service

    async def update_service(
        self,
        ref: str,
        version: int,
        spec: Any,
        rollback: bool = False,
        registry_auth: str = "",
        warn: Warn = print,
    ) -> Service:
        service = await self.get_service(ref)
        for text in self.warnings:
            warn(text)
        if version != service.version.index:
            raise UpdateOutOfSequence
        if rollback:
            spec = service.previous_spec
        check_service(spec)
        spec = await self._stored(spec)
        changed = replace(
            service, version=self._version(), spec=spec, previous_spec=service.spec, job_status=_next_run(service)
        )
        if registry_auth:
            changed = replace(changed, pull_auth=GivenAuth(value=registry_auth))
        self.services[service.id] = changed
        if changed.spec.task_template != service.spec.task_template or spec.mode.is_job:
            for task in self._tasks_of(service.id):
                ended = replace(task.status, state=TaskState.SHUTDOWN)
                self.tasks[task.id] = replace(task, desired_state=TaskState.SHUTDOWN, status=ended)
        self._reconcile(changed)
        return changed

    async def remove_service(self, ref: str) -> list[str]:
        service = await self.get_service(ref)
        del self.services[service.id]
        self.tasks = {id_: t for id_, t in self.tasks.items() if t.service_id != service.id}
        return []

    async def _stored(self, spec: Any) -> Any:
        """Returns the spec as it is stored: with ids of networks, and all numbers of the mode."""
        template = spec.task_template
        networks = [
            attached
            if attached.target in ENGINE_NETWORKS
            else replace(attached, target=(await self.get_network(attached.target)).id)
            for attached in template.networks
        ]
        return replace(spec, mode=with_numbers(spec), task_template=replace(template, networks=tuple(networks)))

    def _tasks_of(self, service_id: str) -> list[Task]:
        return [t for t in self.tasks.values() if t.service_id == service_id and t.is_wanted]

    def _reconcile(self, service: Service) -> None:
        alive = {t.slot_key: t for t in self._tasks_of(service.id)}
        spec = service.spec
        number = spec.completions if spec.mode.replicated_job else spec.replicas
        wanted = dict.fromkeys([*self.nodes] if spec.mode.is_global else range(1, number + 1))
        for slot, task in alive.items():
            if slot not in wanted:
                del self.tasks[task.id]
        for slot in wanted:
            if slot not in alive:
                self._make_task(service, slot)

    def _make_task(self, service: Service, key: int | str) -> None:
        slot, node_id = (key, "") if isinstance(key, int) else (0, key)
        attachments = tuple(
            TaskNetwork(network_id=n.target, addr=f"10.0.1.{slot + 1}/24")
            for n in service.spec.task_template.networks
        )
        task = Task(
            id=new_id(),
            version=self._version(),
            created_at=NOW,
            updated_at=NOW,
            service_id=service.id,
            service_name=service.spec.name,
            service_labels=service.spec.labels,
            slot=slot,
            node_id=node_id,
            spec=service.spec.task_template,
            job_iteration=service.job_status.job_iteration.index if service.job_status else None,
            desired_state=TaskState.COMPLETE if service.spec.mode.is_job else TaskState.RUNNING,
            networks=attachments,
        )
        self.tasks[task.id] = self.place(task)

    async def get_task(self, ref: str) -> Task:
        called = (t for t in self.tasks.values() if t.status.container_status)
        for task in called:
            if task.status.container_status.is_called(ref) or task.container_name == ref:
                return task
        return find(self.tasks, ref, "task", lambda t: t.name)

    async def list_tasks(self, filters: Any = None) -> list[Task]:
        return [
            t
            for t in self.tasks.values()
            if matches(filters, "service", (t.service_id, t.service_name).__contains__)
            and matches(filters, "node", t.node_id.__eq__)
            and matches(filters, "desired-state", t.desired_state.value.__eq__)
            and labelled(filters, t.service_labels)
            and (
                not (filters or {}).get("_up-to-date") or t.spec == self.services[t.service_id].spec.task_template
            )
        ]

    async def encoded_tasks(self, filters: Any = None) -> AsyncGenerator[list[bytes], None]:
        """Yields the tasks as MessagePack, in parts of ``part_size``."""
        found = [msgspec.msgpack.encode(task) for task in await self.list_tasks(filters)]
        for start in range(0, len(found), self.part_size) or (0,):
            yield found[start : start + self.part_size]

    async def get_network(self, ref: str) -> Network:
        return find(self.networks, ref, "network", lambda n: n.spec.name)

    async def list_networks(self, filters: Any = None) -> list[Network]:
        return [n for n in self.networks.values() if labelled(filters, n.spec.labels)]

    async def create_network(self, spec: Any) -> Network:
        if any(n.spec.name == spec.name for n in self.networks.values()):
            raise AlreadyExists(f"network with name {spec.name} already exists")
        number = len(self.networks) + 1
        network = Network(
            id=new_id(),
            version=self._version(),
            created_at=NOW,
            spec=spec,
            subnet=spec.ipam[0].subnet if spec.ipam else f"10.0.{number}.0/24",
            gateway=f"10.0.{number}.1",
            vni=4096 + number,
        )
        self.networks[network.id] = network
        return network

    async def remove_network(self, ref: str) -> None:
        network = await self.get_network(ref)
        users = [
            s for s in self.services.values() for n in s.spec.task_template.networks if n.target == network.id
        ]
        if users:
            raise FailedPrecondition(
                "rpc error: code = FailedPrecondition desc = network "
                f"{network.id} is in use by service {users[0].id}"
            )
        del self.networks[network.id]

    async def check_networks(self, refs: Sequence[str] = ()) -> NetworkCheck:
        """Returns the result that the test has put in ``checked``. Raises NotFound for an unknown network."""
        for ref in refs:
            await self.get_network(ref)
        return self.checked


def _next_run(service: Service) -> JobStatus | None:
    """Returns the status after an update, which runs a job again."""
    if service.job_status is None:
        return None
    return JobStatus(job_iteration=Version(index=service.job_status.job_iteration.index + 1), last_execution=NOW)
