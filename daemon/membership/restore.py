"""Restores a swarm from a backup, or from the data directory of a lost manager: finds out which node this host
was, and writes its manager's data."""

import asyncio
import shutil
import socket
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from typing import NamedTuple, Protocol

import msgspec

from pyswarm.agent.engine import ContainerInfo, DockerEngine
from pyswarm.common.backups.swarm_file import SwarmBackupFile
from pyswarm.common.errors import FailedPrecondition, InvalidArgument, NewerRelease
from pyswarm.common.ids import new_id
from pyswarm.common.nodes.control import InitOptions
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.tcp_probe import TcpProbeResult, tcp_probe
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.system.durable import write_durably
from pyswarm.common.types import (
    Cluster,
    ManagerStatus,
    Node,
    NodeDescription,
    NodeRole,
    NodeSpec,
    NodeStatus,
    VolumeInfo,
)
from pyswarm.daemon.addresses import choose_manager_addrs, host_addresses, port_of
from pyswarm.daemon.certificates.first import manager_identity
from pyswarm.daemon.hostsettings import Defaults
from pyswarm.daemon.managerlock import ManagerLock
from pyswarm.daemon.membership.manager_folder import put_aside
from pyswarm.daemon.membership.new_cluster import refuse_settings
from pyswarm.daemon.membership.new_host import clean_host, describe_host
from pyswarm.daemon.membership.preflight import (
    check_data_path_port,
    check_local_address,
    check_manager_ports,
    check_programs,
    check_root,
    local_data_path_addr,
)
from pyswarm.daemon.state import Folders, Membership
from pyswarm.manager.cluster.membership.rescue import RescueOrder
from pyswarm.manager.consensus.raft import Keyring, RaftGeneration
from pyswarm.manager.consensus.raft.entries import SnapshotInfo
from pyswarm.manager.consensus.raft.saved import create_log_from_state
from pyswarm.manager.consensus.raft.types import Member
from pyswarm.manager.consensus.state import Store, View
from pyswarm.manager.control.swarm_backups import backup_of_folder

log = get_logger("node")

#: How many Raft terms a restored swarm skips: more than there are elections in a swarm's life. The swarm may have
#: gone on after the backup, and an external etcd refuses a leader of an earlier term than it has seen.
_LATER_TERMS = 1_000_000
_PROBE_TIMEOUT_S = 1.5


class EngineContents(Protocol):
    """The part of the Docker Engine client that lists this host's containers and volumes."""

    async def all_of_ours(self) -> Sequence[ContainerInfo]:
        """Returns the containers that pyswarm made for tasks, under any node ID, except those that were
        renamed.
        """
        ...

    async def containers(self, node_id: str) -> Sequence[ContainerInfo]:
        """Returns the containers of one node."""
        ...

    async def volumes(self, name: str = "") -> Sequence[VolumeInfo]: ...


class FormerNode(NamedTuple):
    """The node that this host was in the restored swarm, or None, and whether that node's containers are still on
    the host.
    """

    node: Node | None
    has_containers: bool


