"""Runs many agents in one process, without engines.

Each joins, and has the same streams with the manager as a real one.
"""

import asyncio
import itertools
import ssl
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import aiohttp
import msgspec
from cryptography import x509
from cryptography.x509.oid import NameOID
from prometheus_client import CollectorRegistry
from storebench.child import serve_requests
from support.fake_engine import FakeEngine
from support.saved_logs import saved_logs

from pyswarm.agent.leader.applied import AppliedFence
from pyswarm.agent.leader.queries import QueryFeed
from pyswarm.agent.leader.session import LeaderSession
from pyswarm.agent.logs import LogFeed
from pyswarm.agent.metrics import AgentMetrics
from pyswarm.agent.queryhandlers import QueryHandlers
from pyswarm.agent.tasks.assignments import Assignment
from pyswarm.agent.tasks.reports import StatusReports
from pyswarm.common.compatibility.formats import NEWEST_FORMAT
from pyswarm.common.compatibility.node_formats import with_format
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner, until_first_ends
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.runtime.log import configure_logging
from pyswarm.common.security.credentials import credentials_in, with_credentials
from pyswarm.common.security.csr import new_key_and_request
from pyswarm.common.security.joining import CERTIFICATE_PATH, CertificateReply, CertificateRequest
from pyswarm.common.security.tls import TLSIdentity, manager_name
from pyswarm.common.types import NodeDescription
from pyswarm.daemon.certificates.renewal import CertificateRenewal
from pyswarm.daemon.state import Folders
from pyswarm.proto.v1 import dispatcher_pb2

AT_ONCE = 8
#: How many certificates one address may ask for at once. Each group of this size has an address of its own.
JOINS_PER_ADDRESS = 40


class NoWorker:
    """A worker without tasks."""

    async def complete(self, assignments: Sequence[Assignment]) -> None:
        pass

    async def incremental(self, assignments: Sequence[Assignment]) -> None:
        pass


