"""The entries of tasks in the overlay's map."""

from types import SimpleNamespace
from typing import Any

import msgspec
import pytest
from support.agents import a_network, a_task
from support.overlay_state import overlay_state

from pyswarm.common.types import (
    Endpoint,
    Node,
    NodeState,
    NodeStatus,
    PortConfig,
    Service,
    Task,
    TaskState,
    TaskStatus,
)
from pyswarm.manager.cluster.overlaymap.entries import endpoints_of, network_entry
from pyswarm.overlay.etcd.model import PublishedPort


@pytest.mark.parametrize(
    ("status", "desired", "ready"),
    [
        (TaskStatus(state=TaskState.STARTING), TaskState.RUNNING, False),
        (TaskStatus(state=TaskState.RUNNING), TaskState.RUNNING, True),
        (TaskStatus(state=TaskState.RUNNING), TaskState.SHUTDOWN, False),
        (TaskStatus(state=TaskState.RUNNING), TaskState.REMOVE, False),
        (TaskStatus(state=TaskState.RUNNING, is_out_of_service=True), TaskState.RUNNING, False),
    ],
)
def test_a_task_has_an_endpoint_while_it_may_run_and_a_name_while_it_is_wanted(
    status: TaskStatus, desired: TaskState, ready: bool
) -> None:
    network = a_network()
    task = a_task("n1", networks=[(network, 5)], desired=desired)
    task = msgspec.structs.replace(task, status=status)
    view: Any = SimpleNamespace(
        cluster=None,
        volumes={},
        nodes={"n1": Node(id="n1", underlay_addr="192.0.2.1")},
        networks={network.id: network},
        services={},
        tasks=SimpleNamespace(by_node=lambda _: [task], by_service=lambda _: [task]),
    )
    (endpoint,) = overlay_state(view).endpoints.values()
    assert (endpoint.addr, endpoint.ready, endpoint.place) == ("10.77.1.5", ready, msgspec.UNSET)
    task = msgspec.structs.replace(task, slot=1, job_iteration=0)
    (endpoint,) = overlay_state(view).endpoints.values()
    assert (endpoint.slot, endpoint.place) == (1, "0")


def test_tasks_on_a_node_that_is_away_keep_endpoints_but_get_no_connections() -> None:
    """Only its daemon may be away. If only the engine is away, running tasks go on serving."""
    network = a_network()
    kept = a_task("n1", networks=[(network, 5)])
    replaced = a_task("n1", networks=[(network, 6)], desired=TaskState.SHUTDOWN)
    tasks = [msgspec.structs.replace(t, status=TaskStatus(state=TaskState.RUNNING)) for t in (kept, replaced)]
    for engineless in (True, False):
        status = NodeStatus(state=NodeState.DOWN, engineless=engineless)
        view: Any = SimpleNamespace(
            cluster=None,
            volumes={},
            nodes={"n1": Node(id="n1", underlay_addr="192.0.2.1", status=status)},
            networks={network.id: network},
            services={},
            tasks=SimpleNamespace(by_node=lambda _: tasks),
        )
        found = {task_id: endpoint for (_, task_id), endpoint in overlay_state(view).endpoints.items()}
        assert {task_id: endpoint.ready for task_id, endpoint in found.items()} == {
            kept.id: engineless,
            replaced.id: False,
        }
        assert all(endpoint.away is (msgspec.UNSET if engineless else True) for endpoint in found.values())


def test_the_map_marks_internal_networks() -> None:
    network = a_network()
    inner = msgspec.structs.replace(network, spec=msgspec.structs.replace(network.spec, internal=True))
    for each, said in ((network, msgspec.UNSET), (inner, True)):
        view: Any = SimpleNamespace(cluster=None, volumes={}, nodes={}, networks={each.id: each}, services={})
        assert overlay_state(view).networks[each.id].internal is said


def test_a_task_s_endpoint_says_how_the_task_was_published() -> None:
    old, new = a_network(), a_network()
    ports = (
        PortConfig(protocol="tcp", target_port=80, published_port=8080, publish_mode="ingress"),
        PortConfig(protocol="tcp", target_port=90, published_port=9090, publish_mode="host"),
    )
    task = a_task("n1", networks=[(old, 5), (new, 5)])
    task = msgspec.structs.replace(task, ports=ports, mesh_network_id=old.id)

    def published(task: Task, service: Service) -> dict[str, object]:
        view: Any = SimpleNamespace(
            cluster=None,
            volumes={},
            nodes={"n1": Node(id="n1", underlay_addr="192.0.2.1")},
            networks={old.id: old, new.id: new},
            services={service.id: service},
            tasks=SimpleNamespace(by_node=lambda _: [task], by_service=lambda _: [task]),
        )
        return {network_id: e.ports for (network_id, _), e in overlay_state(view).endpoints.items()}

    now = msgspec.structs.replace(ports[0], target_port=81)
    service = Service(id=task.service_id, endpoint=Endpoint(ports=(now,), mesh_network_id=new.id))
    assert published(task, service) == {old.id: (PublishedPort("tcp", 8080, 80),), new.id: ()}
    before = msgspec.structs.replace(task, ports=(), mesh_network_id="")
    assert published(before, service) == {old.id: (), new.id: ()}, "it was not published at all"
    assert published(task, Service(id=task.service_id)) == {old.id: msgspec.UNSET, new.id: msgspec.UNSET}


@pytest.mark.parametrize(
    ("domain_port", "image_port", "written"),
    [(8000, 80, 8000), (0, 3000, 3000), (0, 0, msgspec.UNSET), (None, 3000, msgspec.UNSET)],
)
def test_a_task_s_http_port_is_on_its_first_network(
    domain_port: int | None, image_port: int, written: object
) -> None:
    first, second = a_network(), a_network()
    task = a_task("n1", networks=[(first, 5), (second, 5)])
    status = msgspec.structs.replace(task.status, image_port=image_port)
    task = msgspec.structs.replace(task, domain_port=domain_port, status=status)
    networks = {network.id: network_entry(network) for network in (first, second)}

    found = endpoints_of(task, Node(id="n1"), networks, None)

    assert [found[network.id, task.id].http_port for network in (first, second)] == [written, msgspec.UNSET]
