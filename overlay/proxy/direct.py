"""Generates haproxy's configuration for the direct path, on which a GET or HEAD request goes from the clients'
frontend straight to a task. Other requests pass a second frontend, ``tasks``. Pure.

- Only haproxy 2.6.12 uses the direct path, and only for requests without a body to domains without an allowlist,
  password, sticky sessions or timeout.
- Each service has a second backend for the direct path, in which a rule chooses the task.
- The single retry takes the regular path through the frontend ``tasks``, as does each request whose task is down
  or gets no new requests.
"""

from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from pyswarm.common.types import DomainOptions
from pyswarm.overlay.proxy.state import ProxyBackend

#: Maps a route to the number of its tasks, and ``ROUTE/INDEX`` to a task's server. The key is the route's whole
#: value, so a route stops matching at the moment that it gets an option.
TASKS_FILE = "direct.map"
#: The stick table that counts each route's requests, for round robin.
TABLE = "round_robin"
TABLE_LINE = "stick-table type string size 100k expire 24h store gpc0"
#: The condition, after `CLIENT_RULES`, that a request takes the direct path.
IS_DIRECT = "{ var(txn.server) -m found }"

# The condition for the haproxy release of Debian 12. Later releases close the client's connection, and do not
# retry, when the sessions of a lost task are shut down.
_IF_RELEASE_RETRIES = ".if version_atleast(2.6.12) && version_before(2.6.13)"
_HAS_TASKS = "{ var(txn.tasks) -m found }"
_COUNT_TASKS = f"http-request set-var(txn.tasks) var(txn.route),map_str({TASKS_FILE}) if METH_GET"
_CHOOSE_TASK = (
    f"http-request track-sc1 var(txn.route) table {TABLE} if {_HAS_TASKS}",
    f"http-request set-var(txn.index) sc1_inc_gpc0,mod(txn.tasks) if {_HAS_TASKS}",
    f"http-request set-var(txn.server) var(txn.route),concat(/,txn.index),map_str({TASKS_FILE}) if {_HAS_TASKS}",
)
#: The rules for the clients' frontend. A stopping worker from before a reload does not take the direct path, as it
#: is not told of changes.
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
#: The rules for the frontend ``tasks``. It continues the same count, so a retry gets the next task. Every release
#: loads the map, or it would refuse the commands that change the map.
TASK_RULES = (_COUNT_TASKS, _IF_RELEASE_RETRIES, *_CHOOSE_TASK, ".endif")


def backend_lines(tasks_socket: str, retrying_socket: str) -> Iterator[str]:
    """Yields the configuration lines that precede the tasks' servers in a ``.direct`` backend of haproxy, which
    takes GET and HEAD requests from the clients' frontend straight to a task. The tasks' servers have no weight,
    so only a rule can choose them.

    A request is retried once, through the second frontend at ``tasks_socket``. If the connection to the task has
    failed, the request has not run yet, so it goes to ``retrying_socket`` instead, where it gets another retry.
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
