"""The endpoint ``/events``. A manager streams the events of the cluster and of its engine, and any other node only
those of its engine. Viewers and operators get no events of the engine.

A client that follows only the swarm's events gets them from when the node becomes a manager.
"""

import re
from contextlib import aclosing, suppress

from aiohttp import web

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.runtime.quotas import Quota
from pyswarm.common.security.origin import ORIGIN
from pyswarm.gateway.auth.rights import may_use_engine
from pyswarm.gateway.backend import ASKED, BACKEND, Route
from pyswarm.gateway.docker_json import filters
from pyswarm.gateway.docker_json.query_times import moment_of, nanoseconds
from pyswarm.gateway.streams.event_filter import KNOWN, EventFilter
from pyswarm.gateway.streams.events import EventStream

#: The stream's content types, in the order in which Docker prefers them.
_LINES, _LINES_API = "application/jsonl", (1, 52)
_SEQUENCE = "application/json-seq"
_KINDS = (_LINES, "application/x-ndjson", _SEQUENCE)
_RECORD = b"\x1e"
#: The quota of clients that watch events. The gateway counts them as well as the manager, as a client gets status
#: 200 even while the manager is unavailable.
WATCHERS = web.AppKey("event_watchers", Quota)


def _content_type(request: web.Request) -> str:
    """Returns the content type for the stream of events, by the client's ``Accept`` header. Without a preference,
    it is JSON Lines, or ``application/json`` for API versions before 1.52.
    """
    liked: dict[str, float] = {}
    for text in ",".join(request.headers.getall("Accept", [])).split(","):
        name, _, weight = text.partition(";")
        found = re.fullmatch(r"\s*q=([01](?:\.[0-9]{1,3})?)\s*", weight)
        liked[name.strip().lower()] = float(found[1]) if found else 1.0
    known = [kind for kind in _KINDS if liked.get(kind)]
    if known:
        return max(known, key=lambda kind: liked[kind])
    return _LINES if request[ASKED] >= _LINES_API else "application/json"


def _formatted(lines: bytes, kind: str) -> bytes:
    """Returns JSON lines in the format of the content type ``kind``. Only a JSON sequence differs: each of its
    records starts with a separator (RFC 7464).
    """
    return lines if kind != _SEQUENCE else _RECORD + lines[:-1].replace(b"\n", b"\n" + _RECORD) + b"\n"


def _follows_only_swarm(request: web.Request) -> bool:
    """Returns whether the client follows the events of the scope ``swarm`` without an end, and no others."""
    # The engine may know filters that the gateway does not.
    with suppress(InvalidArgument):
        scopes = filters.parse(request.query.get("filters"), KNOWN).get("scope", ())
        return set(scopes) == {"swarm"} and not request.query.get("until")
    return False


async def events(request: web.Request) -> web.StreamResponse:
    """Streams events to the client: past events from the query's ``since`` on, and then new events until
    ``until``.
    """
    backend = request.app[BACKEND]
    info = await backend.node.info()
    if not (info.is_manager or _follows_only_swarm(request)):
        return await backend.forward(request, endless=True)
    wanted = EventFilter(filters.parse(request.query.get("filters"), KNOWN), with_engine=may_use_engine(request))
    if not wanted.wants_cluster:
        return await backend.forward(request, endless=True)
    with request.app[WATCHERS].slot(ORIGIN.get()):
        return await _stream(request, wanted, info.engine)


async def _stream(request: web.Request, wanted: EventFilter, engine_url: str) -> web.StreamResponse:
    backend = request.app[BACKEND]
    since, until = moment_of(request, "since"), moment_of(request, "until")
    since_ns, until_ns = nanoseconds(since), nanoseconds(until)
    if until_ns and until_ns < since_ns:
        raise InvalidArgument(f"`since` time ({since}) cannot be after `until` time ({until})")
    now_ns = round(backend.clock.now() * 10**9)
    stream = EventStream(
        wanted,
        control=backend.control,
        engine=backend.engine,
        engine_url=engine_url,
        api=request[ASKED],
        clock=backend.clock,
    )
    kind = _content_type(request)
    response = web.StreamResponse(headers={"Content-Type": kind})
    response.enable_chunked_encoding()
    wants_past = bool(since_ns or until_ns)
    wants_more = not until_ns or until_ns > now_ns
    try:
        await stream.open(max(since_ns, 1) if wants_past else 0, more_comes=wants_more)
        # Sent at once, so that a watching client knows that it is connected even while nothing happens.
        await response.prepare(request)
        if wants_past and (past := await stream.past(since_ns, until_ns, now_ns)):
            await response.write(_formatted(b"".join(past), kind))
        if wants_more:
            left_s = until_ns / 10**9 - backend.clock.now() if until_ns else None
            async with backend.until_stopped(left_s), aclosing(stream.live(now_ns)) as live:
                async for lines in live:
                    await response.write(_formatted(lines, kind))
    except TimeoutError:
        pass  # the time ``until`` has come, or the gateway stops, which clients treat as a restart
    finally:
        await stream.close()
    await response.write_eof()
    return response


ROUTES = (Route("GET", "/events", events, "viewer"),)
