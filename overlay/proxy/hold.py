"""Generates the haproxy configuration that holds (delays) the requests of a service that has lost its last ready
task, for example while its only task is being replaced. Pure.

Each regular backend has a backup server that leads to ``listen hold``, and that is enabled only while the backend
waits for a new task. So a request that is still retrying a crashed task gets there too. A held request is routed
again once that server is disabled, or after a reload. It is answered with 503 after `HOLD_S`, or at once if too
many requests are held, and is dropped if its client leaves.
"""

from collections.abc import Iterable, Iterator

from pyswarm.overlay.proxy.names import SOCKETS_DIR

SERVER = "hold"
SCRIPT_FILE = "hold.lua"
HOLD_S = 30
#: The limits on held requests, for one backend and in all. A service usually has one backend with tasks. A held
#: request takes about 100 KB.
MAX_HELD_PER_SERVICE, MAX_HELD = 500, 2000

#: The condition, in a backend, that it holds new requests.
IS_HOLDING = "{ be_conn_free gt 0 }"

_SOCKET = f"unix@{SOCKETS_DIR}/hold"

# A client's close reaches ``listen hold`` only behind the whole body, which is not read there. From haproxy
# 3.0 on, a close may go unnoticed there even without a body. So the frontend before ``tasks`` gives each request a
# number, and counts it in this table until it ends.
CLIENTS_TABLE = "clients"
CLIENTS_TABLE_LINE = "stick-table type integer size 100k expire 10s store conn_cur"
_NUMBER_HEADER = "pyswarm-request"
#: The rules for the frontend that chooses the task. Tasks must not see the request's number, but a request that
#: tries a task may be held later, when no rule runs any more. So `SERVER` gets the number as the client's IPv4
#: address, in the PROXY protocol.
TASK_RULES = (
    f"http-request set-src req.hdr_val({_NUMBER_HEADER})",
    "http-request set-dst src",
    f"http-request del-header {_NUMBER_HEADER}",
)

# haproxy's own queues need a server that is up, and none of its rules can wait for a condition. be_conn_free is
# positive only while `SERVER` is the only one in use, as no other has a maxconn; in haproxy 2.6, Lua cannot call
# srv_is_up. A worker from before a reload hears of no changes, so it passes its requests on to the new one,
# whose table does not have their numbers.
SCRIPT = f"""\
core.register_action("hold", {{"http-req"}}, function(txn)
  local backend = txn:get_var("txn.backend")
  local number = txn.f:req_hdr_val("{_NUMBER_HEADER}")
  for _ = 1, {HOLD_S * 10} do
    if number and txn.c:table_conn_cur(number, "{CLIENTS_TABLE}") == 0
        and txn.sc:in_table(number, "{CLIENTS_TABLE}") == "1" then
      return
    end
    if txn.f:be_conn_free(backend) <= 0 or txn.sf:stopping() == "1" then
      txn:set_var("txn.released", true)
      return
    end
    core.msleep(100)
  end
end)
"""


def client_rules(*, unless: str = "FALSE") -> Iterator[str]:
    """Yields the haproxy rules that give each request a random number and track it in a stick table, for a
    frontend that passes requests to the frontend ``tasks``. A request that is delayed until a task is ready can
    then be ended when its client leaves.

    ``unless`` is the haproxy condition for requests that go elsewhere and need no number.
    """
    yield f"http-request del-header {_NUMBER_HEADER}"
    yield f"http-request add-header {_NUMBER_HEADER} %[rand(2147483647)] unless {unless}"
    yield f"http-request track-sc0 req.hdr_val({_NUMBER_HEADER}) table {CLIENTS_TABLE} unless {unless}"


def server_line(*, enabled: bool) -> str:
    """Returns the ``server`` line by which a haproxy backend passes requests to the section ``listen hold``, where
    they wait until the service has a ready task again. The server is disabled unless ``enabled``.
    """
    line = f"server {SERVER} {_SOCKET} backup send-proxy-v2 maxconn 100000 pool-max-conn 0"
    return line if enabled else f"{line} disabled"


def listen_lines(find_route: Iterable[str], tasks_socket: str) -> Iterator[str]:
    """Yields the configuration lines of the section ``listen hold``, in which requests wait for a ready task and
    are then passed to ``tasks_socket``. ``find_route`` are the rules that set ``txn.route``.
    """
    yield f"bind {_SOCKET} mode 600 accept-proxy"
    yield "option http-server-close"
    # The service's own timeouts apply before and after this section.
    yield from ("timeout server 24d", "timeout tunnel 24d")
    yield "stick-table type string size 100k expire 1s store conn_cur"
    yield from find_route
    yield "http-request set-var(txn.backend) var(txn.route),field(1,:)"
    yield "http-request deny deny_status 503 unless { var(txn.backend) -m beg b }"
    yield "http-request track-sc0 var(txn.backend)"
    yield f"http-request deny deny_status 503 if {{ sc0_conn_cur gt {MAX_HELD_PER_SERVICE} }}"
    yield f"http-request deny deny_status 503 if {{ fe_conn gt {MAX_HELD} }}"
    yield f"http-request set-header {_NUMBER_HEADER} %[src,hex,hex2i] if {{ src -m found }}"
    yield "http-request lua.hold"
    yield "http-request deny deny_status 503 unless { var(txn.released) -m found }"
    yield f"server tasks {tasks_socket} pool-max-conn 0"
