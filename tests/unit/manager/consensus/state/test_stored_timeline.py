"""The timeline's bound, and its place in log entries and snapshots."""

from datetime import timedelta
from pathlib import Path

import msgspec

from pyswarm.common.types import EPOCH
from pyswarm.common.types.timeline import MAX_TIMELINE_BYTES, TimelineEntry
from pyswarm.manager.consensus.state.machine import Machine
from pyswarm.manager.consensus.state.timeline import Timeline

GOLDEN = Path(__file__).parents[4] / "golden" / "state"
TEXT = "x" * 4000
FITTING = MAX_TIMELINE_BYTES // len(TEXT)
#: The entry in ``timeline_v10.hex``.
STORED = TimelineEntry(
    id="t1",
    kind="crash",
    type="service",
    name="shop_web",
    text="Crashed with exit code 3",
    at=EPOCH + timedelta(days=1),
    until=EPOCH + timedelta(days=2),
    is_open=True,
    count=30,
    key="s1/3",
    user="ann",
    stacks=("shop",),
    nodes=("h1",),
    affected={"shop_web": "shop"},
    task_id="t1",
    deployment=7,
    is_warning=True,
)


def entries(name: str, count: int, day: int = 0) -> list[bytes]:
    at = EPOCH + timedelta(days=day)
    return [
        msgspec.msgpack.encode(TimelineEntry(id=f"{name}{number}", name=name, text=TEXT, at=at))
        for number in range(count)
    ]


def test_a_busy_service_pushes_out_only_its_own_entries_and_those_older_than_the_period() -> None:
    timeline = Timeline([*entries("old", 3), *entries("quiet", 3, day=20), *entries("busy", 2 * FITTING, day=40)])
    ids = [entry.id for entry in timeline.entries()]
    assert ids[:3] == ["quiet0", "quiet1", "quiet2"]
    assert (ids[-1], "busy0" in ids) == (f"busy{2 * FITTING - 1}", False)
    assert MAX_TIMELINE_BYTES - 2 * len(TEXT) < timeline.size_bytes <= MAX_TIMELINE_BYTES


def test_among_many_small_services_the_oldest_entries_go() -> None:
    timeline = Timeline(data for number in range(FITTING) for data in entries(f"s{number}-", 2))
    assert not list(timeline.newest_of("s0-"))
    assert len(list(timeline.newest_of(f"s{FITTING - 1}-"))) == 2


def test_a_restored_timeline_drops_the_same_entries() -> None:
    first = Timeline([*entries("a", 400), *entries("b", 400), b"\xc0", *entries("a", 5)])
    second = Timeline(first.encoded())
    for timeline in (first, second):
        timeline.extend(entries("c", 400))
    assert first.encoded() == second.encoded()
    assert first.size_bytes == sum(map(len, first.encoded()))


def test_a_stored_entry_opens_from_the_log_and_from_a_snapshot() -> None:
    machine, restored = Machine(), Machine()
    machine.apply(1, bytes.fromhex((GOLDEN / "timeline_v10.hex").read_text()))
    restored.restore(machine.snapshot()(), 1)
    assert list(restored.timeline.entries()) == [STORED]
    assert restored.timeline.open_entries("crash") == {"s1/3": STORED}
