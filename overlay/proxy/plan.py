"""Decides what haproxy is to hold next, and which runtime commands take it there. Pure."""

from collections.abc import Collection, Iterator, Mapping, Sequence

import msgspec

from pyswarm.common.domains.labels import is_wildcard
from pyswarm.common.types.proxy import ProxySettings
from pyswarm.overlay.proxy import config, hold, words
from pyswarm.overlay.proxy.state import ProxyBackend, ProxyState, ServerKey, Withdrawn, holding, server_name
from pyswarm.overlay.proxy.wildcards import exclusions
from pyswarm.overlay.types.proxy import ProxyRoute

#: A spare backend takes about 55 KB of memory, with its counterpart on the direct path.
MIN_BACKENDS = 128
#: After a task has ended, slow clients have this long to fetch what haproxy has buffered for them.
DELETE_AFTER_S = 10.0
#: A service that has had no ready task for so long is broken rather than restarting, and answers 503 at once.
STOP_HOLDING_AFTER_S = 120.0


class RuntimeCommand(msgspec.Struct, frozen=True):
    """A line for the runtime API. The answer must contain ``success``, or be empty if that is."""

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
    """The state that serves ``routes``, or, while they are unknown, those of ``present``. A service keeps its
    backend, and servers that go become `Withdrawn`."""
    settings = words.plain_settings(settings)
    count = max(present.backend_count, MIN_BACKENDS)
    if routes is None:
        return msgspec.structs.replace(present, settings=settings, backend_count=count, certificates=certificates)
    routes = [route for route in routes if words.is_plain_route(route)]
    numbers = {backend.service_id: number for number, backend in present.backends.items()}
    # A backend with requests of a removed service is no spare: their retries would reach the next one's tasks.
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
    """Whether the change is one that the runtime API cannot make."""
    if exclusions(present.certificates) != exclusions(desired.certificates):
        return True
    settings = msgspec.structs.replace(present.settings, passwords=desired.settings.passwords)
    return (settings, present.backend_count) != (desired.settings, desired.backend_count)


def commands(present: ProxyState, desired: ProxyState, pems: Mapping[str, str]) -> Iterator[RuntimeCommand]:
    """The commands for a change that needs no reload. All that is new comes before anything is taken away, so that
    each request in between finds a certificate, a route and a task."""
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
    """The servers that get requests in ``present``, and none in ``desired``."""
    return [
        (number, name)
        for number, servers in desired.withdrawn.items()
        for name in servers
        if name not in present.withdrawn.get(number, {})
    ]


def expired(state: ProxyState, now_s: float) -> list[ServerKey]:
    """The withdrawn servers that are to be deleted by now."""
    return [
        (number, name)
        for number, servers in state.withdrawn.items()
        for name, withdrawn in servers.items()
        if withdrawn.delete_at_s is not None and withdrawn.delete_at_s <= now_s
    ]


def has_held_too_long(state: ProxyState, now_s: float) -> bool:
    """Whether a backend is to stop holding requests by now."""
    return any(each.holds_until_s is not None and each.holds_until_s <= now_s for each in state.backends.values())


def without(state: ProxyState, deleted: Collection[ServerKey]) -> ProxyState:
    """The state after these withdrawn servers were deleted."""
    withdrawn = {
        number: kept
        for number, servers in state.withdrawn.items()
        if (kept := {name: each for name, each in servers.items() if (number, name) not in deleted})
    }
    return msgspec.structs.replace(state, withdrawn=withdrawn)


def _backend(route: ProxyRoute, before: ProxyBackend | None, now_s: float) -> ProxyBackend:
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
    known = {number: dict(servers) for number, servers in present.withdrawn.items()}
    for number, backend in present.backends.items():
        if backends.get(number) != backend:
            known.setdefault(number, {}).update((name, Withdrawn(each)) for name, each in backend.servers.items())
    result: dict[int, dict[str, Withdrawn]] = {}
    for number, servers in known.items():
        for name, each in servers.items():
            if number not in backends or name not in backends[number].servers:
                has_ended = each.server.task_id not in task_ids
                delete_at_s = (each.delete_at_s or now_s + DELETE_AFTER_S) if has_ended else None
                result.setdefault(number, {})[name] = Withdrawn(each.server, delete_at_s)
    return result


def _add_servers(present: ProxyState, desired: ProxyState) -> Iterator[RuntimeCommand]:
    for number, backend in desired.backends.items():
        serving = present.backends[number].servers if number in present.backends else {}
        for name, server in backend.servers.items():
            if name in serving:
                continue
            if name not in present.withdrawn.get(number, {}):
                for each, line in config.server_lines((number, name), server).items():
                    yield RuntimeCommand(f"add server {each} {line}", "New server registered")
            *checked, backup = config.server_refs((number, name))
            yield from (RuntimeCommand(f"enable health {each}") for each in checked)
            yield from (RuntimeCommand(f"set server {each} state ready") for each in (*checked, backup))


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
    # Keys that win come first and go last: in between, their requests would reach the service of another one.
    def precedence(key: str) -> tuple[bool, int]:
        return not is_wildcard(key), len(key)

    for file, entries in desired.items():
        had = present[file]
        for key in sorted(
            (key for key, value in entries.items() if had.get(key) != value), key=precedence, reverse=True
        ):
            yield RuntimeCommand(f"{'set' if key in had else 'add'} map {file} {key} {entries[key]}")
    for file in reversed(desired):
        for key in sorted(present[file].keys() - desired[file].keys(), key=precedence):
            yield RuntimeCommand(f"del map {file} {key}")
