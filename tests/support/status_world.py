"""States of a swarm, for tests of its status."""

from datetime import UTC, datetime, timedelta
from typing import Any

from pyswarm.common.compatibility import old_causes
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.types import (
    Cluster,
    ContainerSpec,
    ManagerStatus,
    Node,
    NodeDescription,
    NodeRole,
    NodeSpec,
    NodeState,
    NodeStatus,
    Placement,
    Service,
    ServiceSpec,
    Task,
    TaskSpec,
    TaskState,
    TaskStatus,
    Volume,
    VolumeClaim,
    VolumeSpec,
)
from pyswarm.common.types.service import Dependency, NetworkAttachmentConfig, ServiceExtras
from pyswarm.common.types.status import SwarmStatus
from pyswarm.common.types.task import ContainerStatus
from pyswarm.manager.consensus.state import Stored, View
from pyswarm.manager.consensus.state.view import LiveView
from pyswarm.manager.monitoring.status.checks import Checks
from pyswarm.manager.monitoring.status.report import StatusFacts, swarm_status
from pyswarm.manager.monitoring.status.services import examine
from pyswarm.manager.resources.volume_records import volume_id
from pyswarm.manager.tasks.dispatcher.liveness import SILENT_MESSAGE
from pyswarm.manager.tasks.orchestrator import actions
from pyswarm.manager.volume_data.recovery.host_loss import LossPlanner
from support.causes import node_message, stopped_for

NOW = datetime(2030, 1, 1, tzinfo=UTC)
DAY_S = 24 * 3600


def ago(seconds: float) -> datetime:
    return NOW - timedelta(seconds=seconds)


def node(name: str, *, is_down: bool = False, is_manager: bool = False, **description: Any) -> Node:
    state, message = (NodeState.DOWN, SILENT_MESSAGE) if is_down else (NodeState.READY, "")
    return Node(
        id=name,
        spec=NodeSpec(role=NodeRole.MANAGER if is_manager else NodeRole.WORKER),
        description=NodeDescription(hostname=name, **description),
        status=NodeStatus(state=state, addr="192.0.2.1", since=ago(60), **node_message(message)),
        manager_status=ManagerStatus(addr="192.0.2.1:2377") if is_manager else None,
    )


def service(name: str, *, needs: str = "", on: str = "", stack: str = "shop", **fields: Any) -> Service:
    """Returns a service with one replica, which depends on the service ``needs`` and is constrained to the node
    ``on``.
    """
    template = TaskSpec(
        container_spec=ContainerSpec(image="app"),
        placement=Placement(constraints=(f"node.hostname=={on}",) if on else ()),
        networks=(NetworkAttachmentConfig(target="net"),),
    )
    extras = ServiceExtras(depends_on=(Dependency(service=needs),) if needs else ())
    spec = ServiceSpec(name=name, labels={STACK_LABEL: stack}, task_template=template, pyswarm=extras)
    return Service(id=name, spec=spec, **fields)


def task(of: Service, status: TaskStatus, *, age_s: float = 3600, on: str = "h1", **fields: Any) -> Task:
    return Task(
        id=f"{of.id}-{age_s}",
        created_at=ago(age_s),
        updated_at=max(ago(age_s), status.ended_at or status.timestamp),
        service_id=of.id,
        service_name=of.spec.name,
        slot=1,
        node_id=on,
        spec=of.spec.task_template,
        status=status,
        **fields,
    )


def running(of: Service, *, age_s: float = 3600, **fields: Any) -> Task:
    return task(of, TaskStatus(state=TaskState.RUNNING, running_since=ago(age_s)), age_s=age_s, **fields)


def starting(of: Service, *, age_s: float, for_s: float | None = None) -> Task:
    """Returns a task whose container has run ``for_s``, by default since its creation, and is not ready yet."""
    status = TaskStatus(ago(for_s or age_s), TaskState.STARTING, container_status=ContainerStatus(pid=1))
    return task(of, status, age_s=age_s)


def unplaced(of: Service, *, age_s: float = 60) -> Task:
    return task(of, TaskStatus(state=TaskState.PENDING, err="no suitable node"), age_s=age_s, on="")


def failed(of: Service, *, age_s: float, err: str = "task: non-zero exit (3)", on: str = "h1") -> Task:
    """Returns a task of the service that failed after running for a second."""
    status = TaskStatus(
        state=TaskState.FAILED,
        err=err,
        container_status=ContainerStatus(exit_code=3),
        running_since=ago(age_s),
        ended_at=ago(age_s - 1),
    )
    return task(of, status, age_s=age_s, on=on, desired_state=TaskState.SHUTDOWN, **stopped_for(actions.ENDED))


def crashing(of: Service, **failure: Any) -> list[Stored]:
    """Returns the service, two failed tasks of it, and a third task that waits for the restart delay."""
    waiting = task(of, TaskStatus(state=TaskState.READY), age_s=2, restarts=2)
    return [of, failed(of, age_s=20, **failure), failed(of, age_s=10, **failure), waiting]


def volume(on: str, **fields: Any) -> Volume:
    """Returns the volume ``data`` of the service ``db``, on the node ``on``."""
    return Volume(
        id=volume_id(on, "data"),
        created_at=ago(30 * DAY_S),
        updated_at=NOW,
        spec=VolumeSpec(name="data", labels={STACK_LABEL: "shop"}),
        node_id=on,
        uid="uid",
        has_data=True,
        claims=(VolumeClaim(service_id="db", service_name="db", slot=1),),
        **fields,
    )


def view_of(*objects: Stored) -> View:
    """Returns a view of a store with these objects, and with a default cluster and nodes h1 to h3 unless the
    objects replace them. The texts of tasks and services get their causes from their words.
    """
    view = LiveView()
    for each in {(type(o), o.id): o for o in (Cluster(id="c"), *map(node, ("h1", "h2", "h3")), *objects)}.values():
        view.tables[type(each).__name__.lower()].put(_with_causes(each))
    return view


def _with_causes(obj: Stored) -> Stored:
    if isinstance(obj, Task):
        return old_causes.of_task(obj)
    return old_causes.of_service(obj) if isinstance(obj, Service) else obj


def status_in(view: View, **facts: Any) -> SwarmStatus:
    if facts.get("no_leader") is None:
        facts.setdefault("loss_plans", list(map(LossPlanner(view, NOW).plan, (n.id for n in view.nodes.values()))))
    return checked_status(
        view, StatusFacts(NOW, [examine(view, each, NOW) for each in view.services.values()], **facts)
    )


def checked_status(view: View, facts: StatusFacts) -> SwarmStatus:
    """Returns the status, and raises the error of any check that has failed."""
    checks = Checks()
    status = swarm_status(view, facts, checks)
    if checks.errors:
        raise next(iter(checks.errors.values()))
    return status


def status_of(*objects: Stored, **facts: Any) -> SwarmStatus:
    return status_in(view_of(*objects), **facts)


def titles(status: SwarmStatus) -> dict[str, tuple[str, ...]]:
    """Returns the services that each problem affects, by the problem's title."""
    return {each.title: each.affected for each in status.problems}
