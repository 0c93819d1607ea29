"""The types for the dashboard's routes, and for the requests that their handlers get."""

import json
import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, NamedTuple, Protocol
from urllib.parse import unquote

from pyswarm.cli.dashboard.changes import RecentEvents
from pyswarm.cli.dashboard.connections import ClientPool
from pyswarm.cli.shared.errors import UsageError


class SendStream(Protocol):
    """A function that answers a request by sending the chunks as they are produced. It calls ``on_hangup`` in
    another thread if the browser disconnects.
    """

    def __call__(self, chunks: Iterable[bytes], on_hangup: Callable[[], None]) -> None: ...


@dataclass(frozen=True)
class PageRequest:
    """A request of the dashboard's page whose origin and access token the server has checked, with what a handler
    needs to answer it. ``params`` has the decoded values of the route's placeholders, and ``pairs`` is the URL's
    query as pairs of name and value.
    """

    params: dict[str, str]
    pairs: list[tuple[str, str]]
    body: bytes
    swarm: ClientPool
    changes: RecentEvents
    stream: SendStream

    @property
    def query(self) -> dict[str, str]:
        """The query as a dictionary, with the last value of each parameter."""
        return dict(self.pairs)

    def json(self) -> dict[str, Any]:
        """Returns the parsed body. Raises UsageError unless the body is a JSON object."""
        try:
            value = json.loads(self.body)
        except (ValueError, RecursionError):
            value = None
        if not isinstance(value, dict):
            raise UsageError("the request's body must be a JSON object")
        return value


class PageRoute(NamedTuple):
    """A route of the dashboard's server: a method, a path below ``/api``, and the handler.

    ``{name}`` in the path stands for one segment. The handler's result is sent as JSON, unless the handler has
    called ``request.stream``. It may raise CliError.
    """

    method: str
    path: str
    handler: Callable[[PageRequest], Any]

    def match(self, method: str, path: str) -> dict[str, str] | None:
        """Returns the values of the route's placeholders in ``path``. Returns None if the request is not for this
        route, or if a decoded value has a slash or is ``.`` or ``..``.
        """
        found = method == self.method and re.fullmatch(re.sub(r"{(\w+)}", r"(?P<\1>[^/]+)", self.path), path)
        if not found:
            return None
        params = {name: unquote(value) for name, value in found.groupdict().items()}
        # No object has such a name, and it could lead to another endpoint than the route's.
        return None if any("/" in value or value in (".", "..") for value in params.values()) else params
