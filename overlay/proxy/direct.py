"""The direct path, on which a GET or HEAD goes from the clients' frontend straight to a task. Pure.

Each service has a second backend for it. There a rule chooses the task. The one retry takes the second pass, as
does each request whose task is down or withdrawn.
"""

from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from pyswarm.common.types import DomainOptions
from pyswarm.overlay.proxy.state import ProxyBackend

#: Maps a route to the number of its tasks, and ``ROUTE/INDEX`` to a task's server. The key is the route's whole
#: value, so a route stops matching at the moment that it gets an option.
TASKS_FILE = "direct.map"
#: Counts each route's requests, for round robin.
TABLE = "round_robin"
TABLE_LINE = "stick-table type string size 100k expire 24h store gpc0"
#: The condition, after `CLIENT_RULES`, that a request takes the direct path.
IS_DIRECT = "{ var(txn.server) -m found }"

# Debian 12's release. Later ones close the client's connection, and do not retry, when the sessions of a lost
# task are shut down.
_IF_RELEASE_RETRIES = ".if version_atleast(2.6.12) && version_before(2.6.13)"
_HAS_TASKS = "{ var(txn.tasks) -m found }"
_COUNT_TASKS = f"http-request set-var(txn.tasks) var(txn.route),map_str({TASKS_FILE}) if METH_GET"
_CHOOSE_TASK = (
    f"http-request track-sc1 var(txn.route) table {TABLE} if {_HAS_TASKS}",
    f"http-request set-var(txn.index) sc1_inc_gpc0,mod(txn.tasks) if {_HAS_TASKS}",
    f"http-request set-var(txn.server) var(txn.route),concat(/,txn.index),map_str({TASKS_FILE}) if {_HAS_TASKS}",
)
#: For the clients' frontend. A worker from before a reload hears of no changes.
CLIENT_RULES = (
    _IF_RELEASE_RETRIES,
    f"{_COUNT_TASKS} !{{ stopping }} !{{ req.hdr(upgrade) -m found }} !{{ req.hdr(transfer-encoding) -m found }}"
    " !{ req.hdr_val(content-length) gt 0 }",
    # haproxy cannot retry a request whose body is still coming, and HTTP/2 need not announce one.
    f"http-request wait-for-body time 60s at-least 1 if {_HAS_TASKS}",
    "http-request unset-var(txn.tasks) if { req.body_len gt 0 }",
    *_CHOOSE_TASK,
    ".endif",
)
#: For the frontend ``tasks``. It goes on with the same count, so a retry gets the next task. Every release
#: loads the map, or it would refuse the commands that change it.
TASK_RULES = (_COUNT_TASKS, _IF_RELEASE_RETRIES, *_CHOOSE_TASK, ".endif")


def backend_lines(tasks_socket: str, retrying_socket: str) -> Iterator[str]:
    """The lines of a direct backend, before its tasks, which have no weight.

    haproxy counts a failed connection as the one retry. Such a request has not run yet, so it goes to
    ``retrying_socket``, where it has another.
    """
    new_connection = "pool-max-conn 0 max-reuse 0"
    yield _IF_RELEASE_RETRIES
    yield f"use-server %[var(txn.server)] if {IS_DIRECT}"
    # haproxy skips this rule after an unknown name, so `TASKS_FILE` must only name servers that exist.
    yield "use-server tasks if TRUE"
    # No rule runs before a retry, but this expression does. The timeout is 0 until a connection has been made.
    # With these ids, each key hashes to the server of its name. Only this hash type lets servers be added.
    yield "balance hash cur_server_timeout,iif(connected,failed)"
    yield "hash-type consistent"
    yield f"server connected {tasks_socket} id 1 {new_connection}"
    yield f"server failed {retrying_socket} id 2 {new_connection}"
    yield f"server tasks {tasks_socket} weight 0 {new_connection}"
    yield ".endif"


def tasks_map(backends: Mapping[str, ProxyBackend]) -> dict[str, str]:
    """The entries of `TASKS_FILE`, for backends by their value in the map of routes."""
    entries = {}
    for route, backend in backends.items():
        # The direct path applies no option. Redirects are routes of their own.
        has_options = replace(backend.options, redirects=()) != DomainOptions()
        if backend.servers and not has_options and not any(each.is_h2c for each in backend.servers.values()):
            entries[route] = str(len(backend.servers))
            entries |= {f"{route}/{index}": name for index, name in enumerate(sorted(backend.servers))}
    return entries