class SwarmRestore:
    """Makes this host the only manager of a swarm that was lost, from a backup or from a manager's data directory.
    The callback ``begin`` stores the node's new membership and TLS identity, and starts the node.
    """

    def __init__(
        self,
        *,
        folders: Folders,
        engine: DockerEngine,
        lock: ManagerLock,
        defaults: Defaults,
        clock: Clock,
        mtu: int,
        begin: Callable[[Membership, TLSIdentity], Awaitable[None]],
    ) -> None:
        self._folders = folders
        self._engine = engine
        self._lock = lock
        self._defaults = defaults
        self._clock = clock
        self._mtu = mtu
        self._begin = begin

    async def from_folder(self, options: InitOptions) -> str:
        """Restores a swarm from a lost manager's data directory, which an operator has copied to this host.
        Returns the node's ID.
        """
        refuse_settings(options)
        backup = await asyncio.to_thread(backup_of_folder, self._folders.raft, self._clock, self._lock.keys)
        with put_aside(self._folders.manager):
            return await self.from_backup(backup, options)

    async def from_backup(self, backup: SwarmBackupFile, options: InitOptions) -> str:
        """Checks this host, restores the swarm from a backup with this node as its only manager, and starts the
        node. Returns the node's ID.
        """
        check_root()
        view, cluster = await asyncio.to_thread(state_of, backup, self._clock)
        own_etcd = not cluster.etcd_endpoints
        check_programs(manager=True, own_etcd=own_etcd)
        options = self._defaults.of_init(options)
        addr, listen = choose_manager_addrs(
            options.advertise_addr, options.listen_addr, host_addresses(), alone=True
        )
        check_local_address(addr, "--advertise-addr")
        check_local_address(listen.rpartition(":")[0], "--listen-addr")
        if not options.force_new_cluster:
            await refuse_second_swarm(managers_elsewhere(view, {found.addr for found in host_addresses()}))
        await check_manager_ports(self._engine, port_of(listen), own_etcd=own_etcd)
        await self._engine.check_usable()
        former = await find_former_node(self._engine, view, socket.gethostname())
        data_path_addr = restored_data_path_addr(options.data_path_addr, addr, former.node)
        if not former.has_containers:
            # Otherwise, the containers here belong to the swarm, and go on.
            await clean_host(self._engine, self._folders.run)
            check_data_path_port(cluster.data_path_port)
        host = await describe_host(self._clock, data_path_addr or addr, self._mtu)
        membership, identity, order = await restored_node(cluster, former.node, addr, listen, host)
        membership = msgspec.structs.replace(membership, data_path_addr=data_path_addr)
        order = msgspec.structs.replace(order, hosts_lost=options.hosts_lost)
        try:
            keys = self._lock.keyring()
            keys.protect(cluster.unlock_key, cluster.version.index)
            await asyncio.to_thread(write_manager, self._folders, backup, membership, order, keys)
            await self._begin(membership, identity)
        except BaseException:
            shutil.rmtree(self._folders.manager, ignore_errors=True)
            raise
        log.warning(
            "restored the swarm from a backup, with this node as its only manager", node=membership.node_id
        )
        return membership.node_id


def state_of(backup: SwarmBackupFile, clock: Clock) -> tuple[View, Cluster]:
    """Loads a backup of a swarm, and returns read access to all of its objects, and its cluster object. Raises
    InvalidArgument if the backup holds no swarm, or data that only a newer release of pyswarm can read.
    """
    store = Store(clock)
    try:
        store.restore(backup.state, backup.head.index)
    except NewerRelease as exc:
        raise InvalidArgument(
            f"the backup was made by release {backup.head.release} of pyswarm, and contains data that this "
            "release does not know: install that one"
        ) from exc
    if store.view.cluster is None:
        raise InvalidArgument("the backup holds no swarm")
    return store.view, store.view.cluster


def restored_data_path_addr(wanted: str, advertised: str, former: Node | None) -> str:
    """Returns the address for containers' traffic on a host that restores a swarm: ``wanted`` if the user gave it,
    or else the address of ``former``, the node that this host was, if the host still has it. An empty result means
    the advertised address.

    Raises InvalidArgument if ``wanted`` is no address of this host.
    """
    if not wanted and former is not None and any(own.addr == former.data_path_addr for own in host_addresses()):
        return local_data_path_addr(former.data_path_addr, advertised)
    return local_data_path_addr(wanted, advertised)


def managers_elsewhere(view: View, own_addrs: Collection[str]) -> dict[str, str]:
    """Returns the hostnames of the swarm's managers by their ``ip:port``, except for a manager at one of this
    host's ``own_addrs``.
    """
    return {
        node.manager_status.addr: node.description.hostname
        for node in view.nodes.managers()
        if node.manager_status is not None and node.underlay_addr not in own_addrs
    }


async def refuse_second_swarm(managers: Mapping[str, str]) -> None:
    """Raises FailedPrecondition if one of the ``managers`` (hostnames by ``ip:port``) of a swarm that is to be
    restored still accepts connections. Otherwise two swarms would run the same services, with the same
    certificates.
    """
    answers = await asyncio.gather(*(tcp_probe(addr, _PROBE_TIMEOUT_S) for addr in managers))
    for (addr, hostname), answer in zip(managers.items(), answers, strict=True):
        if answer is TcpProbeResult.CONNECTED:
            raise FailedPrecondition(
                f"{hostname} ({addr}), a manager of this swarm, still answers: join it with 'pyswarm swarm join'. "
                "If something else has that address now, add --force"
            )


