"""Handles a host that the leader has refused because another host has the same node ID, as after cloning a virtual
machine.

- The refused host runs no tasks, and keeps its data.
- It reports itself to the leader until ``swarm leave`` resets it.
- The refusal outlasts restarts. Otherwise a clone with old data would take over the node whenever the original
  reboots.
"""

import socket
from contextlib import suppress
from functools import partial
from typing import Any

import grpc

from pyswarm.agent.engine import DockerEngine
from pyswarm.agent.leader.session import connected
from pyswarm.agent.leftovers import remove_leftovers, stop_leftovers
from pyswarm.agent.volumes.drbd.volumes import SynchronousVolumes
from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.local.store import VolumeStore
from pyswarm.common.errors import FailedPrecondition, PermissionDenied, PyswarmError, Unavailable
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.system.durable import write_durably
from pyswarm.daemon.hostsettings import HostSettings
from pyswarm.daemon.ownaddress import addr_now
from pyswarm.daemon.state import Folders, Membership
from pyswarm.proto.askleader import ask_leader
from pyswarm.proto.synchronous import SynchronousClient
from pyswarm.proto.v1 import dispatcher_pb2, dispatcher_pb2_grpc

log = get_logger("node")

REPORT_INTERVAL_S = 10.0
_REPORT_TIMEOUT_S = 3.0


class Conflict:
    """Records that this host was refused because another host has the same node ID, stops the host's tasks, and
    reports the refusal to the leader. A cloned manager that finds its original still answering counts as refused
    too.

    On such a host this class runs instead of the node's usual components. ``error`` explains the refusal, and is
    empty on a host that was not refused.
    """

    def __init__(self, folders: Folders, engine: DockerEngine, settings: HostSettings, clock: Clock) -> None:
        self._folders = folders
        self._engine = engine
        self._settings = settings
        self._clock = clock
        self._owner = TaskGroupOwner("conflict")
        self.error = ""

    async def is_known(self, membership: Membership) -> bool:
        """Returns whether this host is known, without asking the leader, to have the same node ID as another host:
        the leader has refused it before, or it is a clone of a manager that still answers.
        """
        with suppress(FileNotFoundError):
            if self._folders.refused.read_bytes() == membership.node_id.encode():
                return True
        return await self._original_answers(membership)

    async def _original_answers(self, membership: Membership) -> bool:
        """Returns whether this node's manager answers at its advertised address although this host no longer has
        that address, which shows that this host is a clone.

        The check comes before a manager starts here. That manager would vote in the original's name, or lead a
        second swarm if the original is the only manager.
        """
        if membership.role != "manager" or _addr_of(membership) == membership.advertise_addr:
            return False
        identity = TLSIdentity.load(self._folders.certs)
        async with identity.channel(membership.manager_addr, expect=membership.node_id) as channel:
            with suppress(TimeoutError):
                await connected(channel)
            return channel.get_state() is grpc.ChannelConnectivity.READY

    def note(self, membership: Membership) -> None:
        """Sets ``error`` to say that this host was refused as a duplicate of another node, and records the refusal
        on disk. A failure to write is only logged.
        """
        self.error = (
            f"another host is node {membership.node_id}, as after cloning a disk, so this one runs no tasks. To "
            "reset it, run 'pyswarm swarm leave' here and join again; its volumes stay. If this is the original, "
            f"stop pyswarmd on the other host, remove {self._folders.refused} here, and restart pyswarmd"
        )
        log.error("this host was refused", reason=self.error)
        try:
            write_durably(self._folders.refused, membership.node_id.encode())
        except OSError as exc:
            log.warning("cannot record the refusal, so a restart asks again", reason=exc.strerror)

    def start(self, membership: Membership) -> None:
        """Begins, in the background, to stop the node's tasks and to tell the leader periodically that this host
        was refused as a duplicate of another node. The node's agent and manager must not be running.
        """
        self._owner.keep(partial(self._stop_tasks, membership), "stop-tasks")
        self._owner.keep(partial(self._report, membership), "report")

    async def stop(self) -> None:
        await self._owner.stop()

    def require_none(self) -> None:
        """Raises FailedPrecondition if this host was refused as a duplicate of another node."""
        if self.error:
            raise FailedPrecondition(self.error)

    async def reset(self, membership: Membership) -> str:
        """Removes the node's containers and networks from a host that was refused as a duplicate of another node.
        Returns a warning or an empty text.

        Unlike a normal ``swarm leave``, it neither notifies the managers nor signs a proof that this host was the
        node, as both would happen in the other host's name.
        """
        await self.stop()
        synchronous, warning = self._synchronous(membership), ""
        await synchronous.fail_frozen_writes()
        try:
            await remove_leftovers(self._engine, self._folders.run)
        except PyswarmError as exc:
            warning = f"containers and networks of the swarm stay on this host ({exc}); joining again removes them"
        return "; ".join(filter(None, (warning, await synchronous.leave())))

    async def _stop_tasks(self, membership: Membership) -> None:
        synchronous = self._synchronous(membership)
        try:
            await synchronous.fail_frozen_writes()
            while True:
                try:
                    return await stop_leftovers(self._engine, self._folders.run)
                except PyswarmError as exc:
                    log.warning("cannot stop this host's tasks yet", reason=str(exc))
                await self._clock.sleep(REPORT_INTERVAL_S)
        finally:
            await synchronous.stop()

    def _synchronous(self, membership: Membership) -> SynchronousVolumes:
        """Returns a controller for this host's copies of synchronously replicated volumes. It knows no manager,
        and so reports to no leader.
        """
        settings, folders = self._settings, self._folders
        store = VolumeStore(settings.volumes_for(folders.data), self._clock, settings.volume_floor_bytes)
        nobody = SynchronousClient(lambda: TLSIdentity.load(folders.certs), list)
        volumes = HostVolumes(self._engine, store)
        return SynchronousVolumes(membership.node_id, self._engine, volumes, nobody, self._clock)

    async def _report(self, membership: Membership) -> None:
        """Tells the leader every ``REPORT_INTERVAL_S`` that this host was refused as a duplicate of another node.
        Runs until it is cancelled.
        """
        identity = TLSIdentity.load(self._folders.certs)

        async def report(addr: str) -> None:
            request = dispatcher_pb2.RefusedRequest(addr=_addr_of(membership), hostname=socket.gethostname())
            async with identity.channel(addr) as channel:
                try:
                    await connected(channel)
                except TimeoutError as exc:
                    raise Unavailable(f"the manager at {addr} does not answer") from exc
                stub: Any = dispatcher_pb2_grpc.DispatcherStub(channel)
                await stub.Refused(request, timeout=_REPORT_TIMEOUT_S)

        while True:
            try:
                await ask_leader(membership.managers, report, final=PermissionDenied)
            except PyswarmError as exc:
                log.debug("cannot report the refusal to the leader", reason=str(exc))
            await self._clock.sleep(REPORT_INTERVAL_S)


def _addr_of(membership: Membership) -> str:
    return addr_now(membership.advertise_addr, membership.managers)
