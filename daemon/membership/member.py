"""The components that a node runs while it belongs to a cluster: the agent, which runs its tasks, the overlay
networking, the watcher that reads the overlay's addresses from etcd and, on a manager that the leader has made a
member of etcd, etcd itself.
"""

from collections.abc import Callable, Sequence

import msgspec
from prometheus_client import CollectorRegistry

from pyswarm.agent.agent import Agent
from pyswarm.agent.engine import DockerEngine
from pyswarm.agent.host.usage.kernel import KernelCounters
from pyswarm.agent.host.usage.saturation import CpuSaturation
from pyswarm.agent.volumes.local.store import VolumeStore
from pyswarm.common.backupstores.daily_backups import DailyBackups
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types import Node, NodeRole
from pyswarm.common.types.failures import Failure
from pyswarm.daemon.addresses import port_of
from pyswarm.daemon.hostsettings import HostSettings
from pyswarm.daemon.membership.daily_backups import DailyBackupWatch
from pyswarm.daemon.membership.former_nodes import proofs_for
from pyswarm.daemon.state import Folders, Membership
from pyswarm.overlay.api import Overlay, OverlayParts, SavedNames, SavedRefusals, TunnelPaths
from pyswarm.overlay.etcd.channel import EtcdTLS
from pyswarm.overlay.etcd.client import EtcdClient
from pyswarm.overlay.etcd.controller import EtcdAssignment
from pyswarm.overlay.etcd.installed import InstalledEtcd
from pyswarm.overlay.etcd.runner import EtcdRunner
from pyswarm.overlay.etcd.watcher import EtcdWatcher
from pyswarm.proto.v1 import dispatcher_pb2

log = get_logger("member")


