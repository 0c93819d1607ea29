"""What the dashboard's server gives to the handler of a route."""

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
    """Answers with the chunks as they come. ``on_hangup`` is called, in another thread, if the browser leaves."""

    def __call__(self, chunks: Iterable[bytes], on_hangup: Callable[[], None]) -> None: ...


@dataclass(frozen=True)
class PageRequest:
    """A request of the page that has passed the guards. ``params`` are the parts of the path, decoded, and
    ``pairs`` is the query."""

    params: dict[str, str]
    pairs: list[tuple[str, str]]
    body: bytes
    swarm: ClientPool
    changes: RecentEvents
    stream: SendStream

    @property
    def query(self) -> dict[str, str]:
        """The last value of each parameter."""
        return dict(self.pairs)

    def json(self) -> dict[str, Any]:
        """The body. Raises UsageError unless it is a JSON object."""
        try:
            value = json.loads(self.body)
        except (ValueError, RecursionError):
            value = None
        if not isinstance(value, dict):
            raise UsageError("the request's body must be a JSON object")
        return value


class PageRoute(NamedTuple):
    """A path below ``/api``, in which ``{name}`` stands for one segment. The handler returns what is sent as
    JSON, unless it has called ``request.stream``. It may raise CliError."""

    method: str
    path: str
    handler: Callable[[PageRequest], Any]

    def match(self, method: str, path: str) -> dict[str, str] | None:
        """The parameters in ``path``, or None if the request is not for this route."""
        found = method == self.method and re.fullmatch(re.sub(r"{(\w+)}", r"(?P<\1>[^/]+)", self.path), path)
        if not found:
            return None
        params = {name: unquote(value) for name, value in found.groupdict().items()}
        # No object has such a name, and it could lead to another endpoint than the route's.
        return None if any("/" in value or value in (".", "..") for value in params.values()) else params
