"""Defines and parses the line that haproxy logs for each request, from which the metrics and the access log are
made. Pure.

A line begins with a summary: service, status, duration, and haproxy's termination state in the clients' frontend.
If the second frontend, which chooses the task, has reported a failure, its termination state comes next. The
summary ends with the task's ID. With the access log on, a tab and the details follow. haproxy's own statistics
would not do: they have no histogram, and each reload resets them.
"""

import re
from enum import Enum, auto
from http import HTTPStatus
from typing import NamedTuple
from urllib.parse import unquote

import msgspec

from pyswarm.common.types import timestamp
from pyswarm.overlay.proxy import hold

#: The longest line that haproxy logs. Writes of up to 4096 bytes to a pipe are atomic, so the lines of old and new
#: workers never mix.
_MAX_LINE_BYTES = 4000
#: What haproxy logs for a value that a request lacks.
_MISSING = ("-", "<NOSRV>", "<BADREQ>")
#: nginx's code for a request that the client abandoned before the response.
ABANDONED = 499
#: The termination states in which haproxy logs an abandoned request as 503 or 400. In other states such a request
#: has no status.
_ABANDONED_STATES = (b"CC", b"CH")
#: The termination states of a connection to a task that was refused or has timed out.
_UNCONNECTED_STATES = (b"SC", b"sC")
#: The first letters of the termination states in which the clients' frontend has answered by itself.
_OWN_ANSWER_STATES = (b"L", b"P")
#: The statuses with which a domain's allowlist or password check refuses a request. They come from the second
#: frontend, so they look like the answers of a task.
_PROTECTION_STATUSES = (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN, HTTPStatus.TOO_MANY_REQUESTS)
_SERVER_HEADER = "pyswarm-server"

#: A server's name begins with its task's ID and a dot (``state.server_name``).
_SUMMARY_FORMAT = "%[var(txn.service)] %ST %Ta %ts%[var(txn.failure),url_enc] %[var(txn.log_server),field(1,.)]"
#: Matches a line's summary. The termination states and the task are optional: a worker runs until its last
#: connection ends, also across upgrades, and keeps the log format with which it was started.
_SUMMARY = re.compile(rb"([\w.-]+) (-1|\d{1,3}) (-1|\d{1,12})(?: ([A-Za-z-]{2})(\S*)(?: (?:(\w+)|\S*))?)?")
#: The format of a line's details. Only the last field can contain spaces, so a client cannot shift the other
#: fields.
_DETAILS_FORMAT = (
    "%[date(0,ms)] %ci %[var(txn.client)] %B %[var(txn.log_server),url_enc] %ts%[var(txn.failure),url_enc] %HV %HM"
    " %[var(txn.log_host),url_enc] %HPO%HQ %[var(txn.log_agent)]"
)
_DETAILS = re.compile(r"(\d{1,14}) (\S+) (\S+) (\d{1,18}) (\S+) (\S+) (\S+) (\S+) (\S+) ?(\S*) ?(.*)", re.ASCII)


class TaskConnection(Enum):
    """Whether the proxy has connected to a task for a request."""

    MADE = auto()
    FAILED = auto()
    #: The proxy may have answered by itself, or the client has left before the answer.
    UNKNOWN = auto()


class LoggedRequest(NamedTuple):
    """The summary of a finished request, as haproxy has logged it. ``service`` is empty if the request matched no
    service, and ``task_id`` if the request went to no task.
    """

    service: str
    status: int
    duration_ms: int
    connection: TaskConnection = TaskConnection.UNKNOWN
    task_id: str = ""


#: The rule by which the frontend that chooses the task tells the clients' frontend its choice. A request that had
#: to wait for a ready task passes that frontend twice, and goes to the server ``hold`` the first time.
TASK_LOG_RULE = f"http-after-response set-header {_SERVER_HEADER} %s unless {{ srv_name -m str {hold.SERVER} }}"


def log_lines(access_log: bool) -> tuple[str, ...]:
    """Returns the haproxy configuration lines that make the clients' frontend log each request: service, status,
    duration, termination states and task. With ``access_log``, details such as the client, method and URI follow.
    That frontend has to set ``txn.service``, ``txn.client`` and ``txn.failure``.
    """
    common = (
        f"log stdout len {_MAX_LINE_BYTES} format raw local0 info",
        "option dontlognull",
        f"http-response set-var(txn.log_server) res.hdr({_SERVER_HEADER})",
        f"http-response del-header {_SERVER_HEADER}",
        # On the direct path, the server is the task.
        "http-after-response set-var(txn.log_server) srv_name if { srv_name -m sub . }",
    )
    if not access_log:
        return (*common, f'log-format "{_SUMMARY_FORMAT}"')
    return (
        *common,
        f'log-format "{_SUMMARY_FORMAT}\\t{_DETAILS_FORMAT}"',
        "http-request set-var(txn.log_host) req.fhdr(host),bytes(0,260)",
        "http-request set-var(txn.log_agent) req.fhdr(user-agent),bytes(0,512)",
    )


def parse_summary(text: bytes) -> LoggedRequest | None:
    """Parses the summary of a request, which is the part of haproxy's log line before the tab. Returns None for
    haproxy's other messages.
    """
    found = _SUMMARY.fullmatch(text)
    if found is None:
        return None
    status, state, second_state = int(found[2]), found[4] or b"", found[5] or b""
    if status <= 0 or state in _ABANDONED_STATES:
        status = ABANDONED
    connection = _connection(status, state, second_state)
    service, task_id = _empty_if_missing(found[1].decode()), (found[6] or b"").decode()
    return LoggedRequest(service, status, max(int(found[3]), 0), connection, task_id)


def _connection(status: int, state: bytes, second_state: bytes) -> TaskConnection:
    """Returns whether the proxy connected to a task for a request: MADE, FAILED or UNKNOWN. It judges by the HTTP
    status, and by haproxy's termination states (such as ``SC``) in the clients' frontend and in the second
    frontend, which chooses the task.
    """
    is_unconnected = state in _UNCONNECTED_STATES or second_state in _UNCONNECTED_STATES
    if is_unconnected and status == HTTPStatus.SERVICE_UNAVAILABLE:
        return TaskConnection.FAILED
    if status == ABANDONED or status in _PROTECTION_STATUSES or state.startswith(_OWN_ANSWER_STATES):
        return TaskConnection.UNKNOWN
    return TaskConnection.MADE


def access_entry(line: bytes) -> bytes:
    """Converts a log line of haproxy to a JSON line for the access log. Returns empty bytes if the line has no
    details or cannot be parsed.
    """
    head, _, tail = line.partition(b"\t")
    summary, details = parse_summary(head), _DETAILS.fullmatch(tail.decode(errors="backslashreplace"))
    if summary is None or details is None:
        return b""
    time_ms, peer, client, size, server, ended, protocol, method, host, uri, agent = map(
        _empty_if_missing, details.groups()
    )
    entry = {
        "time": timestamp(int(time_ms) / 1000),
        "client": client or peer,
        "method": method,
        "host": unquote(host),
        "uri": uri.replace("#", "%"),  # haproxy escapes characters as #XX
        "protocol": protocol,
        "status": summary.status,
        "bytes": int(size),
        "duration_ms": summary.duration_ms,
        "service": summary.service,
        "task": server.partition(".")[0] if "." in server else "",  # see `config.server_names`
        "termination": _empty_if_missing(ended[2:])
        or ended[:2],  # a failure between the proxy and the task comes last
        "user_agent": agent,
    }
    return msgspec.json.encode(entry) + b"\n"


def _empty_if_missing(value: str) -> str:
    return "" if value in _MISSING else value
