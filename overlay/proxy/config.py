"""Generates haproxy's files from a `ProxyState`: its configuration, its maps, its Lua scripts, an error page and
the list of certificates. Pure.

The rules:

- The files describe the whole state, including the parts that a running haproxy is told through its runtime API.
  So haproxy can be restarted from the files.
- Directives that haproxy 2.6, 3.0 and 3.2 do not all support are inside a condition on the version.
- On the regular path to a task, a request passes two frontends: ``web``, which accepts clients, and then, through
  a Unix socket, ``tasks``, which chooses the task. With a single frontend, haproxy could answer a task's closed
  connection by closing the client's, or with HTTP/2's REFUSED_STREAM, and clients would then retry a request that
  has already run.
- Each such request has its own connection between the two frontends, as haproxy reliably answers with 502 only if
  a connection is new.
- GET and HEAD requests can skip ``tasks``, under the conditions that `direct` describes.
"""

from collections.abc import Iterator, Sequence

from pyswarm.common.types.proxy import ProxySettings
from pyswarm.overlay.proxy import challenges, direct, grpc, hold, logins, options, uploads
from pyswarm.overlay.proxy.log_format import TASK_LOG_RULE, log_lines
from pyswarm.overlay.proxy.names import ADMIN_SOCKET, CONFIG_FILE, HTTP_BIND, HTTPS_BIND, SOCKETS_DIR
from pyswarm.overlay.proxy.state import ProxyBackend, ProxyState, ServerKey, digest, holding
from pyswarm.overlay.proxy.wildcards import exclusions, with_inherited_paths
from pyswarm.overlay.types.proxy import ProxyServer

ROUTES_FILE = "routes.map"
CERTIFICATE_LIST = "certificates.list"
#: The stick table that counts each server's WebSockets.
WEBSOCKETS_TABLE = "websockets"
#: The path that always answers 200, whatever the Host header says. It is for the health checks of load balancers,
#: which ask by address, or for a name of their own.
HEALTH_PATH = "/.well-known/pyswarm/health"

#: The value in the map of routes for the root of a name whose services all have a path.
_NO_SERVICE = "-"
#: The most addresses that are read from the end of ``X-Forwarded-For``. So the client's address is found behind at
#: most this many trusted load balancers in a row.
_MAX_TRUSTED_HOPS = 4
#: The socket of the frontend ``tasks``. After a reload the new worker listens here, so old workers need not learn
#: of new tasks. The name must not change, because workers outlive an upgrade.
_TASKS_SOCKET = f"unix@{SOCKETS_DIR}/handover"
_DIRECT = ".direct"
_NO_ANSWER_FILE = "no-answer.http"

_GLOBAL = f"""\
global
  stats socket unix@{ADMIN_SOCKET} mode 600 level admin
  fd-hard-limit 200000
  lua-load-per-thread {hold.SCRIPT_FILE}
  lua-load-per-thread {grpc.SCRIPT_FILE}
  lua-load {logins.SCRIPT_FILE}
  # Bounds the number of old workers, which live as long as their WebSockets.
  mworker-max-reloads 10
  # The request line and all headers must fit.
  tune.bufsize 32768
  # HTTP/2's default of 64 KiB would limit an upload to that much per round trip.
  tune.h2.initial-window-size 524288
  ssl-load-extra-files none
  ssl-default-bind-options ssl-min-ver TLSv1.2
  ssl-default-bind-ciphers ECDHE+AESGCM:ECDHE+CHACHA20"""

# Only ``web`` has timeouts for clients, and only the tasks' backends for tasks. 24 days is haproxy's maximum.
_CLIENT_DEFAULTS = (
    "mode http",
    "timeout http-request 10s",
    # Longer than the 60 s for which most load balancers keep an idle connection.
    "timeout http-keep-alive 75s",
    "timeout client 60s",
    "timeout client-fin 30s",
    "timeout connect 5s",
    "timeout server 24d",
    "timeout tunnel 24d",
    # Passes a client's close on, or its request would keep a task draining. HTTP/1 needs it in the frontend too.
    "option abortonclose",
    # A reload must not close a connection on which the client is just sending a request.
    "option idle-close-on-response",
)
# These defaults apply to both paths to a task: the direct one, and the one through ``tasks``.
_BACKEND_DEFAULTS = (
    "mode http",
    "balance roundrobin",
    "timeout connect 1s",
    "timeout check 1s",
    f"timeout server {options.DEFAULT_TIMEOUT}",
    "option redispatch 1",
    # The first request on a connection, as each one from ``web`` is, would otherwise get a new one to the task.
    "http-reuse always",
    # ``web`` closes its connection to ``tasks`` only when the client has gone.
    "option abortonclose",
)
_TASK_DEFAULTS = (
    *_BACKEND_DEFAULTS,
    "timeout client 24d",
    "timeout tunnel 1h",
    # Only connections that could not be made are retried here, for every method: no task has seen the request.
    "retries 3",
    "option allbackups",
    # A worker that stops must not close a connection that it has accepted and not read yet.
    "option idle-close-on-response",
)

