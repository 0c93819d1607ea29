"""Tasks and networks for an agent, an overlay that only records calls, and whole agents for tests."""

import asyncio
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

import pytest
from prometheus_client import CollectorRegistry

from pyswarm.agent.agent import Agent
from pyswarm.agent.engine import Engine
from pyswarm.agent.secrets.files import MemoryDirectories
from pyswarm.agent.volumes.local.store import VolumeStore
from pyswarm.common.errors import PyswarmError
from pyswarm.common.ids import new_id
from pyswarm.common.runtime.clock import Clock, SystemClock
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types import (
    SECOND_NS,
    Config,
    ConfigReference,
    ConfigSpec,
    ContainerSpec,
    FileTarget,
    Limit,
    Network,
    NetworkSpec,
    NodeReport,
    ResourceRequirements,
    Secret,
    SecretReference,
    SecretSpec,
    Task,
    TaskNetwork,
    TaskSpec,
    TaskState,
    TaskStatus,
)
from pyswarm.common.types.network import NetworkIsolation
from pyswarm.common.types.paths import ProbedPaths
from pyswarm.common.types.proxy import ProxySettings
from pyswarm.common.types.refusals import HostRefusals
from pyswarm.common.types.usage import RequestCounts, ServedRequests
from pyswarm.overlay.api import AcceptQueues, BandwidthLimits, LocalIsolation, LocalNetwork, OverlayError, Sender
from support.deadline import Deadline

#: A shell that ends at once when it is asked to.
SLEEPER = ("sh", "-c", "trap 'exit 0' TERM; while :; do sleep 60 & wait; done")


def mac_of(addr: str) -> str:
    """Returns the MAC that the allocator gives with an address, which the engine would choose too."""
    return "02:42:" + ":".join(f"{int(number):02x}" for number in addr.split("."))


def a_network(name: str = "app", vni: int = 4097, subnet: str = "10.77.1.0/24", **spec: Any) -> Network:
    """Returns a network as the allocator leaves it."""
    return Network(
        id=new_id(),
        spec=NetworkSpec(name=name, **spec),
        subnet=subnet,
        gateway=subnet.rpartition(".")[0] + ".1",
        vni=vni,
    )


def a_task(
    node_id: str,
    args: Sequence[str] = SLEEPER,
    *,
    image: str = "busybox:latest",
    slot: int = 1,
    networks: Iterable[tuple[Network, int]] = (),
    desired: TaskState = TaskState.RUNNING,
    limits: Limit | None = None,
    grace_s: float = 3.0,
    **spec: Any,
) -> Task:
    """Returns a task as the scheduler leaves it.

    Each network comes with the last number of the task's address in it.
    """
    return Task(
        id=new_id(),
        service_id="s" * 25,
        service_name="web",
        slot=slot,
        node_id=node_id,
        spec=TaskSpec(
            container_spec=ContainerSpec(
                image=image, args=tuple(args), stop_grace_period_ns=int(grace_s * SECOND_NS), **spec
            ),
            resources=ResourceRequirements(limits=limits or Limit()),
        ),
        status=TaskStatus(state=TaskState.ASSIGNED),
        desired_state=desired,
        networks=tuple(
            TaskNetwork(
                network_id=network.id,
                addr=f"{network.subnet.rpartition('.')[0]}.{host}/24",
                mac="02:42:"
                + ":".join(f"{int(n):02x}" for n in f"{network.subnet.rpartition('.')[0]}.{host}".split(".")),
            )
            for network, host in networks
        ),
    )


def a_secret(name: str = "tok", data: bytes = b"hunter2") -> Secret:
    """Returns a secret as the leader sends it."""
    return Secret(id=new_id(), spec=SecretSpec(name=name, data=data))


def a_config(name: str = "conf", data: bytes = b"x=1") -> Config:
    """Returns a config as the leader sends it."""
    return Config(id=new_id(), spec=ConfigSpec(name=name, data=data))


def using(*files: tuple[Secret | Config, FileTarget]) -> dict[str, Any]:
    """Returns the fields of a container's spec that refer to these files."""
    return {
        "secrets": tuple(
            SecretReference(file=target, secret_id=obj.id, secret_name=obj.spec.name)
            for obj, target in files
            if isinstance(obj, Secret)
        ),
        "configs": tuple(
            ConfigReference(file=target, config_id=obj.id, config_name=obj.spec.name)
            for obj, target in files
            if isinstance(obj, Config)
        ),
    }


async def until(probe: Callable[[], Any], what: str, timeout_s: float = 10.0) -> None:
    """Waits until ``probe()`` is true. Fails the test with ``what`` after ``timeout_s`` seconds."""
    deadline = Deadline(timeout_s)
    while not probe():
        if deadline.is_over:
            pytest.fail(f"not within {timeout_s:g} s: {what}")
        await asyncio.sleep(0.01)


