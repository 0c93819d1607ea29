"""Which states of the cluster change how packets travel."""

import pytest
from msgspec.structs import replace

from pyswarm.overlay.etcd.model import (
    EndpointEntry,
    NetworkEntry,
    NodeEntry,
    OverlayState,
    PublishedPort,
    ServiceEntry,
    Synced,
)
from pyswarm.overlay.state.readiness import publishes, same_paths

KEY = ("n", "t")
TASK = EndpointEntry("t", "n", "10.0.0.5", "02:42:0a:00:00:05", "h2", "s", "web", 1)
BEFORE = OverlayState(
    nodes={"h2": NodeEntry("h2", "two", "192.168.0.2")},
    networks={"n": NetworkEntry("n", "app", 4097, "10.0.0.0/24", "10.0.0.1", 1450)},
    endpoints={KEY: TASK},
    services={"s": ServiceEntry("s", "web")},
)
PUBLISHED = replace(BEFORE, services={"s": ServiceEntry("s", "web", ports=(PublishedPort("tcp", 80, 80),))})


def ready(state: OverlayState) -> OverlayState:
    return replace(state, endpoints={KEY: replace(TASK, ready=True)}, synced=Synced((1, 2)))


def test_a_task_that_becomes_ready_changes_no_path() -> None:
    assert same_paths(ready(BEFORE), BEFORE)
    assert not publishes(BEFORE)


def test_a_task_changes_no_path_when_it_starts_or_has_started() -> None:
    starting = replace(TASK, started=True, hostnames=("0123456789ab",))
    running = replace(TASK, ready=True, hostnames=starting.hostnames)
    assert same_paths(replace(BEFORE, endpoints={KEY: starting}), BEFORE)
    assert same_paths(replace(BEFORE, endpoints={KEY: running}), replace(BEFORE, endpoints={KEY: starting}))


def test_published_ports_lead_to_a_task_once_it_is_ready() -> None:
    assert not same_paths(ready(PUBLISHED), PUBLISHED)
    assert publishes(PUBLISHED)


@pytest.mark.parametrize(
    "changed",
    [
        {"nodes": {"h2": NodeEntry("h2", "two", "192.168.0.3")}},
        {"networks": {}},
        {"endpoints": {}},
        {"endpoints": {KEY: TASK, ("n", "u"): replace(TASK, endpoint_id="u", addr="10.0.0.6")}},
        {"endpoints": {KEY: replace(TASK, node_id="h3")}},
        {"endpoints": {KEY: replace(TASK, mac="02:42:0a:00:00:06", ready=True)}},
        {"services": {}},
    ],
)
def test_everything_else_may_change_paths(changed: dict[str, object]) -> None:
    assert not same_paths(replace(BEFORE, **changed), BEFORE)
