"""Finds a project's running containers on a lab, whether Docker Compose or the swarm runs them."""

import http.client
import os
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple

from lab import api

from pyswarm.cli.composefile.convert.names import service_name
from support.lab import Lab


class Container(NamedTuple):
    """A running container of a service."""

    service: str
    #: Its place among the replicas of the service, from 1.
    replica: int
    host: str
    inspected: dict[str, Any]

    @property
    def label(self) -> str:
        """A name such as ``web.1``, which is the same under Docker Compose and in the swarm."""
        return f"{self.service}.{self.replica}"

    @property
    def netns(self) -> str:
        """The path of its network namespace."""
        return f"/proc/{self.inspected['State']['Pid']}/ns/net"

    @property
    def netns_id(self) -> int:
        """A number that is the same for all containers in one network namespace."""
        return os.stat(self.netns).st_ino

    def path(self, inside: str) -> Path:
        """Returns the path by which this machine reaches a file of the container."""
        return Path(f"/proc/{self.inspected['State']['Pid']}/root{inside}")


def host_netns(lab: Lab, host: str) -> str:
    """Returns the path of a host's network namespace."""
    return f"/run/netns/{lab.netns(host)}"


def running_containers(lab: Lab, hosts: Sequence[str], project: str, services: Sequence[str]) -> list[Container]:
    """Returns the running containers of the project's services on these hosts, by service and replica."""
    in_swarm = {service_name(project, service): service for service in services}
    numbered = []
    for host in hosts:
        for listed in _ask_engine(lab, host, "/containers/json"):
            labels = listed["Labels"] or {}
            if labels.get("com.docker.swarm.service.name") in in_swarm:
                service = in_swarm[labels["com.docker.swarm.service.name"]]
                number = labels["com.docker.swarm.task.name"].split(".")[1]
            elif (
                labels.get("com.docker.compose.project") == project
                and "com.docker.compose.config-hash" in labels
                and labels["com.docker.compose.service"] in services
            ):
                service, number = (
                    labels["com.docker.compose.service"],
                    labels["com.docker.compose.container-number"],
                )
            else:
                continue
            numbered.append((service, number.zfill(9), host, listed["Id"]))
    counts: Counter[str] = Counter()
    containers = []
    for service, _, host, container_id in sorted(numbered):
        counts[service] += 1
        inspected = _ask_engine(lab, host, f"/containers/{container_id}/json")
        containers.append(Container(service, counts[service], host, inspected))
    return containers


def _ask_engine(lab: Lab, host: str, path: str) -> Any:
    status, answer = api.request(lab.engine(host), "GET", path)
    assert status == http.client.OK, f"GET {path} on {host}: {status} {answer}"
    return answer
