"""Reads the daemon's stream of logs, for commands such as ``service logs`` and ``compose logs``."""

import time
from collections.abc import Callable, Iterator
from itertools import groupby
from operator import itemgetter
from typing import NamedTuple
from urllib.parse import unquote_plus

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.http import HttpReply
from pyswarm.cli.parsing.base import ParsedType, together
from pyswarm.cli.shared.errors import CliError, DaemonError
from pyswarm.common.docker.log_frames import HEADER_BYTES, SYSTEM, TASK_NAME_DETAIL
from pyswarm.common.text import escaped
from pyswarm.common.values.moments import parse_moment

MOMENT = ParsedType("time", lambda text: parse_moment(text, time.time()))
#: The options that ``service logs`` and ``compose logs`` share.
log_options = together(
    click.option(
        "--since", type=MOMENT, help="Show logs since a time (2013-01-02T13:23:37Z) or relative to now (42m)"
    ),
    click.option(
        "-n", "--tail", default="all", metavar="NUMBER", help="Lines to show from the end of each task's log"
    ),
    click.option("-t", "--timestamps", is_flag=True, help="Show timestamps"),
)
_NODE, _SERVICE, _TASK = "com.docker.swarm.node.id", "com.docker.swarm.service.id", "com.docker.swarm.task.id"
_MESSAGE_PREFIX = "Error grabbing logs: "
#: The prefix of the daemon's messages about missing lines. Any other message of the daemon is an error.
_NOTICE = "warning: "


class LogOrigin(NamedTuple):
    """The node, service and task that a log line comes from. ``details`` are the log driver's attributes."""

    node_id: str
    service_id: str
    task_id: str
    details: dict[str, str]
    #: The service's name and the task's slot, which is a number or a node's ID. Both are empty unless the managers
    #: have forgotten the task.
    service_name: str = ""
    slot: str = ""


def removed_logs(client: Client, query: list[tuple[str, str]]) -> HttpReply:
    """Opens a stream of logs whose query names only removed tasks and services, or a stack. Raises CliError if
    there are no such logs.
    """
    try:
        return client.stream("/pyswarm/logs", query)
    except DaemonError as exc:
        if exc.status == 404:
            raise CliError(str(exc)) from exc
        raise


def received(client: Client, reply: HttpReply) -> Iterator[bytes]:
    """Yields the data of a streamed reply as it arrives."""
    while data := client.received(reply.read_some):
        yield data


class LogLines:
    """Converts the daemon's log stream, in Docker's multiplexed format, to lines of output, one for each frame.

    ``prefix`` makes the text that precedes the lines from one task. Its results are cached, and it needs a stream
    that was requested with ``details``. With ``timestamps``, a line's time comes before the prefix, or with
    ``prefix_first`` after it.
    """

    def __init__(
        self, prefix: Callable[[LogOrigin], str] | None, *, timestamps: bool, prefix_first: bool = False
    ) -> None:
        self._prefix = prefix
        self._timestamps = timestamps
        self._prefix_first = prefix_first
        self._rest = b""
        self._heads: dict[bytes, bytes] = {}

    def of(self, data: bytes) -> Iterator[tuple[int, bytes]]:
        """Takes the next bytes of the log stream, and yields the output for them in order, as pairs of a stream
        number and text.

        The number is 1 for standard output, 2 for standard error, and 3 for the daemon's warnings. Raises CliError
        if the data has an error of the daemon.
        """
        for stream, frames in groupby(self.frames(data), key=itemgetter(0)):
            texts = [text for _, text in frames]
            if stream == SYSTEM:
                yield stream, b"".join(map(notice_of, texts))
            elif self._prefix is None:
                yield stream, b"".join(texts)
            else:
                yield stream, b"".join([self._formatted(text, self._prefix) for text in texts])

    def frames(self, data: bytes) -> list[tuple[int, bytes]]:
        """Takes the next bytes of Docker's multiplexed log stream, and returns the stream number (such as 1 for
        standard output) and the payload of each frame that is now complete. The rest is kept for the next call.
        """
        data = self._rest + data if self._rest else data
        frames = []
        position, size = 0, len(data)
        while (start := position + HEADER_BYTES) <= size:
            end = start + int.from_bytes(data[position + 4 : start], "big")
            if end > size:
                break
            frames.append((data[position], data[start:end]))
            position = end
        self._rest = data[position:]
        return frames

    def _formatted(self, text: bytes, prefix: Callable[[LogOrigin], str]) -> bytes:
        """Returns a log line in which the ``KEY=VALUE,...`` attributes that name its node, service and task are
        replaced by the text that ``prefix`` makes of them.
        """
        time_text = b""
        if self._timestamps:
            time_text, _, text = text.partition(b" ")
            time_text += b" "
        context, _, text = text.partition(b" ")
        head = self._heads.get(context)
        if head is None:
            head = self._heads[context] = prefix(origin_of(context.decode(errors="replace"))).encode()
        return head + time_text + text if self._prefix_first else time_text + head + text


def origin_of(context: str) -> LogOrigin:
    """Parses the ``KEY=VALUE,...`` attributes before a log line's text into the IDs of its node, service and task,
    and the other attributes. Raises CliError if one of the three IDs is missing.
    """
    given = (pair.partition("=")[::2] for pair in context.split(","))
    pairs = {unquote_plus(key): unquote_plus(value) for key, value in given}
    if not {_NODE, _SERVICE, _TASK} <= pairs.keys():
        raise CliError("the daemon sent a log line that names no task")
    service_name, _, slot = pairs.pop(TASK_NAME_DETAIL, "").partition(".")
    return LogOrigin(pairs.pop(_NODE), pairs.pop(_SERVICE), pairs.pop(_TASK), pairs, service_name, slot)


def notice_of(message: bytes) -> bytes:
    """Returns the line to print for a warning that the daemon has sent in a log stream. Raises CliError if the
    message is an error instead.
    """
    text = message.decode(errors="replace").strip().removeprefix(_MESSAGE_PREFIX)
    if not text.startswith(_NOTICE):
        raise CliError(f"from the daemon: {text}")
    return f"{escaped(text)}\n".encode()
