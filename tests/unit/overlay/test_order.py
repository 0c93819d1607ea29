"""A task's forwarding entries exist for as long as names and virtual IPs resolve to it."""

import msgspec
import pytest

from pyswarm.overlay.etcd.model import EndpointEntry, NetworkEntry, OverlayState
from pyswarm.overlay.state.order import lacks_entries, split_away, with_away, with_still_named

NETWORKS = {"n": NetworkEntry("n", "app", 4097, "10.0.0.0/24", "10.0.0.1", 1450)}


def state(*endpoints: EndpointEntry) -> OverlayState:
    return OverlayState(networks=NETWORKS, endpoints={(e.network_id, e.endpoint_id): e for e in endpoints})


def endpoint(task: str = "t", addr: str = "10.0.0.5", *, ready: bool = True, node: str = "h2") -> EndpointEntry:
    return EndpointEntry(task, "n", addr, "02:42:0a:00:00:05", node, "s", "web", 1, ready)


@pytest.mark.parametrize(
    ("entries_made", "ahead"),
    [
        (None, True),
        (state(), True),
        (state(endpoint(ready=False)), False),
        (state(endpoint()), False),
        (state(endpoint(addr="10.0.0.6")), True),
        (state(endpoint(node="h3")), True),
    ],
)
def test_entries_are_missing_for_a_new_ready_task(entries_made: OverlayState | None, ahead: bool) -> None:
    assert lacks_entries(state(endpoint()), entries_made, {"n"}) is ahead


def test_tasks_that_no_name_resolves_to_need_no_entries() -> None:
    assert not lacks_entries(state(endpoint(ready=False)), None, {"n"})
    assert not lacks_entries(state(endpoint()), None, {"another"})


def test_entries_of_an_ended_task_stay_while_names_still_resolve_to_it() -> None:
    kept = with_still_named(state(endpoint("other", "10.0.0.6")), state(endpoint()))
    assert kept.endpoints == {
        ("n", "t"): endpoint(ready=False),
        ("n", "other"): endpoint("other", "10.0.0.6"),
    }


def test_entries_are_removed_once_names_do_not_need_them() -> None:
    now = state()
    assert with_still_named(now, None) is now
    assert with_still_named(now, now) is now
    assert with_still_named(now, state(endpoint(ready=False))) is now
    without = msgspec.structs.replace(now, networks={})
    assert with_still_named(without, state(endpoint())) is without


def test_a_reused_address_belongs_to_the_new_task() -> None:
    now = state(endpoint("new", node="h3", ready=False))
    assert with_still_named(now, state(endpoint())) is now


def test_tasks_of_absent_hosts_get_forwarding_entries_only() -> None:
    here, lost = endpoint("here"), msgspec.structs.replace(endpoint("lost", "10.0.0.6", ready=False), away=True)
    heard, away = split_away(state(here, lost))
    assert heard == state(here)
    assert with_away(heard, away) == state(here, lost)
    assert split_away(heard) == (heard, {})
    assert with_away(heard, {}) is heard
