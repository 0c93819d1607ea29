"""``/pyswarm/audit``: who changed what, in the form of Docker's events."""

from aiohttp import web

from pyswarm.common.errors import InvalidArgument
from pyswarm.gateway.backend import BACKEND, Route
from pyswarm.gateway.docker_json import filters
from pyswarm.gateway.docker_json.query_times import moment_of, nanoseconds
from pyswarm.gateway.streams.events import shown

_FILTERS = frozenset({"event", "from", "id", "manager", "name", "result", "type", "who"})


async def audit(request: web.Request) -> web.Response:
    """Lists the changes that were asked for, also those that were refused, the oldest first."""
    wanted = filters.parse(request.query.get("filters"), _FILTERS)
    since, until = (nanoseconds(moment_of(request, name)) for name in ("since", "until"))
    if until and until < since:
        raise InvalidArgument("`since` time cannot be after `until` time")
    wanted |= {name: [str(time_ns)] for name, time_ns in (("since", since), ("until", until)) if time_ns}
    control = await request.app[BACKEND].control()
    lines = [shown(event) for event in await control.read_audit(wanted)]
    return web.Response(body=b"".join(lines), content_type="application/x-ndjson")


ROUTES = (Route("GET", "/pyswarm/audit", audit),)