_ERRORS = {
    400: "Bad Request",
    403: "Forbidden",
    404: "Not Found",
    408: "Request Timeout",
    429: "Too Many Requests",
    502: "Bad Gateway",
    503: "Service Unavailable",
    504: "Gateway Timeout",
}
#: The header that marks the errors 502, 503 and 504 of the frontend ``tasks``. Its value is fixed for each status:
#: the termination state that haproxy typically has for that error.
_FAILURE_HEADER = "pyswarm-failure"
_NO_ANSWER, _FAILURES = "SH", {503: "SC", 504: "sH"}
#: The status that stands for 502 between the frontends. haproxy decides on a retry by the status alone, and a
#: task's own 502 is an answer that must not be retried. 425 is "Too Early", which asks for a retry also if a task
#: sends it.
_RETRY_STATUS = 425
_RETRY_ONCE = ("retries 1", f"retry-on conn-failure empty-response junk-response {_RETRY_STATUS}")

# A key of the map ends with a slash, so the longest matching key ends at the border of a segment. A slash in the
# Host header would be taken for the beginning of the path.
_FIND_ROUTE = (
    "http-request set-var(txn.host) req.fhdr(host),field(1,:),rtrim(.),lower",
    "http-request set-var(txn.path) path",
    f"http-request set-var(txn.route) var(txn.host),concat(,txn.path,/),map_beg({ROUTES_FILE})"
    " unless { var(txn.host) -m sub / }",
    "http-request set-var(txn.name) var(txn.host)",
    # Only a name without any route is left to its wildcard.
    "http-request set-var(txn.name) 'var(txn.host),regsub(\"^[a-z0-9_-]+[.]\",*.)'"
    " unless { var(txn.route) -m found }",
    f"http-request set-var(txn.route) var(txn.name),concat(,txn.path,/),map_beg({ROUTES_FILE})"
    " if !{ var(txn.route) -m found } !{ var(txn.name) -m sub / }",
    *options.PROTECT_SPELLINGS,
)

_FORWARDING_HEADERS = (
    # Some frameworks read other punctuation in a header's name, such as "_" or ".", as "-".
    "http-request del-header '^(x[^a-z0-9]forwarded.*|x[^a-z0-9]real[^a-z0-9]ip|forwarded)$' -m reg",
    # A proxy in the task would remove every header that the client names here.
    "http-request del-header connection",
    "http-request add-header Connection Upgrade if { req.hdr(upgrade) -m found }",
    "http-request add-header X-Forwarded-For %[var(txn.client)]",
    "http-request add-header X-Real-IP %[var(txn.client)]",
    "http-request add-header X-Forwarded-Proto https",
    "http-request add-header X-Forwarded-Host %[req.fhdr(host)]",
)

#: Matches the path segment "..", also in spellings that only some servers resolve, such as ``%2e%2e``. With that
#: segment, a request could leave its route's path.
_PARENT_SEGMENT = r"(/|\\|%2f|%5c)(\.|%2e){2}($|/|\\|;|%2f|%5c|%3b)"

# Without the two options, haproxy 2.6 keeps no connections to a server that was added at runtime. Idle ones are
# closed within about a second, before common servers do it: a POST that met such a close would fail.
_POOL = "pool-max-conn -1 pool-purge-delay 500ms"
# A server is rarely checked until a connection to it has failed. It is then marked down and checked every second,
# until a check succeeds.
_PASSIVE_CHECK = "check observe layer4 error-limit 1 on-error mark-down inter 24h fastinter 1s downinter 1s rise 1"


def files(state: ProxyState, *, can_abort: bool) -> dict[str, str]:
    """Returns the text of each file that haproxy needs, by file name, except for the certificates' PEM files.
    ``can_abort`` says whether the kernel can abort connections. Most haproxy releases need that to send GET and
    HEAD requests from the clients' frontend straight to a task (see `direct`).
    """
    excluded = exclusions(state.certificates)
    map_files = {}
    for file, entries in maps(state).items():
        map_files[file] = "".join(f"{key} {value}\n" for key, value in entries.items())
    return {
        **map_files,
        logins.SCRIPT_FILE: logins.SCRIPT,
        grpc.SCRIPT_FILE: grpc.SCRIPT,
        CERTIFICATE_LIST: "".join(
            f"{certificate_line(name, excluded.get(name, ()))}\n" for name in state.certificates
        ),
        _NO_ANSWER_FILE: _no_answer(),
        hold.SCRIPT_FILE: hold.SCRIPT,
        CONFIG_FILE: "\n".join(_configuration(state, can_abort)) + "\n",
    }


