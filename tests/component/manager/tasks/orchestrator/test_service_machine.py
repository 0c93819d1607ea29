"""Services of every mode during random events, in virtual time: a leader's loops, and agents in memory.

After each event the limits of every service hold, and there was a reason for each task that was made, placed or
stopped (``support.auditor``). Once there are no more events, each service has the tasks that it asks for, and
nothing changes any more.
"""

import asyncio
import os
from collections import Counter
from collections.abc import Coroutine, Iterable
from typing import Any

import msgspec
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule
from support.control_context import control_context
from support.plans import mode_of
from support.swarm import Swarm, service_spec
from support.user import User

from pyswarm.common.causes import DecisionCause
from pyswarm.common.types import (
    SECOND_NS,
    EndpointSpec,
    Mount,
    NodeAvailability,
    NodeState,
    Placement,
    PortConfig,
    ResourceRequirements,
    Resources,
    RestartPolicy,
    Service,
    ServiceExtras,
    ServiceMode,
    ServiceSpec,
    Task,
    TaskState,
    UpdateConfig,
)
from pyswarm.common.types.node import DiscreteGenericResource, GenericResource, NamedGenericResource
from pyswarm.manager.control.nodes import NodeHandlers
from pyswarm.manager.resources.volume_records import give_up_volume
from pyswarm.manager.tasks.orchestrator import Orchestrator
from pyswarm.manager.tasks.orchestrator import plan_rollback as rollback

replace = msgspec.structs.replace
NODES = 3
MOST_SERVICES = 3
GIB = 1 << 30
#: Longer than any restart delay, monitor period, deadline and update of a few tasks here.
CALM_S = 150.0
DEADLINE_NS = 20 * SECOND_NS
CONFIGS = st.builds(
    UpdateConfig,
    parallelism=st.integers(0, 2),
    order=st.sampled_from(["stop-first", "start-first"]),
    delay_ns=st.sampled_from([0, 0, 2 * SECOND_NS]),
    monitor_ns=st.just(SECOND_NS),
    max_failure_ratio=st.sampled_from([0.0, 0.0, 0.5]),
    failure_action=st.sampled_from(["pause", "continue", "rollback"]),
)
POLICIES = st.builds(
    RestartPolicy,
    condition=st.sampled_from(["any", "any", "on-failure", "none"]),
    delay_ns=st.sampled_from([0, SECOND_NS, 5 * SECOND_NS]),
    max_attempts=st.sampled_from([None, None, 1, 2]),
    window_ns=st.sampled_from([None, 10 * SECOND_NS]),
)
KINDS = st.sampled_from(["replicated", "replicated", "global", "replicated-job", "global-job"])
ONLY_A = Placement(constraints=("node.labels.zone == a",))
#: What is asked of nodes. All but ``zone`` only of replicated services, of which a task may wait for a place.
ASKS = ("", "", "zone", "port", "one a node", "two a node", "memory", "gpu", "licence", "volume")
#: Images, and which of them never run for long.
IMAGES = ("one", "two", "crash", "unhealthy", "sick")
BAD_IMAGES = ("crash", "unhealthy", "sick")


def gpu(name: str) -> GenericResource:
    return GenericResource(named_resource_spec=NamedGenericResource(kind="gpu", value=name))


def number_of(kind: str, number: int) -> GenericResource:
    return GenericResource(discrete_resource_spec=DiscreteGenericResource(kind=kind, value=number))


def counted(resources: Iterable[GenericResource]) -> int:
    found = (resource.discrete_resource_spec for resource in resources)
    return sum(discrete.value for discrete in found if discrete is not None)


def some(size: int) -> Resources:
    """A node's resources: enough for ``size`` tasks of each sort."""
    gpus = tuple(gpu(f"gpu-{number}") for number in range(size))
    return Resources(memory_bytes=size * GIB, generic_resources=(*gpus, number_of("licence", size)))


#: Enough for all tasks in this test.
PLENTY = some(2 * 4 * MOST_SERVICES)


