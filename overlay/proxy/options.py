"""Generates the haproxy rules and map entries that apply a domain's options: allowlist, password, sticky sessions
and timeout. Pure.

- The rules are the same for all services, so changing an option needs no reload.
- A service's options are part of its value in the haproxy map that takes a domain and path to a backend. So they
  change together with that entry, and no request finds its backend without the options.
"""

from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from ipaddress import ip_network

from pyswarm.overlay.proxy import challenges, hold
from pyswarm.overlay.proxy.logins import LOGIN_RULES
from pyswarm.overlay.proxy.state import ProxyBackend, digest

#: The map of allowlists. It has one or more keys ``LIST:LENGTH:PREFIX`` for each allowed network, with the
#: beginning of the address in hexadecimal digits.
ALLOWED_FILE = "allowed.map"
#: Maps ``TASK:BACKEND`` to the task's server, for sticky services.
STICKY_FILE = "sticky.map"
#: The routes, in lower case, of each name that has both a protected route and a route with a path. Routes without
#: protection have the value ``-``.
PROTECTED_PATHS_FILE = "protected-paths.map"

#: How long a task may be silent, unless its service says so.
DEFAULT_TIMEOUT = "5m"

_NONE = "-"
_TUNNEL_TIMEOUT_S = 3600
#: The variables that the rules get from a route's options, in the order of `route_options`.
_FIELDS = ("allow", "secret", "users", "cookie", "timeout_s")

#: The rules that send other spellings of a protected path, such as ``/%61dmin`` or ``//Admin``, to the protected
#: route. Otherwise the service of a shorter path, often the same application, would serve that path to everybody.
PROTECT_SPELLINGS = (
    f"acl has_protected_path var(txn.name),concat(/),map_str({PROTECTED_PATHS_FILE}) -m found",
    "http-request set-var(txn.plain_path)"
    r""" 'path,url_dec,concat(/),regsub(";[^/]*",,g),regsub("[/\x5c]+([.][/\x5c]+)*",/,g),lower'"""
    " if has_protected_path",
    "http-request deny deny_status 400 if has_protected_path !{ var(txn.plain_path) -m found }",
    f"http-request set-var(txn.protected) var(txn.name),concat(,txn.plain_path),map_beg({PROTECTED_PATHS_FILE})"
    " if { var(txn.plain_path) -m found }",
    "http-request set-var(txn.route) var(txn.protected) if { var(txn.protected) -m sub : }",
)

_ALLOW = (
    # An IPv4 address may come in the form of IPv6.
    "http-request set-var(txn.address) var(txn.client),hex,regsub(^0{20}FFFF,) if { var(txn.allow) -m found }",
    "http-request set-var(txn.digits) var(txn.address),length if { var(txn.allow) -m found }",
    "http-request deny deny_status 403 if { var(txn.allow) -m found }"
    f" !{{ var(txn.allow),concat(:,txn.digits,:),concat(,txn.address),map_beg({ALLOWED_FILE}) -m found }}",
)
# Services that share a name need a cookie each, and haproxy can only look for a fixed name. So the name is put in
# front of the header, where the expression refers back to it.
_STICKY = (
    "http-request set-var(txn.cookies) req.fhdr(cookie) if { var(txn.cookie) -m found }",
    "http-request set-var(txn.task)"
    r""" 'var(txn.cookie),concat(;,txn.cookies),regsub("^(\w+);.*\b\1=([\w-]+).*",\2)'"""
    " if { var(txn.cookies) -m found }",
    "http-request set-var(txn.backend) var(txn.route),field(1,:) if { var(txn.task) -m found }",
    f"http-request set-var(txn.server) var(txn.task),concat(:,txn.backend),map_str({STICKY_FILE})"
    " if { var(txn.task) -m found }",
    # It is no credential, and pages of other sites need it for their Socket.IO.
    "http-response add-header Set-Cookie"
    ' "%[var(txn.cookie)]=%[srv_name,field(1,.)]; Path=/; Secure; HttpOnly; SameSite=None"'
    " if { var(txn.cookie) -m found } { srv_name -m sub . } !{ srv_name,field(1,.),strcmp(txn.task) eq 0 }",
)
#: The rules that apply sticky sessions and timeouts in each regular backend. A sticky client's server is not used
#: if it is down or withdrawn.
BACKEND_RULES = (
    "use-server %[var(txn.server)] if { var(txn.server) -m found }",
    "http-request set-timeout server var(txn.timeout_s),mul(1000) if { var(txn.timeout_s) -m found }",
    # A held request passes its backend again, and only then does the task's time begin.
    f"http-request set-timeout server var(txn.timeout_s),add({2 * hold.HOLD_S}),mul(1000)"
    f" if {{ var(txn.timeout_s) -m found }} {hold.IS_HOLDING}",
    f"http-request set-timeout tunnel var(txn.timeout_s),mul(1000)"
    f" if {{ var(txn.timeout_s) -m int gt {_TUNNEL_TIMEOUT_S} }}",
)


