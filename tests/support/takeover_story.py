"""A Docker Swarm that has something of everything, and the checks that all of it is there in either swarm."""

import base64
import json
import shlex
from collections.abc import Callable, Sequence
from string import Template
from typing import Any

from support.docker_swarm import ENDPOINT_MODE, PUBLISH_MODE
from support.env import wait_until

BINARY = bytes(range(256)) + b"\n\n"
SUBNET = "10.77.5.0/24"
STACK = Template("""
version: "3.8"
x-idle: &idle
  image: busybox
  command: [sh, -c, 'trap exit TERM; sleep 86400 & wait']
  networks: [shared]
  deploy: {endpoint_mode: $ENDPOINT_MODE}
services:
  db:
    <<: *idle
    command: [/start]
    volumes: ["data:/data"]
    secrets: [key, own, greeting]
    configs: [settings, {source: start, target: /start, mode: 0555}]
  shards:
    <<: *idle
    volumes: ["shard:/data", /more]
    deploy: {endpoint_mode: $ENDPOINT_MODE, replicas: 3}
  cache: {<<: *idle, image: with-volume}
  files: {<<: *idle, volumes: ["/srv/files:/data"]}
  agent: {<<: *idle, volumes: [/data], deploy: {endpoint_mode: $ENDPOINT_MODE, mode: global}}
  once:
    <<: *idle
    command: [sh, -c, 'echo once >>/runs/log']
    volumes: ["/srv/runs:/runs"]
    deploy: {endpoint_mode: $ENDPOINT_MODE, restart_policy: {condition: none}}
  web:
    <<: *idle
    command: [sh, -c, 'trap exit TERM; echo web >/tmp/index.html; httpd -f -p 80 -h /tmp & wait']
    ports: [{target: 80, published: 8080, mode: $PUBLISH_MODE}]
    deploy:
      endpoint_mode: $ENDPOINT_MODE
      restart_policy: {condition: none}
      placement: {constraints: [node.labels.zone == far east]}
      labels: {traefik.enable: "true", traefik.http.routers.web.rule: "PathPrefix(`/`)",
               traefik.http.services.web.loadbalancer.server.port: "80"}
volumes: {data: {}, shard: {name: "shard-{{.Task.Slot}}"}}
secrets: {key: {external: true}, greeting: {external: true}, own: {file: own.txt}}
configs: {settings: {external: true}, start: {file: start.sh}}
networks: {shared: {external: true}}
""").substitute(ENDPOINT_MODE=ENDPOINT_MODE, PUBLISH_MODE=PUBLISH_MODE)
#: The directories with data, by the service.
_DATA = {"db": "/data", "shards": "/data /more", "cache": "/data", "files": "/data", "agent": "/data"}


