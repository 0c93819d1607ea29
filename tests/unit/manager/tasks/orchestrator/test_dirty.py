"""When a task counts as up to date."""

import msgspec

from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.types import (
    ContainerSpec,
    Endpoint,
    Node,
    NodeSpec,
    Placement,
    PortConfig,
    Service,
    ServiceSpec,
    Task,
    TaskSpec,
)
from pyswarm.manager.tasks.orchestrator.dirty import is_clean

replace = msgspec.structs.replace
SSD = Node(id="n1", spec=NodeSpec(labels={"disk": "ssd"}))
PLAIN = Node(id="n2")


def template(image: str = "a", *constraints: str) -> TaskSpec:
    return TaskSpec(container_spec=ContainerSpec(image=image), placement=Placement(constraints=constraints))


def service(spec: TaskSpec) -> Service:
    return Service(id="s", spec=ServiceSpec(name="web", task_template=spec))


def test_an_equal_spec_and_equal_ports_are_clean() -> None:
    task = Task(id="t", spec=template())
    assert is_clean(versions_of(service(template())).newest, task, None)
    assert not is_clean(versions_of(service(template("b"))).newest, task, None)
    published = replace(service(template()), endpoint=Endpoint(ports=(PortConfig(target_port=80),)))
    assert not is_clean(versions_of(published).newest, task, None)


def test_a_task_stays_where_the_new_constraints_allow_it() -> None:
    task = Task(id="t", spec=template(), node_id="n1")
    wanted = service(template("a", "node.labels.disk == ssd"))
    assert is_clean(versions_of(wanted).newest, task, SSD)
    assert not is_clean(versions_of(wanted).newest, task, PLAIN)
    assert not is_clean(versions_of(wanted).newest, task, None)
    assert not is_clean(versions_of(service(template("b", "node.labels.disk == ssd"))).newest, task, SSD)


def test_a_task_stays_if_the_new_constraints_are_of_a_newer_release() -> None:
    task = Task(id="t", spec=template(), node_id="n2")
    assert is_clean(versions_of(service(template("a", "node.zone == 1"))).newest, task, PLAIN)
    assert not is_clean(versions_of(service(template("b", "node.zone == 1"))).newest, task, PLAIN)
