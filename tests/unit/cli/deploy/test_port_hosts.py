"""``up`` names the node on which clients expect the ports of a service that has moved in."""

from pathlib import Path
from typing import Any, cast

import pytest
from support.mounted_project import translated

from pyswarm.cli.api.client import Client
from pyswarm.cli.deploy.storage.placement.place import Placed, place_data
from pyswarm.common.docker.labels import PORT_HOST_LABEL

LOOPBACK = {"ports": ["127.0.0.1:8080:80"]}


class Swarm:
    """Answers as the manager h1 with the workers h2 and h3 does. The project has moved in from h2."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.states = dict.fromkeys(["h1", "h2", "h3"], "ready")
        self.server_id = "h2"
        self.deployed: dict[str, Any] = {}

    def get(self, _path: str) -> Any:
        return {"Volumes": []}

    def post(self, _path: str, query: Any) -> Any:
        answer = {"Fits": [True for _ in query.get("Placements", ())], "HasRoom": [True]}
        return [{"ID": name, "Hostname": name, **answer} for name in self.states]

    def listed(self, _kind: str) -> Any:
        return [
            {
                "ID": name,
                "Spec": {"Role": "manager" if name == "h1" else "worker", "Availability": "active"},
                "Status": {"State": state},
                "Description": {"Hostname": name},
            }
            for name, state in self.states.items()
        ]

    def has_deployed(self, key: str, port_host: str = "") -> None:
        labels = {PORT_HOST_LABEL: port_host} if port_host else {}
        self.deployed[f"p_{key}"] = {"Spec": {"Labels": labels, "TaskTemplate": {"ContainerSpec": {}}}}

    def plan(self, **services: Any) -> Placed:
        found = translated(self.directory, **services)
        return place_data(cast(Client, self), found.stack, found.storage, self.deployed, server_id=self.server_id)

    def port_hosts(self, **services: Any) -> list[str]:
        return [spec["Labels"].get(PORT_HOST_LABEL, "") for spec in self.plan(**services).stack.services]


@pytest.fixture
def swarm(tmp_path: Path) -> Swarm:
    return Swarm(tmp_path / "app")


@pytest.mark.parametrize(
    ("service", "expected"),
    [
        (LOOPBACK, "h2"),
        ({"ports": ["127.0.0.53:53:53/udp"]}, "h2"),
        ({"ports": ["[::1]:8080:80"]}, "h2"),
        ({"ports": ["192.0.2.7:8080:80"]}, "h2"),
        ({"network_mode": "host"}, "h2"),
        ({"ports": ["8080:80"]}, ""),
        ({**LOOPBACK, "deploy": {"replicas": 2}}, ""),
        ({**LOOPBACK, "deploy": {"mode": "global"}}, ""),
    ],
)
def test_a_single_task_stays_on_the_server_if_its_ports_answer_only_there(
    swarm: Swarm, service: Any, expected: str
) -> None:
    assert swarm.port_hosts(a=service) == [expected]


@pytest.mark.parametrize("server_id", ["", "removed"])
def test_without_a_server_in_the_swarm_there_is_no_port_host(swarm: Swarm, server_id: str) -> None:
    swarm.server_id = server_id
    assert swarm.port_hosts(a=LOOPBACK) == [""]


def test_the_host_of_a_failover_is_kept_and_new_services_join_it(swarm: Swarm) -> None:
    swarm.has_deployed("b", "h3")
    assert swarm.port_hosts(a={"network_mode": "host"}, b=LOOPBACK) == ["h3", "h3"]


def test_a_service_that_runs_without_a_port_host_gets_none_that_is_down(swarm: Swarm) -> None:
    swarm.has_deployed("a")
    assert swarm.port_hosts(a=LOOPBACK) == ["h2"]
    swarm.states["h2"] = "down"
    assert swarm.port_hosts(a=LOOPBACK) == [""]


def test_new_data_of_the_service_is_put_on_its_port_host(swarm: Swarm) -> None:
    (seed,) = swarm.plan(a={**LOOPBACK, "volumes": ["./new:/new"]}).seeds
    assert seed.host.name == "h2"