class Story:
    """``sh`` runs a script on a host and returns its output. There, ``docker`` talks to the engine."""

    def __init__(self, sh: Callable[[str, str], str], hosts: Sequence[str]) -> None:
        self.sh, self.hosts = sh, hosts
        #: The command for the swarm that runs now.
        self.client = "docker"
        self._marks: dict[str, str] = {}
        self._before: dict[str, Any] = {}

    def ask(self, arguments: str) -> str:
        return self.sh(self.hosts[0], f"cd /srv && {self.client} {arguments}")

    def set_up(self) -> None:
        """Fills the Docker Swarm of the hosts, and writes the first data."""
        first, last = self.hosts[0], self.hosts[-1]
        for host in self.hosts:
            self.sh(host, "mkdir -p /srv/files /srv/runs; docker create --name base busybox sh")
            self.sh(host, "docker commit -c 'VOLUME /data' base with-volume; docker rm base")
        self.sh(
            first,
            f"""cd /srv; printf %s {shlex.quote(STACK)} >stack.yml; printf own >own.txt
            printf '%s\\n' '#!/bin/sh' 'trap exit TERM; sleep 86400 & wait' >start.sh
            echo {base64.b64encode(BINARY).decode()} | base64 -d | docker secret create --label 'price=$5' key -
            printf '{{{{.Service.Name}}}} {{{{secret "own"}}}}' >greeting
            docker secret create --template-driver golang greeting greeting
            printf '{{{{.Task.Slot}}}}' | docker config create --template-driver golang settings -
            docker network create -d overlay --attachable --subnet {SUBNET} --label kind=shared shared
            docker node update --label-add 'zone=far east' {last}
            docker service create -d --no-resolve-image --name job --mode replicated-job \\
              --endpoint-mode {ENDPOINT_MODE} \\
              --mount type=bind,src=/srv/runs,dst=/runs busybox sh -c 'echo job >>/runs/log'""",
        )
        self.deploy()
        self.sh(
            last, "docker run -d --init --name tool --network shared --network-alias helper busybox sleep 86400"
        )
        wait_until(lambda: len(self._containers()) == 6 + len(self.hosts), 180, "the stack runs", 1.0)
        wait_until(lambda: self._runs() == ["job", "once"], 60, "the jobs have run", 1.0)
        wait_until(lambda: "Complete" in self.ask("service ps job"), 60, "the job has ended", 1.0)
        self.remember()
        self.write("docker")

    def remember(self) -> None:
        """Notes the IDs and settings that ``check`` expects."""
        self._before = self._identity()

    def deploy(self) -> None:
        self.ask("stack deploy --resolve-image never -c stack.yml app")

    def _containers(self) -> dict[str, tuple[str, str]]:
        """Returns the host and the container of each replica with data, by a name such as ``shards.2``."""
        found = {}
        for host in self.hosts:
            for name in self.sh(host, "docker ps --format '{{.Names}}' -f name=app_").split():
                replica = name.removeprefix("app_").rpartition(".")[0]
                if replica.partition(".")[0] in _DATA:
                    assert replica not in found, f"{replica} runs twice"
                    found[replica] = (host, name)
        return found

    def _in_each(self, script: Callable[[str, str], str]) -> dict[str, str]:
        """Runs the script for each replica and its directories, and returns the outputs with the hosts' names."""
        return {
            replica: host
            + self.sh(host, f"docker exec {name} sh -c '{script(replica, _DATA[replica.split('.')[0]])}'")
            for replica, (host, name) in self._containers().items()
        }

    def write(self, mark: str) -> None:
        """Adds a line to the data of each replica."""
        self._marks = self._in_each(lambda r, dirs: f"for d in {dirs}; do echo {r} {mark} >>$d/f; cat $d/f; done")

    def check_data(self) -> None:
        """Each replica runs on its host, and has all that it has written."""
        found = self._in_each(lambda _, dirs: f"for d in {dirs}; do cat $d/f || true; done")
        assert found == self._marks, (found, self._marks)

    def _runs(self) -> list[str]:
        return sorted(line for host in self.hosts for line in self.sh(host, "cat /srv/runs/log || true").split())

    def _identity(self) -> dict[str, Any]:
        node = "{{.ID}} {{.Description.Hostname}} {{.Spec.Role}} {{.Spec.Availability}} {{.Spec.Labels.zone}}"
        service = "{{.ID}} {{.Spec.Name}} {{json .Spec.Mode}}"
        tool = "{{.Id}} {{.State.Running}} {{.NetworkSettings.Networks.shared.IPAddress}}"
        network = json.loads(self.ask("network inspect shared"))[0]
        return {
            "cluster": self.ask("info -f '{{.Swarm.Cluster.ID}}'"),
            "nodes": sorted(self.ask(f"node inspect -f '{node}' {' '.join(self.hosts)}").splitlines()),
            "services": sorted(
                self.ask(f"service inspect -f '{service}' $({self.client} service ls -q)").split("\n")
            ),
            "network": (network["IPAM"]["Config"][0]["Subnet"], network["Labels"], network["Attachable"]),
            "secrets": self.ask("secret inspect -f '{{.Spec.Labels}} {{.Spec.Templating}}' key greeting").split()[
                :1
            ],
            "tool": self.sh(self.hosts[-1], f"docker inspect -f '{tool}' tool"),
        }

    def check(self) -> None:
        """Everything is there, and no job has run again."""
        self.check_data()
        assert (now := self._identity()) == self._before, (now, self._before)
        assert self._runs() == ["job", "once"]
        host, name = self._containers()["db.1"]
        inside = f"docker exec {name}"
        assert base64.b64decode(self.sh(host, f"{inside} base64 /run/secrets/key")) == BINARY
        assert self.sh(host, f"{inside} cat /run/secrets/greeting /settings") == "app_db own1"
        self.check_traffic()
        wait_until(lambda: self.sh(host, f"{inside} ping -c1 -W1 helper || true").count(" 0% "), 30, "a ping", 1.0)

    def check_traffic(self) -> None:
        """The standalone container reaches a service, and so does a task on another host."""
        host, name = next(pair for pair in self._containers().values() if pair[0] == self.hosts[0])
        for where, container in ((self.hosts[-1], "tool"), (host, name)):
            fetch = f"docker exec {container} timeout 3 wget -qO- web || true"
            wait_until(lambda: self.sh(where, fetch) == "web\n", 30, f"{container} reaches web", 1.0)  # noqa: B023

    def check_deploy_restarts_nothing(self) -> None:
        """The unchanged file, and a forced update, keep the data."""
        tasks = "stack ps -q app"
        before = sorted(self.ask(tasks).split())
        self.deploy()
        assert "Creating" not in self.ask("stack deploy --detach=false -q --resolve-image never -c stack.yml app")
        assert sorted(self.ask(tasks).split()) == before
        for service in ("cache", "files"):
            self.ask(f"service update -q --force --update-monitor 1ms app_{service}")
        self.check_data()