class MemberServices:
    """Creates, connects and runs a node's components: the agent, the overlay networking, the watcher that reads
    the overlay's addresses from etcd and, on a manager that the leader has made a member of etcd, etcd itself.
    Containers keep running when these components stop.
    """

    def __init__(
        self,
        *,
        identity: TLSIdentity,
        membership: Membership,
        folders: Folders,
        engine: DockerEngine,
        settings: HostSettings,
        clock: Clock,
        collectors: CollectorRegistry,
        failures: Callable[[], tuple[Failure, ...]],
        on_managers: Callable[[Sequence[str]], None],
        on_role: Callable[[str], None],
        on_new_addr: Callable[[str], None],
        on_roots: Callable[[bytes], None],
        on_removed: Callable[[str], None],
        on_conflict: Callable[[], None],
    ) -> None:
        self._identity = identity
        self._membership = membership
        self._on_managers = on_managers
        self._on_role = on_role
        self._on_new_addr = on_new_addr
        self._on_roots = on_roots
        self._on_removed = on_removed
        parts = OverlayParts(
            node_id=membership.node_id,
            underlay_addr=membership.effective_data_path_addr,
            clock=clock,
            ask_engine=engine.firewall_view,
            collectors=collectors,
            data_path_port=membership.data_path_port,
            mtu=settings.mtu,
            transport=settings.transport,
            dns_holder_socket=folders.names_socket,
            saved_names=SavedNames(
                folders.saved_names, cluster_id=membership.cluster_id, node_id=membership.node_id, clock=clock
            ),
            saved_refusals=SavedRefusals(folders.agent / "refusals.msgpack", clock),
            upstream_dns=settings.dns,
            tunnel_paths=TunnelPaths(folders.agent / "wireguard.key", folders.run),
            proxy_run_dir=folders.run,
            access_log=folders.data / "access.log",
            on_proxy_error=lambda reason: self.agent.set_proxy_error(reason),
            on_draining=lambda task_ids: self.agent.set_draining(task_ids),
            on_wireguard=lambda key, error: self.agent.set_wireguard(key, error),
            on_filtering=lambda can_filter: self.agent.set_can_filter(can_filter),
            on_applied=lambda fence, asked: self.agent.applied(fence, asked=asked),
        )
        self.overlay = Overlay(parts)
        self._watcher = EtcdWatcher(
            EtcdClient((), EtcdTLS.of_identity(identity)), self.overlay.update, clock=clock, collectors=collectors
        )
        backups = DailyBackups(folders.data, settings.volumes_for(folders.data), membership.cluster_id)
        self.daily_backups = DailyBackupWatch(backups, folders, clock)
        self.agent = Agent(
            identity=identity,
            managers=membership.managers,
            engine=engine,
            engine_timeout_s=settings.engine_timeout_s,
            is_saturated=CpuSaturation(KernelCounters(), clock).is_saturated,
            failures=failures,
            has_daily_backup=lambda: self.daily_backups.has_backup,
            mtu=settings.mtu,
            public_addrs=settings.public_addrs,
            overlay=self.overlay,
            volumes=VolumeStore(settings.volumes_for(folders.data), clock, settings.volume_floor_bytes),
            data_dir=str(folders.agent),
            own_data=folders.data,
            run_dir=str(folders.run),
            swarm_socket=str(folders.containers_socket),
            clock=clock,
            collectors=collectors,
            underlay_addr=membership.advertise_addr,
            data_path_addr=membership.separate_data_path_addr,
            manager_port=port_of(membership.listen_addr),
            proofs=proofs_for(folders, membership.cluster_id),
            on_session=self._session,
            on_removed=self._removed,
            on_conflict=on_conflict,
            etcd_version=self._etcd_version if membership.role == "manager" else None,
        )
        self._installed = InstalledEtcd()
        self._etcd_refusal = ""
        self._etcd = EtcdRunner(
            certs_dir=folders.certs,
            data_dir=folders.etcd,
            addr=membership.advertise_addr,
            pid_file=folders.run / "etcd.pid",
            node_id=membership.node_id,
            cluster_id=membership.cluster_id,
            installed=self._installed,
        )

    @property
    def etcd_trouble(self) -> str:
        """Why etcd does not run on this manager: the leader has refused it, or it has failed several times in a
        row. Otherwise an empty text.
        """
        if self._etcd_refusal:
            return self._etcd_refusal
        return f"etcd does not run here: {self._etcd.trouble}" if self._etcd.trouble else ""

    async def _etcd_version(self) -> str:
        release = await self._installed.release()
        return ".".join(map(str, release)) if release else ""

    async def start(self) -> None:
        """Starts the overlay networking, the watcher that reads the overlay's addresses from etcd, and the agent.
        The overlay comes first, so that containers that already run stay reachable.
        """
        await self.overlay.start()
        self._watcher.start()
        await self.agent.start()

    async def stop(self) -> None:
        """Stops the node's agent, its watch of etcd, and etcd itself. The overlay networking goes on answering
        containers' DNS queries until the caller stops it.
        """
        await self.agent.stop()
        await self._watcher.stop()
        await self._etcd.stop()

    async def move(self, present: Membership) -> None:
        """Switches etcd, the agent and the overlay to the host's new addresses in ``present``. Containers and
        their networks stay.
        """
        self._etcd.move(present.advertise_addr)
        self.agent.move(present.advertise_addr, present.separate_data_path_addr)
        await self.overlay.move(present.effective_data_path_addr)

    def renew_trust(self) -> None:
        """Schedules a restart of this node's etcd, if etcd runs here, so that etcd trusts the root certificates
        that are on disk now.
        """
        self._etcd.restart()

    def set_identity(self, identity: TLSIdentity) -> None:
        """Makes the agent and the etcd watcher use a renewed certificate, and schedules a rotation of the host's
        WireGuard key, if the host has such a key.
        """
        self.overlay.rotate_key()
        self._identity = identity
        self.agent.set_identity(identity)
        self._watcher.set_identity(identity)

    async def _removed(self, reason: str) -> None:
        self._on_removed(reason)
        await self._watcher.stop()

    def _session(self, message: dispatcher_pb2.SessionMessage) -> None:
        """Applies a message that the leader has sent to this node's agent, with this node's role and address, the
        root certificates, the managers' addresses, and the etcd configuration.
        """
        node = msgspec.msgpack.decode(message.node, type=Node)
        self._on_role(node.spec.role.value)
        is_worker = node.spec.role is NodeRole.WORKER
        self.daily_backups.told(is_worker=is_worker, is_elsewhere=message.daily_backup_elsewhere)
        if self._identity.role == "manager" and node.underlay_addr not in self._identity.addrs:
            # etcd's members know one another by the address in the certificate.
            self._on_new_addr(node.underlay_addr)
        self._on_roots(message.root_ca)
        managers = tuple(peer.addr for peer in message.managers)
        if managers:
            self._on_managers(managers)
        self._watcher.set_endpoints(tuple(message.etcd_endpoints))
        if self._membership.role == "manager":
            assignment = (
                msgspec.msgpack.decode(message.etcd_assignment, type=EtcdAssignment)
                if message.etcd_assignment
                else None
            )
            self._etcd.apply(assignment)
            self._etcd_refusal = message.etcd_refusal