def maps(state: ProxyState) -> dict[str, dict[str, str]]:
    """Returns the entries of each of haproxy's map files, by file name. A map comes after the maps that its values
    refer to.
    """
    routes, backends = route_map(state), with_inherited_paths(state.backends)
    return {
        challenges.DELEGATED_FILE: challenges.delegated_map(state.settings),
        options.ALLOWED_FILE: options.allowed_map(backends.values()),
        options.STICKY_FILE: options.sticky_map({backend_name(number): backends[number] for number in backends}),
        direct.TASKS_FILE: direct.tasks_map(
            {_route(number, backends[number]): backends[number] for number in backends}
        ),
        options.PROTECTED_PATHS_FILE: options.protected_paths_map(backends.values(), routes),
        ROUTES_FILE: routes,
    }


def route_map(state: ProxyState) -> dict[str, str]:
    """Returns the entries of the haproxy map that finds the backend for a request's domain name and path.

    The map takes ``NAME/PATH/`` to ``BACKEND:SERVICE``, followed by the domain's encoded options such as an
    allowlist, or to ``-:SERVICE:NAME`` for a redirect to another name. Every name has an entry for its root path,
    with the value ``-`` if no service serves it.
    """
    routes: dict[str, str] = {}
    for number, backend in with_inherited_paths(state.backends).items():
        if backend.redirect:
            value = f"{_NO_SERVICE}:{backend.service_name}:{backend.redirect}"
        else:
            value = _route(number, backend) + options.route_options(backend, state.settings.passwords)
        for domain in backend.domains:
            routes.setdefault(f"{domain.name}/", _NO_SERVICE)
            routes[f"{domain}/"] = value
    return routes


def backend_name(number: int) -> str:
    """Returns haproxy's name for the backend with this number."""
    return f"b{number}"


def backend_names(number: int) -> tuple[str, str]:
    """Returns the names of the two haproxy backends with this number, such as ``b3`` and ``b3.direct``. The first
    is the regular backend. The second is for GET and HEAD requests that go from the clients' frontend straight to
    a task, without passing the second frontend.
    """
    return backend_name(number), f"{backend_name(number)}{_DIRECT}"


def certificate_file(name: str) -> str:
    """Returns the relative path of the file with a domain name's certificate. The file is named by a digest, as
    the name itself could be too long, or end in ``.key`` or ``.ocsp``.
    """
    return f"certs/{digest(name)}.pem"


def certificate_line(name: str, excluded: Sequence[str] = ()) -> str:
    """Returns the line for a domain name in haproxy's certificate list. The line limits the certificate to this
    name, whichever other names it is valid for. A wildcard's certificate is not shown for the ``excluded`` names.
    """
    return f"{certificate_file(name)} {name} {name}." + "".join(f" !{exact} !{exact}." for exact in excluded)


def server_names(name: str) -> tuple[str, str]:
    """Returns the names of the two haproxy servers that stand for one task in its regular backend.

    The first is marked down when a connection fails, and the second is a backup that never is. When all tasks are
    down, as while the only task starts, requests are thus retried for a few seconds.
    """
    return name, f"{name}.backup"


def server_refs(key: ServerKey) -> tuple[str, str, str]:
    """Returns ``BACKEND/SERVER`` for each of the three haproxy servers that stand for one task. ``key`` is the
    backend's number and the server's name.

    The first server is in the ``.direct`` backend, which the clients' frontend uses for plain GET and HEAD
    requests. The other two are the health-checked server and the backup server in the regular backend.
    """
    (backend, direct_backend), (checked, backup) = backend_names(key[0]), server_names(key[1])
    return f"{direct_backend}/{checked}", f"{backend}/{checked}", f"{backend}/{backup}"


def server_lines(key: ServerKey, server: ProxyServer) -> dict[str, str]:
    """Returns the address and options, as in a ``server`` line, for each of the three haproxy servers that stand
    for one task, keyed by ``BACKEND/SERVER``. They are the server in the ``.direct`` backend, and the
    health-checked and the backup server in the regular backend. ``key`` is the backend's number and the server's
    name.
    """
    source = f" source {server.source_addr}" if server.source_addr else ""
    common = f"{server.addr}:{server.port}{source} {_POOL}{' proto h2' if server.is_h2c else ''}"
    lines = f"{common} {_PASSIVE_CHECK} weight 0", f"{common} {_PASSIVE_CHECK}", f"{common} backup"
    return dict(zip(server_refs(key), lines, strict=True))


