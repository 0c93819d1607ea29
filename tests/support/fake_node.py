"""The daemon of a host, as the gateway sees it."""

from collections.abc import Mapping

from msgspec.structs import replace

from pyswarm.common.errors import (
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    PyswarmError,
    WrongMembership,
    WrongUnlockKey,
)
from pyswarm.common.ids import new_id
from pyswarm.common.nodes.control import AttachOptions, ContainerAttachment, InitOptions, JoinOptions, NodeInfo
from pyswarm.common.security.unlock_key import parse_unlock_key
from pyswarm.common.types import NetworkMap, VolumeInfo, VolumePrune
from pyswarm.common.types.image import ImageFilter, ImagesPruned, RemovalCheck
from pyswarm.common.version import VERSION
from support.fake_control import MANAGER_TOKEN, WORKER_TOKEN, FakeControl


class FakeNode:
    """A fake of a host's daemon for the gateway, which records requests such as init, join and attach, and changes
    its membership in memory.
    """

    def __init__(self, engine: str) -> None:
        self.state = NodeInfo(engine=engine, version=VERSION)
        self.control: FakeControl | None = None
        self.joined: list[JoinOptions] = []
        self.attached: list[AttachOptions] = []
        self.detached: list[str] = []
        self.inits: list[InitOptions] = []
        self.restored: list[tuple[bytes, InitOptions]] = []
        self.daily_directory = ""
        self.leave_warnings: tuple[str, ...] = ()
        self.maps: dict[str, NetworkMap] = {}
        self.unlock_key = b""
        self.pruned: ImagesPruned | None = None
        self.removal_check = RemovalCheck()
        #: The volumes that tasks have mounted, or the error with which the daemon answers instead.
        self.mounted_volumes: frozenset[str] | PyswarmError = frozenset()
        #: The name and ``force`` of each removal of a volume, the orders to prune, and what a prune removes.
        self.removed_volumes: list[tuple[str, bool]] = []
        self.prune_orders: list[VolumePrune] = []
        self.pruned_volumes: list[VolumeInfo] = []

    async def info(self) -> NodeInfo:
        return self.state

    async def network_map(self, ref: str) -> NetworkMap:
        if ref not in self.maps:
            raise NotFound(f"network {ref} not found")
        return self.maps[ref]

    async def prune_images(self, wanted: ImageFilter) -> ImagesPruned | None:
        return self.pruned

    async def check_image_removal(self, ref: str) -> RemovalCheck:
        return self.removal_check

    async def save_former_logs(self, stacks: Mapping[str, str]) -> list[str]:
        return []

    async def task_volumes(self) -> frozenset[str]:
        if isinstance(self.mounted_volumes, PyswarmError):
            raise self.mounted_volumes
        return self.mounted_volumes

    async def remove_volume(self, name: str, *, force: bool) -> bool:
        if self.state.local_state == "inactive":
            return False
        await self.task_volumes()
        self.removed_volumes.append((name, force))
        return True

    async def prune_volumes(self, order: VolumePrune) -> list[VolumeInfo] | None:
        if self.state.local_state == "inactive":
            return None
        await self.task_volumes()
        self.prune_orders.append(order)
        return self.pruned_volumes

    async def init(self, options: InitOptions) -> str:
        if self.state.local_state != "inactive":
            raise WrongMembership(
                "This node is already part of a swarm. "
                'Use "pyswarm swarm leave" to leave this swarm and join another one.'
            )
        self.inits.append(options)
        self.become("manager")
        return self.state.node_id

    async def restore(self, backup: bytes, options: InitOptions) -> str:
        self.restored.append((backup, options))
        self.become("manager")
        return self.state.node_id

    def become(self, role: str) -> None:
        node_id = new_id()
        self.control = FakeControl(node_id)
        self.state = replace(
            self.state,
            local_state="active",
            node_id=node_id,
            role=role,
            addr="10.99.0.1",
            manager_addr="10.99.0.1:2377",
            manager_addrs=("10.99.0.1:2377",),
        )

    async def join(self, options: JoinOptions) -> NodeInfo:
        if self.state.local_state != "inactive":
            raise WrongMembership(
                "This node is already part of a swarm. "
                'Use "pyswarm swarm leave" to leave this swarm and join another one.'
            )
        if options.token not in (WORKER_TOKEN, MANAGER_TOKEN):
            raise InvalidArgument("rpc error: code = InvalidArgument desc = A valid join token is necessary")
        self.joined.append(options)
        self.become("worker" if options.token == WORKER_TOKEN else "manager")
        return self.state

    async def attach(self, options: AttachOptions) -> ContainerAttachment:
        """Returns an address, as the leader would."""
        if self.control is None:
            raise FailedPrecondition("this node is not part of a swarm")
        network = await self.control.get_network(options.network)
        if not network.spec.attachable:
            raise PermissionDenied(f"network {network.spec.name} not manually attachable")
        self.attached.append(options)
        return ContainerAttachment(
            place_id=f"place{len(self.attached)}",
            network=network.spec.name,
            addr=options.addr or "10.0.1.9",
            mac="02:42:0a:00:01:09",
            nameservers=("169.254.53.53",),
            egress="docker_gwbridge" if options.egress else "",
        )

    async def detach(self, place_id: str) -> None:
        self.detached.append(place_id)

    async def advertise(self, addr: str) -> str:
        self.state = replace(self.state, addr=addr or self.state.addr)
        return self.state.addr

    async def note_daily_backup(self, directory: str) -> None:
        self.daily_directory = directory

    async def unlock(self, key: str) -> None:
        if parse_unlock_key(key) != self.unlock_key:
            raise WrongUnlockKey
        self.state = replace(self.state, local_state="active")

    async def leave(self, force: bool) -> tuple[str, ...]:
        if self.state.role == "manager" and not force:
            raise WrongMembership(
                "You are attempting to leave the swarm on a node that is participating as a manager. "
                "Use `--force` to suppress this message."
            )
        self.state = NodeInfo(engine=self.state.engine, version=VERSION)
        self.control = None
        return self.leave_warnings
