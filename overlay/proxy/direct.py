"""Generates haproxy's configuration for the direct path, on which a GET or HEAD request goes from the clients'
frontend straight to a task. Other requests for a task pass a second frontend, ``tasks``. Pure.

- The direct path is not used for requests with a body or an ``Upgrade`` header, for h2c tasks, or for domains with
  an allowlist, password, sticky sessions or a timeout of their own. An old worker from before a reload does not
  use the path either.
- If the kernel can abort connections (see `lost_tasks`), haproxy 2.6.12 and later releases use the direct path. On
  other kernels, only haproxy 2.6.12 does.
- Each regular backend has a second backend for the direct path, in which a rule chooses the task.
- A retry takes the regular path through the frontend ``tasks``, as does each request whose task is down or gets no
  new requests.
"""

from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from pyswarm.common.types import DomainOptions
from pyswarm.overlay.proxy import hold
from pyswarm.overlay.proxy.names import SOCKETS_DIR
from pyswarm.overlay.proxy.state import ProxyBackend

#: Maps a route to the number of its tasks, and ``ROUTE/INDEX`` to a task's server. The key is the route's whole
#: value, so a route stops matching at the moment that it gets an option.
TASKS_FILE = "direct.map"
#: The stick table that counts the GET and HEAD requests of each route in `TASKS_FILE`, for round robin.
TABLE = "round_robin"
TABLE_LINE = "stick-table type string size 100k expire 24h store gpc0"
#: The condition, after `client_rules`, that a request takes the direct path.
IS_DIRECT = "{ var(txn.server) -m found }"

#: The condition for the releases that retry a request whose connection the kernel has aborted.
_IF_RETRIES_AFTER_ABORT = ".if version_atleast(2.6.12)"
#: The condition for the release that also retries a request after ``shutdown sessions``. haproxy 3.0 and 3.2 close
#: the client's connection instead, and later releases of 2.6 may do so too.
_IF_RETRIES_AFTER_SHUTDOWN = ".if version_atleast(2.6.12) && version_before(2.6.13)"
#: The sockets of the section ``listen retry``. A request on ``last-run`` may have run once already, and gets no
#: further retry. A request on ``to-tasks`` has not run yet. The names must not change, because workers outlive
#: an upgrade.
_LAST_RUN_SOCKET = f"unix@{SOCKETS_DIR}/last-run"
_FIRST_RUN_SOCKET = f"unix@{SOCKETS_DIR}/to-tasks"
_HAS_TASKS = "{ var(txn.tasks) -m found }"
_COUNT_TASKS = f"http-request set-var(txn.tasks) var(txn.route),map_str({TASKS_FILE}) if METH_GET"
_CHOOSE_TASK = (
    f"http-request track-sc1 var(txn.route) table {TABLE} if {_HAS_TASKS}",
    f"http-request set-var(txn.index) sc1_inc_gpc0,mod(txn.tasks) if {_HAS_TASKS}",
    f"http-request set-var(txn.server) var(txn.route),concat(/,txn.index),map_str({TASKS_FILE}) if {_HAS_TASKS}",
)


def client_rules(*, can_abort: bool) -> Iterator[str]:
    """Yields the rules by which the clients' frontend chooses the task of a request that can take the direct path.
    ``can_abort`` says whether the kernel can abort connections.
    """
    yield _if_usable(can_abort)
    # A stopping worker from before a reload does not take the direct path, as it is not told of changes.
    yield (
        f"{_COUNT_TASKS} !{{ stopping }} !{{ req.hdr(upgrade) -m found }}"
        " !{ req.hdr(transfer-encoding) -m found } !{ req.hdr_val(content-length) gt 0 }"
    )
    # haproxy cannot retry a request whose body is still coming, and HTTP/2 need not announce one.
    yield f"http-request wait-for-body time 60s at-least 1 if {_HAS_TASKS}"
    yield "http-request unset-var(txn.tasks) if { req.body_len gt 0 }"
    yield from _CHOOSE_TASK
    yield ".endif"


def task_rules(*, can_abort: bool) -> Iterator[str]:
    """Yields the rules by which the frontend ``tasks`` continues the clients' frontend's count of a route's
    requests, so that a retry gets the next task.
    """
    # Every release loads the map, or it would refuse the commands that change the map.
    yield _COUNT_TASKS
    yield _if_usable(can_abort)
    yield from _CHOOSE_TASK
    yield ".endif"


def backend_lines(*, can_abort: bool) -> Iterator[str]:
    """Yields the configuration lines that precede the tasks' servers in a ``.direct`` backend of haproxy, which
    takes GET and HEAD requests from the clients' frontend straight to a task. The tasks' servers have no weight,
    so only a rule can choose them.

    This backend retries a request at most once, by passing it to the section ``listen retry``. A request whose
    task is down goes there too.
    """
    new_connection = "pool-max-conn 0 max-reuse 0"
    yield _if_usable(can_abort)
    yield f"use-server %[var(txn.server)] if {IS_DIRECT}"
    # haproxy skips this rule after an unknown name, so `TASKS_FILE` must only name servers that exist.
    yield "use-server tasks if TRUE"
    # No rule runs before a retry, but this expression does. The timeout is 0 until a connection has been made.
    # With these ids, each key hashes to the server of its name. Only this hash type lets servers be added.
    yield "balance hash cur_server_timeout,iif(connected,failed)"
    yield "hash-type consistent"
    yield f"server connected {_LAST_RUN_SOCKET} id 1 {new_connection}"
    yield f"server failed {_FIRST_RUN_SOCKET} id 2 {new_connection}"
    yield f"server tasks {_LAST_RUN_SOCKET} weight 0 {new_connection}"
    yield ".endif"


def retry_lines() -> Iterator[str]:
    """Yields the lines by which the section ``listen retry`` accepts the retries of the direct path, which it
    passes to the frontend ``tasks``. A request for which no connection to the task could be made has not run yet,
    so the section may retry that request once more.

    The section sends 502 if ``tasks`` closes the connection without an answer, as ``tasks`` can do from haproxy
    3.0 on. The clients' frontend would close the client's connection then, if the first attempt had a used
    connection.
    """
    yield f"bind {_FIRST_RUN_SOCKET} mode 600"
    yield f"bind {_LAST_RUN_SOCKET} mode 600 name last_run"
    yield "http-request disable-l7-retry if { so_name last_run }"
    yield from hold.client_rules()


def tasks_map(backends: Mapping[str, ProxyBackend]) -> dict[str, str]:
    """Returns the entries of the haproxy map by which the clients' frontend chooses a task for a GET or HEAD
    request that skips the second frontend.

    ``backends`` is keyed by ``BACKEND:SERVICE``. The map takes that key to the number of tasks, and
    ``BACKEND:SERVICE/INDEX`` to a task's server name. Backends without tasks, with h2c tasks, or with an
    allowlist, password, sticky sessions or timeout are left out.
    """
    entries = {}
    for route, backend in backends.items():
        # The direct path applies no option. Redirects are routes of their own.
        has_options = replace(backend.options, redirects=()) != DomainOptions()
        if backend.servers and not has_options and not any(server.is_h2c for server in backend.servers.values()):
            entries[route] = str(len(backend.servers))
            entries |= {f"{route}/{index}": name for index, name in enumerate(sorted(backend.servers))}
    return entries


def _if_usable(can_abort: bool) -> str:
    """Returns the line that opens a block of configuration for the haproxy releases that use the direct path."""
    return _IF_RETRIES_AFTER_ABORT if can_abort else _IF_RETRIES_AFTER_SHUTDOWN