async def find_former_node(engine: EngineContents, view: View, hostname: str) -> FormerNode:
    """Returns which node of the restored swarm this host was, and whether that node's containers are still here.

    Containers carry the ID of their node. Without containers, ``node_of_name`` decides by the hostname and the
    volumes: if volumes were missing here, the host would get tasks whose data is gone.
    """
    if await engine.all_of_ours():
        for node in view.nodes.values():
            if await engine.containers(node.id):
                return FormerNode(node, has_containers=True)
    return FormerNode(node_of_name(view, hostname, {volume.name for volume in await engine.volumes()}), False)


def node_of_name(view: View, hostname: str, volumes: Collection[str]) -> Node | None:
    """Returns the node whose place a host with this ``hostname`` and these ``volumes`` may take in a restored
    swarm, or None.

    Exactly one node must have the hostname, and one of these rules must hold:

    - The node had volumes, and all of them are among ``volumes``. A recorded path never is: files at that path may
      be those of a reinstalled host, such as a new checkout.
    - The node was a manager without volumes, and held neither replicas nor backups of other volumes. Otherwise the
      swarm would rely on copies that are not on a new host; a host that does have such copies is asked for them as
      a new node.

    A worker without volumes is never chosen, as it may still run elsewhere under the same hostname.
    """
    named = [node for node in view.nodes.values() if node.description.hostname == hostname]
    if len(named) != 1:
        return None
    (node,) = named
    node_volumes = {volume.spec.name for volume in view.volumes.values() if volume.node_id == node.id}
    if node_volumes:
        return node if node_volumes <= set(volumes) else None
    with_copies = {volume.replication.standby_node_id for volume in view.volumes.values()}
    with_copies |= {backup.repository.node_id for backup in view.backups.values()}
    return node if node.manager_status is not None and node.id not in with_copies else None


async def restored_node(
    cluster: Cluster, known: Node | None, addr: str, listen: str, host: NodeDescription
) -> tuple[Membership, TLSIdentity, RescueOrder]:
    """Returns the membership (ID, role and addresses) and TLS identity of a restored swarm's only manager, and the
    request that tells the manager process to make itself the only manager. The manager keeps the ID of the
    ``known`` node, or else is a new node. Writes nothing.
    """
    node_id = known.id if known is not None else new_id()
    membership = Membership(
        node_id=node_id,
        cluster_id=cluster.id,
        role="manager",
        advertise_addr=addr,
        listen_addr=listen,
        managers=(f"{addr}:{port_of(listen)}",),
        data_path_port=cluster.data_path_port,
    )
    newcomer = Node(
        id=node_id,
        spec=NodeSpec(role=NodeRole.MANAGER),
        description=host,
        status=NodeStatus(addr=addr),
        manager_status=ManagerStatus(addr=membership.manager_addr),
        underlay_addr=addr,
    )
    order = RescueOrder(id=new_id(), addr=addr, newcomer=newcomer if known is None else None, restored=True)
    return membership, await manager_identity(cluster, node_id, addr), order


def write_manager(
    folders: Folders, backup: SwarmBackupFile, membership: Membership, order: RescueOrder, keys: Keyring
) -> None:
    """Writes a manager's data directory from a backup: a Raft log with the backup's state, encrypted with
    ``keys``, and a file with ``order``, the request that the manager make itself the swarm's only manager.

    Raises FailedPrecondition if writing fails.
    """
    head = backup.head
    me = Member(membership.node_id, membership.manager_addr)
    try:
        folders.manager.mkdir(mode=0o700, parents=True, exist_ok=True)
        at = SnapshotInfo(head.index, head.term + _LATER_TERMS, (me,))
        create_log_from_state(
            folders.raft, me, head.cluster_id, RaftGeneration(head.generation), at, backup.state, keys
        )
        write_durably(folders.rescue_order, msgspec.msgpack.encode(order))
        write_durably(folders.counted_in, b"")
        write_durably(folders.manager / "restored", b"")
    except OSError as exc:
        raise FailedPrecondition(f"cannot write {exc.filename or folders.manager}: {exc.strerror}") from exc
