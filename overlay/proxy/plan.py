"""Computes haproxy's next state from the routes (each service's domains and tasks), and the runtime API commands
that lead there. Pure.

The rules:

- Each route has a backend, and keeps it. A service can have several routes, for example for redirects. A new route
  gets a spare backend, as haproxy cannot add one without a reload.
- A task that is no longer ready is withdrawn: it gets no new requests. Its server is due for deletion
  `DELETE_AFTER_S` after the task has ended, which shows in that no route lists the task any more.
- When a route loses its last ready task, its requests are held (delayed) for a new one, unless no task is
  expected, as for a service that was scaled to zero, stopped or removed. Holding ends after `STOP_HOLDING_AFTER_S`
  at the latest.
- The commands add everything new before they remove anything, so that each request in between finds a certificate,
  a route and a task.
- The runtime API cannot change the number of backends, the names excluded from a wildcard's certificate, or any
  setting but the passwords and the delegated names. These changes need a reload.
- A route with text that haproxy could read as syntax is left out.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence

import msgspec

from pyswarm.common.domains.labels import is_wildcard
from pyswarm.common.types.proxy import ProxySettings
from pyswarm.overlay.proxy import config, hold, words
from pyswarm.overlay.proxy.state import ProxyBackend, ProxyState, ServerKey, Withdrawn, holding, server_name
from pyswarm.overlay.proxy.wildcards import exclusions
from pyswarm.overlay.types.proxy import ProxyRoute

#: The smallest number of backends, spares included. A spare backend takes about 55 KB of memory, with its
#: counterpart on the direct path.
MIN_BACKENDS = 128
#: After a task has ended, slow clients have this long to fetch what haproxy has buffered for them.
DELETE_AFTER_S = 10.0
#: A service that has had no ready task for so long is broken rather than restarting, and answers 503 at once.
STOP_HOLDING_AFTER_S = 120.0


class RuntimeCommand(msgspec.Struct, frozen=True):
    """A command for haproxy's runtime API. It has succeeded if the answer contains ``success`` or, if ``success``
    is empty, if the answer is empty.
    """

    line: str
    success: str = ""
    payload: str = ""

    def __repr__(self) -> str:
        return f"Command({self.line!r})"  # the payload can be a private key


def next_state(
    present: ProxyState,
    settings: ProxySettings,
    routes: Sequence[ProxyRoute] | None,
    certificates: dict[str, str],
    now_s: float,
) -> ProxyState:
    """Returns the state in which haproxy serves ``routes`` (each service's domains and tasks) with these settings
    and certificates. If ``routes`` is None, they are not known yet, and the backends of ``present`` stay.

    A route keeps its backend number. The servers of tasks that are no longer ready get no new requests, and are
    kept in ``withdrawn`` until they can be deleted. Routes and settings with text that haproxy could read as
    syntax are left out.
    """
    settings = words.plain_settings(settings)
    count = max(present.backend_count, MIN_BACKENDS)
    if routes is None:
        return msgspec.structs.replace(present, settings=settings, backend_count=count, certificates=certificates)
    routes = [route for route in routes if words.is_plain_route(route)]
    numbers = {backend.service_id: number for number, backend in present.backends.items()}
    # A backend with requests of a removed service is no spare: their retries would reach the next service's tasks.
    taken = present.backends.keys() | present.withdrawn.keys()
    needed = len(taken) + sum(route.service_id not in numbers for route in routes)
    if needed > count:
        count = 2 * needed
    spares = (number for number in range(count) if number not in taken)
    backends = {}
    for route in routes:
        number = numbers[route.service_id] if route.service_id in numbers else next(spares)
        backends[number] = _backend(route, present.backends.get(number), now_s)
    task_ids = {server.task_id for route in routes for server in route.servers}
    return ProxyState(settings, count, backends, _withdrawn(present, backends, task_ids, now_s), certificates)


def needs_reload(present: ProxyState, desired: ProxyState) -> bool:
    """Returns whether haproxy has to be reloaded, because its runtime API cannot make the change from ``present``
    to ``desired``.
    """
    if exclusions(present.certificates) != exclusions(desired.certificates):
        return True
    settings = msgspec.structs.replace(
        present.settings, passwords=desired.settings.passwords, delegated_names=desired.settings.delegated_names
    )
    return (settings, present.backend_count) != (desired.settings, desired.backend_count)


def commands(present: ProxyState, desired: ProxyState, pems: Mapping[str, str]) -> Iterator[RuntimeCommand]:
    """Yields the runtime API commands that change haproxy from ``present`` to ``desired``, for a change that needs
    no reload.

    Everything new is added before anything is removed, so that each request in between finds a certificate, a
    route and a task.
    """
    yield from _add_servers(present, desired)
    yield from _set_certificates(present, desired, pems)
    yield from _change_maps(config.maps(present), config.maps(desired))
    yield from _set_hold(holding(desired) - holding(present), "ready")
    yield from _set_hold(holding(present) - holding(desired), "maint")
    for key in newly_withdrawn(present, desired):
        yield from (RuntimeCommand(f"set server {server} state maint") for server in config.server_refs(key))
    for name in present.certificates.keys() - desired.certificates.keys():
        file = config.certificate_file(name)
        yield RuntimeCommand(f"del ssl crt-list {config.CERTIFICATE_LIST} {file}", "deleted")
        yield RuntimeCommand(f"del ssl cert {file}", "deleted")


def newly_withdrawn(present: ProxyState, desired: ProxyState) -> list[ServerKey]:
    """Returns the servers that are withdrawn in ``desired`` but not yet in ``present``, and so stop getting new
    requests.
    """
    return [
        (number, name)
        for number, servers in desired.withdrawn.items()
        for name in servers
        if name not in present.withdrawn.get(number, {})
    ]


def expired(state: ProxyState, now_s: float) -> list[ServerKey]:
    """Returns the backend number and name of each haproxy server that is due for deletion, because its task has
    ended and the grace period for slow clients is over.
    """
    keys = []
    for number, servers in state.withdrawn.items():
        for name, withdrawn in servers.items():
            if withdrawn.delete_at_s is not None and withdrawn.delete_at_s <= now_s:
                keys.append((number, name))
    return keys


def has_held_too_long(state: ProxyState, now_s: float) -> bool:
    """Returns whether any haproxy backend without a ready task has reached the deadline after which it no longer
    delays requests to wait for a new task.
    """
    return any(
        backend.holds_until_s is not None and backend.holds_until_s <= now_s for backend in state.backends.values()
    )


def without(state: ProxyState, deleted: Collection[ServerKey]) -> ProxyState:
    """Returns a copy of haproxy's ``state`` from which the servers in ``deleted`` are removed. Only
    ``state.withdrawn``, the servers that get no new requests, is affected.
    """
    withdrawn = {}
    for number, servers in state.withdrawn.items():
        kept = {name: server for name, server in servers.items() if (number, name) not in deleted}
        if kept:
            withdrawn[number] = kept
    return msgspec.structs.replace(state, withdrawn=withdrawn)


def _backend(route: ProxyRoute, before: ProxyBackend | None, now_s: float) -> ProxyBackend:
    """Returns the haproxy backend that serves the domains of ``route`` with the route's ready tasks. ``before`` is
    the backend's previous state.

    If the backend has just lost its last ready task, it delays new requests during the next `STOP_HOLDING_AFTER_S`
    at most, to wait for another task. It does not if ``route.scaled_to_zero`` says that no task is expected.
    """
    servers = {server_name(server): server for server in route.servers if server.ready}
    until_s = None
    if before is not None and not servers and not route.scaled_to_zero:
        until_s = now_s + STOP_HOLDING_AFTER_S if before.servers else before.holds_until_s
    holds_until_s = until_s if until_s is not None and now_s < until_s else None
    return ProxyBackend(
        route.service_id, route.service_name, route.domains, servers, holds_until_s, route.options, route.redirect
    )


def _withdrawn(
    present: ProxyState, backends: dict[int, ProxyBackend], task_ids: Collection[str], now_s: float
) -> dict[int, dict[str, Withdrawn]]:
    """Returns the haproxy servers of ``present`` that get no new requests in the new ``backends``, by backend
    number and name. If a server's task is not among ``task_ids``, the task has ended, and the server gets a time
    for its deletion.
    """
    known = {number: dict(servers) for number, servers in present.withdrawn.items()}
    for number, backend in present.backends.items():
        if backends.get(number) != backend:
            candidates = {name: Withdrawn(server) for name, server in backend.servers.items()}
            known.setdefault(number, {}).update(candidates)
    result: dict[int, dict[str, Withdrawn]] = {}
    for number, servers in known.items():
        for name, withdrawn in servers.items():
            if number not in backends or name not in backends[number].servers:
                has_ended = withdrawn.server.task_id not in task_ids
                delete_at_s = (withdrawn.delete_at_s or now_s + DELETE_AFTER_S) if has_ended else None
                result.setdefault(number, {})[name] = Withdrawn(withdrawn.server, delete_at_s)
    return result


def _add_servers(present: ProxyState, desired: ProxyState) -> Iterator[RuntimeCommand]:
    """Yields the runtime API commands that add and enable the haproxy servers which get requests in ``desired``
    but not in ``present``. A server that was disabled but not deleted yet is only enabled again.
    """
    for number, backend in desired.backends.items():
        serving = present.backends[number].servers if number in present.backends else {}
        for name, server in backend.servers.items():
            if name in serving:
                continue
            if name not in present.withdrawn.get(number, {}):
                for ref, line in config.server_lines((number, name), server).items():
                    yield RuntimeCommand(f"add server {ref} {line}", "New server registered")
            *checked, backup = config.server_refs((number, name))
            yield from (RuntimeCommand(f"enable health {ref}") for ref in checked)
            yield from (RuntimeCommand(f"set server {ref} state ready") for ref in (*checked, backup))


def _set_hold(numbers: Collection[int], state: str) -> Iterator[RuntimeCommand]:
    for number in numbers:
        yield RuntimeCommand(f"set server {config.backend_name(number)}/{hold.SERVER} state {state}")


def _set_certificates(
    present: ProxyState, desired: ProxyState, pems: Mapping[str, str]
) -> Iterator[RuntimeCommand]:
    for name, version in desired.certificates.items():
        if present.certificates.get(name) == version:
            continue
        file, is_new = config.certificate_file(name), name not in present.certificates
        if is_new:
            yield RuntimeCommand(f"new ssl cert {file}", "New empty certificate store")
        yield RuntimeCommand(f"set ssl cert {file}", "Transaction created", pems[name])
        yield RuntimeCommand(f"commit ssl cert {file}", "Success!")
        if is_new:
            yield RuntimeCommand(
                f"add ssl crt-list {config.CERTIFICATE_LIST}", "Success!", config.certificate_line(name)
            )


def _change_maps(
    present: dict[str, dict[str, str]], desired: dict[str, dict[str, str]]
) -> Iterator[RuntimeCommand]:
    """Yields the commands that add, change and then delete entries of haproxy's maps."""

    # Keys with higher precedence are added first and deleted last. Otherwise their requests would, in between,
    # reach the service of another key.
    def precedence(key: str) -> tuple[bool, int]:
        return not is_wildcard(key), len(key)

    for file, entries in desired.items():
        had = present[file]
        changed = [key for key, value in entries.items() if had.get(key) != value]
        for key in sorted(changed, key=precedence, reverse=True):
            yield RuntimeCommand(f"{'set' if key in had else 'add'} map {file} {key} {entries[key]}")
    for file in reversed(desired):
        for key in sorted(present[file].keys() - desired[file].keys(), key=precedence):
            yield RuntimeCommand(f"del map {file} {key}")
