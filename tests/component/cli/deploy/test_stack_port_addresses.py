"""``stack deploy`` publishes a port on the address that its file names, and cuts off no client unasked."""

import shlex
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import pytest
from support.simulated.world import World, simulated_swarm

from pyswarm.common.docker.labels import IPV4_ONLY_LABEL, IPV6_ONLY_LABEL

DEPLOY = ("stack", "deploy", "--resolve-image", "never", "-c", "stack.yml", "app")


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    with simulated_swarm(tmp_path, 1, mock.Mock(), workers=1) as made:
        yield made


def write(world: World, *ports: object, others: tuple[str, ...] = ()) -> None:
    idle = {"image": "web", "deploy": {"replicas": 0}}
    world.write_stack({**dict.fromkeys(others, idle), "db": {**idle, "ports": list(ports)}}, {})


def deploy(world: World, *ports: object) -> tuple[list[tuple[int, str, str]], dict[str, str]]:
    """Deploys a service with these ports, and returns its stored ports and its labels for IP versions."""
    write(world, *ports)
    outcome = world.pyswarm(*DEPLOY)
    assert outcome.is_ok, outcome.output
    [spec] = (service.spec for service in world.store.view.services.values())
    assert spec.endpoint_spec is not None
    stored = [(port.published_port, port.publish_mode, port.host_ip) for port in spec.endpoint_spec.ports]
    return stored, {key: value for key, value in spec.labels.items() if key in (IPV4_ONLY_LABEL, IPV6_ONLY_LABEL)}


def test_each_port_is_published_on_its_address_and_the_file_can_be_deployed_again(world: World) -> None:
    ports = (
        *("127.0.0.1:81:80", "82:80", "0.0.0.0:83:80", "[::]:84:80", "192.0.2.1:85:80", "[2001:db8::1]:85:80"),
        *({"target": 80, "published": 86, "host_ip": "127.0.0.1"}, "127.0.0.1::87", "87"),
    )
    stored, labels = deploy(world, *ports)
    assert sorted(stored) == [
        *((0, "host", "127.0.0.1"), (0, "ingress", ""), (81, "host", "127.0.0.1")),
        *((82, "ingress", ""), (83, "ingress", ""), (84, "ingress", "")),
        *((85, "host", "192.0.2.1"), (85, "host", "2001:db8::1"), (86, "host", "127.0.0.1")),
    ]
    assert labels == {IPV4_ONLY_LABEL: "83/tcp", IPV6_ONLY_LABEL: "84/tcp"}
    assert deploy(world, *ports) == (stored, labels)


@pytest.mark.parametrize(
    ("present", "address"),
    [
        ("5432:5432", "127.0.0.1"),
        ({"target": 5432, "published": 5432, "mode": "host"}, "127.0.0.1"),
        ("5432:5432", "[::]"),
    ],
)
def test_a_port_that_is_open_to_everybody_is_closed_only_on_the_users_order(
    world: World, present: object, address: str
) -> None:
    deploy(world, present)
    before = list(world.store.view.services.values())
    write(world, f"{address}:5432:5432", others=("app",))
    outcome = world.pyswarm(*DEPLOY)
    assert not outcome.is_ok
    assert [service.spec for service in world.store.view.services.values()] == [before[0].spec]
    assert "app_db publishes port 5432/tcp to everybody" in outcome.output
    assert "drop the address" in outcome.output

    _pyswarm, *close = shlex.split(outcome.output.split("'")[1])
    assert world.pyswarm(*close, "--detach").is_ok
    stored, labels = deploy(world, f"{address}:5432:5432")
    assert stored == [(5432, "host", "127.0.0.1")] or labels == {IPV6_ONLY_LABEL: "5432/tcp"}
    assert deploy(world, "5432:5432") == ([(5432, "ingress", "")], {})


def test_the_address_for_all_of_ipv4_is_never_refused(world: World) -> None:
    deploy(world, "80:80")
    assert deploy(world, "0.0.0.0:80:80") == ([(80, "ingress", "")], {IPV4_ONLY_LABEL: "80/tcp"})
