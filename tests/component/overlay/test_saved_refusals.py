"""The file in which a host's record of refused packets outlasts its daemon."""

from pathlib import Path

from support.virtual_clock import VirtualClock

from pyswarm.overlay.isolation.record import CountedPackets, RefusalRecord
from pyswarm.overlay.isolation.saved import SAVE_PAUSE_S, SavedRefusals

PACKETS = [CountedPackets("a", "b", 6, 5432, 2)]


def next_daemons_lines(path: Path, clock: VirtualClock) -> list[tuple[int, int, int]]:
    reports = (record.report(clock.monotonic()) for record in SavedRefusals(path, clock).read().values())
    return [(line.port, line.packets, round(line.age_s)) for report in reports for line in report.refusals]


async def test_the_next_daemon_has_the_lines_with_their_ages(tmp_path: Path) -> None:
    path, clock, record = tmp_path / "refusals", VirtualClock(), RefusalRecord("net")
    saved = SavedRefusals(path, clock)
    await saved.save([record], is_urgent=True)
    assert not path.exists(), "a host that refuses nothing writes nothing"
    for _ in range(2):
        record.add(PACKETS, clock.monotonic() - 5)
        await saved.save([record], is_urgent=False)
    assert next_daemons_lines(path, clock) == [(5432, 2, 5)], "the second write waits"
    await clock.advance(SAVE_PAUSE_S)
    await saved.save([record], is_urgent=False)
    await clock.advance(100)
    assert next_daemons_lines(path, clock) == [(5432, 4, 105 + SAVE_PAUSE_S)]
    await saved.save([], is_urgent=True)
    assert not next_daemons_lines(path, clock)


async def test_a_file_that_cannot_be_read_or_written_stops_nothing(tmp_path: Path) -> None:
    (path := tmp_path / "refusals").write_bytes(b"damaged")
    clock, record = VirtualClock(), RefusalRecord("net")
    assert not next_daemons_lines(path, clock)
    record.add(PACKETS, clock.monotonic())
    await SavedRefusals(path / "below a file", clock).save([record], is_urgent=True)
    assert path.read_bytes() == b"damaged"
