"""Merges the events of the cluster and of the engine into one stream.

While one source is down, the events of the other continue. When the source is back, the missed events follow, as
far as it still has them.
"""

import asyncio
import json
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from typing import Any
from urllib.parse import urlencode

import msgspec

from pyswarm.common.errors import PyswarmError, Unavailable
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import ClusterEvent
from pyswarm.gateway.engine import EngineProxy
from pyswarm.gateway.streams.event_filter import EventFilter
from pyswarm.gateway.versions import Api
from pyswarm.proto.control.client import ControlClient

log = get_logger("gateway")

RETRY_S = 1.0
#: How long a client that follows new events waits for a manager; missed events can still follow later. A client
#: that asks only for past events waits for ``HISTORY_TIMEOUT_S``.
OPEN_TIMEOUT_S = 1.0
HISTORY_TIMEOUT_S = 10.0
MAX_WAITING = 256


class _EngineEvent(msgspec.Struct):
    """The fields of an engine's event that the gateway reads. The event itself is passed on unchanged."""

    time_ns: int = msgspec.field(name="timeNano", default=0)
    actor: dict[str, Any] = msgspec.field(name="Actor", default={})


def shown(event: ClusterEvent) -> bytes:
    """Returns a cluster event as one line of Docker's JSON."""
    body = {
        "Type": event.type,
        "Action": event.action,
        "Actor": {"ID": event.id, "Attributes": event.attributes},
        "scope": "swarm",
        "time": event.time_ns // 10**9,
        "timeNano": event.time_ns,
    }
    return json.dumps(body, separators=(",", ":"), ensure_ascii=False).encode() + b"\n"


