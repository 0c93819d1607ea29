"""Holds this node's current swarm membership, and runs the components that it needs: the agent, the overlay, the
manager process and the certificate's renewal.
"""

import asyncio
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

import grpc.aio
import msgspec
from prometheus_client import CollectorRegistry, Gauge

from pyswarm.agent.agent import Agent
from pyswarm.agent.engine import DockerEngine
from pyswarm.agent.volumes.local.store import VolumeStore
from pyswarm.common.errors import FailedPrecondition, Unavailable
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import FAILURES
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.metric_labels import PublicLabel
from pyswarm.common.runtime.metrics import CurrentMetrics
from pyswarm.common.runtime.threads import ThreadPool
from pyswarm.common.security.roots import root_ids, roots_in
from pyswarm.common.security.tls import TLSIdentity, begins_s, expires_s
from pyswarm.common.system import strict_path
from pyswarm.common.system.durable import remove_tree_durably
from pyswarm.daemon.certificates.recovery import CertificateRecovery
from pyswarm.daemon.certificates.renewal import CertificateRenewal
from pyswarm.daemon.children import Child, process_part
from pyswarm.daemon.failures import HostFailures
from pyswarm.daemon.hostsettings import HostSettings
from pyswarm.daemon.managerlock import ManagerLock
from pyswarm.daemon.membership.member import MemberServices
from pyswarm.daemon.membership.own_certificate import FutureCertificate
from pyswarm.daemon.ownaddress import OwnAddress
from pyswarm.daemon.state import Folders, Membership, save_membership
from pyswarm.overlay.api import Overlay
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2

log = get_logger("node")

#: How long the agent waits for the restarted manager on its host before it switches to a new certificate.
MANAGER_TIMEOUT_S = 30.0
POLL_S = 0.1


