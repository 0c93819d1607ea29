"""Lists all the routes that the dashboard's page may call. The swarm checks the user's role as for any other
client.
"""

from __future__ import annotations

import json
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Any
from urllib.parse import quote, urlsplit

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.endpoint import DEFAULT_CONTEXT
from pyswarm.cli.dashboard import actions, downtime, logs, project_data, rolling_update, shell
from pyswarm.cli.dashboard.changes import EVENT_FILTERS
from pyswarm.cli.dashboard.connections import daemon_time_s
from pyswarm.cli.dashboard.request import PageRequest, PageRoute
from pyswarm.cli.shared.errors import DaemonError, UsageError
from pyswarm.common.values.moments import parse_moment

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Task

#: The requests that are forwarded to the swarm's API with their query, and without a body. None of them returns
#: join tokens, private keys or the content of the swarm's secrets. The specs of services and tasks do show their
#: environment variables.
PASSED_ON = (
    "GET /nodes",
    "GET /services",
    "GET /tasks/{ref}",
    "GET /pyswarm/status",
    "GET /pyswarm/host-loss",
    "GET /pyswarm/usage",
    "GET /pyswarm/usage/history",
    "GET /pyswarm/volumes",
    "GET /pyswarm/backups",
    "GET /pyswarm/operations",
    "GET /pyswarm/operations/{ref}",
    "GET /pyswarm/drills",
    "GET /pyswarm/domains",
    "GET /pyswarm/domains/ca",
    "GET /pyswarm/zones",
    "GET /pyswarm/notify",
    "GET /pyswarm/networks/paths",
    "GET /pyswarm/networks/refused",
    "GET /pyswarm/projects/{name}/deployments",
    "POST /pyswarm/domains/renew",
    "POST /pyswarm/services/{ref}/promote",
)
#: How long a poll for events waits. It is short, as the request of a page that was closed waits just as long.
_POLL_TIMEOUT_S = 20.0


def _passed_on(method: str, template: str) -> PageRoute:
    """Returns a route that forwards its requests to the same path of the swarm's API."""

    def handler(request: PageRequest) -> Any:
        path = template.format_map({name: quote(value, safe="") for name, value in request.params.items()})
        with request.swarm.client() as client:
            return client.request(method, path, request.pairs)

    return PageRoute(method, template, handler)


def session(request: PageRequest) -> Any:
    """Returns the user's identity in the swarm, as ``/pyswarm/whoami`` reports it, together with the daemon's URL
    (``Endpoint``) and a name for the swarm (``Swarm``) to display.
    """
    with request.swarm.client() as client:
        return {**client.get("/pyswarm/whoami"), "Endpoint": str(client.host), "Swarm": _swarm_name(client)}


def _swarm_name(client: Client) -> str:
    """Returns a name for the swarm that the user recognizes: ``context NAME`` if a Docker context is used, or else
    ``host NAME``. Falls back to the socket's URL if the local host's name cannot be read.
    """
    endpoint = client.host.endpoint
    if endpoint.context != DEFAULT_CONTEXT:
        return f"context {endpoint.context}"
    if endpoint.is_remote:
        return f"host {urlsplit(endpoint.url).hostname}"
    # The name comes from the host's engine, which may be down.
    with suppress(DaemonError, KeyError):
        return f"host {client.get('/info', stale='1')['Name']}"
    return endpoint.url


def changes(request: PageRequest) -> Any:
    """Waits for the swarm's events from the sequence number ``next`` in the URL's query on, and returns them.
    Without ``next``, returns no events, only the number of the next one.
    """
    try:
        number = int(request.query.get("next", "-1"))
    except ValueError:
        raise UsageError("next must be a number") from None
    return request.changes.since(number, _POLL_TIMEOUT_S)


def tasks(request: PageRequest) -> Any:
    """Lists tasks without their network attachments and event histories, and with only the image and the resources
    in their specs. The parts left out are most of a task's size.
    """
    with request.swarm.client() as client:
        found: list[Task] = client.request("GET", "/tasks", request.pairs)
    for task in found:
        spec = task["Spec"]
        task["Spec"] = {"ContainerSpec": {"Image": spec["ContainerSpec"]["Image"]}, "Resources": spec["Resources"]}
        task.pop("NetworksAttachments", None)
        task["Pyswarm"].pop("History", None)
    return found


def events(request: PageRequest) -> Any:
    """Returns the past events that the manager remembers, the oldest first. Only the types of events in
    ``EVENT_FILTERS`` are included.
    """
    with request.swarm.client() as client:
        # The end is taken from the manager's clock. With a time in the manager's future, the answer would wait
        # until then.
        return _read_lines(client, "/events", {"filters": EVENT_FILTERS, "until": f"{daemon_time_s(client):.6f}"})


def audit(request: PageRequest) -> Any:
    """Returns the entries of the audit trail, the oldest first. ``since`` in the query, such as ``24h``, limits
    their age.
    """
    query = _since(request)
    with request.swarm.client() as client:
        return _read_lines(client, "/pyswarm/audit", query)


def timeline(request: PageRequest) -> Any:
    """Returns the lines of the timeline, the oldest first. ``since`` is as for ``audit``."""
    query = _since(request)
    with request.swarm.client() as client:
        return client.get("/pyswarm/timeline", **query)


def _since(request: PageRequest) -> dict[str, str]:
    """Returns the API's query for the request's ``since``, which is empty without that parameter."""
    try:
        return {"since": parse_moment(since, time.time())} if (since := request.query.get("since")) else {}
    except ValueError as exc:
        raise UsageError(str(exc)) from None


def _read_lines(client: Client, path: str, query: dict[str, str]) -> list[Any]:
    """Fetches a stream of JSON lines to its end, and returns the values as a list."""
    try:
        return [json.loads(line) for line in client.received(client.stream(path, query).read).splitlines()]
    finally:
        client.close()  # a stream leaves its connection without a timeout


ROUTES = (
    PageRoute("GET", "/session", session),
    PageRoute("GET", "/changes", changes),
    PageRoute("GET", "/tasks", tasks),
    PageRoute("GET", "/history", events),
    PageRoute("GET", "/audit", audit),
    PageRoute("GET", "/pyswarm/timeline", timeline),
    *(_passed_on(*call.split()) for call in PASSED_ON),
    *actions.ROUTES,
    *downtime.ROUTES,
    *logs.ROUTES,
    *project_data.ROUTES,
    *rolling_update.ROUTES,
    *shell.ROUTES,
)