class EventStream:
    """Produces the events that one client asked for, from the cluster and from this host's engine.

    ``api`` is the client's API version, and ``control`` returns a client of the local manager. Times are in
    nanoseconds since 1970.
    """

    def __init__(
        self,
        wanted: EventFilter,
        *,
        control: Callable[[], Awaitable[ControlClient]],
        engine: EngineProxy,
        engine_url: str,
        api: Api,
        clock: Clock,
    ) -> None:
        self._wanted = wanted
        self._control = control
        self._engine = engine
        self._engine_url = engine_url
        self._api = api
        self._clock = clock
        self._opened: AsyncGenerator[list[ClusterEvent], None] | None = None
        self._remembered: list[ClusterEvent] = []
        self._unheard_since_ns = 0

    async def open(self, since_ns: int, *, more_comes: bool) -> None:
        """Starts to watch the cluster's events, so that no event from now on is missed.

        If ``since_ns`` is not 0, the cluster's past events since then are kept for the method ``past``.
        ``more_comes`` says that the caller will follow new events with the method ``live``. If no manager answers,
        ``live`` then retries and includes the past events; without ``more_comes``, Unavailable is raised.
        """
        refusal = "no answer"
        try:
            async with asyncio.timeout(OPEN_TIMEOUT_S if more_comes else HISTORY_TIMEOUT_S):
                while True:
                    try:
                        self._opened = await self._watch(since_ns)
                        self._remembered = await anext(self._opened)
                        return
                    except PyswarmError as exc:
                        refusal = str(exc)
                        await self.close()
                    if more_comes:
                        break
                    await self._clock.sleep(RETRY_S)
        except TimeoutError:
            await self.close()
        if not more_comes:
            raise Unavailable(f"cannot read the cluster's events: {refusal}")
        log.warning("cannot read the cluster's events yet", reason=refusal)
        self._unheard_since_ns = since_ns

    async def _watch(self, since_ns: int) -> AsyncGenerator[list[ClusterEvent], None]:
        return (await self._control()).watch_events(since_ns, with_tasks=self._wanted.wants_tasks)

    async def close(self) -> None:
        """Stops watching the cluster's events."""
        if self._opened is not None:
            opened, self._opened = self._opened, None
            await opened.aclose()

    # --- past events ---

    async def past(self, since_ns: int, until_ns: int, now_ns: int) -> list[bytes]:
        """Returns the past events of the cluster and the engine between ``since_ns`` and ``until_ns`` as JSON
        lines, sorted by time. An ``until_ns`` of 0 means up to now.
        """
        found = [
            (event.time_ns, shown(event))
            for event in self._remembered
            if (not until_ns or event.time_ns <= until_ns) and self._wanted.passes(event)
        ]
        found += await self._engine_past(since_ns, min(until_ns or now_ns, now_ns))
        return [line for _, line in sorted(found, key=lambda item: item[0])]

    async def _engine_past(self, since_ns: int, until_ns: int) -> list[tuple[int, bytes]]:
        found: list[tuple[int, bytes]] = []
        if not self._wanted.wants_engine:
            return found
        try:
            async with asyncio.timeout(HISTORY_TIMEOUT_S):
                async with aclosing(self._of_engine(since=_seconds(since_ns), until=_seconds(until_ns))) as lines:
                    async for event, line in lines:
                        found.append((event.time_ns, line))
        except (PyswarmError, TimeoutError) as exc:
            log.warning("cannot read the engine's earlier events", reason=str(exc))
        return found

    # --- new events ---

    async def live(self, since_ns: int) -> AsyncGenerator[bytes, None]:
        """Yields the new events of the cluster and the engine after ``since_ns``, in batches of JSON lines, until
        the caller stops.
        """
        waiting: asyncio.Queue[bytes] = asyncio.Queue(MAX_WAITING)
        owner = TaskGroupOwner("events")
        told_ns = max([since_ns, *(event.time_ns for event in self._remembered)])
        if self._unheard_since_ns:
            told_ns = self._unheard_since_ns - 1
        owner.spawn(self._relay_source(self._cluster_live, waiting, told_ns), "cluster")
        if self._wanted.wants_engine:
            owner.spawn(self._relay_source(self._engine_live, waiting, since_ns), "engine")
        try:
            while True:
                lines = [await waiting.get()]
                while not waiting.empty():
                    lines.append(waiting.get_nowait())
                yield b"".join(lines)
        finally:
            await owner.stop()

    async def _relay_source(
        self,
        side: Callable[[int], AsyncGenerator[tuple[int, bytes], None]],
        waiting: asyncio.Queue[bytes],
        last: int,
    ) -> None:
        """Puts the events of one source, the cluster or the engine, into the queue ``waiting``. When the source's
        stream breaks off, reopens it after the last event. A node that is no manager may become one later.
        """
        reason = ""
        while True:
            try:
                async with aclosing(side(last)) as events:
                    async for time_ns, line in events:
                        await waiting.put(line)
                        last, reason = max(last, time_ns), ""
                new_reason = "the stream ended"
            except PyswarmError as exc:
                new_reason = str(exc)
            if not reason:
                log.info("reconnecting to the event stream", reason=new_reason)
            reason = new_reason
            await self._clock.sleep(RETRY_S)

    async def _cluster_live(self, last_ns: int) -> AsyncGenerator[tuple[int, bytes], None]:
        opened, self._opened = self._opened, None
        async with aclosing(opened or await self._watch(last_ns + 1)) as batches:
            async for events in batches:
                for event in events:
                    if self._wanted.passes(event):
                        yield event.time_ns, shown(event)

    async def _engine_live(self, last_ns: int) -> AsyncGenerator[tuple[int, bytes], None]:
        async with aclosing(self._of_engine(since=_seconds(last_ns + 1))) as lines:
            async for event, line in lines:
                yield event.time_ns, line

    async def _of_engine(self, **query: str) -> AsyncGenerator[tuple[_EngineEvent, bytes], None]:
        filters = self._wanted.for_engine
        asked = urlencode({**query, **({"filters": json.dumps(filters)} if filters else {})})
        async with aclosing(self._engine.lines(self._engine_url, f"/events?{asked}", self._api)) as lines:
            async for line in lines:
                event = msgspec.json.decode(line, type=_EngineEvent)
                if self._wanted.passes_name((event.actor.get("Attributes") or {}).get("name", "")):
                    yield event, line


def _seconds(time_ns: int) -> str:
    return f"{time_ns // 10**9}.{time_ns % 10**9:09d}"