class RunningMembership:
    """Holds this node's swarm membership, and starts and stops the node's components: the agent, the overlay, the
    manager process and the certificate's renewal.

    Callers decide when the membership changes, and hold the lock for such changes. ``error`` says why this node's
    manager cannot run at all, or that the node was removed from the cluster. ``lock`` unlocks the manager's data;
    while the data is locked, this host acts as a worker. ``on_role`` is called with this node's role for each
    session message of the leader. ``on_conflict`` is called when the leader refuses this host because another host
    has the same node ID.
    """

    def __init__(
        self,
        *,
        folders: Folders,
        engine: DockerEngine,
        settings: HostSettings,
        lock: ManagerLock,
        clock: Clock,
        collectors: CollectorRegistry,
        failures: HostFailures,
        on_role: Callable[[str], None],
        on_conflict: Callable[[], None] = lambda: None,
    ) -> None:
        self._folders = folders
        self._lock = lock
        self._engine = engine
        self._settings = settings
        self._clock = clock
        self._metrics = CurrentMetrics(collectors)
        self._failures = failures
        self._on_role = on_role
        self._on_conflict = on_conflict
        self._membership: Membership | None = None
        #: The list of managers is saved in a thread, because a disk that hangs must not stop the heartbeats. The
        #: lock keeps that thread from saving a membership that has been replaced or deleted.
        self._saver = ThreadPool(max_workers=1, thread_name_prefix="membership")
        self._saving = threading.Lock()
        self._member: MemberServices | None = None
        self._manager: Child | None = None
        self._renewal: CertificateRenewal | None = None
        self._address: OwnAddress | None = None
        self._recovery_tasks = TaskGroupOwner("node")
        self.error = ""
        #: Whether the leader said that this node was removed from the cluster.
        self.is_removed = False
        self._role_error = ""
        #: Why the manager of this node has not joined the others.
        self._join_error = ""
        #: Whether this node is a manager that waits for the unlock key.
        self.is_locked = False
        self._newest_identity = TLSIdentity(b"", b"", b"")
        self._recovery: CertificateRecovery | None = None

    @property
    def membership(self) -> Membership | None:
        """This node's ID, role and addresses; None if the node is in no swarm."""
        return self._membership

    @property
    def present(self) -> Membership | None:
        """This node's ID, role and addresses, with the host's current address in place of the stored advertised
        address; None if the node is in no swarm.
        """
        membership, address = self._membership, self._address
        return membership.at(address.addr) if membership is not None and address is not None else membership

    @property
    def runs(self) -> bool:
        """Whether the node's components, such as the agent and the manager, have been started."""
        return self._renewal is not None

    @property
    def manager_waits_for_disk(self) -> bool:
        """Whether the manager pauses after an error of its disk, which lasts longer than a command waits."""
        return self._manager is not None and self._manager.waits_for_disk

    @property
    def trouble(self) -> str:
        """Why the manager process does not run though it should; otherwise empty. It is also empty while the
        manager fails to join the Raft group, which ``role_error`` reports.
        """
        return self._manager.trouble if self._manager is not None and not self._join_error else ""

    @property
    def role_error(self) -> str:
        """Why this node cannot take its new role yet, or why other nodes cannot reach it as a manager; otherwise
        empty.
        """
        return self._role_error or self._lost_address_advice() or self._join_error

    @property
    def has_session(self) -> bool:
        """Whether the agent has a session with the leader."""
        return self._member is not None and self._member.agent.connected

    @property
    def lost_managers(self) -> str:
        """Why this node has no session with the leader, with advice for the operator. It is empty if there is a
        session, or no advice to give.
        """
        if self._recovery is not None and self._recovery.refusal:
            return self._recovery.refusal
        if self._membership is None or self._membership.role == "manager" or self._member is None:
            return ""
        agent = self._member.agent
        if agent.connected or not agent.error:
            return ""
        return (
            f"no manager accepts this node's session: {agent.error}. If all managers have other addresses now, "
            "run 'pyswarm swarm join' here as on a new node"
        )

    @property
    def etcd_trouble(self) -> str:
        """Why this manager runs no etcd though it should; otherwise empty."""
        return self._member.etcd_trouble if self._member is not None else ""

    @property
    def disk_error(self) -> str:
        """Why this node cannot write its task database, and so starts no tasks; otherwise empty."""
        return self._member.agent.disk_error if self._member is not None else ""

    @property
    def nat_warning(self) -> str:
        """The leader's warning that NAT keeps other nodes from reaching this node's containers; otherwise
        empty.
        """
        return self._member.agent.nat_warning if self._member is not None else ""

    @property
    def proxy_error(self) -> str:
        """Why this host's HTTPS proxy does not work; otherwise empty."""
        reason = self._member.agent.proxy_error if self._member is not None else ""
        return reason and f"the HTTPS proxy does not work: {reason}"

    def set_role_error(self, reason: str) -> None:
        """Sets the reason why this node cannot take its new role yet, which the node's info shows and the agent
        reports to the managers. An empty text clears it.
        """
        self._role_error = reason
        self._report_role_error()

    def _report_role_error(self) -> None:
        if self._member is not None:
            self._member.agent.set_role_error(self.role_error)

    def _lost_address_advice(self) -> str:
        """Returns advice for the operator if this node is a manager whose host has lost its advertised address and
        now uses another address, and otherwise an empty text. Only this manager can tell the other nodes its new
        address.
        """
        membership, present = self._membership, self.present
        if membership is None or present is None or membership.role != "manager":
            return ""
        if membership.advertise_addr == present.advertise_addr:
            return ""
        return (
            f"the other nodes know this manager at {membership.advertise_addr}, which is no longer an "
            f"address of this host: run 'pyswarm swarm advertise' here to have them use {present.advertise_addr}"
        )

    def adopt(self, membership: Membership) -> None:
        """Saves ``membership`` to disk and makes it this node's membership, without restarting anything. After an
        OSError the node goes on with its former membership.
        """
        with self._saving:
            save_membership(self._folders, membership)
            self._membership = membership

    def resume(self, membership: Membership) -> None:
        """Makes ``membership`` this node's membership without saving it, because the disk already has it or cannot
        be written.
        """
        self._membership = membership

    async def run(self) -> None:
        """Starts the components that the node needs in its role. If that raises an exception, none of the
        components runs. A manager that is locked, or cannot read its encrypted certificate, starts as a worker.
        """
        try:
            await self._start()
        except BaseException:
            await self.halt()
            raise

    async def _start(self) -> None:
        membership = self._membership
        if membership is None:
            return
        self._recovery_tasks = TaskGroupOwner("node")
        self.error, self._join_error, self.is_locked, self.is_removed = "", "", False, False
        if membership.role == "manager":
            try:
                self.is_locked = not await asyncio.to_thread(self._lock.open)
            except FailedPrecondition as exc:
                self._fatal(str(exc))
        future = FutureCertificate(self._folders, lambda: self._membership, self._lock.keys, self._clock)
        if not self.is_locked and not self.error:
            await future.replace_before_start()
        identity = self._newest_identity = TLSIdentity.load(self._folders.certs)
        self._address = OwnAddress(
            lambda: self._membership.advertise_addr if self._membership is not None else "",
            lambda: self._membership.managers if self._membership is not None else (),
            self._clock,
            self._address_changed,
        )
        present = membership.at(self._address.addr)
        if moved := self._lost_address_advice():
            log.error("other nodes cannot reach this manager", reason=moved)
        if self.is_locked or self.error:
            reason = self.error or "it is locked; 'pyswarm swarm unlock' starts it"
            log.warning("the manager failed to start; continuing as a worker", reason=reason)
            present = msgspec.structs.replace(present, role="worker")
        elif membership.role == "manager":
            self._manager = Child(
                "manager",
                "pyswarm.manager",
                self._manager_args,
                self._folders.run / "manager.pid",
                on_fatal=self._fatal,
                on_failed=self._manager_failed,
                on_crashed=partial(self._failures.crashed, "manager"),
                failure_file=self._folders.manager_failure,
                fds=(self._lock.keys.fileno(),),
            )
            self._manager.start()
        self._metrics.collectors = CollectorRegistry()
        register_expiry(lambda: self._newest_identity, self._metrics.collectors)
        self._member = MemberServices(
            identity=identity,
            membership=present,
            folders=self._folders,
            engine=self._engine,
            settings=self._settings,
            clock=self._clock,
            collectors=self._metrics.collectors,
            failures=self._failures.current,
            on_managers=self._managers_changed,
            on_role=self._on_role,
            on_new_addr=lambda addr: self._renewal.move(addr) if self._renewal is not None else None,
            on_roots=lambda roots: self._renewal.follow(roots) if self._renewal is not None else None,
            on_removed=self._removed,
            on_conflict=self._on_conflict,
        )
        self._report_role_error()
        # The renewal is created before the agent starts, as the agent's first session may name new roots.
        renewal = self._renewal = CertificateRenewal(
            folders=self._folders,
            managers=lambda: present.managers if (present := self.present) is not None else (),
            clock=self._clock,
            on_renewed=self._renewed,
            is_worker=membership.role == "worker",
        )
        await self._member.start()
        renewal.start()
        self._recovery_tasks.keep(self._address.run, "own-address")
        self._recovery_tasks.keep(self._member.daily_backups.run, "daily-backups")
        self._recovery = CertificateRecovery(
            load=lambda: self._newest_identity,
            managers=lambda: self._member.agent.managers if self._member is not None else (),
            is_connected=lambda: self._member is not None and self._member.agent.connected,
            clock=self._clock,
            take=renewal.take,
            on_removed=self._member.agent.removed,
        )
        self._recovery_tasks.keep(self._recovery.run, "certificate-recovery")
        if self._manager is not None:
            self._recovery_tasks.keep(partial(future.watch, self._manager, renewal.take), "clock")
            self._recovery_tasks.keep(self._clear_join_error, "join")

    @property
    def agent(self) -> Agent:
        """This node's agent. Raises FailedPrecondition when there is none, as in no cluster."""
        if self._member is None:
            raise FailedPrecondition("this node is not part of a swarm")
        return self._member.agent

    @property
    def overlay(self) -> Overlay:
        """This node's overlay networking. Raises Unavailable while the node's components do not run, as in no
        cluster.
        """
        if self._member is None:
            raise Unavailable("This node is not a swarm node: it has no networks across hosts.")
        return self._member.overlay

    async def halt(self) -> None:
        """Stops the node's components, including the agent, etcd and the manager. Containers and their networks
        keep running.
        """
        self._failures.set_manager_stopped("")
        renewal, self._renewal = self._renewal, None
        if renewal is not None:
            await renewal.stop()
        await self._recovery_tasks.stop()
        self._address = self._recovery = None
        member = self._member
        if member is not None:
            await member.stop()
            self._member = None
            self._metrics.collectors = None
        try:
            if self._manager is not None:
                await self._manager.stop()
                self._manager = None
        finally:
            # The overlay stops last, as etcd and the manager take seconds to stop, and containers' DNS queries
            # time out after eight seconds.
            if member is not None:
                await member.overlay.stop()

    def forget(self) -> None:
        """Deletes this node's membership, certificates and cluster data, from memory and from disk. The node's
        components must be stopped first.
        """
        with self._saving:
            self._membership = None
        self.error = self._role_error = self._join_error = ""
        self.is_removed = self.is_locked = False
        self._folders.forget_membership()

    def remove_manager_data(self) -> None:
        """Deletes the data of this host's manager and etcd. A later manager on this host must not use that data,
        as the swarm's Raft log goes on without it.
        """
        self._lock.forget()
        for folder in (self._folders.manager, self._folders.etcd):
            remove_tree_durably(folder)
        if self._member is not None:
            self._member.daily_backups.look_again()

    def daily_backup_written(self) -> None:
        """Has the leader told soon that this host has a daily backup."""
        if self._member is not None:
            self._member.daily_backups.look_again()

    async def renew(self, role: str = "") -> bool:
        """Gets a new certificate, which must have ``role`` if that is given. Returns whether that worked."""
        return self._renewal is not None and await self._renewal.renew(role)

    async def leave(self) -> str:
        """Tries to tell the other managers that this node leaves, and removes the node's containers and networks.
        Does nothing if the node's components do not run.

        Returns a warning, or an empty text.
        """
        membership, member = self.present, self._member
        if membership is None or member is None:
            return ""
        return await member.agent.leave([addr for addr in membership.managers if addr != membership.manager_addr])

    async def manager_ready(self) -> None:
        """Waits until this node's manager answers. Raises Unavailable when the manager cannot run, or the node was
        removed from the cluster.
        """
        if (present := self.present) is not None:
            await _until_ready(TLSIdentity.load(self._folders.certs), present, lambda: self.error)

    async def add_managers(self, managers: Sequence[str]) -> None:
        """Makes the agent look for the leader at these addresses as well, and gets a new certificate there if the
        managers no longer accept the present certificate.

        If the managers refuse this node, their error is raised.
        """
        self.agent.add_managers(managers)
        if self._recovery is not None:
            with suppress(Unavailable):
                await self._recovery.ask(managers)

    async def session_ready(self) -> None:
        """Waits until the agent has a session with the leader. Raises Unavailable when this node's manager cannot
        run, or the node was removed from the cluster.
        """
        while not self.has_session:
            if self.error:
                raise Unavailable(self.error)
            await asyncio.sleep(POLL_S)

    def _manager_args(self) -> Sequence[str]:
        membership = self._membership
        if membership is None:
            return ()
        volumes = VolumeStore(self._settings.volumes_for(self._folders.data), self._clock)
        floor_bytes = self._settings.volume_floor_bytes
        return (
            "--data-dir", str(self._folders.manager),
            "--certs-dir", str(self._folders.certs),
            "--listen", membership.listen_addr,
            "--advertise", membership.manager_addr,
            "--metrics-socket", str(self._folders.run / "manager-metrics.sock"),
            *(("--service-metrics",) if self._settings.serves_service_metrics else ()),
            "--run-dir", str(self._folders.run),
            "--host-dirs", str(self._folders.data), str(self._settings.volumes_for(self._folders.data)),
            "--backups-dir", str(volumes.backups_dir),
            *(() if floor_bytes is None else ("--floor-bytes", str(floor_bytes))),
            "--unlock-keys-fd", str(self._lock.keys.fileno()),
            "--failure-file", str(self._folders.manager_failure),
            "--log-level", self._settings.log_level,
            *(arg for addr in membership.managers for arg in ("--peer", addr)),
        )  # fmt: skip

    async def advertise(self, addr: str) -> None:
        """Changes the address at which other nodes reach this node's manager to ``addr``, an address of this host,
        and restarts the manager process for that. Returns once the leader's list of managers has the new address.
        Does nothing if no manager process was started on this node.
        """
        membership = self._membership
        if membership is None or self._manager is None:
            return
        # The list of managers comes from the leader, so it stays as it is.
        moved = msgspec.structs.replace(membership.at(addr), managers=membership.managers)
        if moved != membership:
            self.adopt(moved)
            self._manager.restart()
            self._report_role_error()
        while moved.manager_addr not in (self._membership or moved).managers:
            if self.error:
                raise Unavailable(self.error)
            await asyncio.sleep(POLL_S)

    async def _address_changed(self, addr: str) -> None:
        if moved := self._lost_address_advice():
            log.error("other nodes cannot reach this manager", reason=moved)
        if self._member is not None and self._membership is not None:
            self._report_role_error()
            await self._member.move(self._membership.at(addr))

    def _manager_failed(self, reason: str) -> None:
        """Reports ``reason`` as why this node "cannot become a manager yet", if the failed manager process has not
        joined the Raft group so far. For a member of the group, it is recorded as a failure of the process.
        Nothing is reported if the node already has an ``error`` and is in the list of managers.
        """
        membership = self._membership
        if membership is None or (self.error and membership.manager_addr in membership.managers):
            return
        if not strict_path.exists(self._folders.counted_in):
            self._join_error = f"cannot become a manager yet: {reason}"
            self._report_role_error()
        elif not self.error:
            FAILURES.note(process_part("manager"), Unavailable(reason))

    async def _clear_join_error(self) -> None:
        """Waits until this node's manager has joined the Raft group, and then clears the error that says why it
        had not joined.

        It waits for a file that the manager writes. The list of managers cannot tell: a node that joins with the
        manager token is in that list before it is in the Raft group.
        """
        while not strict_path.exists(self._folders.counted_in):  # noqa: ASYNC110 - the manager process writes it
            await asyncio.sleep(POLL_S)
        self._join_error = ""
        self._report_role_error()

    def _managers_changed(self, managers: Sequence[str]) -> None:
        membership = self._membership
        if membership is None or membership.managers == tuple(managers):
            return
        self._membership = msgspec.structs.replace(membership, managers=tuple(managers))
        try:
            self._saver.submit(self._save_managers)
        except RuntimeError as exc:
            log.warning("cannot save the list of managers", reason=str(exc))

    def _save_managers(self) -> None:
        try:
            with self._saving:
                if (membership := self._membership) is not None:
                    save_membership(self._folders, membership)
        except OSError as exc:
            # The list is still in memory, and a full disk is no reason to give up the session that brought it.
            log.warning("cannot save the list of managers", reason=exc.strerror)

    def _renewed(self, identity: TLSIdentity) -> None:
        """Passes a new certificate or new root certificates on to the node's components. Restarts the manager
        process, if the certificate is a manager's, and etcd, if the roots have changed.
        """
        self._newest_identity, before = identity, self._newest_identity
        if self._member is not None and set(root_ids(before.ca_pem)) != set(root_ids(identity.ca_pem)):
            self._member.renew_trust()
        if self._manager is not None and identity.role == "manager":
            self._recovery_tasks.keep(partial(self._renew_manager, self._manager), "identity")
        elif self._member is not None:
            self._member.set_identity(identity)

    async def _renew_manager(self, manager: Child) -> None:
        """Restarts the manager process after the node's certificate was renewed, and then gives the agent the new
        certificate. The restart is needed because the manager's listeners keep the certificate and the roots with
        which they were started.

        The agent switches only when the manager works again or after a timeout. During a rotation of the root
        certificate, the leader takes the agent's new certificate as the sign that this host is done, and has the
        next manager restart.
        """
        await manager.replace()
        with suppress(TimeoutError, Unavailable):
            async with asyncio.timeout(MANAGER_TIMEOUT_S):
                await self.manager_ready()
        if self._member is not None:
            self._member.set_identity(self._newest_identity)

    def _removed(self, reason: str) -> None:
        self.is_removed = True
        # A manager that was excluded by --force-new-cluster already has a more helpful error.
        self.error = self.error or f"{reason}; run 'pyswarm swarm leave', and join again to be one of its nodes"

    def _fatal(self, text: str) -> None:
        self.error = text
        self._failures.set_manager_stopped(text)


