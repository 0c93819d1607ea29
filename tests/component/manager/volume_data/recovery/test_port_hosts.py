"""On a simulated swarm: a service stays on the host where clients expect its ports, and leaves only by command."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from support.simulated.world import World, simulated_swarm

from pyswarm.common.docker.labels import PORT_HOST_LABEL


class User:
    """Has a project whose services with ports are labelled for h2."""

    def __init__(self, world: World) -> None:
        self.world = world

    def run(self, command: str, *, is_ok: bool = True) -> str:
        outcome = self.world.pyswarm(*command.split())
        assert outcome.is_ok is is_ok, outcome.output
        self.world.wait(30)
        return outcome.output

    def on_loopback(self, port: int, **deploy: Any) -> dict[str, Any]:
        labels = {PORT_HOST_LABEL: self.world.host("h2").node_id}
        return {"ports": [f"127.0.0.1:{port}:80"], "deploy": {"labels": labels, **deploy}}

    def up(self, **services: dict[str, Any]) -> None:
        complete = {name: {"image": "web", "pull_policy": "never", **keys} for name, keys in services.items()}
        self.world.write_project(complete, {"data": {}})
        self.run("compose up -d")

    def lose(self, hostname: str) -> None:
        self.world.run(self.world.lose(self.world.host(hostname)))
        self.world.wait(30)

    def hosts(self) -> dict[str, str]:
        """Returns the hosts of the running tasks, by the key of their service."""
        hostnames: dict[str, list[str]] = {}
        for host in self.world.hosts:
            for container in host.containers.values():
                if host.is_up and container.is_running:
                    hostnames.setdefault(container.task.service_name.removeprefix("app_"), []).append(host.name)
        return {key: ",".join(names) for key, names in hostnames.items()}


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    with simulated_swarm(tmp_path, 0, mock.Mock()) as world:
        yield User(world)


def test_services_wait_for_their_host_and_start_there_again(user: User) -> None:
    user.up(web=user.on_loopback(8080), api=user.on_loopback(8081), vpn={"network_mode": "service:api"})
    at_home = {"web": "h2", "api": "h2", "vpn": "h2"}
    assert user.hosts() == at_home
    user.run("node update --availability drain h2")
    assert user.hosts() == {}
    assert "stays on h2 for ports that answer only there, and that node is drained" in user.run(
        "service ps --no-trunc app_web"
    )
    user.run("node update --availability active h2")
    assert user.hosts() == at_home

    user.lose("h2")
    assert user.hosts() == {}
    said = user.world.pyswarm("service", "why", "app_web").output
    assert "run 'pyswarm node failover h2'" in said
    assert "volume" not in said
    user.world.bring_back(user.world.host("h2"))
    user.world.wait(70)
    assert user.hosts() == at_home


def test_a_failover_takes_a_projects_ports_to_one_host_for_good(user: User) -> None:
    db = {**user.on_loopback(5432), "volumes": ["data:/data"]}
    user.up(web=user.on_loopback(8080), api=user.on_loopback(8081), db=db)
    user.up(web={**user.on_loopback(8080), "environment": ["A=1"]}, api=user.on_loopback(8081), db=db)
    user.run("volume backup app_data")
    plan = user.run("node failover --dry-run h2")
    assert (
        "after a failover; port 127.0.0.1:8080 then answers only on the new host, and not for programs on h2"
        in plan
    )
    assert "port 127.0.0.1:5432 then answers only on the new host" in plan

    user.lose("h2")
    user.run("node failover --force h2")
    moved = user.hosts()
    assert moved == dict.fromkeys(["web", "api", "db"], moved["db"])
    user.world.bring_back(user.world.host("h2"))
    user.world.wait(70)
    for command in ("service rollback -d app_web", "service update -d --force app_api", "compose rollback 1"):
        user.run(command)
        assert user.hosts() == moved, command


def test_a_failover_is_refused_for_a_service_that_no_other_host_can_run(user: User) -> None:
    user.up(web=user.on_loopback(8080, placement={"constraints": ["node.hostname==h2"]}))
    user.lose("h2")
    assert "app_web   cannot continue" in user.run("node failover --force h2", is_ok=False)


def test_a_drain_that_moves_the_data_takes_the_ports_along(user: User) -> None:
    user.up(web=user.on_loopback(8080), db={**user.on_loopback(5432), "volumes": ["data:/data"]})
    said = user.run("node update --availability drain --move-data --wait h2")
    moved = user.hosts()
    assert moved["web"] == moved["db"] != "h2"
    assert f"the ports of app_web now answer on {moved['web']}, and not on h2" in said


def test_a_service_follows_its_data(user: User) -> None:
    user.up(db={**user.on_loopback(5432), "volumes": ["data:/data"]})
    assert user.hosts() == {"db": "h2"}
    user.run("volume move app_data h3")
    assert user.hosts() == {"db": "h3"}


def test_a_constraint_more_replicas_or_the_removal_of_the_node_free_a_service(user: User) -> None:
    elsewhere = user.on_loopback(8081, placement={"constraints": ["node.hostname==h3"]})
    user.up(web=user.on_loopback(8080), api=elsewhere, many=user.on_loopback(8082, replicas=3))
    assert user.hosts() == {"web": "h2", "api": "h3", "many": "h1,h2,h3"}
    user.lose("h2")
    user.run("node rm --force h2")
    assert user.hosts()["web"] in ("h1", "h3")
