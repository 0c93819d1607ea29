"""Manages this host's copies of the volumes that DRBD replicates between two hosts: runs a reconciliation loop for
each, reports their state to the leader, and asks the managers whether a primary may continue without its peer.

DRBD resources and mounts outlive the daemon. No loop runs on a host that has had no such copy, no saved DRBD roles
and no order for such a volume since its daemon started.
"""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from typing import Protocol

from pyswarm.agent.engine import Engine
from pyswarm.agent.volumes.drbd.files import CopyFiles, Saved, saved_volumes
from pyswarm.agent.volumes.drbd.handler import FenceHandler
from pyswarm.agent.volumes.drbd.loop import VolumeLoop
from pyswarm.agent.volumes.drbd.steps import DrbdHost, DrbdSteps, Fencing
from pyswarm.agent.volumes.drbd.tools import Drbd
from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.local.replicas import NotPrimary, Replicas
from pyswarm.common.errors import InvalidArgument, PyswarmError
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner, wait_at_most
from pyswarm.common.runtime.backoff import Backoff
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import FAILURES
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.types.synchronous import (
    DrbdCopy,
    FenceRequest,
    FenceVerdict,
    Role,
    Stage,
    SyncOrder,
    SyncReport,
)
from pyswarm.common.volumes.settings import VOLUME_NAME

log = get_logger("volumes")

#: How long a task or a job waits for its volume to become writable, before it gets the retryable error NotPrimary.
READY_TIMEOUT_S = 10.0
#: The timeout for taking one resource down when this host leaves its swarm.
_LEAVE_TIMEOUT_S = 60.0
_RETRY_FIRST_S, _RETRY_LONGEST_S = 0.2, 2.0


class LeaderConnection(Fencing, Protocol):
    """The connection over which this host reports the state of its DRBD copies to the current leader, and asks
    whether it may connect to a peer or continue without it.
    """

    async def report(self, reports: Sequence[SyncReport]) -> None:
        """Sends the state of all of this node's DRBD copies of volumes to the leader, without retries. Raises
        PyswarmError.
        """
        ...


