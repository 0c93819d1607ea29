"""What the proxy is to hold, the commands for a change, and when a change is reported."""

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pyswarm.common.domains.labels import parse_domains
from pyswarm.common.types import Domain, DomainOptions
from pyswarm.common.types.proxy import ProxySettings
from pyswarm.overlay.etcd.model import Synced
from pyswarm.overlay.proxy import config, plan
from pyswarm.overlay.proxy.drain import SHORT_DRAIN_S, Drains
from pyswarm.overlay.proxy.names import CONFIG_FILE
from pyswarm.overlay.proxy.state import ProxyState, holding
from pyswarm.overlay.types.proxy import ProxyRoute, ProxyServer

SETTINGS = ProxySettings()
EMPTY = ProxyState(SETTINGS, plan.MIN_BACKENDS)
TASK = ProxyServer("task", "10.0.0.2", 80)


def route(name: str, domains: str = "", *servers: ProxyServer) -> ProxyRoute:
    return ProxyRoute(name, name, tuple(parse_domains(domains or f"{name}.test")), servers)


def after(state: ProxyState, *routes: ProxyRoute, now_s: float = 1.0) -> ProxyState:
    return plan.next_state(state, SETTINGS, routes, {}, now_s)


def lines(present: ProxyState, desired: ProxyState) -> list[str]:
    return [command.line for command in plan.commands(present, desired, {})]


def test_one_more_of_many_services_takes_the_same_commands_as_the_first() -> None:
    many = [route(f"s{number}", "", TASK) for number in range(1000)]
    present = after(EMPTY, *many)
    desired = after(present, route("new", "", TASK), *many)
    assert not plan.needs_reload(present, desired)
    first = lines(EMPTY, after(EMPTY, route("new", "", TASK)))
    assert [line.replace("b1000", "b0") for line in lines(present, desired)] == first


def test_the_backend_of_a_removed_service_is_reused_only_after_its_servers_are_deleted() -> None:
    state = after(after(EMPTY, route("old", "", TASK)), route("a"))
    state = after(state, route("a"), route("b"))
    assert {number: backend.service_id for number, backend in state.backends.items()} == {1: "a", 2: "b"}
    state = plan.without(state, plan.expired(state, 1.0 + plan.DELETE_AFTER_S))
    assert after(state, route("c")).backends[0].service_id == "c"


def test_a_withdrawn_server_stays_while_its_task_may_run() -> None:
    stopping = route("web", "", msgspec.structs.replace(TASK, ready=False))
    state = after(after(EMPTY, route("web", "", TASK)), stopping)
    assert plan.expired(state, 1000.0) == []
    state = after(after(state, route("web"), now_s=1000.0), route("web"), now_s=1001.0)
    assert plan.expired(state, 999.0 + plan.DELETE_AFTER_S) == []
    assert len(plan.expired(state, 1000.0 + plan.DELETE_AFTER_S)) == 1


def test_requests_are_held_for_a_limited_time_after_the_last_task() -> None:
    serving = after(EMPTY, route("web", "", TASK))
    held = after(after(serving, route("web"), now_s=10.0), route("web"), now_s=20.0)
    assert (holding(serving), holding(held)) == (set(), {0})
    assert not plan.has_held_too_long(held, 9.0 + plan.STOP_HOLDING_AFTER_S)
    assert plan.has_held_too_long(held, 10.0 + plan.STOP_HOLDING_AFTER_S)
    assert not holding(after(held, route("web"), now_s=10.0 + plan.STOP_HOLDING_AFTER_S))
    assert not holding(after(held, route("web", "", TASK)))


def test_no_request_is_held_for_a_service_that_never_served_or_was_scaled_to_zero() -> None:
    assert not holding(after(after(EMPTY, route("web")), route("web")))
    stopped = msgspec.structs.replace(route("web"), scaled_to_zero=True)
    assert not holding(after(after(EMPTY, route("web", "", TASK)), stopped))


def test_a_path_never_reaches_the_service_of_a_shorter_one_during_a_change() -> None:
    both = after(EMPTY, route("web", "shop.test"), route("api", "shop.test/api"))
    assert [line.split()[3] for line in lines(EMPTY, both)] == ["shop.test/api/", "shop.test/"]
    assert [line.split()[3] for line in lines(both, after(both))] == ["shop.test/", "shop.test/api/"]


def test_routes_stay_while_none_are_known() -> None:
    state = after(EMPTY, route("web", "", TASK))
    assert plan.next_state(state, SETTINGS, None, {}, 2.0) == state


