"""A manager and the gateway of its host, which serves the swarm's users over TCP on loopback."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any

from docker import APIClient
from docker.tls import TLSConfig

from pyswarm.gateway.auth.tls_listener import TLSListener
from pyswarm.gateway.users.swarm_users import SwarmUsers
from support.etcd_lab import free_port
from support.gateway_fakes import Rig, run, running_gateway
from support.managers import TestCluster, running_cluster


class UserApi:
    """Creates users and their API clients for a gateway that serves users over TLS on ``port``. ``rig`` has the
    gateway, whose manager is the first of ``cluster``.
    """

    def __init__(self, rig: Rig, cluster: TestCluster, port: int, folder: Path) -> None:
        self.rig, self.cluster, self.port = rig, cluster, port
        self._folder = folder

    async def pyswarm(self, *args: str) -> tuple[int, str, str]:
        """Runs the command as root does on the host."""
        return await run("pyswarm", *args, PYSWARM_HOST=self.rig.host)

    async def new_user(self, name: str, role: str, *options: str) -> Path:
        """Creates a user, and returns the folder with the certificate."""
        folder = self._folder / name
        done = await self.pyswarm("user", "create", name, "--role", role, "-o", str(folder), *options)
        assert done[0] == 0, done[2]
        return folder

    def client(self, folder: Path) -> APIClient:
        """Returns a docker-py client with the user's certificate in ``folder``. Its calls block."""
        client = APIClient(f"https://127.0.0.1:{self.port}", version="1.41", tls=tls_of(folder))
        # Where REQUESTS_CA_BUNDLE is set, it would take precedence over the user's files.
        client.trust_env = False
        return client


def tls_of(folder: Path) -> Any:
    """Returns docker-py's TLS configuration for the certificate in a folder."""
    files = (str(folder / "cert.pem"), str(folder / "key.pem"))
    return TLSConfig(client_cert=files, ca_cert=str(folder / "ca.pem"), verify=True)


@asynccontextmanager
async def serving_users(folder: Path) -> AsyncIterator[UserApi]:
    """Yields a real manager and gateway in this process, which serve users over TLS on loopback. The engine and
    the daemon are fakes.
    """
    async with running_cluster() as cluster, running_gateway(folder) as rig:
        rig.node.become("manager")
        rig.node.control = cluster.client()
        port = free_port("127.0.0.1")
        connect = partial(rig.backend.callers.let_in, rig.server)
        listener = TLSListener("127.0.0.1", port, SwarmUsers(rig.backend), connect)
        rig.backend.users_port = port
        await listener.start()
        try:
            yield UserApi(rig, cluster, port, folder)
        finally:
            await listener.stop()
