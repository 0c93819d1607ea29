"""``pyswarm.ports.allow`` fails closed, and open ports of databases are named."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from support.stack_world import StackWorld, stack_world

from pyswarm.common.docker.labels import DUAL_STACK_LABEL, IPV4_ONLY_LABEL, IPV6_ONLY_LABEL
from pyswarm.common.services.port_families import FAMILY_LABELS
from pyswarm.common.types import ServiceStatus, Task, TaskState, TaskStatus
from pyswarm.manager.cluster.overlaymap.entries import restricted_ports, service_entry
from pyswarm.manager.monitoring.status.services import ServiceHealth, service_problem

LABEL = "pyswarm.ports.allow"


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[StackWorld]:
    async with stack_world(tmp_path) as running:
        yield running


async def put(world: StackWorld, labels: dict[str, str], query: str = "", **port: Any) -> str:
    """Creates or updates the service, and returns the error or the warnings."""
    ports = [{"TargetPort": 5432, "PublishedPort": 15432, **port}]
    template = {"ContainerSpec": {"Image": "busybox"}}
    spec = {"Name": "db", "Labels": labels, "TaskTemplate": template, "EndpointSpec": {"Ports": ports}}
    stored = world.store.view.services.by_name("db")
    path = f"{stored.id}/update?version={stored.version.index}{query}" if stored is not None else "create"
    response = await world.admin("POST", f"/services/{path}", spec)
    return response.json["message"] if response.status >= 300 else "".join(response.json.get("Warnings") or ())


async def open_ports(world: StackWorld) -> list[int]:
    return [each["Port"] for each in (await world.admin("GET", "/pyswarm/status")).json.get("OpenPorts", ())]


@pytest.mark.parametrize(
    ("is_on", "labels", "port", "remedy"),
    [
        (True, {DUAL_STACK_LABEL: "25"}, {}, f"add 25 to the service's label {IPV4_ONLY_LABEL}"),
        (False, {DUAL_STACK_LABEL: "25"}, {"PublishMode": "host"}, LABEL),
        (False, {DUAL_STACK_LABEL: "25"}, {}, ""),
        (True, {}, {}, ""),
        (True, {}, {"PublishMode": "host"}, ""),
        (True, {IPV4_ONLY_LABEL: "25"}, {}, ""),
        (True, {LABEL: "192.0.2.0/24"}, {"PublishMode": "host"}, ""),
    ],
)
async def test_every_client_is_warned_of_a_relayed_port_25(
    world: StackWorld, is_on: bool, labels: dict[str, str], port: Any, remedy: str
) -> None:
    cluster = world.store.view.cluster
    assert cluster is not None
    spec = replace(cluster.spec, pyswarm=replace(cluster.spec.pyswarm, ipv6_ports=is_on))
    await world.store.update(lambda tx: tx.update(replace(cluster, spec=spec)))
    for _ in ("create", "update"):
        said = await put(world, labels, TargetPort=25, PublishedPort=25, **port)
        assert said.endswith(remedy)
        assert bool(said) == bool(remedy)


async def test_an_open_database_is_named(world: StackWorld) -> None:
    assert "port 15432 (PostgreSQL) of service db is open to everybody on every host" in await put(world, {})
    assert await open_ports(world) == [15432]
    assert await put(world, {"other": "label"}) == ""


@pytest.mark.parametrize(
    ("labels", "port"),
    [({LABEL: "0.0.0.0/0"}, {}), ({}, {"TargetPort": 80}), ({}, {"PublishMode": "host", "HostIP": "127.0.0.1"})],
)
async def test_other_ports_get_no_notice(world: StackWorld, labels: dict[str, str], port: Any) -> None:
    assert await put(world, labels, **port) == ""
    assert await open_ports(world) == []


@pytest.mark.parametrize(
    ("labels", "port", "error"),
    [
        ({LABEL: " "}, {}, "is empty"),
        ({LABEL: "10.0.0.0/33"}, {}, f'invalid label {LABEL} "10.0.0.0/33"'),
        ({"pyswarm.port.allow": "10.0.0.1"}, {}, f"did you mean {LABEL}?"),
        ({"pyswarm.ports.whitelist": "10.0.0.1"}, {}, f"did you mean {LABEL}?"),
        ({"pyswarm.ports.alow": "10.0.0.1"}, {}, f"did you mean {LABEL}?"),
        ({LABEL: "10.0.0.1"}, {"PublishMode": "host", "PublishedPort": 0}, "give it a published port"),
    ],
)
async def test_what_would_leave_the_port_open_is_refused(
    world: StackWorld, labels: dict[str, str], port: Any, error: str
) -> None:
    assert error in await put(world, labels, **port)
    assert not world.store.view.services


async def test_a_rollback_keeps_the_label_and_an_update_warns_of_its_loss(world: StackWorld) -> None:
    await put(world, {"version": "1"})
    await put(world, {"version": "2", LABEL: "10.0.0.1"})

    assert f"a rollback never removes {LABEL}" in await put(world, {}, "&rollback=previous")
    service = world.store.view.services.find("db")
    assert (service.spec.labels["version"], service.endpoint.ports_allow) == ("1", ("10.0.0.1/32",))
    assert f"the update removes {LABEL}" in await put(world, {})


@pytest.mark.parametrize("label", FAMILY_LABELS)
async def test_a_rollback_keeps_a_ports_ip_version_and_an_update_warns_of_its_loss(
    world: StackWorld, label: str
) -> None:
    await put(world, {"version": "1"})
    await put(world, {"version": "2", label: "15432/tcp"})

    assert f"--label-rm {label} db" in await put(world, {}, "&rollback=previous")
    assert world.store.view.services.find("db").spec.labels == {"version": "1", label: "15432/tcp"}
    assert "no longer limited to one IP version" in await put(world, {}, "&resolveImage=0")


@pytest.mark.parametrize(
    "value", ["15432", "15432/TCP", "25/tcp, 15432/tcp", "15000-16000/tcp", "15432:5432", '"15432"']
)
async def test_a_port_is_limited_to_one_ip_version_however_it_is_spelled(world: StackWorld, value: str) -> None:
    await put(world, {IPV4_ONLY_LABEL: value})
    assert not service_entry(world.store.view.services.find("db"), has_ipv6=True).ipv6_ports


@pytest.mark.parametrize(
    ("labels", "said"),
    [
        ({IPV4_ONLY_LABEL: "true"}, "give published ports"),
        ({DUAL_STACK_LABEL: "true"}, "give published ports"),
        ({IPV6_ONLY_LABEL: "15432/tpc"}, "give published ports"),
        ({IPV4_ONLY_LABEL: "16000-15000"}, "give published ports"),
        ({IPV4_ONLY_LABEL: ""}, "is empty"),
        ({IPV4_ONLY_LABEL: "5432/tcp"}, "give the published port as 15432/tcp"),
        ({"pyswarm.ports.ipv4_only": "15432"}, f"did you mean {IPV4_ONLY_LABEL}?"),
    ],
)
async def test_an_ip_version_label_that_would_limit_nothing_is_refused(
    world: StackWorld, labels: dict[str, str], said: str
) -> None:
    assert said in await put(world, labels)
    assert not world.store.view.services


async def test_an_entry_without_a_port_gets_a_warning(world: StackWorld) -> None:
    assert "publishes no port 15432/udp" in await put(world, {IPV4_ONLY_LABEL: "15432/udp"})


@pytest.mark.parametrize("label", FAMILY_LABELS)
async def test_a_stored_value_that_is_not_understood_closes_all_ports_and_is_named(
    world: StackWorld, label: str
) -> None:
    await put(world, {})
    service = world.store.view.services.find("db")
    service = replace(service, spec=replace(service.spec, labels={label: "smtp"}))
    await world.store.update(lambda tx: tx.update(service))

    entry = service_entry(service, has_ipv6=True)
    assert entry.ipv6_only_ports == entry.ports if label == IPV6_ONLY_LABEL else not entry.ipv6_ports
    problem = service_problem(
        world.store.view, ServiceHealth(service, ServiceStatus(), []), None, service.updated_at
    )
    assert problem is not None
    assert "the value smtp" in problem.cause
    assert await put(world, {label: "smtp", "other": "label"}) == ""


async def test_a_host_port_is_restricted_until_its_task_has_ended(world: StackWorld) -> None:
    await put(world, {LABEL: "10.0.0.1"}, PublishMode="host")
    service = world.store.view.services.find("db")
    task = Task(id="t", ports=service.endpoint.ports)

    known = restricted_ports(task, service, ())
    assert [(each.port, each.allow) for each in known] == [(15432, ("10.0.0.1/32",))]
    assert restricted_ports(task, None, known) == known
    assert restricted_ports(replace(task, service_labels=service.spec.labels), None, ()) == known
    assert restricted_ports(replace(task, status=TaskStatus(state=TaskState.SHUTDOWN)), service, known) == ()


async def test_a_rollback_to_a_port_that_the_label_cannot_protect_is_refused(world: StackWorld) -> None:
    await put(world, {}, PublishMode="host", PublishedPort=0)
    await put(world, {LABEL: "10.0.0.1"}, PublishMode="host")
    assert "cannot protect port 5432" in await put(world, {}, "&rollback=previous")


async def test_a_label_that_an_earlier_release_has_ignored_is_a_problem(world: StackWorld) -> None:
    await put(world, {LABEL: "10.0.0.1"})
    applied = world.store.view.services.find("db")
    ignored = replace(applied, endpoint=replace(applied.endpoint, ports_allow=()))
    problems = [
        service_problem(world.store.view, ServiceHealth(each, ServiceStatus(), []), None, each.updated_at)
        for each in (applied, ignored)
    ]
    assert [each and each.commands for each in problems] == [None, ("pyswarm service update db",)]