def asking(ask: str, port: int) -> dict[str, Any]:
    """The parts of a service's spec that limit its nodes."""
    if ask == "zone":
        return {"placement": ONLY_A}
    if ask == "port":
        published = PortConfig(target_port=80, published_port=port, publish_mode="host")
        return {"endpoint_spec": EndpointSpec(ports=(published,))}
    if ask in ("one a node", "two a node"):
        return {"placement": Placement(max_replicas=1 if ask == "one a node" else 2)}
    reserved = {
        "memory": Resources(memory_bytes=GIB),
        "gpu": Resources(generic_resources=(number_of("gpu", 1),)),
        "licence": Resources(generic_resources=(number_of("licence", 1),)),
    }.get(ask)
    return {"resources": ResourceRequirements(reservations=reserved)} if reserved is not None else {}


def with_image(spec: ServiceSpec, image: str) -> ServiceSpec:
    container = replace(spec.task_template.container_spec, image=image)
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))


class Services(RuleBasedStateMachine):
    """The rules; a number chooses the service, node or task that an event is about."""

    def __init__(self) -> None:
        super().__init__()
        self.runner = asyncio.Runner()
        self.swarm = self.runner.run(self._make())
        self.user = User(self.swarm)
        self.nodes = [f"node-h{number}" for number in range(1, NODES + 1)]
        self.count = 0
        self.node_count = NODES
        #: Number of turns of the event loop until another manager leads, while an event is still being handled.
        self.turns: int | None = None

    async def _make(self) -> Swarm:
        swarm = Swarm()
        await swarm.start(NODES, PLENTY)
        swarm.agents.lifetimes["sick"] = 0.5
        return swarm

    def do(self, work: Coroutine[Any, Any, object], seconds: float = 0.0) -> None:
        """Causes an event, and then lets ``seconds`` pass."""

        async def both() -> None:
            await work
            if self.turns is not None:
                for _ in range(self.turns):
                    await asyncio.sleep(0)
                self.turns = None
                await self.swarm.depose()
                self.swarm.lead()
            await self.swarm.clock.advance(seconds)

        self.runner.run(both())

    @property
    def services(self) -> list[Service]:
        return sorted(self.swarm.store.view.services.values(), key=lambda s: s.spec.name)

    def node(self, choose: int) -> str:
        return self.nodes[choose % NODES]

    @initialize(stop_s=st.sampled_from([0.0, 3.0]), start_s=st.sampled_from([0.0, 1.0]))
    def agents(self, stop_s: float, start_s: float) -> None:
        self.swarm.agents.stop_s, self.swarm.agents.start_s = stop_s, start_s

    @precondition(lambda self: len(self.services) < MOST_SERVICES)
    @rule(kind=KINDS, count=st.integers(0, 4), config=CONFIGS, policy=POLICIES, ask=st.sampled_from(ASKS))
    def create(self, kind: str, count: int, config: UpdateConfig, policy: RestartPolicy, ask: str) -> None:
        self.count += 1
        mode = mode_of(kind, count, at_once=2)
        if mode.replicated is None and ask != "zone":
            ask = ""
        extras = ServiceExtras(progress_deadline_ns=DEADLINE_NS)
        more: dict[str, Any] = {"mode": mode, "restart_policy": policy, "pyswarm": extras}
        if mode.is_job:
            more["restart_policy"] = replace(policy, condition="on-failure", max_attempts=None)
        else:
            more["update_config"] = config
        more |= asking(ask, 8000 + self.count)
        spec = service_spec(f"s{self.count}", 0, "once" if mode.is_job else "busybox", **more)
        if ask == "volume":
            mount = Mount(type="volume", source="data", target="/data")
            container = replace(spec.task_template.container_spec, mounts=(mount,))
            spec = replace(spec, task_template=replace(spec.task_template, container_spec=container))
        self.do(self.user.actions.create(spec), 1)

    def change(self, service: Service, spec: ServiceSpec) -> None:
        self.do(self.user.actions.update(service.id, service.version.index, spec))

    @precondition(lambda self: self.services)
    @rule(choose=st.integers(0, 9), image=st.sampled_from(IMAGES), count=st.integers(0, 4))
    def update(self, choose: int, image: str, count: int) -> None:
        service = self.services[choose % len(self.services)]
        mode = mode_of(service.spec.mode.kind, count, at_once=2)
        spec = with_image(service.spec, "once" if mode.is_job else image)
        self.change(service, replace(spec, mode=mode))

    @precondition(lambda self: self.services)
    @rule(choose=st.integers(0, 9))
    def constrain(self, choose: int) -> None:
        """Sets or removes a service's constraint to a zone."""
        service = self.services[choose % len(self.services)]
        template = service.spec.task_template
        bound = replace(
            template.placement, constraints=() if template.placement.constraints else ONLY_A.constraints
        )
        self.change(service, replace(service.spec, task_template=replace(template, placement=bound)))

    @precondition(lambda self: any(s.previous_spec and not s.spec.mode.is_job for s in self.services))
    @rule()
    def roll_back(self) -> None:
        service = next(s for s in self.services if s.previous_spec and not s.spec.mode.is_job)
        self.do(self.user.actions.rollback(service.id, service.version.index))

    @precondition(lambda self: self.services)
    @rule(choose=st.integers(0, 9))
    def remove(self, choose: int) -> None:
        self.do(self.user.actions.remove(self.services[choose % len(self.services)].id))

    @rule(choose=st.integers(0, 9))
    def fail(self, choose: int) -> None:
        agents = self.swarm.agents
        running = sorted(
            (t for t in agents.containers.values() if t.node_id not in agents.cut),
            key=lambda t: (t.service_name, str(t.slot_key), t.created_at, t.node_id),
        )
        if running:
            self.do(self.swarm.agents.fail(running[choose % len(running)].id))

    @rule(choose=st.integers(0, 9), back=st.booleans(), engine=st.booleans())
    def cut_or_heal(self, choose: int, back: bool, engine: bool) -> None:
        """Loses a host or only its engine, or brings everything back."""
        node_id = self.node(choose)
        if back or node_id in self.swarm.agents.cut:
            self.do(self.swarm.agents.heal(node_id))
        elif engine:
            self.do(self.swarm.agents.lose_engine(node_id))
        else:
            self.do(self.swarm.agents.lose(node_id))

    @rule(choose=st.integers(0, 9), state=st.sampled_from([NodeState.DISCONNECTED, NodeState.READY]))
    def hang_up(self, choose: int, state: NodeState) -> None:
        node_id = self.node(choose)
        if node_id not in self.swarm.agents.cut:
            self.do(self.swarm.agents.set_state(node_id, state))

    @rule(choose=st.integers(0, 9), zone=st.sampled_from(["a", "b"]))
    def remove_node(self, choose: int, zone: str) -> None:
        """Destroys a host, removes its node, gives up its data, and lets another one join."""
        node_id = self.node(choose)
        self.node_count += 1
        name = f"h{self.node_count}"

        async def work() -> None:
            self.swarm.agents.destroy(node_id)
            await self.swarm.agents.set_state(node_id, NodeState.DOWN)
            actions = NodeHandlers(control_context(self.swarm.store, self.swarm.clock))
            await actions.remove(node_id, force=True)  # force is needed if slots keep data there
            await self.swarm.store.update(lambda tx: give_up_volume(tx, node_id, "data"))
            node = await self.swarm.agents.add_node(name, PLENTY)
            await self.swarm.agents.set_labels(node.id, zone=zone)

        self.do(work())
        self.nodes[self.nodes.index(node_id)] = f"node-{name}"

    @rule(
        choose=st.integers(0, 9),
        availability=st.sampled_from(list(NodeAvailability)),
        order=st.sampled_from(["stop-first", "start-first"]),
    )
    def availability(self, choose: int, availability: NodeAvailability, order: str) -> None:
        self.do(self.swarm.agents.set_availability(self.node(choose), availability, order))

    @rule(choose=st.integers(0, 9), zone=st.sampled_from(["a", "b"]))
    def label(self, choose: int, zone: str) -> None:
        self.do(self.swarm.agents.set_labels(self.node(choose), zone=zone))

    @rule(choose=st.integers(0, 9), size=st.integers(0, 3))
    def resize(self, choose: int, size: int) -> None:
        self.do(self.swarm.agents.set_resources(self.node(choose), some(size)))

    @rule()
    def another_leader(self) -> None:
        self.turns = 0
        self.do(asyncio.sleep(0))

    @rule(turns=st.integers(0, 80))
    def another_leader_soon(self, turns: int) -> None:
        """Lets another manager lead while the next event is being handled."""
        self.turns = turns

    @rule(seconds=st.sampled_from([0.5, 6.0]))
    def no_leader(self, seconds: float) -> None:
        async def work() -> None:
            await self.swarm.depose()
            await self.swarm.clock.advance(seconds)
            self.swarm.lead()

        self.do(work())

    @rule(seconds=st.sampled_from([0.1, 1.0, 6.0]))
    def time(self, seconds: float) -> None:
        self.do(asyncio.sleep(0), seconds)

    @invariant()
    def nothing_failed(self) -> None:
        if self.swarm.failures:
            raise self.swarm.failures[0]

    @invariant()
    def no_decision_is_missed(self) -> None:
        """An orchestrator that looks at everything finds nothing that the leader's should have done."""

        async def look() -> None:
            # What is due at this very moment may be done a moment later.
            await self.swarm.clock.advance(0.0137)
            before = self.swarm.store.view.index
            other = asyncio.create_task(Orchestrator(self.swarm.store, self.swarm.clock).run())
            await self.swarm.clock.settle()
            other.cancel()
            await asyncio.wait([other])
            assert self.swarm.store.view.index == before

        self.runner.run(look())

    @invariant()
    def limits_hold(self) -> None:
        self.swarm.store.validate()
        for service in self.services:
            tasks = self.swarm.store.view.tasks.by_service(service.id)
            wanted = [t for t in tasks if t.is_wanted and not t.status.state.ended]
            if service.spec.mode.is_job:
                self.job_limits_hold(service, wanted, tasks)
            self.places_hold(service, wanted)
            running = Counter(t.slot_key for t in self.containers(service))
            assert max(running.values(), default=0) <= 2, "a slot runs three times"

    def places_hold(self, service: Service, wanted: list[Task]) -> None:
        """The nodes of wanted tasks meet the constraints, unless tasks may not be moved from there."""
        nodes = self.swarm.store.view.nodes
        for task in (t for t in wanted if t.is_placed and t.spec.placement.constraints):
            node = nodes.get(task.node_id)
            if node is not None and node.spec.availability is NodeAvailability.ACTIVE and not node.runs_on:
                assert node.spec.labels.get("zone") == "a"

    @invariant()
    def no_node_is_overbooked(self) -> None:
        """No node has more reserved than it has, unless tasks may not be moved from there."""
        view = self.swarm.store.view
        for node in view.nodes.values():
            if node.spec.availability is not NodeAvailability.ACTIVE or node.runs_on:
                continue
            there = [t for t in view.tasks.by_node(node.id) if t.is_wanted and t.is_placed]
            tasks = [t for t in there if not t.status.state.ended]
            memory = sum(t.spec.resources.reservations.memory_bytes for t in tasks)
            assert memory <= node.description.resources.memory_bytes, f"{node.id} is overbooked"
            claimed = [resource for t in tasks for resource in t.generic_resources]
            total = node.description.resources.generic_resources
            named = {resource.named_resource_spec for resource in claimed}
            assert named <= {None, *(r.named_resource_spec for r in total)}, f"{node.id} has that no more"
            assert counted(claimed) <= counted(total), f"{node.id} is overbooked"

    def job_limits_hold(self, service: Service, wanted: list[Task], tasks: list[Task]) -> None:
        assert service.job_status is not None
        run = service.job_status.job_iteration.index
        of_this_run = [t for t in tasks if t.job_iteration == run]
        done = {t.slot_key for t in of_this_run if t.status.state is TaskState.COMPLETE}
        active = {t.slot_key for t in wanted if t.job_iteration == run}
        if not service.spec.mode.is_global:
            assert len(active) <= service.spec.max_concurrent
            assert len(done | active) <= service.spec.completions
        assert len(done) == sum(1 for t in of_this_run if t.status.state is TaskState.COMPLETE)

    def containers(self, service: Service) -> list[Task]:
        """The running tasks on nodes that are not away. A lost host may still run tasks that were replaced long
        ago."""
        agents = self.swarm.agents
        lost = agents.cut
        return [t for t in agents.containers.values() if t.service_id == service.id and t.node_id not in lost]

    def teardown(self) -> None:
        try:
            self.come_to_rest()
            self.runner.run(self.swarm.stop())
        finally:
            self.runner.close()

    def come_to_rest(self) -> None:
        for node_id in self.nodes:
            self.do(self.swarm.agents.set_resources(node_id, PLENTY))
            self.do(self.swarm.agents.set_labels(node_id, zone="a"))
            self.do(self.swarm.agents.set_availability(node_id, NodeAvailability.ACTIVE))
            self.do(self.swarm.agents.heal(node_id))
        for service in self.services:
            specs = [service.spec] if service.previous_spec is None else [service.spec, service.previous_spec]
            if any(spec.task_template.container_spec.image in BAD_IMAGES for spec in specs):
                mended = with_image(service.spec, "mended")
                config = replace(rollback.config_of(service), failure_action="pause")
                self.change(service, replace(mended, update_config=config))
        self.time(CALM_S)
        before = {t.id: t for t in self.swarm.store.view.tasks.values()}
        for service in self.services:
            self.has_what_it_asks_for(service)
        self.time(CALM_S)
        assert {t.id: t for t in self.swarm.store.view.tasks.values()} == before, "something moves by itself"
        self.another_leader()
        self.time(CALM_S)
        assert {t.id: t for t in self.swarm.store.view.tasks.values()} == before, "a new leader moves something"
        self.nothing_failed()

    def has_what_it_asks_for(self, service: Service) -> None:
        spec, tasks = service.spec, self.swarm.store.view.tasks.by_service(service.id)
        halted = rollback.is_halted(service)
        run = service.job_status.job_iteration.index if service.job_status is not None else None
        assert not any(t.is_wanted for t in tasks if t.job_iteration != run)
        tasks = [t for t in tasks if t.job_iteration == run]
        reached = TaskState.COMPLETE if spec.mode.is_job else TaskState.RUNNING
        there = [t for t in tasks if t.is_wanted and t.status.state is reached]
        refused = [t for t in tasks if t.stop_cause is DecisionCause.NOT_RESTARTED]
        left = {str(t.slot_key) for t in refused} - {str(t.slot_key) for t in tasks if t.is_wanted}
        assert not rollback.is_active(service), service.update_status
        if not halted:
            given_up = {t.slot_key for t in refused if t.spec_version == service.spec_version}
            new = [t for t in tasks if t.is_wanted and t.slot_key not in given_up]
            # A task on a fit node stays, even if only the placement in its spec is outdated.
            placement = spec.task_template.placement
            assert all(replace(t.spec, placement=placement) == spec.task_template for t in new), (spec, tasks)
        wanted = wanted_slots(spec.mode, self.nodes)
        if spec.mode.kind == "replicated":
            # Which slots are left when it is scaled down depends on which of them run.
            held = {str(t.slot_key) for t in tasks if t.desired_state is not TaskState.REMOVE}
            assert len(held) == len(wanted), (spec, tasks)
            wanted = sorted(held)
        slots = [str(t.slot_key) for t in there]
        assert len(set(slots)) == len(slots)
        assert spec.mode.is_job or set(slots) <= set(wanted)
        # A job's completed tasks on removed nodes do not count.
        slots, left = [slot for slot in slots if slot in wanted], left & set(wanted)
        if (room := self.room(spec)) is None:
            assert {*slots, *left} == set(wanted), (spec, tasks)
        else:
            assert len(slots) + len(left) >= min(len(wanted), room), (spec, tasks)
        still = [t for t in self.containers(service) if not (t.is_wanted and reached is TaskState.RUNNING)]
        assert [t.id for t in still] == []

    def room(self, spec: ServiceSpec) -> int | None:
        """How many tasks can be placed at most; None if all can."""
        limit = spec.task_template.placement.max_replicas
        if spec.endpoint_spec is not None and spec.endpoint_spec.ports:
            limit = 1
        return limit * NODES if limit else None


def wanted_slots(mode: ServiceMode, nodes: list[str]) -> list[str]:
    """The slots of a global service on the nodes that fit."""
    if mode.is_global:
        return nodes
    spec = replace(service_spec("x"), mode=mode)
    return [str(n) for n in range(1, (spec.completions if mode.is_job else spec.replicas) + 1)]


TestServices = Services.TestCase
TestServices.settings = settings(
    max_examples=int(os.environ.get("PYSWARM_MACHINE_EXAMPLES", "20")),
    stateful_step_count=20,
    deadline=None,
    suppress_health_check=list(HealthCheck),
)
