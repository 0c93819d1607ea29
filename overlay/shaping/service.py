"""Keeps the bandwidth limits of this host's tasks in the kernel, and repairs them after outside changes.

A dedicated thread compares all limits with the kernel, for example when a container with limits starts or ends,
when the kernel reports a change, and at each ``resync``. The limits stay when the daemon ends, and the next daemon
continues with what it finds.
"""

from collections.abc import Callable, Iterable

import msgspec
from prometheus_client import CollectorRegistry, Counter, Gauge

from pyswarm.common.runtime.failures import FAILURES
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import Finding
from pyswarm.common.types.failures import FailedObject
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.loops.kernelthread import KernelThread
from pyswarm.overlay.loops.part import OverlayPart
from pyswarm.overlay.loops.passloop import PassLoop
from pyswarm.overlay.shaping.plan import (
    IN,
    OUT,
    BandwidthLimits,
    ContainerNetns,
    device_name,
    parse_alias,
    plan_task,
    stray,
)
from pyswarm.overlay.shaping.traffic_control import TrafficMonitor, is_limited, open_shaper, space_of
from pyswarm.overlay.types.findings import FAILED, WRONG

log = get_logger("shaping")

_PART = "overlay.bandwidth-limits"


class LimitedContainer(msgspec.Struct, frozen=True):
    """A container's network namespace, and the bandwidth limits that it should have."""

    space: ContainerNetns
    limits: BandwidthLimits


class ShapingPass(msgspec.Struct):
    """The result of one pass over all bandwidth limits.

    ``changed`` has the tasks whose limits needed a change, ``watched`` the indexes of the devices to monitor for
    outside changes, and ``failures`` the error message for each task that could not be limited.
    """

    changed: set[str] = msgspec.field(default_factory=set)
    watched: frozenset[int] = frozenset()
    failures: dict[str, str] = msgspec.field(default_factory=dict)


