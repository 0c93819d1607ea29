"""The names of single containers, from the store's tasks to the resolver's answers."""

from collections.abc import Sequence
from typing import Any

import pytest
from msgspec.structs import replace
from support.causes import PAUSED, STOPPED

from pyswarm.common.types import (
    ContainerSpec,
    ContainerStatus,
    NetworkAttachmentSpec,
    Node,
    NodeDescription,
    NodeState,
    NodeStatus,
    Task,
    TaskNetwork,
    TaskSpec,
    TaskState,
    TaskStatus,
)
from pyswarm.manager.cluster.overlaymap.entries import endpoints_of
from pyswarm.overlay.dns.answers import Answer, ClusterNames
from pyswarm.overlay.etcd.model import NetworkEntry, OverlayState, ServiceEntry, ServiceNetwork

A, PTR, MX, TXT = 1, 12, 15, 16
NODE = Node(id="node", description=NodeDescription(hostname="h1"), status=NodeStatus(state=NodeState.READY))
NETWORKS = {
    name: NetworkEntry(name, name, 4096 + number, f"10.0.{number}.0/24", f"10.0.{number}.1", 1450, name == "admin")
    for number, name in enumerate(("front", "back", "admin", "My.Net"))
}
VIP = "10.0.0.250"
DB = ServiceEntry("id-of-db", "db", (ServiceNetwork("front", VIP),))


def task(
    number: int,
    state: TaskState = TaskState.RUNNING,
    hostname: str = "db-{{.Task.Slot}}",
    networks: Sequence[str] = ("front",),
) -> Task:
    """A task in slot 1 of the service ``db``. Its addresses end with ``number``."""
    return Task(
        id=f"t{number}",
        service_id=DB.service_id,
        service_name=DB.name,
        slot=1,
        node_id=NODE.id,
        spec=TaskSpec(container_spec=ContainerSpec(hostname=hostname)),
        status=TaskStatus(state=state, container_status=ContainerStatus(container_id=str(number) * 64)),
        networks=tuple(
            TaskNetwork(network_id=name, addr=NETWORKS[name].subnet.replace("0/", f"{number}/"))
            for name in networks
        ),
    )


def standalone(number: int, *names: str, **of_status: Any) -> Task:
    made = task(number, hostname=f"box-{number}")
    spec = replace(made.spec, network_attachment_spec=NetworkAttachmentSpec(names=names))
    status = replace(made.status, **of_status)
    return replace(made, service_id="", service_name="", slot=0, spec=spec, status=status)


def ask(
    name: str, *tasks: Task, qtype: int = A, on: Sequence[str] = ("front",), own: str = "", node: Node = NODE
) -> Answer | None:
    endpoints = {key: e for each in tasks for key, e in endpoints_of(each, node, NETWORKS, DB).items()}
    state = OverlayState(networks=NETWORKS, endpoints=endpoints, services={DB.service_id: DB})
    return ClusterNames(state).answer(name.split("."), qtype, frozenset(on), [own])


def found(*addrs: str) -> Answer:
    return Answer(addrs=addrs)


@pytest.mark.parametrize("name", ["db-1", "db.1", "db.1.t2", "2" * 12, "db-1.front", "db.1.t2.front"])
def test_a_tasks_names_resolve_from_its_start_until_it_is_told_to_end(name: str) -> None:
    starting, running = task(2, TaskState.STARTING), task(2)
    paused = replace(running, status=replace(running.status, **PAUSED))
    for each in (starting, running, paused):
        assert ask(name, each) == found("10.0.0.2")
    assert ask(name, task(2, TaskState.READY)) in (None, found())
    assert ask(name, replace(running, desired_state=TaskState.SHUTDOWN)) == found()
    assert ask(name, replace(running, status=replace(running.status, is_out_of_service=True))) == found()
    assert ask(name, starting, node=replace(NODE, status=NodeStatus(state=NodeState.DOWN))) == found()
    assert ask(name, running, on=["back"]) is None


def test_a_services_names_stay_with_healthy_tasks() -> None:
    starting = task(2, TaskState.STARTING, hostname="db")
    assert ask("tasks.db", starting) == found()
    assert ask("db", starting) == ask("db", task(2, hostname="db")) == Answer(addrs=(VIP,), virtual=True)


@pytest.mark.parametrize("name", ["db-1", "db.1"])
def test_a_successor_gets_a_name_once_it_is_healthy_or_alone(name: str) -> None:
    old, new = task(2), task(3, TaskState.STARTING)
    assert ask(name, old, new) == found("10.0.0.2")
    assert ask(name, replace(old, desired_state=TaskState.SHUTDOWN), new) == found("10.0.0.3")


def test_a_container_finds_itself_before_its_start_is_known() -> None:
    assert ask("db-1", task(2, TaskState.PREPARING), own="10.0.0.2") == found("10.0.0.2")
    restarted = standalone(2, "tool", **STOPPED)
    assert ask("tool", restarted, own="10.0.0.2") == found("10.0.0.2")
    assert ask("2.0.0.10.in-addr.arpa", restarted, qtype=PTR, own="10.0.0.2") == Answer(name="tool.front")


def test_a_stopped_standalone_container_has_no_names() -> None:
    tasks = standalone(2, "blue", "app", **STOPPED), standalone(3, "green", "app")
    for name in ("app", "green", "box-3", "3" * 12):
        assert ask(name, *tasks) == found("10.0.0.3")
    for name in ("blue", "box-2"):
        assert ask(name, *tasks) is None
    assert ask("2.0.0.10.in-addr.arpa", *tasks, qtype=PTR) == Answer(rcode=3)


def test_a_task_on_several_of_the_clients_networks_has_one_address() -> None:
    everywhere = task(2, networks=list(NETWORKS))
    for name in ("tasks.db", "db-1"):
        assert ask(name, everywhere, on=["front", "back", "admin"]) == found("10.0.1.2")
        assert ask(name, everywhere, on=["front", "admin"]) == found("10.0.0.2"), "internal networks come last"
        assert ask(f"{name}.admin", everywhere, on=["front", "admin"]) == found("10.0.2.2")
        assert ask(f"{name}.my.net", everywhere, on=list(NETWORKS)) == found("10.0.3.2")
        assert ask(f"{name}.back", everywhere, on=["front"]) is None


def test_other_records_of_a_public_hostname_are_left_to_other_servers() -> None:
    mail = task(2, hostname="{{.Node.Hostname}}.Example.org")
    assert ask("h1.example.org", mail) == found("10.0.0.2")
    assert ask("h1.example.org", mail, qtype=MX) == found()
    assert ask("h1.example.org", mail, qtype=TXT) is None


def test_names_that_cannot_be_used_are_left_out() -> None:
    assert ask("db.1", task(2, hostname="{{index .Node 1}}")) == found("10.0.0.2")
    assert ask("2.0.0.10.in-addr.arpa", standalone(2, "x" * 64), qtype=PTR) == Answer(rcode=3)
