"""Plans for a replicated service during random events: it converges, and then nothing changes."""

import itertools

from hypothesis import example, given, settings
from hypothesis import strategies as st
from msgspec.structs import replace
from support.plans import NOW_S, mode_of, node_of, nodes_of, service_of

from pyswarm.common.types import (
    SECOND_NS,
    NodeAvailability,
    NodeSpec,
    NodeState,
    NodeStatus,
    Task,
    TaskState,
    TaskStatus,
    UpdateConfig,
    timestamp,
)
from pyswarm.manager.tasks.orchestrator.actions import (
    ChangeTask,
    CreateTask,
    DeleteTask,
    OrphanTask,
    SetUpdateStatus,
)
from pyswarm.manager.tasks.orchestrator.features.order import plan_service
from pyswarm.manager.tasks.orchestrator.plan_reaper import plan_reap


class World:
    """A service with its nodes, tasks and agents, and a random order of events."""

    def __init__(self, replicas: int, order: str, parallelism: int) -> None:
        config = UpdateConfig(
            order=order, parallelism=parallelism, monitor_ns=SECOND_NS, failure_action="continue"
        )
        self.config = config
        self.service = service_of(mode_of("replicated", replicas), config=config)
        self.nodes = nodes_of(*(node_of(name) for name in ("n1", "n2", "n3")))
        self.tasks: dict[str, Task] = {}
        self.now_s = NOW_S
        self.ids = itertools.count()
        self.were_down: set[str] = set()

    @property
    def sorted_tasks(self) -> list[Task]:
        return [self.tasks[key] for key in sorted(self.tasks)]

    def step(self) -> bool:
        """Plans and carries out the steps; returns whether there were any."""
        result = plan_service(self.service, self.sorted_tasks, self.nodes, self.now_s)
        for step in result.steps:
            for action in step.actions:
                if isinstance(action, CreateTask):
                    task_id = f"{next(self.ids):06}"
                    self.tasks[task_id] = Task(
                        id=task_id, service_id="s", slot=action.slot, spec=self.service.spec.task_template,
                        desired_state=action.desired, reason=action.reason, created_at=timestamp(self.now_s),
                        updated_at=timestamp(self.now_s), replaces=action.replaces,
                    )  # fmt: skip
                elif isinstance(action, ChangeTask):
                    assert self.tasks[action.task.id] == action.task, "two actions for one task"
                    assert action.desired.rank > action.task.desired_state.rank
                    self.tasks[action.task.id] = replace(
                        action.task.with_stop_reason(action.stop_reason) if action.stop_reason else action.task,
                        desired_state=action.desired,
                        updated_at=timestamp(self.now_s),
                    )
                elif isinstance(action, SetUpdateStatus):
                    self.service = replace(self.service, update_status=action.status)
        for task in self.sorted_tasks:
            for entry in plan_reap([task], self.service, self.nodes, 5, self.now_s):
                for action in entry.actions:
                    assert isinstance(action, (DeleteTask, OrphanTask))
                    if isinstance(action, DeleteTask):
                        del self.tasks[task.id]
        self.check()
        again = plan_service(self.service, self.sorted_tasks, self.nodes, self.now_s)
        assert not again.steps, "nothing is left to do when nothing has changed"
        if again.wake_at_s is not None and not any(
            isinstance(action, SetUpdateStatus) for step in result.steps for action in step.actions
        ):
            assert result.wake_at_s is not None, "what a plan begins needs no second plan to be watched"
            assert result.wake_at_s <= again.wake_at_s
        return bool(result.steps)

    def check(self) -> None:
        wanted: dict[int, int] = {}
        running: dict[int, int] = {}
        for task in self.tasks.values():
            is_only_prepared = task.desired_state is TaskState.READY and task.replaces
            if task.is_wanted and not task.status.state.ended and not is_only_prepared:
                wanted[task.slot] = wanted.get(task.slot, 0) + 1
            if task.status.state is TaskState.RUNNING and task.id not in self.were_down:
                running[task.slot] = running.get(task.slot, 0) + 1
        assert len(wanted) <= self.service.spec.replicas
        surge = 1 if self.config.order == "start-first" else 0
        assert all(count <= 1 + surge for count in wanted.values())
        if not surge:
            assert all(count <= 1 for count in running.values()), "a slot runs twice"
        else:
            allowed = self.service.spec.replicas + (self.config.parallelism or self.service.spec.replicas)
            assert sum(wanted.values()) <= allowed

    def progress(self, choose: int) -> bool:
        """Lets one agent take one step."""
        ready = [t for t in self.sorted_tasks if self._next_state(t) is not None]
        if not ready:
            return False
        task = ready[choose % len(ready)]
        state = self._next_state(task)
        assert state is not None
        node_id = task.node_id or self._fit_nodes()[choose % len(self._fit_nodes())]
        self.tasks[task.id] = replace(
            task, node_id=node_id, status=TaskStatus(state=state), updated_at=timestamp(self.now_s)
        )
        return True

    def _fit_nodes(self) -> list[str]:
        return sorted(
            n.id
            for n in self.nodes.values()
            if n.status.state is NodeState.READY and n.spec.availability is NodeAvailability.ACTIVE
        )

    def _next_state(self, task: Task) -> TaskState | None:
        if task.status.state.ended:
            return None
        if not task.node_id:
            wanted = task.desired_state.rank <= TaskState.RUNNING.rank
            return TaskState.ASSIGNED if wanted and self._fit_nodes() else None
        if self.nodes[task.node_id].status.state is NodeState.DOWN:
            return None
        if task.desired_state.rank > TaskState.RUNNING.rank:
            return TaskState.SHUTDOWN
        target = task.desired_state
        return target if task.status.state.rank < target.rank else None

    def happen(self, event: str, choose: int) -> None:
        running = [t for t in self.sorted_tasks if t.status.state is TaskState.RUNNING and t.node_id]
        names = sorted(self.nodes)
        name = names[choose % len(names)]
        node = self.nodes[name]
        if event == "progress":
            self.progress(choose)
        elif event == "time":
            self.now_s += choose % 7
        elif event == "fail" and running:
            task = running[choose % len(running)]
            if self.nodes[task.node_id].status.state is not NodeState.DOWN:
                state = TaskState.FAILED if choose % 2 else TaskState.COMPLETE
                self.tasks[task.id] = replace(task, status=TaskStatus(state=state))
        elif event == "scale":
            mode = mode_of("replicated", choose % 6)
            self.service = replace(self.service, spec=replace(self.service.spec, mode=mode))
        elif event == "update":
            spec = service_of(self.service.spec.mode, "abc"[choose % 3], config=self.config).spec
            self.service = replace(self.service, spec=spec, update_status=None)
        elif event == "down":
            self.nodes[name] = replace(node, status=NodeStatus(state=NodeState.DOWN))
            self.were_down |= {t.id for t in self.tasks.values() if t.node_id == name}
        elif event == "up":
            self.nodes[name] = replace(node, status=NodeStatus(state=NodeState.READY))
        elif event == "drain":
            self.nodes[name] = replace(node, spec=NodeSpec(availability=NodeAvailability.DRAIN))
        elif event == "activate":
            self.nodes[name] = replace(node, spec=NodeSpec())

    def calm_down(self) -> None:
        """Brings all nodes back, stops all failures, and lets time pass."""
        for name in self.nodes:
            self.nodes[name] = node_of(name)
        for _ in range(2000):
            acted = self.step()
            moved = self.progress(0)
            if not acted and not moved:
                before = plan_service(self.service, self.sorted_tasks, self.nodes, self.now_s)
                if before.wake_at_s is None:
                    return
                self.now_s = before.wake_at_s
        raise AssertionError("it does not come to rest")