def register_expiry(identity: Callable[[], TLSIdentity], collectors: CollectorRegistry) -> None:
    """Registers the metrics that say when this node's certificate and the swarm's root certificate expire, and how
    long the node's certificate is valid in all.

    ``identity`` returns the node's current identity. Of several roots, the metric shows the first, which signs new
    certificates.
    """
    expiry = Gauge(
        "pyswarm_certificate_expiry_timestamp_seconds",
        "When the node's certificate, or the root certificate of the swarm's CA, expires",
        [PublicLabel("certificate")],
        registry=collectors,
    )
    expiry.labels("node").set_function(lambda: expires_s(identity().cert_pem))
    expiry.labels("root").set_function(lambda: roots_in(identity().ca_pem)[0].not_valid_after_utc.timestamp())
    lifetime = Gauge(
        "pyswarm_certificate_lifetime_seconds",
        "Time from the beginning to the end of the validity of the node's certificate",
        [PublicLabel("certificate")],
        registry=collectors,
    )
    lifetime.labels("node").set_function(lambda: expires_s(pem := identity().cert_pem) - begins_s(pem))


async def _until_ready(identity: TLSIdentity, membership: Membership, failure: Callable[[], str]) -> None:
    """Waits until this node's manager answers a request for the cluster object.

    Raises Unavailable as soon as ``failure`` returns a reason why the manager cannot run.
    """
    async with identity.channel(membership.manager_addr, expect=membership.node_id) as channel:
        while True:
            if failure():
                raise Unavailable(failure())
            try:
                await calls.GET.stub(channel)(control_pb2.GetRequest(kind="cluster"), timeout=5.0)
                return
            except grpc.aio.AioRpcError:
                await asyncio.sleep(POLL_S)