class Agents:
    """Runs many simulated agents in this process, for a cluster whose only manager is at ``host``."""

    def __init__(self, host: str, token: str, root_pem: bytes) -> None:
        self._host = host
        self._token = token
        self._root_pem = root_pem
        root = x509.load_pem_x509_certificate(root_pem)
        cluster_id = str(root.subject.get_attributes_for_oid(NameOID.ORGANIZATION_NAME)[0].value)
        self._manager_name = manager_name(cluster_id)
        self._context = ssl.create_default_context(cadata=root_pem.decode())
        self._owner = TaskGroupOwner("agents")
        self._clock = SystemClock()
        self._metrics = AgentMetrics(CollectorRegistry())
        self._engine = FakeEngine()
        self._folder = tempfile.TemporaryDirectory(prefix="pyswarm-agents-")
        self._numbers = itertools.count()
        self._sessions: list[LeaderSession] = []
        self._opened = 0
        #: How long the last nodes took to join.
        self.joined_in_s = 0.0

    @property
    def connected(self) -> int:
        """The number of agents that have a session with the leader."""
        return sum(session.connected for session in self._sessions)

    @property
    def lost(self) -> int:
        """How many sessions were lost and replaced."""
        return self._opened - self.connected

    def open(self, count: int, *, at_once: bool = False) -> None:
        """Adds ``count`` agents in the background: each joins the cluster and opens a session."""
        self._owner.spawn(self._open(count, at_once=at_once), "open")

    async def _open(self, count: int, *, at_once: bool) -> None:
        """Lets all nodes join, one by one or ``at_once``, then opens their sessions a few at a time.

        Each node that joins is news to all others. All sessions at once would exceed their time limits.
        """
        began_s = self._clock.monotonic()
        if at_once:
            joined = await asyncio.gather(*(self._join(next(self._numbers)) for _ in range(count)))
        else:
            joined = [await self._join(next(self._numbers)) for _ in range(count)]
        self.joined_in_s = round(self._clock.monotonic() - began_s, 2)
        room = asyncio.Semaphore(AT_ONCE)

        async def one(identity: TLSIdentity, number: int) -> None:
            async with room:
                opened = asyncio.Event()
                session = self._session(identity, number, opened)
                self._sessions.append(session)
                self._owner.spawn(session.run(), _hostname(number))
                await opened.wait()

        async with asyncio.TaskGroup() as group:
            for identity, number in joined:
                group.create_task(one(identity, number))

    async def _join(self, number: int) -> tuple[TLSIdentity, int]:
        key_pem, csr_pem = new_key_and_request()
        wanted = CertificateRequest(
            token=self._token,
            csr_pem=csr_pem.decode(),
            hostname=_hostname(number),
            addr=_addr(number),
            availability="active",
            reads=NEWEST_FORMAT,
        )
        source = (f"127.0.1.{number // JOINS_PER_ADDRESS + 1}", 0)
        async with (
            aiohttp.ClientSession(connector=aiohttp.TCPConnector(local_addr=source), trust_env=False) as http,
            http.post(
                f"https://{self._host}:2378{CERTIFICATE_PATH}",
                data=msgspec.json.encode(wanted),
                ssl=self._context,
                server_hostname=self._manager_name,
            ) as answer,
        ):
            body = await answer.read()
            if answer.status != 200:
                raise SystemExit(f"joining: {answer.status} {body.decode(errors='replace')}")
        reply = msgspec.json.decode(body, type=CertificateReply)
        return TLSIdentity(self._root_pem, reply.certificate_pem.encode(), key_pem), number

    def worker_and_queries(self, reports: StatusReports) -> tuple[NoWorker, QueryFeed]:
        """Returns what takes one agent's assignments, and what answers its queries."""
        return NoWorker(), QueryFeed(QueryHandlers(), self._clock)

    def _session(self, identity: TLSIdentity, number: int, opened: asyncio.Event) -> LeaderSession:
        logs, reports = LogFeed(self._engine, saved_logs(), self._clock), StatusReports()
        worker, queries = self.worker_and_queries(reports)
        folder = Path(self._folder.name) / str(number)
        identity.save(folder / "certs")
        description = with_credentials(
            with_format(NodeDescription(hostname=_hostname(number)), NEWEST_FORMAT), credentials_in(identity)
        )

        async def alongside(identity: TLSIdentity, leader: str) -> None:
            self._opened += 1
            await until_first_ends(logs.serve(identity, leader), queries.serve(identity, leader))

        def renewed(identity: TLSIdentity) -> None:
            nonlocal description
            description = with_credentials(
                with_format(NodeDescription(hostname=_hostname(number)), NEWEST_FORMAT), credentials_in(identity)
            )
            session.set_identity(identity)

        def heard(message: dispatcher_pb2.SessionMessage) -> None:
            opened.set()
            renewal.follow(message.root_ca)

        addr = f"{self._host}:2377"
        renewal = CertificateRenewal(
            folders=Folders(str(folder), str(folder)),
            managers=lambda: [addr],
            clock=self._clock,
            on_renewed=renewed,
        )
        session = LeaderSession(
            identity=identity,
            managers=(addr,),
            underlay_addr=_addr(number),
            manager_port=0,
            etcd_version=_no_etcd,
            describe=lambda: description,
            worker=worker,
            reports=reports,
            applied=AppliedFence(),
            clock=self._clock,
            metrics=self._metrics,
            on_session=heard,
            alongside=alongside,
        )
        return session


async def _no_etcd() -> str:
    return ""


def _hostname(number: int) -> str:
    return f"agent{number}"


def _addr(number: int) -> str:
    return f"198.18.{number // 250}.{number % 250 + 1}"


async def run(host: str, token: str, root: Path) -> None:
    """Runs simulated agents as the benchmark requests them, until standard input ends."""
    configure_logging("agents", "error")
    agents = Agents(host, token, root.read_bytes())

    async def answer(request: dict[str, Any]) -> dict[str, Any]:
        if request["what"] == "open":
            agents.open(request["count"], at_once=request.get("at_once", False))
        return {"connected": agents.connected, "lost": agents.lost, "joined_in_s": agents.joined_in_s}

    await serve_requests(answer)