EVENTS = ["progress", "progress", "progress", "time", "fail", "scale", "update", "down", "up", "drain", "activate"]


@settings(max_examples=300, deadline=None)
@given(
    replicas=st.integers(0, 5),
    order=st.sampled_from(["stop-first", "start-first"]),
    parallelism=st.integers(0, 3),
    events=st.lists(st.tuples(st.sampled_from(EVENTS), st.integers(0, 1000)), max_size=60),
)
@example(  # a slot that the update has touched is removed, and filled again
    replicas=2,
    order="stop-first",
    parallelism=0,
    events=[("progress", 0), ("update", 1), ("progress", 0), ("scale", 1), ("progress", 1), ("scale", 2)],
)
def test_a_service_always_converges_and_never_runs_too_many_tasks(
    replicas: int, order: str, parallelism: int, events: list[tuple[str, int]]
) -> None:
    world = World(replicas, order, parallelism)
    for event, choose in events:
        world.happen(event, choose)
        if event != "scale":
            world.step()
    world.calm_down()
    wanted = world.service.spec
    alive = [t for t in world.tasks.values() if t.desired_state is TaskState.RUNNING]
    assert len(alive) == wanted.replicas
    assert all(t.status.state is TaskState.RUNNING and t.spec == wanted.task_template for t in alive)
    assert len({t.slot for t in alive}) == wanted.replicas
    status = world.service.update_status
    assert status is None or status.state == "completed"
