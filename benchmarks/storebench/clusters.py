"""Runs three members of each store on loopback, with certificates of one cluster."""

import asyncio
import socket
import subprocess
import time
from pathlib import Path
from typing import Any

from support.pki import Pki

from pyswarm.common.security.tls import manager_name
from pyswarm.overlay.etcd.server import EtcdServerConfig, EtcdTLSFiles, etcd_argv, release_of
from storebench.child import BenchProcess

MEMBERS = 3
HOST = "127.0.0.1"
LEADER_TIMEOUT_S = 15.0
#: Restores etcd's defaults, with room for all writes, where pyswarm's own etcd has settings for small data.
_ETCD_DEFAULTS = (
    "--snapshot-count=100000",
    "--auto-compaction-retention=0",
    "--quota-backend-bytes=8000000000",
)


def free_port() -> int:
    """Returns a port on which nobody listens at the moment."""
    with socket.socket() as s:
        s.bind((HOST, 0))
        return int(s.getsockname()[1])


class Identities:
    """A CA and the certificates of managers."""

    def __init__(self) -> None:
        self._pki = Pki()

    @property
    def cluster_id(self) -> str:
        """The ID of the cluster that the certificates belong to."""
        return self._pki.cluster_id

    def save(self, folder: Path) -> str:
        """Saves a new manager's certificate in ``folder``. Returns its node id."""
        identity = self._pki.identity("manager", addr=HOST, life_s=86400)
        identity.save(folder)
        return identity.node_id


class Managers:
    """A Raft group of processes that each run a manager's Raft and store. ``role`` is the mode in which
    ``store.py`` is started for each.
    """

    def __init__(self, folder: Path, identities: Identities, role: str = "member", members: int = MEMBERS) -> None:
        self.members: list[BenchProcess] = []
        self.addrs: dict[BenchProcess, str] = {}
        self._everybody: list[str] = []
        for number in range(members):
            home, addr = folder / f"manager{number}", f"{HOST}:{free_port()}"
            self._everybody.append(f"{identities.save(home / 'certs')}@{addr}")
            child = BenchProcess(role, str(home), addr)
            self.members.append(child)
            self.addrs[child] = addr

    async def start(self) -> None:
        """Starts all members for the first time."""
        for member in self.members:
            await member.start(*self._everybody)

    async def leader(self) -> BenchProcess:
        """Waits for a leader and returns it."""
        until_s = time.monotonic() + LEADER_TIMEOUT_S
        while time.monotonic() < until_s:
            for member in self.members:
                if (await member.ask("state"))["leads"]:
                    return member
            await asyncio.sleep(0.01)
        raise SystemExit("none of the managers leads")

    async def stop(self) -> None:
        for member in self.members:
            await member.kill()


class Etcd:
    """A cluster of three etcd processes to compare with, with mutual TLS and with etcd's own defaults where they
    matter.
    """

    def __init__(self, folder: Path, identities: Identities) -> None:
        self._processes: list[asyncio.subprocess.Process] = []
        members = []
        for number in range(MEMBERS):
            home = folder / f"etcd{number}"
            members.append((identities.save(home / "certs"), home, free_port(), free_port()))
        self.addrs = [f"{HOST}:{client_port}" for _, _, client_port, _ in members]
        initial = ",".join(f"{node_id}=https://{HOST}:{peer_port}" for node_id, _, _, peer_port in members)
        version = subprocess.run(["etcd", "--version"], capture_output=True, text=True, check=True).stdout
        self._commands = [
            [
                *etcd_argv(
                    EtcdServerConfig(
                        node_id=node_id,
                        ip=HOST,
                        data_dir=str(home / "data"),
                        tls=EtcdTLSFiles(*(str(home / "certs" / f) for f in ("ca.crt", "node.crt", "node.key"))),
                        manager_name=manager_name(identities.cluster_id),
                        initial_cluster=initial,
                        state="new",
                        token="benchmark",  # noqa: S106 - a name, no secret
                        client_port=client_port,
                        peer_port=peer_port,
                        timer_slack_ns=50_000,  # the default of Linux
                    ),
                    release_of(version),
                ),
                *_ETCD_DEFAULTS,
            ]
            for node_id, home, client_port, peer_port in members
        ]

    async def start(self) -> None:
        """Starts all members."""
        for command in self._commands:
            nothing = asyncio.subprocess.DEVNULL
            self._processes.append(await asyncio.create_subprocess_exec(*command, stdin=nothing, stderr=nothing))

    async def leader(self, client: BenchProcess) -> str:
        """Returns the leader's address."""
        until_s = time.monotonic() + LEADER_TIMEOUT_S
        while time.monotonic() < until_s:
            for addr in self.addrs:
                if (await client.ask("leader", addr=addr))["leads"]:
                    return addr
            await asyncio.sleep(0.1)
        raise SystemExit("no member of etcd leads")

    async def stop(self) -> None:
        for process in self._processes:
            if process.returncode is None:
                process.kill()
                await process.wait()


def described() -> dict[str, Any]:
    """Returns a description of each side, for people who read the figures."""
    both = (
        "3 processes on loopback, mutual TLS between members and towards the client, fdatasync before each answer"
    )
    return {
        "ours": f"{both}; a service of this benchmark that calls Store.update (a new config of 300 bytes). Its "
        "calls share one gRPC stream, as those of the gateway and between managers do (proto.multiplex)",
        "ours_unary": "the same, each as an RPC of its own",
        "etcd": f"{both}; unary KV Put of 300 bytes, etcd's own defaults for snapshots. etcd's API has no stream "
        "of puts",
        "rpc_without_work": "a call of our service that stores nothing, on the stream: what the RPC alone allows",
        "client": "one process with one connection to the leader, Python's grpc.aio, for all",
    }
