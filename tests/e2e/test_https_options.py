"""The options of domains on real hosts, with real clients."""

import asyncio
import base64
import itertools
import logging
import socket
import ssl
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType
from typing import Any

import aiohttp
import pytest
import socketio
from aiohttp.abc import AbstractResolver
from support import echo_grpc, echo_socketio
from support.cluster import Cluster
from support.env import wait_until
from support.htpasswd import BCRYPT, SHA512
from support.https import HttpsClient, create_service, swarm_root
from support.outside import Outside

from pyswarm.overlay.linux.netns import entered

pytestmark = [pytest.mark.e2e, pytest.mark.long]

_TWO_PORTS = """
mkdir /a /b; echo api > /a/index.html; echo console > /b/index.html
httpd -p 9001 -h /b; exec httpd -f -p 9000 -h /a
"""


def python_service(cluster: Cluster, name: str, program: ModuleType, *options: str) -> None:
    """Runs a module of the tests in three tasks, with this machine's Python."""
    paths = {"/usr", "/lib", "/lib64", sys.prefix, sys.base_prefix, str(program.__file__)}
    mounts = [f"--mount=type=bind,source={path},target={path},readonly" for path in paths if Path(path).exists()]
    server = ("busybox:latest", sys.executable, "-I", str(program.__file__))
    create_service(cluster, name, "--replicas=3", "--domain-port=80", *mounts, *options, server=server)
    cluster.wait_running(name, 3)


def test_a_protected_service_with_two_ports_and_a_redirect(cluster: Cluster, tmp_path: Path) -> None:
    lab, hosts, users = cluster.lab, cluster.hosts, tmp_path / "users"

    def pyswarm(*argv: str) -> None:
        lab.sh(cluster.ask, "pyswarm", *argv)

    def statuses(user: str) -> set[int]:
        login = {"Authorization": "Basic " + base64.b64encode(f"{user}:pässword".encode()).decode()}
        return {client.get(host, "/", login).status for host in hosts for client in (api, console)}

    users.write_text(f"ann:{BCRYPT}\n")
    pyswarm("secret", "create", "users", str(users))
    domains = ("--domain=s3.test:9000", "--domain=console.test:9001", "--domain-redirect=www.s3.test")
    create_service(cluster, "store", "--init", *domains, server=("busybox:latest", "sh", "-c", _TWO_PORTS))
    api, console, www = (
        HttpsClient(lab, f"{name}.test", swarm_root(cluster)) for name in ("s3", "console", "www.s3")
    )
    for client, text in ((api, "api\n"), (console, "console\n")):
        client.wait_served(hosts)
        assert {client.get(host).text for host in hosts} == {text}
    assert {www.get(host).status for host in hosts} == {308}

    pyswarm("service", "update", "--detach", "--domain-auth=users", f"--domain-allow={Outside(lab).addr}", "store")
    wait_until(lambda: (statuses("ann"), statuses("bob")) == ({200}, {401}), 30, "only ann is served")
    users.write_text(f"bob:{SHA512}\n")
    pyswarm("secret", "update", "users", str(users))
    wait_until(lambda: (statuses("ann"), statuses("bob")) == ({401}, {200}), 30, "only bob is served")
    pyswarm("service", "update", "--detach", "--domain-allow=192.0.2.0/24", "store")
    wait_until(lambda: statuses("bob") == {403}, 30, "this client is refused")


class InTurn(AbstractResolver):
    """Gives each connection the next host, as DNS with several addresses may."""

    def __init__(self, addrs: list[str]) -> None:
        self._addrs: Iterator[str] = itertools.cycle(addrs)

    async def resolve(self, host: str, port: int = 0, family: int = socket.AF_INET) -> list[Any]:
        return [
            {
                "hostname": host,
                "host": next(self._addrs),
                "port": port,
                "family": socket.AF_INET,
                "proto": 0,
                "flags": 0,
            }
        ]

    async def close(self) -> None:
        pass


def test_socket_io_works_with_three_replicas_through_all_hosts(
    cluster: Cluster, caplog: pytest.LogCaptureFixture
) -> None:
    lab = cluster.lab
    python_service(cluster, "chat", echo_socketio, "--domain=chat.test", "--domain-sticky")
    root = swarm_root(cluster)
    site = HttpsClient(lab, "chat.test", root)
    site.wait_served(cluster.hosts)
    # A host that does not know a cookie's task yet would choose another.
    wait_until(
        lambda: all(len({site.get(host).text for _ in range(6)}) == 3 for host in cluster.hosts),
        60,
        "each host leads to all tasks",
    )
    # Only the client's log says which request has failed.
    caplog.set_level(logging.INFO, __name__)
    log = logging.getLogger(__name__)

    async def chat(*transports: str) -> str:
        """Returns the task that has answered."""
        resolver, tls = InTurn([lab.ip(host) for host in cluster.hosts]), ssl.create_default_context(cadata=root)
        connector = aiohttp.TCPConnector(resolver=resolver, ssl=tls, use_dns_cache=False, force_close=True)
        async with aiohttp.ClientSession(connector=connector) as session:
            client = socketio.AsyncClient(
                http_session=session, reconnection=False, handle_sigint=False, engineio_logger=log
            )
            await client.connect("https://chat.test", transports=list(transports), wait_timeout=30)
            answers = [await client.call("echo", number, timeout=30) for number in range(8)]
            assert client.transport() == transports[-1]
            await client.disconnect()
        assert answers == [[number, answers[0][1]] for number in range(8)]
        return str(answers[0][1])

    tasks = set()

    def all_tasks_have_served() -> bool:
        tasks.update(asyncio.run(chat(*transports)) for transports in (("polling",), ("polling", "websocket")))
        return len(tasks) == 3

    with entered(f"/run/netns/{lab.netns('sw')}"):
        wait_until(all_tasks_have_served, 60, "each task has served a client")


def test_grpc_works_through_all_hosts(cluster: Cluster) -> None:
    lab = cluster.lab
    python_service(cluster, "rpc", echo_grpc, "--domain=rpc.test", "--domain-protocol=h2c")
    root = swarm_root(cluster)
    # gRPC connects in threads of its own, so the whole client runs in the namespace.
    for host in cluster.hosts:
        client = (sys.executable, "-I", echo_grpc.__file__, f"{lab.ip(host)}:443", "rpc.test", root)
        with entered(f"/run/netns/{lab.netns('sw')}"):
            subprocess.run(client, check=True)
