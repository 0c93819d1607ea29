"""Changes this node's membership: starts a swarm, joins or leaves a swarm, and resumes the membership after a
restart.

- Only one change of the membership runs at a time.
- A host that is in a swarm cannot start or join another. Neither can a host that holds a manager's data, except to
  recover that swarm with ``--force-new-cluster``.
- A joining host must have a manager's programs and free ports, because it cannot read its role from the token.
- If a new or restored swarm does not become ready in time, the membership is undone. A node that has joined stays
  a member after such a timeout, and keeps trying in the background.
- A manager leaves only with ``--force``, unless it knows that it was removed from the swarm, or was refused as
  another node's duplicate. ``leaving.py`` has the details.
- Leaving removes the node's containers, certificates and state, and restores the host's settings. Named volumes
  stay.
- A host that was refused as another node's duplicate leaves without telling the managers.
"""

import asyncio
import socket
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec
from prometheus_client import CollectorRegistry

from pyswarm.agent.engine import DockerEngine, EngineError
from pyswarm.agent.secrets.files import remove_leftover_files
from pyswarm.common.backups.swarm_file import decode_backup
from pyswarm.common.backupstores.daily_backups import DailyBackups
from pyswarm.common.errors import FailedPrecondition, PyswarmError, SwarmLocked, Unavailable, WrongMembership
from pyswarm.common.nodes.control import AttachOptions, ContainerAttachment, InitOptions, JoinOptions, NodeInfo
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.system import strict_path
from pyswarm.common.types import NetworkMap, timestamp
from pyswarm.common.version import VERSION
from pyswarm.daemon.addresses import (
    addr_to_announce,
    host_addresses,
    port_of,
)
from pyswarm.daemon.failures import HostFailures
from pyswarm.daemon.hostsettings import Defaults, HostSettings
from pyswarm.daemon.managerlock import ManagerLock
from pyswarm.daemon.membership.conflict import Conflict
from pyswarm.daemon.membership.daily_backups import after_leaving, opened_with_own_key
from pyswarm.daemon.membership.former_nodes import save_proof
from pyswarm.daemon.membership.init_options import (
    check_availability,
)
from pyswarm.daemon.membership.join_client import choose_joining_addrs, join_cluster
from pyswarm.daemon.membership.last_key import save_recovery_key
from pyswarm.daemon.membership.leaving import leave_raft, leave_refusal, leave_warning, managers_reached
from pyswarm.daemon.membership.lost_managers import find_managers, has_lost_managers
from pyswarm.daemon.membership.manager_folder import finish_put_aside, refuse_data
from pyswarm.daemon.membership.new_host import clean_host, restore_host_settings
from pyswarm.daemon.membership.preflight import (
    check_data_path_port,
    check_local_address,
    check_manager_ports,
    check_programs,
    check_root,
    local_data_path_addr,
)
from pyswarm.daemon.membership.removals import AgentRemovals
from pyswarm.daemon.membership.role_follower import RoleFollower
from pyswarm.daemon.membership.running import RunningMembership
from pyswarm.daemon.state import Folders, Membership, load_membership
from pyswarm.manager.consensus.raft.disk import Disk
from pyswarm.manager.consensus.raft.meta import is_set_up
from pyswarm.overlay.api import own_addrs

# The modules that start or restore a swarm import much of the manager. Most daemons never need them, so they are
# imported where they are used.
if TYPE_CHECKING:
    from pyswarm.daemon.membership.restore import SwarmRestore

log = get_logger("node")

READY_TIMEOUT_S = 30.0
#: How long a new swarm may take to become ready. It is longer than for joining, because a new swarm is undone
#: after the timeout, while a joining node keeps trying in the background.
BOOTSTRAP_TIMEOUT_S = 120.0

_ALREADY_MEMBER = (
    'This node is already part of a swarm. Use "pyswarm swarm leave" to leave this swarm and join another one.'
)