class SynchronousVolumes(Replicas):
    """Manages all of this host's DRBD copies of volumes: it runs a reconciliation loop for each, reports their
    state to the leader, and answers DRBD's fence-peer handler. The constructor assigns the object to
    ``volumes.store.replicas``, through which other code asks whether such a volume is writable.
    """

    def __init__(
        self,
        node_id: str,
        engine: Engine,
        volumes: HostVolumes,
        managers: LeaderConnection,
        clock: Clock,
        drbd: Drbd | None = None,
    ) -> None:
        drbd = drbd or Drbd()
        self._host = DrbdHost(
            node_id, engine, volumes, drbd, FenceHandler(self._may_go_on, drbd.run_dir), managers
        )
        self._store = volumes.store
        self._store.replicas = self
        self._managers = managers
        self._clock = clock
        self._tasks = TaskGroupOwner("drbd")
        #: By uid.
        self._loops: dict[str, VolumeLoop] = {}
        self._runs: dict[str, asyncio.Task[None]] = {}
        self._is_watching = False
        self._must_report = asyncio.Event()
        #: Set and replaced at each change of a report.
        self._changed = asyncio.Event()

    async def start(self) -> None:
        """Starts a reconciliation loop for each volume of which this host has a DRBD copy or saved DRBD roles,
        unless the volume has a loop. A loop changes nothing until the managers have said which state they want, or
        a caller has the resource taken down.
        """
        for uid, saved in saved_volumes(self._store).items():
            if uid not in self._loops:
                self._add(uid, saved)

    async def stop(self) -> None:
        """Stops all loops and the fence-peer handler's socket. The DRBD resources and mounts stay as they are."""
        # The handler stops last, because a promotion waits for it.
        await self._tasks.stop()
        await self._host.handler.stop()
        self._loops, self._runs, self._is_watching = {}, {}, False

    def _add(self, uid: str, saved: Saved) -> None:
        steps = DrbdSteps(self._host, CopyFiles(self._store, self._host.node_id, uid, saved))
        loop = self._loops[uid] = VolumeLoop(self._host.node_id, steps, self._clock, self._tasks, self._on_report)
        self._runs[uid] = self._tasks.keep(loop.run, "copy", FailedObject("volume", saved.name))
        if not self._is_watching:
            self._is_watching = True
            self._tasks.keep(self._watch_kernel, "events")
            self._tasks.keep(self._send_reports, "reports")

    # --- the managers ---

    def take_orders(self, orders: list[SyncOrder]) -> None:
        """Hands each of the managers' orders, which describes the wanted state of one DRBD volume, to that
        volume's reconciliation loop, and starts the loops that are missing. ``orders`` is this node's complete
        list. If a removed volume has no order and no data left here, its loop is stopped, and the file with its
        DRBD roles is deleted.

        Raises InvalidArgument if an order has an invalid volume ID or name.
        """
        if not all(order.uid.isalnum() and VOLUME_NAME.fullmatch(order.name) for order in orders):
            raise InvalidArgument("an order names an invalid volume")
        by_uid = {order.uid: order for order in orders}
        for uid in by_uid.keys() - self._loops.keys():
            self._add(uid, Saved(name=by_uid[uid].name))
        # The orders come first, so that an error in deleting a file keeps no other volume from its order.
        for uid, loop in sorted(self._loops.items(), key=lambda entry: entry[0] not in by_uid):
            if uid not in by_uid and loop.report is not None and self._is_gone(loop.report.copy):
                loop.files.forget_roles()
                self._runs.pop(uid).cancel()
                del self._loops[uid]
            else:
                loop.take_order(by_uid.get(uid))
        self.report()

    def _is_gone(self, copy: DrbdCopy) -> bool:
        """Returns whether a DRBD volume was removed, so that this host has nothing left of it but the saved roles
        (which node was the primary and which the standby).
        """
        is_removed = copy.roles.stage is Stage.OFF and copy.roles.primary_id in ("", self._host.node_id)
        return is_removed and not copy.has_image and not copy.metadata_generation and copy.role is Role.DOWN

    def report(self) -> None:
        """Requests that the state of all of this host's DRBD copies is reported to the leader again, for example
        because there is a new leader.
        """
        self._must_report.set()

    def _on_report(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()
        self.report()

    async def _send_reports(self) -> None:
        backoff = Backoff(_RETRY_FIRST_S, _RETRY_LONGEST_S)
        while True:
            await self._must_report.wait()
            self._must_report.clear()
            try:
                await self._managers.report(
                    [loop.report for loop in self._loops.values() if loop.report is not None]
                )
                backoff.reset()
            except PyswarmError as exc:
                log.debug("synchronous copies cannot be reported", reason=str(exc))
                await wait_at_most(self._must_report, self._clock, backoff.next_s())
                self.report()
            except BaseException:
                self.report()
                raise

    # --- the kernel ---

    async def _watch_kernel(self) -> None:
        """Follows DRBD's events until it is cancelled, and wakes the loop of each resource that changes. Also
        opens the socket of the fence-peer handler.
        """
        backoff = Backoff(_RETRY_FIRST_S, READY_TIMEOUT_S)
        while True:
            if not self._host.drbd.is_loaded():
                await self._changed.wait()
                continue
            try:
                await self._host.handler.start()
                await self._host.drbd.follow(self._on_event)
            except (PyswarmError, OSError) as exc:
                log.warning("the events of DRBD cannot be followed", reason=str(exc))
                FAILURES.note("agent.drbd-events", exc)
            await self._clock.sleep(backoff.next_s())

    def _on_event(self, resource_name: str) -> None:
        for loop in self._loops.values():
            if resource_name in ("", loop.steps.resource_name):
                loop.wake()

    async def _may_go_on(self, uid: str) -> bool:
        """Asks the managers whether this host, the volume's DRBD primary, may continue to write without its
        standby, and returns their answer for the fence-peer handler. Retries until they decide, but returns False
        early if the resource is not primary or this host no longer manages the volume.

        The managers identify the node by its certificate, and refuse a request for another node's volume.
        """
        backoff = Backoff(_RETRY_FIRST_S, _RETRY_LONGEST_S)
        while (loop := self._loops.get(uid)) is not None:
            try:
                verdict = (await self._managers.fence(FenceRequest(uid=uid))).verdict
            except PyswarmError as exc:
                log.warning("writes wait for the managers", uid=uid, reason=str(exc))
                verdict = FenceVerdict.RETRY
            if verdict is not FenceVerdict.RETRY:
                log.info("the managers have answered DRBD's handler", uid=uid, verdict=verdict.value)
                return verdict is FenceVerdict.GRANTED
            with suppress(PyswarmError):
                # A promotion is repeated, and the loop cannot report until it has failed.
                if (await self._host.drbd.read(loop.steps.resource_name)).role is not Role.PRIMARY:
                    break
            await self._clock.sleep(backoff.next_s())
        return False

    # --- the store ---

    def _named(self, name: str) -> list[VolumeLoop]:
        """Returns the reconciliation loops of the DRBD volumes with this name. There may be several, as a removed
        volume and a later one can have the same name.
        """
        return [loop for loop in list(self._loops.values()) if loop.files.name == name]

    def is_writable(self, name: str) -> bool:
        """Returns whether the volume is mounted through DRBD, and may be used."""
        return any(loop.is_writable for loop in self._named(name))

    async def until_ready(self, name: str, *, is_synchronous: bool = False) -> None:
        """Waits until the volume is writable through DRBD, and raises NotPrimary after a timeout. Returns at once
        for a volume that DRBD neither has nor is about to get, unless ``is_synchronous`` is set.
        """
        until_s = self._clock.monotonic() + READY_TIMEOUT_S
        while not self.is_writable(name) and (is_synchronous or self._is_claimed(name)):
            loops = self._named(name)
            if (left_s := until_s - self._clock.monotonic()) <= 0:
                raise NotPrimary(
                    name,
                    "; ".join(loop.report.copy.error for loop in loops if loop.report and loop.report.copy.error),
                )
            for loop in loops:
                loop.wake()  # the volume may just have been created
            await wait_at_most(self._changed, self._clock, left_s)

    def _is_claimed(self, name: str) -> bool:
        """Returns whether this host's volume of this name is replicated by DRBD, or the managers have ordered that
        it be.
        """
        return self._store.is_replicated(name) or any(
            loop.order is not None and loop.order.state.roles.stage is not Stage.OFF and loop.files.is_adoptable()
            for loop in self._named(name)
        )

    @asynccontextmanager
    async def released(self, name: str) -> AsyncIterator[None]:
        """Keeps the volume's DRBD resource down during the block, so that the volume can be replaced or removed.
        Raises VolumeInUse if the resource cannot be taken down.
        """
        async with AsyncExitStack() as stack:
            if self._store.is_replicated(name):
                for loop in self._named(name):
                    await stack.enter_async_context(loop.released())
            yield

    # --- leaving the swarm ---

    async def fail_frozen_writes(self) -> None:
        """Makes writes fail on every volume that DRBD has frozen or freezes later, by taking its resource down.
        Call it when this host is no longer in the swarm, because no task can be stopped while its writes are
        frozen.
        """
        await self.start()
        for loop in list(self._loops.values()):
            loop.take_order(None)
            await self._thaw(loop)
            self._tasks.keep(partial(self._thaw_once_frozen, loop), "thaw")

    async def _thaw_once_frozen(self, loop: VolumeLoop) -> None:
        """Waits until DRBD freezes the volume's writes, and then makes them fail. After this host has left the
        swarm, the standby may disconnect at any time, and no manager answers the fence-peer handler.
        """
        while loop.report is None or not loop.report.copy.is_suspended:
            await self._changed.wait()
        await self._thaw(loop)

    async def _thaw(self, loop: VolumeLoop) -> None:
        """Takes the volume's resource down if its writes are frozen, which makes them fail. Errors are only
        logged.
        """
        try:
            async with asyncio.timeout(_LEAVE_TIMEOUT_S):
                if (await self._host.drbd.read(loop.steps.resource_name)).is_suspended:
                    async with loop.released():
                        log.warning("the frozen writes of a volume have failed", volume=loop.files.name)
        except (PyswarmError, TimeoutError) as exc:
            log.warning("a volume stays frozen", volume=loop.files.name, reason=str(exc))

    async def leave(self) -> str:
        """Takes all of pyswarm's DRBD resources down when this host leaves its swarm, and keeps their data as
        fixed-size volumes without DRBD. A standby's copy is deleted if DRBD reports it as inconsistent. Returns a
        warning about the volumes for which that has failed, or an empty string.
        """
        await self.start()
        staying = []
        for loop in list(self._loops.values()):
            try:
                async with asyncio.timeout(_LEAVE_TIMEOUT_S):
                    disk = (await self._host.drbd.read(loop.steps.resource_name)).disk
                    async with loop.released():
                        await loop.steps.keep_data(disk)
            except (PyswarmError, OSError) as exc:
                staying.append(f"volume {loop.files.name} stays with DRBD ({str(exc) or 'timeout'})")
        await self.stop()
        return "; ".join(staying)