class ShapingService(OverlayPart):
    """Applies and maintains the bandwidth limits of this host's tasks. ``on_repaired`` receives the outside
    changes that were repaired.
    """

    def __init__(
        self,
        collectors: CollectorRegistry | None,
        on_repaired: Callable[[Iterable[Finding]], None],
    ) -> None:
        self._on_repaired = on_repaired
        collectors = CollectorRegistry() if collectors is None else collectors
        self._thread = KernelThread("overlay-shaping")
        self._passes = PassLoop("shaping", self._pass)
        self._monitor = TrafficMonitor(self.resync)
        self._clients: dict[str, LimitedContainer] = {}
        #: Limits that were in effect at some time; they still are if `_errors` has no entry for the task.
        self._applied: dict[str, LimitedContainer] = {}
        self._errors: dict[str, str] = {}
        self._limited = Gauge("pyswarm_limits_tasks", "Tasks whose bandwidth is limited.", registry=collectors)
        self._failing = Gauge(
            "pyswarm_limits_failing", "Tasks whose bandwidth limits cannot be kept.", registry=collectors
        )
        self._repairs = Counter(
            "pyswarm_limits_repairs_total",
            "Bandwidth limits that were repaired after outside changes.",
            registry=collectors,
        )

    async def start(self) -> None:
        """Starts the background loop that maintains bandwidth limits. Its first pass removes the devices that
        ended containers left behind.
        """
        self._thread.start()
        self._passes.start()
        self.resync()

    async def stop(self) -> None:
        """Stops maintaining bandwidth limits. The limits stay in the kernel."""
        await self._passes.stop()
        self._monitor.stop()
        self._thread.stop()

    async def limit(self, task_id: str, pid: int, limits: BandwidthLimits) -> None:
        """Applies bandwidth limits to the running container of a task, and returns once they are in effect.
        ``pid`` is one of the container's processes. If that fails, it raises OverlayError, and the background loop
        tries again whenever it runs.

        Does nothing if the process has ended, or is in the host's network namespace.
        """
        space = space_of(pid)
        if space is None:
            return  # the container has ended, which will be reported
        client = LimitedContainer(space, limits)
        if self._is_applied(task_id) and self._applied[task_id] == client == self._clients.get(task_id):
            return
        self._clients[task_id] = client
        await self._pass()
        if reason := self._errors.get(task_id):
            raise OverlayError(reason)

    def forget_client(self, task_id: str) -> None:
        """Forgets the limits of a task whose container has ended, and requests a pass that removes the devices
        which limited it.
        """
        if self._clients.pop(task_id, None) is not None:
            self._applied.pop(task_id, None)
            self._errors.pop(task_id, None)
            self.resync()

    def resync(self) -> None:
        """Requests a pass that compares all bandwidth limits with the kernel, and repairs them."""
        self._passes.wake()

    async def check(self) -> tuple[int, list[Finding]]:
        """Compares all bandwidth limits with the kernel now, and repairs them. Returns the number of limited
        tasks, and a finding for each task whose limits cannot be applied.
        """
        await self._pass()
        return len(self._clients), [
            Finding("limits", FAILED, f"bandwidth of task {task_id}: {reason}", repaired=False)
            for task_id, reason in self._errors.items()
        ]

    async def _pass(self) -> None:
        async with self._passes.turn:
            if not self._thread.started:
                return
            clients = dict(self._clients)
            try:
                seen = await self._thread.run(lambda: bring_all(clients))
            except OverlayError as exc:
                seen = ShapingPass(failures=dict.fromkeys(clients, str(exc)))
                if not clients:
                    log.info("cannot search for the devices that limited ended tasks", reason=str(exc))
            self._record_pass(clients, seen)

    def _is_applied(self, task_id: str) -> bool:
        return task_id in self._applied and task_id not in self._errors

    def _record_pass(self, clients: dict[str, LimitedContainer], seen: ShapingPass) -> None:
        self._monitor.watch(seen.watched)
        for task_id, client in clients.items():
            if self._clients.get(task_id) is not client:
                continue
            reason = seen.failures.get(task_id, "")
            if reason and reason != self._errors.get(task_id):
                log.warning("a task's bandwidth is not limited", task=task_id, reason=reason)
            if reason:
                self._errors[task_id] = reason
                continue
            if task_id in seen.changed and self._applied.get(task_id) == client:
                self._repairs.inc()
                self._on_repaired([Finding("limits", WRONG, f"bandwidth of task {task_id}")])
                log.warning("repaired a task's bandwidth limits after an outside change", task=task_id)
            self._errors.pop(task_id, None)
            self._applied[task_id] = client
        self._limited.set(sum(map(self._is_applied, self._applied)))
        self._failing.set(len(self._errors))


def bring_all(clients: dict[str, LimitedContainer]) -> ShapingPass:
    """Applies the bandwidth limits of ``clients`` where the kernel lacks them, and removes the ifb devices of
    containers that are gone. Runs in the worker thread.
    """
    done = ShapingPass()
    if not clients and not is_limited():
        return done
    watched: set[int] = set()
    with open_shaper() as shaper:
        ifbs = shaper.ifbs()
        names = {device_name(task_id, way) for task_id in clients for way in (IN, OUT)}
        marks = {space for ifb in ifbs.values() if (space := parse_alias(ifb.alias)) is not None}
        shaper.apply(stray(ifbs.values(), names, {space for space in marks if space_of(space.pid) == space}))
        for task_id, client in clients.items():
            if space_of(client.space.pid) != client.space:
                continue  # its end will be reported
            task = FailedObject("task", task_id)
            try:
                veths = shaper.veths(client.space)
                watched.update(veth.index for veth in veths)
                if ops := plan_task(task_id, client.limits, client.space, veths, ifbs):
                    done.changed.add(task_id)
                    shaper.apply(ops)
            except OverlayError as exc:
                done.failures[task_id] = str(exc)
                FAILURES.note(_PART, exc, task)
            except Exception as exc:  # noqa: BLE001 - the other tasks get their limits
                done.failures[task_id] = FAILURES.report(_PART, exc, task).error
            else:
                FAILURES.succeeded(_PART, task)
        if done.changed:
            ifbs = shaper.ifbs()
        watched.update(ifb.index for name, ifb in ifbs.items() if name in names)
    done.watched = frozenset(watched)
    return done