class NodeService:
    """Carries out the gateway's requests such as ``swarm init``, ``join`` and ``leave``. It implements
    ``common.nodes.control.NodeMembership``, and makes one change of the swarm membership at a time.
    """

    def __init__(
        self,
        *,
        folders: Folders,
        engine_url: str,
        settings: HostSettings,
        defaults: Defaults,
        clock: Clock,
        collectors: CollectorRegistry,
        failures: HostFailures,
    ) -> None:
        self._folders = folders
        self._engine_url = engine_url
        self._settings = settings
        self._volumes_dir = settings.volumes_for(folders.data)
        self._defaults = defaults
        self._engine = DockerEngine(engine_url)
        self._clock = clock
        self._changing = asyncio.Lock()
        self._lock = ManagerLock(folders)
        self._current = RunningMembership(
            folders=folders,
            engine=self._engine,
            settings=settings,
            lock=self._lock,
            clock=clock,
            collectors=collectors,
            failures=failures,
            on_role=lambda role: self._roles.set_role(role),
            on_conflict=self._on_conflict,
        )
        self.removals = AgentRemovals(self._current)
        self._conflict = Conflict(folders, self._engine, settings, clock)
        self._owner = TaskGroupOwner("node")
        self._roles = RoleFollower(self._current, self._changing, clock, self._check_promotion)
        self._pending = False

    async def start(self) -> None:
        """Resumes the swarm membership that is stored on disk; a host that is known to be another node's duplicate
        stops its tasks instead. Without a membership, removes the files of former tasks, unless their containers
        may still exist.
        """
        membership = load_membership(self._folders)
        self._lock.close()
        finish_put_aside(self._folders.manager, done=membership is not None)
        if membership is not None:
            self._current.resume(membership)
            manager_folders = (self._folders.manager, self._folders.etcd)
            if membership.role == "worker" and any(map(strict_path.exists, manager_folders)):
                self._current.remove_manager_data()  # a crash interrupted the demotion
            if await self._conflict.is_known(membership):
                self._conflict.note(membership)
                self._conflict.start(membership)
            else:
                await self._current.run()
        elif not await self._has_containers():
            await asyncio.to_thread(remove_leftover_files, self._folders.run)

    def _on_conflict(self) -> None:
        """Records that the leader has refused this host because another host has the same node ID, and begins to
        stop the node's components and tasks in the background.
        """
        # The refusal is recorded at once, so that a leave that runs before the stand-down does not tell the
        # managers.
        if (membership := self._current.membership) is not None:
            self._conflict.note(membership)
            self._owner.keep(self._stand_down, "stand-down")

    async def _stand_down(self) -> None:
        """Stops the node's components on a host that the leader has refused as a duplicate of another node. Then
        begins to stop the host's tasks and to report the refusal to the leader.
        """
        async with self._changing:
            if self._conflict.error and (membership := self._current.membership) is not None:
                await self._roles.stop()
                # ``Conflict`` removes the same things, except for the resolver, and retries.
                with suppress(PyswarmError):
                    await self._current.overlay.leave_mesh()
                await self._current.halt()
                self._conflict.start(membership)

    async def _has_containers(self) -> bool:
        """Returns whether containers of a former swarm may still exist here; True if the engine does not answer.
        Such containers still use their secrets, and a restored swarm takes them over.
        """
        try:
            return bool(await self._engine.all_of_ours())
        except EngineError:
            return True

    async def stop(self) -> None:
        """Stops this node's components when the daemon exits. Containers and their networks keep running."""
        await self._owner.stop()
        await self._conflict.stop()
        await self._roles.stop()
        await self._current.halt()
        await self._engine.close()

    async def info(self) -> NodeInfo:
        """Returns this node's current state, role, addresses and errors."""
        current = self._current
        membership, error = current.present, self._conflict.error or current.error
        trouble = current.trouble and f"the manager does not run: {current.trouble}"
        locked = str(SwarmLocked()) if current.is_locked else ""
        troubles = (
            locked,
            current.disk_error,
            trouble,
            current.role_error,
            current.lost_managers,
            current.etcd_trouble,
            current.nat_warning,
            current.proxy_error,
        )
        state = "pending" if self._pending else "inactive"
        if membership is None and self._lock.is_closed:
            state = "locked"
        host_info = NodeInfo(
            local_state=state,
            engine=self._engine_url,
            version=VERSION,
            error=error or "; ".join(filter(None, troubles)),
        )
        if membership is None:
            return host_info
        if error or (trouble and current.manager_waits_for_disk):
            state = "error"
        elif current.is_locked:
            state = "locked"
        else:
            state = "active"
        return msgspec.structs.replace(
            host_info,
            local_state=state,
            node_id=membership.node_id,
            cluster_id=membership.cluster_id,
            role=membership.role,
            addr=membership.advertise_addr,
            manager_addr=membership.manager_addr,
            manager_addrs=membership.managers,
            certs_dir=str(self._folders.certs),
            has_session=current.has_session,
        )

    async def network_map(self, ref: str) -> NetworkMap:
        """Returns the addresses in use on an overlay network and what each address belongs to, as far as this host
        knows.
        """
        return await self._current.overlay.network_map(ref)

    async def init(self, options: InitOptions) -> str:
        """Starts a new cluster with this node as its first manager, and returns the node's ID.

        With ``force_new_cluster``, a host that has a manager's data instead becomes the only manager of that
        existing swarm.
        """
        async with self._changing:
            present = self._current.membership
            self._refuse_blocked()
            if options.force_new_cluster and present is not None:
                from pyswarm.daemon.membership.rescue import force_new_cluster

                with self._restarting():
                    return await force_new_cluster(
                        self._current, present, self._folders, options, READY_TIMEOUT_S, self._lock.keys
                    )
            self._refuse_member()
            if options.force_new_cluster and is_set_up(self._folders.raft, Disk()):
                return await self._swarm_restore().from_folder(options)
            refuse_data(self._folders)
            from pyswarm.daemon.membership.first_node import prepare_first_node

            membership, identity = await prepare_first_node(
                self._defaults.of_init(options),
                folders=self._folders,
                engine=self._engine,
                settings=self._settings,
                lock=self._lock,
                clock=self._clock,
            )
            await self._start_membership(membership, identity, bootstrap=True)
            return membership.node_id

    async def restore(self, backup: bytes, options: InitOptions) -> str:
        """Restores a swarm from a backup, with this node as its only manager. Returns the node's ID. An
        encrypted backup is opened with this host's copy of the recovery key.

        Of the options, only the addresses, ``hosts_lost`` and ``force_new_cluster`` are used. ``hosts_lost`` says
        that the swarm's workers are lost too. ``force_new_cluster`` restores the swarm even if one of its managers
        still answers.
        """
        async with self._changing:
            self._refuse_member()
            refuse_data(self._folders)
            clear = await asyncio.to_thread(opened_with_own_key, backup, self._folders.data, self._volumes_dir)
            return await self._swarm_restore().from_backup(await asyncio.to_thread(decode_backup, clear), options)

    def _swarm_restore(self) -> "SwarmRestore":
        from pyswarm.daemon.membership.restore import SwarmRestore

        return SwarmRestore(
            folders=self._folders,
            engine=self._engine,
            lock=self._lock,
            defaults=self._defaults,
            clock=self._clock,
            mtu=self._settings.mtu,
            begin=lambda membership, identity: self._start_membership(membership, identity, bootstrap=True),
        )

    async def join(self, options: JoinOptions) -> NodeInfo:
        """Joins the cluster that the token belongs to, and returns the node's new state.

        If this node is already in that cluster and is trying in vain to get a session with the leader, the node
        does not join again, but looks for the managers at the given addresses. That is how a node finds the
        managers after all of them have changed their addresses.
        """
        async with self._changing:
            if await has_lost_managers(self._current, self._folders, options):
                await find_managers(self._current, options.remote_addrs, READY_TIMEOUT_S)
                return await self.info()
            self._refuse_member()
            refuse_data(self._folders)
            options = self._defaults.of_join(options)
            check_root()
            addr, listen = await choose_joining_addrs(options)
            data_path_addr = local_data_path_addr(options.data_path_addr, addr)
            check_local_address(addr, "--advertise-addr")
            check_local_address(listen.rpartition(":")[0], "--listen-addr")
            check_availability(options.availability)
            # The role is in the token's secret, which only the managers can read. After joining it would be too
            # late to check what a manager needs, so every node must have it.
            await self._check_manager(port_of(listen))
            await clean_host(self._engine, self._folders.run, is_takeover=options.is_takeover)
            self._pending = True
            try:
                joined = await join_cluster(
                    options.remote_addrs,
                    options.token,
                    hostname=socket.gethostname(),
                    addr=addr,
                    data_path_addr=data_path_addr,
                    port=port_of(listen),
                    availability=options.availability,
                    check_data_path_port=check_data_path_port,
                )
            finally:
                self._pending = False
            reply = joined.reply
            membership = Membership(
                node_id=reply.node_id,
                cluster_id=reply.cluster_id,
                role=reply.role,
                advertise_addr=addr,
                listen_addr=listen,
                managers=tuple(m.addr for m in reply.managers),
                data_path_port=reply.data_path_port,
                data_path_addr=data_path_addr,
            )
            await self._start_membership(membership, joined.identity, bootstrap=False)
            return await self.info()

    async def advertise(self, addr: str) -> str:
        """Changes this manager's advertised address to ``addr``, or to the host's current address if ``addr`` is
        empty. Returns the address once the leader has accepted it.
        """
        async with self._changing:
            membership, present = self._current.membership, self._current.present
            if membership is None or present is None:
                raise WrongMembership("This node is not part of a swarm")
            self._refuse_blocked()
            if membership.role != "manager":
                raise FailedPrecondition(
                    "This node is a worker: the managers learn of a new address automatically within seconds"
                )
            port = port_of(membership.listen_addr)
            addr = addr_to_announce(addr, present.advertise_addr, own_addrs(), host_addresses(), port)
            try:
                async with asyncio.timeout(READY_TIMEOUT_S):
                    await self._current.advertise(addr)
            except TimeoutError as exc:
                raise Unavailable(
                    f"no leader has accepted {addr} for this manager's address within {READY_TIMEOUT_S:g} s; it "
                    "keeps retrying. If the addresses of a quorum have changed, there is no leader: run "
                    "'pyswarm swarm init --force-new-cluster' on one of them"
                ) from exc
            return addr

    async def leave(self, force: bool) -> tuple[str, ...]:
        """Leaves the swarm: removes this node's containers, certificates and swarm data. Returns warnings for the
        user. A manager normally needs ``force``.
        """
        async with self._changing:
            membership = self._current.present
            if membership is None:
                raise WrongMembership("This node is not part of a swarm")
            if self._conflict.error:
                await self._current.halt()
                warning = await self._conflict.reset(membership)
                return tuple(filter(None, (warning, *await self._end_tasks_and_forget())))
            warnings, may_be_last = [], False
            if membership.role == "manager":
                warning, may_be_last = await self._leave_managers(membership, force)
                warnings.append(warning)
            warnings.append(save_proof(self._folders, timestamp(self._clock.now())))
            warnings += await self._end_tasks_and_forget(saves_key=may_be_last)
            # A host that was just demoted may still have a manager's membership, but needs no force.
            is_demoted = membership.role != "manager" or not force
            backups = self._daily_backups(membership)
            await asyncio.to_thread(after_leaving, backups, may_be_last=may_be_last, is_demoted=is_demoted)
            log.info("left the swarm", node=membership.node_id, cluster=membership.cluster_id)
            return tuple(warning for warning in warnings if warning)

    async def note_daily_backup(self, directory: str) -> None:
        """Remembers that a daily backup of the swarm was written to ``directory`` on this host."""
        membership = self._current.membership
        if membership is None:
            raise WrongMembership("This node is not part of a swarm")
        try:
            await asyncio.to_thread(self._daily_backups(membership).note_directory, Path(directory))
        except OSError as exc:
            raise FailedPrecondition(f"cannot write {exc.filename}: {exc.strerror}") from exc
        self._current.daily_backup_written()

    def _daily_backups(self, membership: Membership) -> DailyBackups:
        return DailyBackups(self._folders.data, self._volumes_dir, membership.cluster_id)

    async def unlock(self, key: str) -> None:
        """Unlocks this host's manager with the unlock key, and starts the manager. On a host in no swarm that
        holds a manager's locked data, only remembers the key. Raises FailedPrecondition if nothing is locked.
        """
        async with self._changing:
            self._conflict.require_none()
            if self._current.is_locked:
                await asyncio.to_thread(self._lock.unlock, key)
                with self._restarting():
                    await self._current.halt()
                    await self._current.run()
                log.info("the manager is unlocked")
            elif self._current.membership is None and self._lock.is_closed:
                # An operator has put a lost manager's folder here for --force-new-cluster.
                await asyncio.to_thread(self._lock.unlock, key)
            else:
                raise FailedPrecondition("swarm is not locked")

    async def attach(self, options: AttachOptions) -> ContainerAttachment:
        """Gives a standalone container an address on an overlay network."""
        return await self._current.agent.attach(options)

    async def detach(self, place_id: str) -> None:
        """Releases an address that was reserved on an overlay network, unless a standalone container has it."""
        self._current.agent.detach(place_id)

    async def _leave_managers(self, membership: Membership, force: bool) -> tuple[str, bool]:
        """Asks the managers to remove this manager from the Raft group, where that is needed and possible. Returns
        a warning about the remaining managers or an empty text, and whether this manager may be the last one.

        Without ``force`` it raises WrongMembership, or SwarmLocked on a locked manager, unless the node was
        already removed from the swarm.
        """
        if self._current.is_removed:
            # The other managers already work without this manager, so its leaving endangers nothing.
            return "", False
        knows_no_other = all(addr == membership.manager_addr for addr in membership.managers)
        if self._current.is_locked:
            if not force:
                raise SwarmLocked
            # A locked manager acts as a worker, and a worker may not ask how many managers there are.
            warning = "" if knows_no_other else leave_warning(membership.node_id, None, counted_out=False)
            return warning, knows_no_other
        identity = TLSIdentity.load(self._folders.certs)
        reach = await managers_reached(identity, membership)
        if not force:
            raise WrongMembership(leave_refusal(reach))
        is_last_manager = knows_no_other if reach is None else reach.managers == 1
        if is_last_manager:
            return "", True
        is_counted_out = await leave_raft(identity, membership)
        warning = leave_warning(membership.node_id, reach, counted_out=is_counted_out)
        if warning:
            log.warning("left the swarm although the quorum needed this manager", warning=warning)
        # The managers that have not answered may be lost for good.
        return warning, not is_counted_out

    async def _check_promotion(self) -> None:
        """Raises FailedPrecondition when this node cannot become a manager, because a program is missing or a port
        is in use.
        """
        if self._current.membership is not None:
            await self._check_manager(port_of(self._current.membership.listen_addr))

    async def _check_manager(self, port: int) -> None:
        """Raises FailedPrecondition when a manager at ``port`` would lack a program, or find a port in use."""
        check_programs(manager=True)
        await check_manager_ports(self._engine, port)

    @contextmanager
    def _restarting(self) -> Iterator[None]:
        """Wraps a restart of this node's components. If the block fails and leaves nothing running, the start is
        retried in the background, and the error is raised.
        """
        try:
            yield
        except Exception:
            self._roles.start_again()
            raise

    def _refuse_blocked(self) -> None:
        """Raises an error if this host was refused because another host has the same node ID, or if its manager
        waits for the unlock key.
        """
        self._conflict.require_none()
        if self._current.is_locked:
            raise SwarmLocked

    def _refuse_member(self) -> None:
        if self._current.membership is not None:
            raise WrongMembership(self._conflict.error or _ALREADY_MEMBER)

    async def _start_membership(self, membership: Membership, identity: TLSIdentity, *, bootstrap: bool) -> None:
        """Stores a new swarm membership and TLS identity, starts the node's components, and waits until they are
        ready. If they fail to start or to become ready, the membership is deleted again. ``bootstrap`` means that
        this node starts or restores the swarm, and does not join it.

        The exception is a timeout after joining: Unavailable is raised, but the node stays a member and keeps
        trying.
        """
        limit_s = BOOTSTRAP_TIMEOUT_S if bootstrap else READY_TIMEOUT_S
        identity.save(self._folders.certs)
        self._current.adopt(membership)
        try:
            await self._current.run()
            async with asyncio.timeout(limit_s):
                if membership.role == "manager":
                    await self._current.manager_ready()
                await self._current.session_ready()
        except TimeoutError as exc:
            if not bootstrap:
                reason = self._current.role_error and f" So far: {self._current.role_error}"
                raise Unavailable(
                    "Timeout was reached before node joined. The attempt to join the swarm will continue in the "
                    'background. Use the "pyswarm info" command to see the current swarm status of your node.'
                    f"{reason}"
                ) from exc
            await self._halt_and_forget()
            raise Unavailable(
                f"the manager did not become ready within {limit_s:g} s; the daemon's log says why"
            ) from exc
        except Exception:
            if bootstrap:
                # A swarm that is restored may have containers here, which must go on.
                await self._halt_and_forget()
            else:
                # The managers may have given it tasks already.
                await self._end_tasks_and_forget()
            raise

    async def _halt_and_forget(self) -> None:
        """Stops the node's components, and deletes its swarm membership, certificates and swarm data. Containers
        keep running.
        """
        await self._current.halt()
        self._current.forget()
        self._conflict.error = ""

    async def _end_tasks_and_forget(self, *, saves_key: bool = False) -> list[str]:
        """Removes this node's containers, deletes its membership, and restores the host's settings. With
        ``saves_key``, the recovery key outlasts that. Returns warnings for the user, which may be empty texts.
        """
        warnings = [await self._current.leave()]
        if saves_key:
            await self._current.halt()
            directory = self._volumes_dir
            warnings.append(
                await asyncio.to_thread(save_recovery_key, self._folders, self._lock.keys, directory, self._clock)
            )
        await self._halt_and_forget()
        await restore_host_settings(self._folders.run)
        return warnings
