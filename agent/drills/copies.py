"""Starts the containers of a drill, waits until they are healthy, and runs their checks.

1. A copy starts once those that it depends on are healthy or, without a health check, listen on their ports.
   If one of them fails, the copy is tried all the same.
2. A copy without a health check is healthy once it has run for a while and listens on its ports.
3. A copy that has failed is started again if others have become healthy meanwhile. Many programs exit while their
   database is not up, and rely on being restarted.
4. A starting copy that the engine calls unhealthy may only be slow, as a database that replays its log is. It
   fails early only if no copy has become healthy for the whole timeout.
5. The check of each copy that is still healthy runs, whatever became of the other copies.
6. The job of a rehearsal starts once those that it depends on are healthy, and has to exit with 0. If it has such
   dependencies, it gets one try, because a second run could hide a migration that is half done. The copies that
   wait for a job do not start without its success.
7. A sidecar starts once its owner runs. It fails with its owner, whose next start has another network namespace.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Mapping, Sequence
from contextlib import aclosing, asynccontextmanager, suppress
from typing import Any

from msgspec.structs import replace

from pyswarm.agent.drills.failure import DrillFailed
from pyswarm.agent.engine import ContainerInfo, DockerEngine, LogQuery, NoSuchContainer
from pyswarm.agent.host.listening import reachable_ports
from pyswarm.agent.tasks.early_checks import EarlyChecks, early_check_of
from pyswarm.common.docker.log_frames import lines
from pyswarm.common.errors import FailedPrecondition, PyswarmError
from pyswarm.common.runtime.asyncio_tasks import uninterrupted, until_first_ends
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.text import abridged, escaped
from pyswarm.common.types.drill_order import CopyReport, DrillCause, DrillCopyState, DrillOrder, DrillService
from pyswarm.common.values.sizes import human_bytes

_POLL_S = 0.5
_LOG_LINES, _LOG_CHARS = 20, 4000
_MAX_NAMED = 3


class Copies:
    """The containers of one drill. ``names`` has each container's name by that of its service, and
    ``show_wait`` is called with what the drill waits for.
    """

    def __init__(
        self,
        engine: DockerEngine,
        clock: Clock,
        order: DrillOrder,
        names: Mapping[str, str],
        show_wait: Callable[[str], None],
    ) -> None:
        self._engine = engine
        self._clock = clock
        self._order = order
        self._names = names
        self._show_wait = show_wait
        self.reports = {service.name: CopyReport(name=service.name) for service in order.services}
        #: The copies for which their dependants still have to wait.
        self._awaited: set[str] = set()
        #: The copies whose containers have not been started in this round.
        self._unstarted: set[str] = set()
        #: The jobs that have not completed, and the copies that have not started because of these jobs.
        self._unready = {service.name for service in order.services if service.is_job}
        #: The memory limit of each copy.
        self._limits: Mapping[str, int] = {}
        #: The cause of each copy's last failure.
        self._causes: dict[str, DrillCause] = {}
        #: When a copy last became healthy, or else when the first copy started.
        self._progress_s = 0.0

    async def start(self, created: Sequence[DrillService], limits: Mapping[str, int]) -> None:
        """Starts the ``created`` copies, whose memory ``limits`` are by service, and returns when each is healthy
        or has failed.
        """
        self._limits, self._progress_s = limits, self._clock.monotonic()
        waiting = list(created)
        while waiting:
            self._awaited = {service.name for service in waiting}
            self._unstarted = set(self._awaited)
            await _all(self._start(service) for service in waiting)
            self._fail_sidecars_of_failed_owners(waiting)
            failed = [service for service in waiting if self.reports[service.name].healthy_after_s is None]
            if failed == waiting:
                break
            waiting = [service for service in failed if not self._has_had_its_try(service)]
            for service in waiting:
                await self._engine.stop(self._names[service.name], 0)
                self._update(service, state=DrillCopyState.WAITING, error="", log="")
        for service in created:
            if self._is(service, DrillCopyState.HEALTHY):
                async with self._noting_failure(service, DrillCause.START):
                    if (await self._inspect(service)).health == "unhealthy":
                        raise FailedPrecondition("it is unhealthy")

    async def check(self) -> None:
        """Runs the checks of the healthy copies."""
        timeout_s = self._order.timeout_s
        for service in self._order.services:
            if not service.check or not self._is(service, DrillCopyState.HEALTHY):
                continue
            self._show_wait(f"the check of {service.name}")
            async with self._noting_failure(service, DrillCause.CHECK):
                result = await self._engine.drills.run_command(self._names[service.name], service.check, timeout_s)
                if result is None:
                    raise FailedPrecondition(f"its check has not ended after {timeout_s:g} s")
                if result.exit_code:
                    self._update(service, log=_end_of(result.output))
                    raise FailedPrecondition(f"its check exited with {result.exit_code}")
                self._update(service, state=DrillCopyState.CHECKED)

    def note_failure(self, service: DrillService, cause: DrillCause, error: str, log: str = "") -> None:
        """Reports a copy as failed."""
        self._awaited.discard(service.name)
        self._causes[service.name] = cause
        self._update(service, state=DrillCopyState.FAILED, error=error, log=log)

    def failure(self) -> DrillFailed | None:
        """Returns the error that names the failed copies, or None if only optional copies have failed. Its cause
        is that of the first copy in the order, from which the other failures may follow.
        """
        required = (self.reports[service.name] for service in self._order.services if not service.is_optional)
        if not (failed := [report for report in required if report.state is DrillCopyState.FAILED]):
            return None
        checks_first = sorted(failed, key=lambda report: not report.has_failed_check)
        errors = [f"{report.name}: {report.error}" for report in checks_first]
        return DrillFailed(
            self._causes[failed[0].name], abridged(errors, _MAX_NAMED) + _address_note(self._order.services)
        )

    async def _start(self, service: DrillService) -> None:
        """Starts a copy after those that it depends on, and waits until it is healthy or has failed."""
        while not self._awaited.isdisjoint(service.depends_on) or service.owner in self._awaited & self._unstarted:
            await self._clock.sleep(_POLL_S)
        if not self._unready.isdisjoint(service.depends_on) or service.owner in self._unready:
            self._unready.add(service.name)
            self._awaited.discard(service.name)
            return
        if not service.is_job:
            self._unready.discard(service.name)
        name, started_s = self._names[service.name], self._clock.monotonic()
        self._update(service, state=DrillCopyState.STARTING)
        async with self._noting_failure(service, DrillCause.START):
            await uninterrupted(self._engine.start(name))
            self._unstarted.discard(service.name)
            if service.is_job:
                await self._until_completed(service, started_s)
                self._unready.discard(service.name)
                self._note_success(service, DrillCopyState.COMPLETED, started_s)
                return
            container = await self._inspect(service)
            self._update(service, has_health_check=container.health_check is not None)
            early = EarlyChecks(self._engine, self._clock, service.task)
            waits = [self._until_healthy(service, started_s)]
            if (check := early_check_of(container, service.task)) is not None:
                waits.append(early.until_passed(container, check))
            try:
                await until_first_ends(*waits)
            finally:
                early.close()
            # After an early check has passed, the engine keeps its verdict until its own next check.
            if (await self._inspect(service)).health == "unhealthy":
                await self._until_healthy(service, started_s)
            self._note_success(service, DrillCopyState.HEALTHY, started_s)

    def _fail_sidecars_of_failed_owners(self, services: Iterable[DrillService]) -> None:
        for service in services:
            is_healthy_sidecar = service.owner and self._is(service, DrillCopyState.HEALTHY)
            if is_healthy_sidecar and self.reports[service.owner].state is DrillCopyState.FAILED:
                self._update(service, healthy_after_s=None)
                self.note_failure(
                    service, DrillCause.START, f"it uses the network of {service.owner}, which has failed"
                )

    def _note_success(self, service: DrillService, state: DrillCopyState, started_s: float) -> None:
        self._awaited.discard(service.name)
        self._progress_s = self._clock.monotonic()
        self._update(service, state=state, healthy_after_s=self._progress_s - started_s)

    def _has_had_its_try(self, service: DrillService) -> bool:
        return service.is_job and bool(service.depends_on) and self._is(service, DrillCopyState.FAILED)

    async def _until_completed(self, job: DrillService, started_s: float) -> None:
        while (container := await self._engine.inspect(self._names[job.name])).running:
            if self._clock.monotonic() - started_s >= self._order.timeout_s:
                raise FailedPrecondition(f"it has not ended after {self._order.timeout_s:g} s")
            await self._clock.sleep(_POLL_S)
        if container.exit_code != 0:
            raise self._end_error(job, container)

    async def _until_healthy(self, service: DrillService, started_s: float) -> None:
        while (container := await self._inspect(service)).health != "healthy":
            running_s, problem = self._clock.monotonic() - started_s, "it is not healthy"
            timeout_s = self._order.timeout_s
            if container.health == "unhealthy" and self._clock.monotonic() - self._progress_s >= timeout_s:
                raise FailedPrecondition("it is unhealthy")
            if container.health_check is None:
                listening = await asyncio.to_thread(reachable_ports, container.pid, ["tcp"])
                if closed := [port for port in service.ports if ("tcp", port) not in listening]:
                    problem = f"it does not listen on port {closed[0]}"
                elif running_s >= self._order.settle_s:
                    return
                elif not any(other.is_job and service.name in other.depends_on for other in self._order.services):
                    self._awaited.discard(service.name)
            else:
                timeout_s += container.health_check.start_period_s
            if running_s >= timeout_s:
                raise FailedPrecondition(f"{problem} after {timeout_s:g} s")
            await self._clock.sleep(_POLL_S)

    async def _inspect(self, service: DrillService) -> ContainerInfo:
        """Returns the state of a copy. Raises FailedPrecondition if the copy has ended."""
        container = await self._engine.inspect(self._names[service.name])
        if not container.running:
            raise self._end_error(service, container)
        return container

    def _end_error(self, service: DrillService, container: ContainerInfo) -> FailedPrecondition:
        """Returns the error that says how a copy has ended."""
        if container.is_ended_by_oom and self._has_own_limit(service):
            limit = human_bytes(self._limits[service.name])
            return FailedPrecondition(f"it was killed at its service's memory limit of {limit}")
        if container.is_ended_by_oom:
            return FailedPrecondition("it was killed for lack of memory")
        return FailedPrecondition(f"it exited with {container.exit_code}")

    @asynccontextmanager
    async def _noting_failure(self, service: DrillService, cause: DrillCause) -> AsyncIterator[None]:
        """Reports an error of the block as the failure of a copy, with the end of its output."""
        try:
            yield
        except PyswarmError as exc:
            if exc.retryable:
                raise
            if cause is DrillCause.START:
                self._update(service, healthy_after_s=None)
            log = self.reports[service.name].log or await self._log_of(service)
            with suppress(NoSuchContainer):
                container = await self._engine.inspect(self._names[service.name])
                if cause is DrillCause.START and container.running and container.complaint:
                    log = _end_of(f"{log}\nHealth check: {container.complaint}".lstrip().encode())
                # The host's lack of memory says nothing about the backups.
                if container.oom_killed and not self._has_own_limit(service):
                    cause = DrillCause.NO_ROOM
            self.note_failure(service, cause, str(exc), log)

    async def _log_of(self, service: DrillService) -> str:
        query = LogQuery(tail=_LOG_LINES, tty=service.task.spec.container_spec.tty)
        text = b""
        with suppress(PyswarmError):
            async with aclosing(self._engine.logs(self._names[service.name], query)) as pieces:
                async for frames in pieces:
                    text += b"".join(line.text for line in lines(frames))
        return _end_of(text)

    def _has_own_limit(self, service: DrillService) -> bool:
        return self._limits[service.name] == service.task.spec.resources.limits.memory_bytes

    def _is(self, service: DrillService, state: DrillCopyState) -> bool:
        return self.reports[service.name].state is state

    def _update(self, service: DrillService, **fields: object) -> None:
        self.reports[service.name] = replace(self.reports[service.name], **fields)
        if starting := [name for name, report in self.reports.items() if report.state is DrillCopyState.STARTING]:
            goal = "complete" if self._unready.issuperset(starting) else "become healthy"
            self._show_wait(f"{abridged(starting, _MAX_NAMED)} to {goal}")


def _address_note(services: Iterable[DrillService]) -> str:
    """Returns the words that end a failed drill's error if services have fixed addresses, or else "". Their copies
    have other addresses, as the live network has the subnet. That can make them or their clients fail.
    """
    fixed = [
        f"{text} of {service.name}" for service in services for text in service.task.spec.fixed_addresses.values()
    ]
    if not fixed:
        return ""
    return f"; the cause may be that a drill's copies lack fixed addresses: {abridged(fixed, _MAX_NAMED)}"


async def _all(parts: Iterable[Coroutine[Any, Any, None]]) -> None:
    """Runs coroutines at once until all have ended. If one of them fails, it cancels the others."""
    tasks = [asyncio.ensure_future(part) for part in parts]
    try:
        await asyncio.gather(*tasks)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


def _end_of(output: bytes) -> str:
    """Returns the last lines of a program's output, without control characters."""
    last = output.decode(errors="replace").splitlines()[-_LOG_LINES:]
    return escaped("\n".join(last), keep="\n\t")[-_LOG_CHARS:]