def _route(number: int, backend: ProxyBackend) -> str:
    return f"{backend_name(number)}:{backend.service_name}"


def _configuration(state: ProxyState, can_abort: bool) -> Iterator[str]:
    yield _GLOBAL
    yield from (f"  {line}" for line in uploads.GLOBAL_LINES)
    yield from _section("defaults", *_CLIENT_DEFAULTS, *map(_error, _ERRORS))
    yield from _section("frontend web", *_web_frontend(state.settings, can_abort))
    to_tasks = (
        "option http-server-close",
        *_RETRY_ONCE,
        "http-request disable-l7-retry unless { method GET HEAD OPTIONS TRACE PUT DELETE }",
        f"server tasks {_TASKS_SOCKET}",
    )
    yield from _section("backend to_tasks", *to_tasks)
    yield from _section(
        "listen retry", *direct.retry_lines(), "timeout client 24d", f"errorfile 502 {_NO_ANSWER_FILE}", *to_tasks
    )
    yield from _section("defaults", *_BACKEND_DEFAULTS, *_RETRY_ONCE, *map(_error, _ERRORS))
    second_pass = tuple(direct.backend_lines(can_abort=can_abort))
    for number in range(state.backend_count):
        _, name = backend_names(number)
        yield from _section(f"backend {name}", *second_pass, *_servers(state, number, name))
    yield from _section(
        "defaults",
        *_TASK_DEFAULTS,
        *map(_error, (400, 403, 429)),
        f"errorfile 502 {_NO_ANSWER_FILE}",
        *(f"{_error(status)} hdr {_FAILURE_HEADER} {ended}" for status, ended in _FAILURES.items()),
    )
    yield from _section("frontend tasks", *_tasks_frontend(can_abort))
    yield from _section(
        f"backend {WEBSOCKETS_TABLE}", "stick-table type string len 80 size 100k expire 1s store conn_cur"
    )
    yield from _section(f"backend {logins.TABLE}", logins.TABLE_LINE)
    yield from _section(f"backend {hold.CLIENTS_TABLE}", hold.CLIENTS_TABLE_LINE)
    yield from _section(f"backend {direct.TABLE}", direct.TABLE_LINE)
    yield from _section(f"backend {uploads.TABLE}", uploads.TABLE_LINE)
    yield from _section("listen hold", *hold.listen_lines(_FIND_ROUTE, _TASKS_SOCKET))
    held = holding(state)
    for number in range(state.backend_count):
        name, holds = backend_name(number), hold.server_line(enabled=number in held)
        yield from _section(f"backend {name}", *options.BACKEND_RULES, holds, *_servers(state, number, name))


def _error(status: int) -> str:
    return f'http-error status {status} content-type text/plain string "{status} {_ERRORS[status]}\\n"'


def _no_answer() -> str:
    """Returns the content of the error file that the frontend ``tasks`` sends when a task gives no answer. It is a
    502 page with the status 425, so that the request can be retried. Only a file can give an error another status.
    """
    body = f"502 {_ERRORS[502]}\n"
    return (
        f"HTTP/1.1 {_RETRY_STATUS} Too Early\n{_FAILURE_HEADER}: {_NO_ANSWER}\n"
        f"content-type: text/plain\ncontent-length: {len(body)}\n\n{body}"
    )


def _section(title: str, *lines: str) -> Iterator[str]:
    yield f"\n{title}"
    yield from (f"  {line}" for line in lines)


