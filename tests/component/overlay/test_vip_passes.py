"""How often all tables of virtual IPs are read while some container's table is changed from outside."""

from support.virtual_clock import VirtualClock

from pyswarm.overlay.vips.service import CHECK_PAUSE_S, VipService


class CountedPasses(VipService):
    """Counts how often all tables are to be read."""

    looks = 0

    def resync(self) -> None:
        """Counts the call."""
        self.looks += 1
        super().resync()


async def test_tables_that_keep_changing_are_not_read_continuously() -> None:
    clock = VirtualClock()
    service = CountedPasses(None, lambda _client: None, clock=clock)
    await service.start()
    try:
        service.damaged()
        await clock.settle()
        assert service.looks == 1
        for _ in range(100):  # a container whose root changes its table without end
            service.damaged()
            await clock.advance(CHECK_PAUSE_S / 50)
        assert service.looks == 3
        await clock.advance(10 * CHECK_PAUSE_S)
        assert service.looks in (3, 4), "the last one is looked at, and then there is nothing to look for"
    finally:
        await service.stop()