class RememberingOverlay:
    """Stands for the overlay and records what it is asked.

    ``failures`` are raised by the next attachments, one each. ``queues`` are the sockets of every container.
    """

    queues: AcceptQueues | None = None

    def __init__(self) -> None:
        self.networks: dict[str, LocalNetwork] = {}
        self.attachments = 0
        self.failures: list[PyswarmError] = []
        self.checked: list[tuple[str, ...]] = []
        self.paths = ProbedPaths()
        self.finds = NodeReport()
        self.kept: set[str] | None = None
        self.in_mesh = True
        self.proxy_configurations: list[tuple[ProxySettings | None, Mapping[str, str]]] = []
        self.ways_in: dict[str, str] = {}
        self.on_let_in: Callable[[], None] = lambda: None
        self.clients: dict[str, tuple[list[str], list[str]]] = {}
        self.senders: dict[str, Sender] = {}
        self.isolation: Mapping[str, LocalIsolation] = {}
        #: Why no network can be isolated, if that is so.
        self.isolation_error = ""
        self.refused: list[HostRefusals] = []
        self.limits: dict[str, tuple[int, BandwidthLimits]] = {}
        self.on_forget_ended: Callable[[tuple[str, ...]], None] = lambda _addrs: None
        self.upstreams: dict[str, tuple[str, ...]] = {}

    async def attach(self, network: LocalNetwork) -> None:
        self.attachments += 1
        if self.failures:
            raise self.failures.pop(0)
        self.networks[network.network_id] = network

    async def detach(self, network_id: str) -> None:
        self.networks.pop(network_id, None)

    async def leave_mesh(self) -> None:
        self.in_mesh = False

    async def prune(self, keep_network_ids: Iterable[str] = ()) -> None:
        self.kept = set(keep_network_ids)

    async def check(self, network_ids: Iterable[str] = ()) -> NodeReport:
        """Records the question, and returns the report that the test has set."""
        self.checked.append(tuple(network_ids))
        return self.finds

    def last_paths(self) -> ProbedPaths:
        return self.paths

    async def accept_queues(self, pids: Sequence[int]) -> Mapping[int, AcceptQueues]:
        return dict.fromkeys(pids, self.queues) if self.queues is not None else {}

    async def filter_rules(self) -> bytes:
        return b""

    def configure_proxy(self, settings: ProxySettings | None, certificates: Mapping[str, str]) -> None:
        self.proxy_configurations.append((settings, certificates))

    async def until_withdrawn(self) -> None:
        """Returns at once, as no task has to be withdrawn."""

    def set_client(
        self,
        client_id: str,
        addrs: Iterable[str],
        network_ids: Iterable[str],
        *,
        egress_addr: str = "",
        pid: int = 0,
        upstreams: Iterable[str] = (),
    ) -> None:
        self.upstreams[client_id] = tuple(upstreams)
        self.clients[client_id] = ([*addrs, *([egress_addr] if egress_addr else [])], list(network_ids))

    def set_sender(self, client_id: str, sender: Sender) -> None:
        self.senders[client_id] = sender

    def set_isolation(self, networks: Mapping[str, LocalIsolation]) -> None:
        self.isolation = networks

    async def require_isolation(self, network_ids: Iterable[str]) -> None:
        if self.isolation_error:
            raise OverlayError(self.isolation_error)

    async def confirm_isolation(self, network_id: str, settings: NetworkIsolation) -> None:
        await self.require_isolation([network_id])

    async def refusals(self, network_ids: Collection[str]) -> list[HostRefusals]:
        return [record for record in self.refused if record.network_id in network_ids]

    def request_totals(self) -> Mapping[str, RequestCounts]:
        return {}

    def take_task_requests(self) -> Mapping[str, ServedRequests]:
        return {}

    async def restrict_ports(self, task_id: str) -> None:
        raise OverlayError("cannot restrict the task's published ports")

    async def let_in(self, client_id: str, egress_addr: str) -> None:
        self.on_let_in()
        self.ways_in[client_id] = egress_addr

    async def forget_ended(self, addrs: Iterable[str]) -> None:
        self.on_forget_ended(tuple(addrs))

    async def limit(self, client_id: str, pid: int, limits: BandwidthLimits) -> None:
        self.limits[client_id] = (pid, limits)

    def forget_client(self, client_id: str) -> None:
        self.clients.pop(client_id, None)
        self.senders.pop(client_id, None)


def an_agent(
    identity: TLSIdentity,
    managers: Sequence[str],
    engine: Engine,
    folder: Path,
    overlay: RememberingOverlay | None = None,
    on_session: Callable[[Any], None] = lambda _message: None,
    clock: Clock | None = None,
    folders: MemoryDirectories | None = None,
    on_removed: Callable[[str], None] = lambda _reason: None,
) -> Agent:
    """Returns an agent with its data in ``folder``."""

    async def removed(reason: str) -> None:
        on_removed(reason)

    return Agent(
        identity=identity,
        managers=managers,
        engine=engine,
        overlay=overlay or RememberingOverlay(),
        volumes=VolumeStore(folder / "volumes", clock or SystemClock(), floor_bytes=0),
        data_dir=str(folder),
        run_dir=str(folder / "run"),
        swarm_socket=str(folder / "run" / "docker.sock"),
        folders=folders,
        clock=clock or SystemClock(),
        collectors=CollectorRegistry(),
        underlay_addr="127.0.0.1",
        on_session=on_session,
        on_removed=removed,
    )
