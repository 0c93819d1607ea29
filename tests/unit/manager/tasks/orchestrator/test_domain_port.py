"""Which port a task gets when its service's domains change, and when it is replaced instead."""

import pytest
from msgspec.structs import replace
from support.plans import NOW_S, mode_of, node_of, service_of

from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.types import (
    Domain,
    DomainTarget,
    Endpoint,
    NetworkAttachmentConfig,
    Service,
    Task,
    TaskState,
    TaskStatus,
)
from pyswarm.manager.tasks.orchestrator.actions import SetDomainPort
from pyswarm.manager.tasks.orchestrator.details import changes_of
from pyswarm.manager.tasks.orchestrator.dirty import is_clean
from pyswarm.manager.tasks.orchestrator.features.order import plan_service


def shop(port: int | None, image: str = "a", network: str = "app") -> Service:
    """Without a ``port`` it has no domain."""
    service = service_of(mode_of("replicated"), image)
    networks = (NetworkAttachmentConfig(target=network),) if network else ()
    spec = replace(service.spec, task_template=replace(service.spec.task_template, networks=networks))
    if port is None:
        return replace(service, spec=spec)
    endpoint = Endpoint(domains=(Domain("shop.test"),), domain_port=port, mesh_network_id=network or "ingress")
    return replace(service, spec=spec, endpoint=endpoint)


def task_of(service: Service) -> Task:
    return Task(
        id="t",
        service_id=service.id,
        slot=1,
        node_id="n1",
        spec=service.spec.task_template,
        status=TaskStatus(state=TaskState.RUNNING),
        mesh_network_id=service.endpoint.mesh_network_id,
        domain_port=service.endpoint.domain_port if service.endpoint.domains else None,
    )


def actions(service: Service, task: Task) -> list[object]:
    plan = plan_service(service, [task], {"n1": node_of("n1")}, NOW_S)
    return [action for step in plan.steps for action in step.actions]


@pytest.mark.parametrize(("before", "after"), [(None, 0), (None, 8000), (80, 8000), (8000, 0), (8000, None)])
def test_a_change_of_the_labels_alone_replaces_no_task(before: int | None, after: int | None) -> None:
    task = task_of(shop(before))
    assert actions(shop(after), task) == [SetDomainPort(task, after, DomainTarget())]
    assert actions(shop(after), replace(task, domain_port=after)) == []


@pytest.mark.parametrize("before", [0, 80])
def test_a_task_of_the_old_image_keeps_its_port(before: int) -> None:
    planned = actions(shop(8000, image="b"), task_of(shop(before)))
    assert planned
    assert not any(isinstance(action, SetDomainPort) for action in planned)


def test_a_task_of_the_old_image_serves_a_new_domain_until_it_is_replaced() -> None:
    task = task_of(shop(None))
    assert actions(shop(8000, image="b"), task) == [SetDomainPort(task, 8000, DomainTarget())]


@pytest.mark.parametrize(("before", "after"), [(None, 80), (80, None)])
def test_a_task_is_replaced_to_join_or_leave_the_ingress_network(before: int | None, after: int | None) -> None:
    task, service = task_of(shop(before, network="")), shop(after, network="")
    assert not is_clean(versions_of(service).newest, task, None)
    assert changes_of(task, versions_of(service).newest) == "domains"


def test_a_task_keeps_its_ports_and_protocol_only_if_an_update_replaces_it() -> None:
    task, target = task_of(shop(80)), DomainTarget(ports={"shop.test": 9000}, is_h2c=True)
    relabelled, updated = (
        replace(each, endpoint=replace(each.endpoint, domain_target=target)) for each in (shop(80), shop(80, "b"))
    )
    assert actions(relabelled, task) == [SetDomainPort(task, 80, target)]
    assert not any(isinstance(action, SetDomainPort) for action in actions(updated, task))
