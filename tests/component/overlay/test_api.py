"""What the overlay has its parts do. The parts do not touch the kernel here."""

import pytest
from support.virtual_clock import VirtualClock

from pyswarm.overlay import api, parts
from pyswarm.overlay.coordination.nameupdates import NameUpdates
from pyswarm.overlay.coordination.nftmonitor import NftMonitor
from pyswarm.overlay.dns.service import NameService
from pyswarm.overlay.enginerules.service import EngineRules
from pyswarm.overlay.etcd.model import OverlayState, Synced
from pyswarm.overlay.forwarding.service import Forwarding
from pyswarm.overlay.shaping.service import ShapingService
from pyswarm.overlay.vips.service import VipService


class Calls:
    """What the parts were asked to do, by their names."""

    def __init__(self) -> None:
        self.compared: list[str] = []
        self.followed_at_once: list[bool] = []


@pytest.fixture
def calls(monkeypatch: pytest.MonkeyPatch) -> Calls:
    """Gives each `Overlay` that the test makes parts that only note their calls."""
    made = Calls()

    async def nothing(*_args: object) -> None:
        pass

    def part(kind: type, **methods: object) -> None:
        def resync(_self: object) -> None:
            made.compared.append(kind.__name__)

        quiet = {"start": nothing, "stop": nothing, "resync": resync}
        monkeypatch.setattr(parts, kind.__name__, type(kind.__name__, (kind,), quiet | methods))

    for kind in (VipService, ShapingService, EngineRules, parts.HostFirewall, NameUpdates):
        part(kind)
    part(parts.AntiSpoofing, keep_lease=nothing)
    part(Forwarding, follow=lambda _self, *, at_once: made.followed_at_once.append(at_once))
    monkeypatch.setattr(parts, "remove_leftover_tables", lambda _kept: None)
    part(NameService)
    part(NftMonitor, start=lambda _self: None, stop=lambda _self: None)
    part(parts.SelfCheck, run=nothing)
    return made


async def no_engine() -> api.EngineView:
    raise api.OverlayError("there is no engine")


def overlay(clock: VirtualClock) -> api.Overlay:
    made = parts.OverlayParts(
        node_id="n1",
        underlay_addr="192.0.2.1",
        clock=clock,
        ask_engine=no_engine,
        on_draining=lambda _task_ids: None,
    )
    return api.Overlay(made)


async def test_published_ports_follow_at_once_each_time_that_the_leader_asks(calls: Calls) -> None:
    host = overlay(VirtualClock())
    for synced in (
        Synced((1, 1), asked=(1, 1)),
        Synced((1, 2), asked=(1, 1)),
        Synced((1, 4), asked=(1, 3)),
        None,
    ):
        host.update(OverlayState(synced=synced))
    assert calls.followed_at_once == [True, False, True, False]


async def test_everything_in_the_kernel_is_compared_regularly(calls: Calls) -> None:
    clock = VirtualClock()
    host = overlay(clock)
    await host.start()
    try:
        for _ in range(2):
            calls.compared.clear()
            await clock.advance(parts.RESYNC_S)
            assert sorted(calls.compared) == [
                "AntiSpoofing",
                "EngineRules",
                "Forwarding",
                "HostFirewall",
                "NameService",
                "NameUpdates",
                "ShapingService",
                "VipService",
            ]
    finally:
        await host.stop()
