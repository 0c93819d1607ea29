"""The address at which others reach a host: the one it joined with, or its replacement."""

from contextlib import nullcontext
from unittest.mock import AsyncMock, Mock

import pytest
from support.virtual_clock import VirtualClock

from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.system.interfaces import source_towards
from pyswarm.daemon.ownaddress import POLL_INTERVAL_S, OwnAddress, present_addr
from pyswarm.daemon.state import Membership
from pyswarm.overlay.api import OverlayError

JOINED, OTHER, THIRD = "192.0.2.2", "192.0.2.77", "198.51.100.7"
MANAGERS = ("192.0.2.1:2377", "198.51.100.1:2377")


#: The address from which the host reaches each manager.
LAN = {"192.0.2.1": OTHER}


@pytest.mark.parametrize(
    ("addrs", "ways", "last", "expected"),
    [
        ({JOINED}, {}, JOINED, JOINED),
        # A second address is no reason to leave the first, nor another way to the managers.
        ({JOINED, OTHER}, LAN, JOINED, JOINED),
        ({OTHER}, LAN, JOINED, OTHER),
        ({OTHER, THIRD}, {"192.0.2.1": THIRD, "198.51.100.1": OTHER}, OTHER, OTHER),
        # Another interface led to the managers only while this one had no address.
        ({OTHER, THIRD}, LAN, THIRD, OTHER),
        # The first manager is out of reach, the second is not.
        ({THIRD}, {"198.51.100.1": THIRD}, JOINED, THIRD),
        # The address it joined with is back.
        ({JOINED, OTHER}, LAN, OTHER, JOINED),
        # Between two leases there is no address.
        (set(), {}, JOINED, JOINED),
        (set(), {}, OTHER, OTHER),
        (set(), {"192.0.2.1": "127.0.0.1"}, JOINED, JOINED),
    ],
)
def test_a_hosts_address_is_the_one_it_joined_with_or_uses_towards_managers(
    addrs: set[str], ways: dict[str, str], last: str, expected: str
) -> None:
    assert present_addr(JOINED, last, MANAGERS, addrs, lambda addr: ways.get(addr, "")) == expected


def test_the_source_address_towards_another_host_is_found() -> None:
    assert source_towards("127.0.0.9") == "127.0.0.1"
    assert source_towards("255.255.255.255") == ""


async def test_each_change_of_the_address_is_reported_once() -> None:
    clock, here, told = VirtualClock(), {JOINED}, []

    async def changed(addr: str) -> None:
        told.append(addr)

    own = OwnAddress(
        lambda: JOINED,
        lambda: MANAGERS,
        clock,
        changed,
        lambda: here,
        lambda addr: LAN.get(addr, ""),
        lambda: nullcontext(lambda: True),
    )
    owner = TaskGroupOwner("test")
    owner.spawn(own.run(), "look")
    await clock.advance(3 * POLL_INTERVAL_S)
    assert told == []
    here = {OTHER}
    await clock.advance(3 * POLL_INTERVAL_S)
    assert (told, own.addr) == ([OTHER], OTHER)
    here = {JOINED}
    await clock.advance(3 * POLL_INTERVAL_S)
    assert told == [OTHER, JOINED]
    await owner.stop()


@pytest.mark.parametrize(("listen", "then"), [("0.0.0.0", "0.0.0.0"), (JOINED, OTHER), (THIRD, THIRD)])
def test_a_manager_with_a_new_address_listens_on_it_and_advertises_it(listen: str, then: str) -> None:
    before = Membership(
        node_id="n", cluster_id="c", role="manager", advertise_addr=JOINED, listen_addr=f"{listen}:2377",
        managers=(f"{JOINED}:2377", "192.0.2.3:2377"),
    )  # fmt: skip
    after = before.at(OTHER)
    assert (after.advertise_addr, after.listen_addr) == (OTHER, f"{then}:2377")
    assert after.managers == (f"{OTHER}:2377", "192.0.2.3:2377")
    assert before.at(JOINED) == before


async def test_addresses_are_read_again_only_after_a_change_or_a_failure() -> None:
    clock, here = VirtualClock(), Mock(side_effect=[{JOINED}, OverlayError("no"), {OTHER}])
    own = OwnAddress(
        lambda: JOINED,
        lambda: MANAGERS,
        clock,
        AsyncMock(),
        here,
        lambda _: OTHER,
        lambda: nullcontext(lambda: False),
    )
    owner = TaskGroupOwner("test")
    owner.spawn(own.run(), "look")
    await clock.advance(10 * POLL_INTERVAL_S)
    assert (own.addr, here.call_count) == (OTHER, 3)
    await owner.stop()
