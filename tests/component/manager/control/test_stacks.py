"""The leader checks a whole stack without storing any of it."""

from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace
from support.managers import TestCluster, running_cluster

from pyswarm.common.types import (
    Dependency,
    EndpointSpec,
    NetworkAttachmentConfig,
    NetworkSpec,
    PortConfig,
    ServiceExtras,
    ServiceSpec,
    TaskSpec,
)
from pyswarm.common.types.container import ContainerSpec
from pyswarm.common.types.network import IPAMConfig

TAKEN = ("", "", "")


@pytest.fixture
async def cluster() -> AsyncIterator[TestCluster]:
    async with running_cluster(managers=2) as running:
        yield running


def service(name: str, port: int = 0, **fields: object) -> ServiceSpec:
    template = TaskSpec(
        container_spec=ContainerSpec(image="busybox"),
        networks=(NetworkAttachmentConfig(target="app_n"),),
    )
    ports = (PortConfig(target_port=80, published_port=port),) if port else ()
    spec = ServiceSpec(name=name, task_template=template, endpoint_spec=EndpointSpec(ports=ports))
    return replace(spec, **fields)


async def test_the_first_part_that_would_be_refused_is_named_and_nothing_is_stored(cluster: TestCluster) -> None:
    network = NetworkSpec(name="app_n", driver="overlay")
    after = ServiceExtras(depends_on=(Dependency(service="app_a"),))
    for client in (cluster.client(0), cluster.client(1)):
        both = [service("app_a", 80), service("app_b", pyswarm=after)]
        assert await client.check_stack([], [network], both) == TAKEN
        kind, name, error = await client.check_stack([], [network], [service("app_a", 80), service("app_b", 80)])
        assert (kind, name) == ("service", "app_b")
        assert "port '80' is already in use by service 'app_a'" in error
        assert await client.check_stack([], [network, network], []) == (
            "network", "app_n", "network with name app_n already exists",
        )  # fmt: skip
        bad = replace(network, ipam=(IPAMConfig(subnet="10.0.0.0/40"),))
        assert (await client.check_stack([], [bad], []))[:2] == ("network", "app_n")
        assert await client.list_services() == []
        assert [n for n in await client.list_networks() if n.spec.name == "app_n"] == []


async def test_a_stack_may_use_ports_that_its_own_changes_free(
    cluster: TestCluster,
) -> None:
    client = cluster.client()
    plain = ServiceSpec(name="old", task_template=TaskSpec(container_spec=ContainerSpec(image="busybox")))
    port = EndpointSpec(ports=(PortConfig(target_port=80, published_port=80),))
    await client.create_service(replace(plain, endpoint_spec=port))
    new = replace(plain, name="new", endpoint_spec=port)
    assert (await client.check_stack([], [], [new]))[:2] == ("service", "new")
    assert await client.check_stack(["old"], [], [new]) == TAKEN
    assert await client.check_stack([], [], [plain, new]) == TAKEN, "its update frees the port first"
    assert [s.spec.name for s in await client.list_services()] == ["old"]