def option_of_route(field: str) -> str:
    """Returns the haproxy expression that extracts one of a domain's options, such as ``timeout_s``, from the
    variable ``txn.route``. That variable holds the backend, service and options that were looked up for the
    request's domain and path.
    """
    return f"var(txn.route),field(2,=),field({_FIELDS.index(field) + 1},/)"


def task_rules() -> Iterator[str]:
    """Yields the haproxy rules that read the options of a request's domain from ``txn.route``, and apply its
    allowlist, password and sticky sessions.

    They go into the frontend that chooses the task, after it has looked up the domain and path and set
    ``txn.route``. The clients' frontend cannot have them, because after a reload an old worker's frontend is not
    told of changes.
    """
    yield "acl has_options var(txn.route) -m sub ="
    for field in _FIELDS:
        yield f"http-request set-var(txn.{field},ifnotempty) {option_of_route(field)} if has_options"
    yield "http-request set-var(txn.client) req.hdr_ip(x-real-ip) if has_options"
    yield from (*challenges.EXEMPTION_RULES, *_ALLOW, *LOGIN_RULES, *_STICKY)


def route_options(backend: ProxyBackend, passwords: Mapping[str, Mapping[str, str]]) -> str:
    """Encodes a backend's domain options as ``:=ALLOWLIST/SECRET/USERS_DIGEST/COOKIE/TIMEOUT``. This is appended
    to the backend's value in the haproxy map that takes a domain and path to a backend. Returns an empty string if
    the backend has no allowlist, password, sticky sessions or timeout.
    """
    options = backend.options
    fields = (
        _list_name(options.allow) if options.allow else "",
        options.auth,
        # haproxy remembers a login under this, and so forgets it when the secret changes.
        digest(repr(passwords.get(options.auth))) if options.auth else "",
        f"pyswarm_{digest(backend.service_name)[:8]}" if options.sticky else "",
        str(options.timeout_s or ""),
    )
    return ":=" + "/".join(fields) if any(fields) else ""


def allowed_map(backends: Iterable[ProxyBackend]) -> dict[str, str]:
    """Returns the entries of the haproxy map that holds the address allowlists of all ``backends``."""
    return {key: _NONE for backend in backends for key in _allowed_keys(backend.options.allow)}


def sticky_map(backends: Mapping[str, ProxyBackend]) -> dict[str, str]:
    """Returns the entries of the haproxy map that takes ``TASK:BACKEND`` to the task's server, for backends with
    sticky sessions. ``backends`` is keyed by backend name.
    """
    return {
        f"{server.task_id}:{name}": server_name
        for name, backend in backends.items()
        if backend.options.sticky
        for server_name, server in backend.servers.items()
    }


def protected_paths_map(backends: Iterable[ProxyBackend], routes: Mapping[str, str]) -> dict[str, str]:
    """Returns the entries of the haproxy map that keeps clients from bypassing a path's password or allowlist by
    spelling the path differently, such as ``//Admin`` for ``/admin``. ``routes`` maps each ``NAME/PATH/`` to its
    backend and options.

    The result covers each domain name that has both a protected entry and an entry with a path. It has all of that
    name's keys from ``routes``, in lower case. Protected keys keep their value, and the others get ``-``.
    """
    protected = [domain for backend in backends if backend.options.is_protected for domain in backend.domains]
    names = {domain.name for domain in protected}
    names &= {key.partition("/")[0] for key in routes if key.count("/") > 1}
    entries = {key.lower(): _NONE for key in routes if key.partition("/")[0] in names}
    for domain in protected:
        if domain.name in names:
            entries[f"{domain}/".lower()] = routes[f"{domain}/"]
    return entries


def _list_name(networks: tuple[str, ...]) -> str:
    return digest(" ".join(networks))


@lru_cache(maxsize=1024)
def _allowed_keys(networks: tuple[str, ...]) -> tuple[str, ...]:
    """Returns the keys of a haproxy map that stand for one allowlist, with one or more keys for each of the
    ``networks``. A key is ``LIST:LENGTH:PREFIX``: a digest of the allowlist, the number of hexadecimal digits of a
    whole address, and the digits with which an allowed address begins.

    Addresses are matched as text because a variable cannot choose one of haproxy's address lists, but can supply
    the beginning of a text prefix.
    """
    name, keys = _list_name(networks), []
    for network in map(ip_network, networks):
        digits = -(-network.prefixlen // 4)
        for part in network.subnets(new_prefix=4 * digits):
            address = part.network_address.packed.hex().upper()
            keys.append(f"{name}:{len(address)}:{address[:digits]}")
    return tuple(keys)
