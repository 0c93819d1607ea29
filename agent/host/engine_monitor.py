"""Monitors whether the Docker Engine answers, passes on its events, and has the agent check its containers,
networks and volumes again when the engine is back after an outage.
"""

import asyncio
from collections.abc import Awaitable, Callable

import msgspec

from pyswarm.agent.engine import RELOADED, Engine, EngineError, EngineEvent, EngineUnavailable
from pyswarm.agent.metrics import AgentMetrics
from pyswarm.common.runtime.asyncio_tasks import until_first_ends, wait_at_most
from pyswarm.common.runtime.backoff import Backoff
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import NodeDescription

log = get_logger("agent")

RETRY_FIRST_S = 0.1
RETRY_MAX_S = 2.0
#: The interval between audits of all containers. It is also how long, beyond one call's timeout, an engine that
#: hangs with its connections open can go unnoticed.
AUDIT_S = 15.0
#: The interval at which the node's description is refreshed. A host can be renamed, and an engine's labels
#: changed, while both run, and users expect to see that within a minute.
DESCRIBE_S = 30.0
#: How long the engine may be unavailable before the node reports it as lost, so that the host's tasks are
#: rescheduled elsewhere. Restarting an engine with all its containers usually takes less.
ENGINE_TIMEOUT_S = 60.0
#: How long the first session waits for the engine's first answer. The leader waits only 15 s for a daemon that
#: restarts, and an engine that hangs must not use up much of that time.
FIRST_ANSWER_S = 3.0
#: How long before the inspection of all containers the event stream begins, so that no event is missed in between.
_OVERLAP_S = 1.0


class EngineMonitor:
    """Monitors the Docker Engine: passes on its events, detects outages, and keeps ``description``, the facts
    about host and engine that the node reports to the leader, current.

    When the events break off, the engine counts as down until it answers again. ``on_up`` is awaited each time the
    engine becomes available, because everything may have changed meanwhile. ``audit`` checks the containers
    against the tasks. It is awaited at intervals while the engine is up, and must raise if the engine does not
    answer.
    """

    def __init__(
        self,
        engine: Engine,
        clock: Clock,
        metrics: AgentMetrics,
        *,
        description: NodeDescription,
        on_up: Callable[[], Awaitable[None]],
        audit: Callable[[], Awaitable[None]],
        on_down: Callable[[], None],
        on_event: Callable[[EngineEvent], None],
        on_description: Callable[[], None],
        timeout_s: float = ENGINE_TIMEOUT_S,
    ) -> None:
        self._engine = engine
        self._clock = clock
        self._metrics = metrics
        self._on_up = on_up
        self._on_event = on_event
        self._on_description = on_description
        self._audit = audit
        self._on_down = on_down
        self._timeout_s = timeout_s
        self._up = False
        #: Since when the engine has not been usable; None while it is.
        self._down_since_s: float | None = None
        self._asked = asyncio.Event()
        self._reloaded = asyncio.Event()
        self.description = description

    @property
    def up(self) -> bool:
        """Whether the engine counts as available: it has described itself, and neither its stream of events nor a
        check of the containers has failed since.
        """
        return self._up

    async def asked(self) -> None:
        """Waits until the first attempt to reach the engine has succeeded or failed, but for at most
        ``FIRST_ANSWER_S``.
        """
        await wait_at_most(self._asked, self._clock, FIRST_ANSWER_S)

    async def run(self) -> None:
        """Monitors the engine until cancelled, and reconnects with a backoff whenever it does not answer."""
        retry = Backoff(RETRY_FIRST_S, RETRY_MAX_S)
        while True:
            began_s = self._clock.monotonic()
            try:
                since_s = self._clock.now() - _OVERLAP_S
                description = await self._engine.describe()
                if not self.up:
                    log.info("engine is ready", version=description.engine.engine_version)
                self._up = True
                self._metrics.engine_up.set(1)
                if not self.description.engine_lost:
                    self._set_description(description)
                await self._on_up()
                if self._down_since_s is not None:
                    # An engine that describes itself may still hang when asked about a container.
                    await self._audit()
                    self._down_since_s = None
                    self._set_description(description)
                await self._follow(since_s)
            except EngineError as exc:
                self._mark_down(str(exc))
            except Exception as exc:
                # Nobody hears of the containers' ends now, so tasks wait as they do for an engine that is down.
                self._mark_down(f"internal error of the agent: {exc!r}")
                raise
            if self._clock.monotonic() - began_s > RETRY_MAX_S:
                retry.reset()
            await self._clock.sleep(retry.next_s())

    async def _follow(self, since_s: float) -> None:
        """Passes on the engine's events from the time ``since_s`` on, except a reload of its configuration, which
        has the description of host and engine refreshed. Meanwhile it periodically has the containers checked
        against the tasks, and refreshes that description. Raises when the events break off or a check fails.
        """
        await until_first_ends(
            self._forward_events(since_s), self._audit_periodically(), self._describe_periodically()
        )

    async def _forward_events(self, since_s: float) -> None:
        async for event in self._engine.events(since_s):
            if event.action == RELOADED:
                self._reloaded.set()
            else:
                self._on_event(event)
        raise EngineUnavailable("the engine's events ended")

    async def _audit_periodically(self) -> None:
        while True:
            await self._clock.sleep(AUDIT_S)
            await self._audit()

    async def _describe_periodically(self) -> None:
        """Refreshes the description of host and engine at intervals, and whenever the engine has reloaded its
        configuration.
        """
        while True:
            await wait_at_most(self._reloaded, self._clock, DESCRIBE_S)
            self._reloaded.clear()
            try:
                self._set_description(await self._engine.describe())
            except EngineError as exc:
                # Whether the engine is away is decided by its events and the audits.
                log.debug("the engine does not describe itself", reason=str(exc))

    def _mark_down(self, reason: str) -> None:
        """Marks the engine as down, and puts ``reason`` as the engine's error into the description that the node
        reports to the leader. Once the engine has been down for ``timeout_s``, the description also has
        ``engine_lost`` set, so that the managers run the node's tasks elsewhere.
        """
        if self._up:
            log.warning("engine is not usable", reason=reason)
        self._up = False
        self._metrics.engine_up.set(0)
        self._on_down()
        now_s = self._clock.monotonic()
        if self._down_since_s is None:
            self._down_since_s = now_s
        lost = now_s - self._down_since_s >= self._timeout_s
        self._set_description(msgspec.structs.replace(self.description, engine_error=reason, engine_lost=lost))

    def _set_description(self, description: NodeDescription) -> None:
        """Stores the description of host and engine that the node reports to the leader, and calls the callback
        ``on_description`` if it has changed.
        """
        if description != self.description:
            self.description = description
            self._on_description()
        self._asked.set()
