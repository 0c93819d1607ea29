"""Runs a starting task's health check early and often, so that a program that is ready gets traffic within
seconds. The engine's own first check may come only after a whole interval.

- The agent runs the check's command as an ``exec`` in the container. The engine's own checks go on unchanged, and
  only they can make a container unhealthy. So an early check that fails has no effect.
- The first early check that passes makes the container count as healthy, and ends the early checks.
- A command that can end the container, such as ``curl -f localhost || kill 1``, gets no early checks.
- During the start period only the engine checks. Afterwards the early checks keep a ``start_interval``.
- A container that exposes ports is checked only once it listens, or after ``LISTEN_WAIT_S``. Many database images
  first run a temporary server on a Unix socket, which passes their usual health checks although no client can
  connect yet.
- One early check runs at a time, and is killed at the health check's timeout.
"""

import asyncio
import re
import signal

from msgspec.structs import replace

from pyswarm.agent.engine import ContainerInfo, Engine, HealthCheck
from pyswarm.agent.engine.exec_signals import send_signal
from pyswarm.agent.host.listening import reachable_ports
from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.backoff import Backoff
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import SECOND_NS, Task

log = get_logger("agent")

FIRST_DELAY_S, LONGEST_DELAY_S = 0.5, 3.0
_FIRST_POLL_S, _LONGEST_POLL_S = 0.05, 0.5
#: How long early checks wait for a container to listen. It is the engine's default interval, so that a database's
#: temporary server is checked no sooner than the engine would usually check it.
LISTEN_WAIT_S = 30.0
_ENDING_COMMAND = re.compile(r"\b(p?kill|killall5?|halt|poweroff|reboot|shutdown|s6-svscanctl)\b")


def early_check_of(container: ContainerInfo, task: Task) -> HealthCheck | None:
    """Returns the health check to run early. Returns None if the container has no check, if the check's command
    can end the container, or if early checks would not come sooner than the engine's own checks.
    """
    check = container.health_check
    if check is None or _ENDING_COMMAND.search(" ".join(check.command)):
        return None
    # Engines before 25.0 leave the start interval out of an inspection.
    given = task.spec.container_spec.healthcheck
    if given is not None and given.start_interval_ns:
        check = replace(check, start_interval_s=given.start_interval_ns / SECOND_NS)
    return check if check.interval_s > (check.start_interval_s or LONGEST_DELAY_S) else None


class EarlyChecks:
    """Runs the health check of one starting container until the check has passed once."""

    def __init__(self, engine: Engine, clock: Clock, task: Task) -> None:
        self._engine = engine
        self._clock = clock
        self._task = task
        self._listen_wait_end_s = 0.0
        self._delays = Backoff(FIRST_DELAY_S, LONGEST_DELAY_S)
        self._due_s: float | None = None
        self._running: asyncio.Future[None] | None = None
        self.has_passed = False

    async def until_passed(self, container: ContainerInfo, check: HealthCheck) -> None:
        """Checks the container until a check passes. If the call is cancelled, a check that has begun runs to its
        end, and the next call continues the schedule.
        """
        if self._due_s is None:
            self._listen_wait_end_s = self._clock.monotonic() + LISTEN_WAIT_S
            self._due_s = self._clock.monotonic() + self._first_delay_s(container, check)
        while not self.has_passed:
            if self._running is None or self._running.done():
                await self._clock.sleep(max(0.0, self._due_s - self._clock.monotonic()))
                self._running = asyncio.ensure_future(self._check_once(container, check))
            await asyncio.shield(self._running)

    def close(self) -> None:
        """Stops watching a check that still runs."""
        if self._running is not None:
            self._running.cancel()
            self._running = None

    def _first_delay_s(self, container: ContainerInfo, check: HealthCheck) -> float:
        period_left_s = container.started_s + check.start_period_s - self._clock.now()
        return max(0.0, period_left_s) + (check.start_interval_s or self._delays.next_s())

    async def _check_once(self, container: ContainerInfo, check: HealthCheck) -> None:
        try:
            if self._clock.monotonic() >= self._listen_wait_end_s or await _may_be_ready(container, self._task):
                self.has_passed = await self._passes(container, check)
        except (PyswarmError, OSError) as exc:
            log.debug("cannot run an early health check", container=container.name, reason=str(exc))
        finally:
            self._due_s = self._clock.monotonic() + (check.start_interval_s or self._delays.next_s())

    async def _passes(self, container: ContainerInfo, check: HealthCheck) -> bool:
        """Runs the check's command, and returns whether it has exited with code 0 within the check's timeout."""
        exec_id = await self._engine.start_exec(container.id, check.command)
        deadline_s = self._clock.monotonic() + check.timeout_s
        polls = Backoff(_FIRST_POLL_S, _LONGEST_POLL_S)
        while (exit_code := await self._engine.exec_exit_code(exec_id)) is None:
            if self._clock.monotonic() >= deadline_s:
                await send_signal(self._engine, exec_id, signal.SIGKILL)
                return False
            await self._clock.sleep(polls.next_s())
        return exit_code == 0


async def _may_be_ready(container: ContainerInfo, task: Task) -> bool:
    """Returns whether the container exposes no port, or listens where other containers can reach it.

    In a network namespace of the container's own, any TCP port counts, because a program is often set to another
    port than its image exposes. In a shared namespace only the exposed ports count, because other programs listen
    there too. A UDP socket counts only on an exposed port, because clients have such sockets too.
    """
    if not container.exposed_ports:
        return True
    for protocol, port in await asyncio.to_thread(reachable_ports, container.pid, ("tcp", "udp")):
        if f"{port}/{protocol}" in container.exposed_ports or (
            protocol == "tcp" and not task.shares_network_namespace
        ):
            return True
    return False
