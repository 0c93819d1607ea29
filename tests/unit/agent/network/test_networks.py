"""How the engine's networks are matched with those of the cluster, as engines of all releases show them."""

from typing import Any

import pytest
from support.agents import a_network

from pyswarm.agent.engine.networks import conflicts_with, has_wanted_settings
from pyswarm.agent.network.dataplane import local
from pyswarm.overlay.api import bridge_network_options

WANTED = bridge_network_options(local(a_network()))


def shown(*, name: str = "app", options: dict[str, str] | None = None, **more: Any) -> dict[str, Any]:
    """A network made of WANTED, as the engine lists it."""
    return {"Name": name, "IPAM": WANTED["IPAM"], "Options": {**WANTED["Options"], **(options or {})}, **more}


def test_settings_that_the_engine_adds_do_not_make_a_network_differ() -> None:
    """Otherwise the agent would replace a network that is in use."""
    assert has_wanted_settings(shown(), "app", WANTED)
    # default-network-opts of the engine's configuration.
    assert has_wanted_settings(shown(options={"com.docker.network.bridge.enable_icc": "false"}), "app", WANTED)
    v6 = {"Subnet": "fd00:1::/64", "Gateway": "fd00:1::1"}
    both = {"Driver": "default", "Config": [v6, *WANTED["IPAM"]["Config"]]}
    assert has_wanted_settings(shown(EnableIPv4=True, EnableIPv6=True, IPAM=both), "app", WANTED)


@pytest.mark.parametrize(
    "other",
    [
        shown(name="back"),
        shown(options={"com.docker.network.driver.mtu": "1400"}),
        {**shown(), "Options": None},
        shown(IPAM={"Config": [{"Subnet": "10.77.1.0/24", "Gateway": "10.77.1.254"}]}),
        shown(IPAM={"Config": None}),
    ],
)
def test_a_network_with_other_settings_does_not_match(other: dict[str, Any]) -> None:
    assert not has_wanted_settings(other, "app", WANTED)


def test_a_network_with_the_same_name_bridge_or_addresses_is_in_the_way() -> None:
    elsewhere = {"Config": [{"Subnet": "fd00:1::/64"}, {"Subnet": "10.99.0.0/24"}]}
    free = {"Name": "back", "IPAM": elsewhere, "Options": {}}
    assert not conflicts_with(free, "app", WANTED)
    assert conflicts_with({**free, "Name": "app"}, "app", WANTED)
    assert conflicts_with({**free, "Options": WANTED["Options"]}, "app", WANTED)
    over = {"Config": [{"Subnet": "fd00:1::/64"}, {"Subnet": "10.77.0.0/16"}]}
    assert conflicts_with({**free, "IPAM": over}, "app", WANTED)
