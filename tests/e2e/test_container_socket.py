"""Containers that mount Docker's socket manage the swarm by it, whatever restarts on their host."""

import http.client

import pytest
from lab import api
from support.cluster import Cluster

pytestmark = pytest.mark.e2e
SOCKET = "/var/run/docker.sock"
OPTIONS = ("--constraint", "node.hostname==h2", "--mount", f"type=bind,source={SOCKET},target=/any.sock")
RUNS = ("busybox:latest", "sh", "-c", "trap 'exit 0' TERM; sleep 3600 & wait")


def test_a_container_with_dockers_socket_manages_the_swarm(cluster: Cluster) -> None:
    sh = cluster.lab.sh
    sh("h1", "docker", "service", "create", "-d", "--name", "proxy", *OPTIONS, *RUNS)
    (task,) = cluster.wait_running("proxy", 1)
    inside = f"/proc/{cluster.containers('h2')[task.container]['State']['Pid']}/root/any.sock"

    def nodes() -> int:
        status, found = api.request(inside, "GET", "/nodes")
        assert status == http.client.OK, found
        return len(found)

    assert nodes() == 4
    cluster.lab.kill("h2", "gateway")
    assert nodes() == 4, "who asks while it restarts is answered after that"
    cluster.lab.kill("h2", "daemon")
    cluster.lab.start("h2", "daemon")
    assert nodes() == 4
    spec = cluster.get("/services/proxy")["Spec"]
    assert spec["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["Source"] == SOCKET, "as it was sent"
    shown = sh("h1", "pyswarm", "service", "inspect", "--pretty", "proxy").stdout
    assert "\nSwarm API:\tat /any.sock, not the engine's own socket\n" in shown
