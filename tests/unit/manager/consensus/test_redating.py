"""Which stored times count as past, and when the leader corrects them."""

import asyncio
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import msgspec
import pytest
from msgspec import inspect
from support.simulated.virtual_time import VirtualLoop
from support.store import local_store

from pyswarm.common.backupstores.record_files import record_name
from pyswarm.common.types import Cluster, Node, Volume, timestamp
from pyswarm.common.types.backup import Backup, Snapshot
from pyswarm.manager.consensus.leading.redating import RedatingLoop
from pyswarm.manager.consensus.state.clock_skew import usual_offset_s
from pyswarm.manager.consensus.state.entry import KINDS
from pyswarm.manager.consensus.state.past_times import PAST_FIELDS

GOLDEN = Path(__file__).parents[3] / "golden" / "state" / "redated_backup_v5.hex"
#: Deadlines, and the time of a task's status, which is by its node's clock.
OTHER_FIELDS = {"expires_at", "next_run", "readmit_until", "retention_waits_until", "timestamp"}
#: Likewise, and the time in a queued notification, by which its delivery is recognized.
OTHER_FIELDS |= {"cached_until", "silent_until", "time"}
#: The status ignores a kill for memory that lies more than an hour ahead.
OTHER_FIELDS |= {"memory_killed_at"}
DAY_S = 86_400


def time_fields(kind: inspect.Type, name: str = "") -> Iterator[str]:
    if isinstance(kind, inspect.DateTimeType):
        yield name
    for field in getattr(kind, "fields", ()):
        yield from time_fields(field.type, field.name)
    inner = (getattr(kind, "item_type", None), getattr(kind, "type", None))
    for part in filter(None, (*getattr(kind, "types", ()), *inner)):
        yield from time_fields(part, name)


def test_each_stored_time_is_known_as_past_or_not() -> None:
    kinds = (inspect.type_info(kind) for name, kind in KINDS.items() if name != "certificate")
    assert {name for kind in kinds for name in time_fields(kind)} == PAST_FIELDS | OTHER_FIELDS


def test_a_redated_backup_is_read_and_has_a_new_record() -> None:
    backup = Backup("b", Snapshot(id="a" * 64), started_at=timestamp(2e9), redated_at=timestamp(1.8e9))
    assert msgspec.msgpack.decode(bytes.fromhex(GOLDEN.read_text()), type=Backup) == backup
    assert record_name("key", backup) != record_name("key", msgspec.structs.replace(backup, redated_at=None))


def test_a_volume_whose_retention_waits_is_read() -> None:
    volume = Volume("v", retention_waits_until=timestamp(2e9))
    stored = GOLDEN.with_name("waiting_volume_v5.hex").read_text()
    assert msgspec.msgpack.decode(bytes.fromhex(stored), type=Volume) == volume


@pytest.mark.parametrize(
    ("offsets_s", "usual_s"), [([], 0), ([0, 500], 0), ([-500, 0], 0), ([0, 0, 500], 0), ([0, 500, 501], 500)]
)
def test_most_clocks_are_right_and_else_the_leaders(offsets_s: list[float], usual_s: float) -> None:
    assert usual_offset_s(offsets_s) == usual_s


@pytest.mark.parametrize(
    ("back_s", "others_ahead_s", "is_redated"),
    [(DAY_S, 0, True), (DAY_S, DAY_S, False), (55, 0, False), (20 * DAY_S, 0, True), (400 * DAY_S, 0, False)],
    ids=["corrected", "others-disagree", "small", "swarm-made-ahead", "before-the-root"],
)
def test_only_a_trusted_clock_corrects_times(back_s: int, others_ahead_s: int, is_redated: bool) -> None:
    async def story(clock: VirtualLoop) -> None:
        store, _ = local_store(clock)
        await store.update(lambda tx: tx.create(Cluster(id="c")))
        clock.start_s += 10 * DAY_S
        offsets_s = {"a": 0.0, "b": others_ahead_s, "c": others_ahead_s}
        running = asyncio.create_task(RedatingLoop(store, clock, lambda: offsets_s).run())
        await clock.sleep(30)
        await store.update(lambda tx: tx.create(Node(id="first")))
        await store.update(lambda tx: tx.create(Node(id="second")))
        before = store.view.nodes.find("first")
        clock.offset_s = -back_s
        await store.update(lambda tx: tx.create(Node(id="third")))
        await clock.sleep(30)
        assert (store.view.nodes.find("first") != before) is is_redated
        if is_redated:
            ordered = sorted(store.view.nodes.values(), key=lambda node: node.created_at)
            assert [node.id for node in ordered] == ["first", "second", "third"]
        running.cancel()
        await asyncio.wait([running])
        await store.close()

    with closing(VirtualLoop()) as loop:
        loop.run_until_complete(story(loop))
