"""The proxy's connections to tasks on other hosts, clear and encrypted, between hosts made of namespaces."""

import socket
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest
from support.encrypted_world import captured, encrypted_world, publish, running
from support.mesh_net import ask
from support.mesh_world import CLIENT, HOSTS, B, World
from support.outside import PYTHON
from support.overlay_net import Space

from pyswarm.overlay.types import names
from pyswarm.overlay.types.proxy import PROXY_UID

pytestmark = [pytest.mark.integration_netns, pytest.mark.long]

SECRET = "top secret"
_CONNECT = """
import os, socket, sys, time
uid, source, addr, port = sys.argv[1:]
os.setuid(int(uid))
connection = socket.socket(); connection.settimeout(2); connection.bind((source.encode(), 0))
"""
_ASK = f"""{_CONNECT}
try:
    connection.connect((addr.encode(), int(port))); print(connection.recv(200).decode())
except OSError:
    print("error")
"""
_UPLOAD = f"""{_CONNECT}
connection.connect((addr.encode(), int(port))); print(flush=True)
while True:
    connection.send(b"{SECRET}"); time.sleep(0.01)
"""
# It ends with a reset: a FIN would be sent again and again, into the capture of the next test.
_SINK = """
import socket, struct
server = socket.create_server(("", 82)); print(flush=True)
client, _ = server.accept()
client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
while data := client.recv(2000):
    print(data[:10].decode(), flush=True)
"""


@pytest.fixture(scope="module")
def hosts(tmp_path_factory: pytest.TempPathFactory) -> Iterator[World]:
    with encrypted_world(tmp_path_factory.mktemp("proxy")) as world:
        world.one.ip("route", "add", B, "via", CLIENT)  # as on a host that is not on the task's network
        yield world


def answer(space: Space, uid: int, source: str, port: int) -> str:
    argv = space.inside(*PYTHON, _ASK, str(uid), source, B, str(port))
    return subprocess.run(argv, capture_output=True, text=True, timeout=30, check=True).stdout.strip()


def bring(world: World, state: dict[str, Any]) -> None:
    for host in world.net.hosts:
        host.tell("update", state)
        host.tell("reconcile")


def with_domain(published: dict[str, Any], port: int) -> dict[str, Any]:
    services = [{**each, "ports": [], "domains": [{"Name": "shop.test"}]} for each in published["services"]]
    endpoints = [{**each, "ports": [], "http_port": port} for each in published["endpoints"]]
    return {**published, "services": services, "endpoints": endpoints}


@pytest.mark.parametrize("mode", ["clear", "network", "swarm"])
def test_only_the_proxy_reaches_a_task_and_nothing_of_an_encrypted_one_shows(hosts: World, mode: str) -> None:
    published = publish(hosts, mode)
    source = names.mesh_addr(1, names.DEVICE if mode == "clear" else names.ENCRYPTED_DEVICE)

    bring(hosts, with_domain(published, 80))
    assert answer(hosts.one, PROXY_UID, source, 80) == f"b {source}"
    assert answer(hosts.one, PROXY_UID - 1, source, 80) == "error"
    assert ask(hosts.net.switch, HOSTS[0], 80, timeout_s=0.5)[0] == "error"

    uploading = with_domain(published, 82)
    bring(hosts, uploading)
    assert answer(hosts.one, PROXY_UID, source, 80) == "error", "only the task's HTTP port is open"
    with running(hosts.b, _SINK) as sink_says:
        sink_says()
        with running(hosts.one, _UPLOAD, str(PROXY_UID), source, B, "82") as client_says:
            with captured(hosts.one) as frames:
                client_says()
                assert [sink_says().strip() for _ in range(10)] == [SECRET] * 10
                # The upload goes on while its route and its domain are removed.
                hosts.one.tell("update", {**uploading, "endpoints": []})
                hosts.one.tell("reconcile")
                assert answer(hosts.one, PROXY_UID, source, 82) == "error"
                hosts.one.tell("update", {**uploading, "endpoints": [], "services": []})
                hosts.one.tell("reconcile")
                assert answer(hosts.one, PROXY_UID, source, 82) == "error"
            assert (SECRET.encode() in frames) == (mode == "clear")
            assert (socket.inet_aton(B) in frames) == (mode == "clear")