@pytest.mark.parametrize("text", ["a b", "a\nb", "a;b", "a#b", '"', "'", "$HOME", "%[src]", "a\\", "a<<", "é"])
def test_text_with_a_meaning_reaches_neither_files_nor_commands(text: str) -> None:
    good = route("good", "", TASK)
    bad = [
        ProxyRoute("1", text, (Domain("a.test"),)),
        ProxyRoute("2", "b", (Domain(text),)),
        ProxyRoute("3", "c", (Domain("c.test", f"/{text}"),)),
        *(
            route(f"d{number}", "", msgspec.structs.replace(TASK, **{field: text}))
            for number, field in enumerate(("task_id", "addr", "source_addr"))
        ),
    ]
    odd_settings = ProxySettings(trusted_proxies=(text,), acme_thumbprint=text)
    assert plan.next_state(EMPTY, odd_settings, [*bad, good], {}, 1.0) == after(EMPTY, good)


def test_a_command_does_not_show_its_key() -> None:
    desired = plan.next_state(EMPTY, SETTINGS, [], {"shop.test": "1"}, 1.0)
    commands = list(plan.commands(EMPTY, desired, {"shop.test": "PRIVATE"}))
    assert "PRIVATE" in [command.payload for command in commands]
    assert "PRIVATE" not in repr(commands)


@st.composite
def some_routes(draw: st.DrawFn) -> list[ProxyRoute]:
    domains = draw(st.permutations(["a.test", "a.test/x", "b.test/x"]))
    options = [DomainOptions(), DomainOptions(auth="s", sticky=True), DomainOptions(allow=("10.0.0.0/7",))]
    plain = [
        route(
            name,
            domain,
            *(
                ProxyServer(
                    f"{name}{task}", "10.0.0.2", draw(st.sampled_from([80, 81])), ready=draw(st.booleans())
                )
                for task in draw(st.sets(st.integers(1, 2)))
            ),
        )
        for name, domain in zip(draw(st.lists(st.sampled_from("pqr"), unique=True)), domains, strict=False)
    ]
    return [msgspec.structs.replace(each, options=draw(st.sampled_from(options))) for each in plain]


@settings(max_examples=60)
@given(st.lists(some_routes(), max_size=5))
def test_the_commands_lead_to_what_the_files_say(steps: list[list[ProxyRoute]]) -> None:
    built_in = {"/hold": False, ".direct/tasks": True, ".direct/connected": True, ".direct/failed": True}
    state, enabled, routes = (
        EMPTY,
        {f"b{n}{name}": is_ready for n in range(plan.MIN_BACKENDS) for name, is_ready in built_in.items()},
        dict[tuple[str, str], str](),
    )
    for step in steps:
        present, state = state, after(state, *step)
        for line in lines(present, state):
            match line.split():
                case ["add", "server", server, *_]:
                    assert server not in enabled
                    enabled[server] = False
                case ["set", "server", server, "state", word]:
                    assert enabled[server] != (word == "ready")
                    enabled[server] = word == "ready"
                case [verb, "map", file, key, value]:
                    assert ((file, key) in routes) == (verb == "set")
                    routes[file, key] = value
                case ["del", "map", file, key]:
                    del routes[file, key]
        files = config.files(state, can_abort=True)
        assert routes == {
            (file, key): value
            for file in config.maps(state)
            for key, value in map(str.split, files[file].splitlines())
        }
        assert enabled == {
            f"b{section.split()[0]}/{line.split()[1]}": not line.endswith(" disabled")
            for section in files["haproxy.cfg"].split("\nbackend b")[1:]
            for line in section.splitlines()
            if line.startswith("  server ")
        }
        assert lines(state, after(state, *step)) == []


def test_writes_are_reported_in_order_and_in_time() -> None:
    drains, first, second, third = Drains(), Synced((1, 1)), Synced((1, 2)), Synced((1, 3))
    drains.add(first, [(0, "a")], 0.0)
    drains.add(second, [], 1.0)
    drains.add(third, [(0, "b")], 2.0)
    assert drains.finish({(0, "a")}, 2.0) == []
    assert drains.finish({(0, "a"), (0, "b")}, SHORT_DRAIN_S) == [first, second]
    assert drains.finish(set(), SHORT_DRAIN_S) == [third]


def test_no_rule_for_requests_follows_the_choice_of_a_backend() -> None:
    """haproxy warns of that order at every start and reload."""
    text = config.files(after(EMPTY, route("web", "", TASK)), can_abort=True)[CONFIG_FILE]
    frontends = [section for section in text.split("\n\n") if section.startswith("frontend")]
    assert len(frontends) == 2
    for frontend in frontends:
        assert frontend.rindex("http-request") < frontend.index("_backend ")