def _web_frontend(settings: ProxySettings, can_abort: bool) -> Iterator[str]:
    """Yields the configuration lines of the frontend ``web``, which accepts clients' connections."""
    yield f"bind {HTTP_BIND}"
    yield f"bind {HTTPS_BIND} ssl crt-list {CERTIFICATE_LIST} strict-sni alpn h2,http/1.1"
    # This is half of what the descriptors allow, as the other frontends need connections too.
    yield "maxconn 50000"
    yield from log_lines(settings.access_log)
    yield from _client(settings.trusted_proxies)
    yield f'http-request return status 200 content-type text/plain string "OK\\n" if {{ path {HEALTH_PATH} }}'
    yield from _FIND_ROUTE
    yield "http-request deny deny_status 404 unless { var(txn.route) -m found }"
    yield f"acl no_service var(txn.route) -m str -- {_NO_SERVICE}"
    yield "http-request set-var(txn.service) var(txn.route),field(2,:) unless no_service"
    yield from challenges.client_rules(settings)
    yield (
        "http-request redirect code 308 location https://%[var(txn.route),field(3,:)]%[pathq]"
        f" if {{ var(txn.route) -m beg -- {_NO_SERVICE}: }}"
    )
    yield (
        "http-request redirect code 308 location https://%[var(txn.host)]%[pathq]"
        f" unless secure || {challenges.IS_FOR_TASK}"
    )
    yield "http-request deny deny_status 404 if no_service"
    yield f"http-request deny deny_status 400 if {{ path_reg -i '{_PARENT_SEGMENT}' }}"
    yield from _FORWARDING_HEADERS
    yield from grpc.CLIENT_RULES
    yield from uploads.CLIENT_RULES
    yield from direct.client_rules(can_abort=can_abort)
    yield from hold.client_rules(unless=direct.IS_DIRECT)
    yield f"http-response set-var(txn.failure) res.hdr({_FAILURE_HEADER})"
    yield f"http-response del-header {_FAILURE_HEADER}"
    yield f"http-response set-status 502 if {{ var(txn.failure) -m str {_NO_ANSWER} }}"
    yield f"use_backend %[var(txn.route),field(1,:)]{_DIRECT} if {direct.IS_DIRECT}"
    yield "default_backend to_tasks"


def _tasks_frontend(can_abort: bool) -> Iterator[str]:
    """Yields the configuration lines of haproxy's second frontend, ``tasks``, which receives requests from the
    clients' frontend. It applies a domain's allowlist, password and sticky sessions, and chooses the backend.
    """
    yield f"bind {_TASKS_SOCKET} mode 600"
    yield from _FIND_ROUTE
    yield f"http-response track-sc0 srv_name table {WEBSOCKETS_TABLE} if {{ status 101 }}"
    yield from options.task_rules()
    yield from direct.task_rules(can_abort=can_abort)
    yield from hold.TASK_RULES
    yield grpc.TASK_RULE
    yield TASK_LOG_RULE
    yield "use_backend %[var(txn.route),field(1,:)]"


def _client(trusted_proxies: tuple[str, ...]) -> Iterator[str]:
    """Yields the haproxy rules that set ``txn.client`` to the client's address, and the ACL ``secure`` to whether
    the client uses HTTPS. Forwarding headers are believed only from ``trusted_proxies``.
    """
    yield "http-request set-var(txn.client) src"
    if not trusted_proxies:
        yield "acl secure ssl_fc"
        return
    for network in trusted_proxies:
        yield f"acl trusted var(txn.client) -m ip {network}"
    yield "http-request set-var(txn.scheme) ssl_fc,iif(https,http)"
    yield "http-request set-var(txn.scheme) req.hdr(x-forwarded-proto,-1),lower if trusted"
    yield "acl secure var(txn.scheme) -m str https wss"
    # haproxy sees no comma within quotes, so with an unclosed quote a client could hide the address that is
    # appended.
    yield r"""http-request replace-header x-forwarded-for '^.*"([^"]*)$' 'unknown\1' if trusted"""
    # hdr_ip reads IPv4 with or without a port, but IPv6 only without brackets.
    yield r"http-request replace-value x-forwarded-for '^\[([0-9A-Fa-f:.]+)\](:[0-9]+)?$' '\1' if trusted"
    # Each load balancer appends the address that it saw. What stands before the first untrusted one can be forged.
    condition = "trusted"
    for hop in range(1, _MAX_TRUSTED_HOPS + 1):
        address = f"req.hdr_ip(x-forwarded-for,-{hop})"
        yield f"http-request set-var(txn.client) {address} if {condition}"
        condition += f" {{ {address} -m found }}"


def _servers(state: ProxyState, number: int, backend: str) -> Iterator[str]:
    """Yields haproxy's ``server`` lines for the tasks of the backend ``number``. ``backend`` says for which of
    that number's two backend sections, such as ``b3`` or ``b3.direct``. Servers that get no new requests but are
    not deleted yet are included as ``disabled``.
    """
    serving = state.backends[number].servers if number in state.backends else {}
    withdrawn = {name: entry.server for name, entry in state.withdrawn.get(number, {}).items()}
    for name, server in (serving | withdrawn).items():
        for ref, line in server_lines((number, name), server).items():
            if ref.startswith(f"{backend}/"):
                yield f"server {ref.partition('/')[2]} {line}{' disabled' if name in withdrawn else ''}"
