"""On a simulated swarm: Traefik and the services with its labels are on one host, whatever their projects."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
import yaml
from support.simulated.world import World, simulated_swarm

from pyswarm.manager.volume_data.backups.sets import divided

SOCKET = "/var/run/docker.sock:/var/run/docker.sock"
TRAEFIK = {"image": "traefik:v3", "volumes": [SOCKET]}
WEB = {"labels": {"traefik.http.routers.web.rule": "Host(`shop.test`)"}}


class Projects:
    def __init__(self, world: World, folder: Path) -> None:
        self.world, self._folder = world, folder
        self.run("network create -d overlay proxy")

    def run(self, command: str) -> str:
        outcome = self.world.pyswarm(*command.split())
        assert outcome.is_ok, outcome.output
        self.world.wait(20)
        return outcome.output

    def up(self, name: str, *, on: str = "", **services: Any) -> str:
        """With ``on``, the other hosts take no tasks meanwhile."""
        defaults = {"image": "app", "pull_policy": "never", "networks": ["proxy"]}
        content = {
            "services": {key: defaults | service for key, service in services.items()},
            "networks": {"proxy": {"external": True}, "own": {}},
            "volumes": {"data": {}},
        }
        (self._folder / "compose.yaml").write_text(yaml.safe_dump(content))
        paused = {"h1", "h2", "h3"} - {on} if on else set()
        for host in sorted(paused):
            self.run(f"node update --availability pause {host}")
        output = self.run(f"compose -p {name} up -d")
        for host in sorted(paused):
            self.run(f"node update --availability active {host}")
        return output

    def hosts(self, *services: str) -> set[str]:
        view = self.world.store.view
        tasks = [task for task in view.tasks.values() if task.service_name in services and task.is_wanted]
        assert {task.service_name for task in tasks} == set(services)
        assert all(task.is_serving for task in tasks), [(task.name, task.status.err) for task in tasks]
        return {self.world.host(task.node_id).name for task in tasks}

    def labels(self, service: str) -> dict[str, str]:
        return self.world.store.view.services.find(service).spec.task_template.container_spec.labels


@pytest.fixture
def swarm(tmp_path: Path) -> Iterator[Projects]:
    with simulated_swarm(tmp_path, 1, mock.Mock()) as world:
        yield Projects(world, tmp_path)


def test_services_without_data_join_traefik_and_leave_a_lost_host_with_it(swarm: Projects) -> None:
    swarm.up("edge", traefik=TRAEFIK)
    (home,) = swarm.hosts("edge_traefik")
    off = {"labels": {**WEB["labels"], "traefik.enable": "false"}, "scale": 3}
    swarm.up("shop", web=WEB | {"scale": 3}, off=off, apart=WEB | {"networks": ["own"], "scale": 3})
    assert swarm.hosts("edge_traefik", "shop_web") == {home}
    assert min(len(swarm.hosts("shop_off")), len(swarm.hosts("shop_apart"))) == 3
    assert swarm.labels("shop_web")["traefik.docker.network"] == "proxy"
    assert "traefik.docker.network" not in swarm.labels("shop_apart")
    assert "up to date" in swarm.run("compose -p shop up -d")

    swarm.world.run(swarm.world.lose(swarm.world.host(home)))
    swarm.world.wait(60)
    assert len(swarm.hosts("edge_traefik", "shop_web") - {home}) == 1


def test_traefik_follows_the_data_of_a_service_that_came_first(swarm: Projects) -> None:
    assert "pyswarm.domain=shop.test" in swarm.up("shop", on="h2", web=WEB | {"volumes": ["data:/data"]})
    assert "pyswarm.domain" not in swarm.world.store.view.services.find("shop_web").spec.labels
    swarm.up("blog", on="h3", web=WEB)
    assert "Updating service shop_web" in swarm.up("edge", traefik=TRAEFIK)
    assert swarm.hosts("edge_traefik", "shop_web", "blog_web") == {"h2"}
    assert swarm.labels("shop_web")["traefik.docker.network"] == "proxy"
    assert "up to date" in swarm.up("shop", web=WEB | {"volumes": ["data:/data"]})


def test_a_running_group_follows_data_that_joins_it(swarm: Projects) -> None:
    socket = {"volumes": [SOCKET], "networks": ["own"]}
    swarm.up("edge", on="h1", traefik={"image": "traefik", "networks": ["proxy", "own"]}, socket=socket)
    swarm.up("blog", web=WEB)
    swarm.up("shop", on="h2", web={"volumes": ["data:/data"]})
    swarm.up("shop", web=WEB | {"volumes": ["data:/data"]})
    assert swarm.hosts("edge_traefik", "edge_socket", "shop_web", "blog_web") == {"h2"}


@pytest.mark.parametrize("is_moved_in", [True, False])
def test_a_socket_proxy_is_on_the_host_of_traefik_before_any_other_service(
    swarm: Projects, is_moved_in: bool
) -> None:
    socket = {"volumes": [SOCKET], "deploy": {"labels": {"pyswarm.engine-socket": str(is_moved_in).lower()}}}
    swarm.up("edge", traefik={"image": "traefik"} | ({} if is_moved_in else WEB), socket=socket)
    assert len(swarm.hosts("edge_traefik", "edge_socket")) == 1


def test_the_projects_move_and_fail_over_together_but_are_not_paused_together(swarm: Projects) -> None:
    swarm.up("edge", traefik=TRAEFIK | {"volumes": [SOCKET, "data:/acme"]})
    swarm.up("shop", web=WEB | {"volumes": ["data:/data"]}, api=WEB)
    everything = ("edge_traefik", "shop_web", "shop_api")
    view = swarm.world.store.view
    assert len(list(divided(view, list(view.volumes.values())))) == 2

    target = min({"h1", "h2"} - swarm.hosts(*everything))
    swarm.run(f"volume move shop_data {target}")
    assert swarm.hosts(*everything) == {target}

    swarm.run("volume backup edge_data")
    swarm.run("volume backup shop_data")
    swarm.world.run(swarm.world.lose(swarm.world.host(target)))
    swarm.world.wait(30)
    swarm.run(f"node failover -f {target}")
    assert len(swarm.hosts(*everything) - {target}) == 1


def test_data_on_two_hosts_stops_nothing_and_the_advice_joins_it(swarm: Projects) -> None:
    swarm.up("shop", on="h2", web={"volumes": ["data:/data"]})
    swarm.up("edge", on="h1", traefik=TRAEFIK | {"volumes": [SOCKET, "data:/acme"]})
    output = swarm.up("shop", web=WEB | {"volumes": ["data:/data"]}, api=WEB)
    assert (swarm.hosts("edge_traefik", "shop_api"), swarm.hosts("shop_web")) == ({"h1"}, {"h2"})
    assert "'pyswarm volume move h2/shop_data h1'" in output
    swarm.run("volume move h2/shop_data h1")
    assert swarm.hosts("edge_traefik", "shop_api", "shop_web") == {"h1"}
