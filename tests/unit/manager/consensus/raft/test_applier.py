"""The applier stops at committed entries that it cannot apply."""

import asyncio
from pathlib import Path
from unittest import mock

import pytest
from support.raft_cluster import Ledger

from pyswarm.common.errors import NewerRelease, OutcomeUnknown
from pyswarm.manager.consensus.raft import Keyring, LogPace, RaftConfig
from pyswarm.manager.consensus.raft import effects as fx
from pyswarm.manager.consensus.raft.applier import Applier
from pyswarm.manager.consensus.raft.disk import Disk
from pyswarm.manager.consensus.raft.entries import REGULAR, SnapshotInfo
from pyswarm.manager.consensus.raft.snapshots import SnapshotStore
from pyswarm.manager.consensus.raft.waiters import Proposal


@pytest.mark.parametrize("unreadable", [REGULAR + b"newer", b"\x7fan entry of another kind"])
async def test_a_manager_stops_applying_and_leading_at_an_entry_of_a_newer_release(
    tmp_path: Path, unreadable: bytes
) -> None:
    ledger, failures, told = Ledger(), list[Exception](), list[bool]()
    ledger.newer = b"newer"
    applier = Applier(
        RaftConfig(str(tmp_path), "me", "me:2377"),
        ledger,
        SnapshotStore(tmp_path, Disk(), Keyring(tmp_path, Disk())),
        SnapshotInfo(1, 0, ()),
        lambda _snapshot: None,
        failures.append,
        asyncio.get_running_loop().time,
    )
    applier.on_leadership(lambda leads, _term: told.append(leads))
    applier.take([fx.LeadershipGained(1, 1)])
    waiting = [Proposal(asyncio.get_running_loop().create_future(), b"") for _ in range(2)]
    applier.take(
        [fx.CommittedEntries([(REGULAR + b"one", 2, 1), (unreadable, 3, 1), (REGULAR + b"two", 4, 1)], {})]
    )
    applier.take(
        [fx.CommittedEntries([(REGULAR + b"three", 5, 1)], {5: waiting[0]}), fx.Resolve(waiting[1], None)]
    )
    applier.take([fx.LeadershipGained(2, 5)])
    assert ledger.commands == [b"one"]
    assert applier.applied_index == 2
    assert [type(failure) for failure in failures] == [NewerRelease]
    assert [type(waiter.future.exception()) for waiter in waiting] == [OutcomeUnknown] * 2
    assert told == [True, False]
    await applier.stop()


async def test_the_number_of_entries_between_snapshots_can_be_configured(tmp_path: Path) -> None:
    saved: asyncio.Queue[SnapshotInfo] = asyncio.Queue()
    pace = LogPace()
    applier = Applier(
        RaftConfig(str(tmp_path), "me", "me:2377", snapshot_every_entries=1000),
        Ledger(),
        SnapshotStore(tmp_path, Disk(), Keyring(tmp_path, Disk())),
        SnapshotInfo(1, 0, ()),
        saved.put_nowait,
        lambda _failure: None,
        asyncio.get_running_loop().time,
        lambda: pace,
    )
    applier.take([fx.CommittedEntries([(REGULAR + b"x", index, 1) for index in range(2, 7)], {})])
    assert applier.applied_index == 6
    pace = LogPace(snapshot_every_entries=6)
    applier.take([fx.CommittedEntries([(REGULAR + b"x", 7, 1)], {})])
    assert (await saved.get()).index == 7
    applier.take([fx.CommittedEntries([(REGULAR + b"x", 8, 1)], {})])
    await applier.stop()
    assert saved.empty()


async def test_a_requested_snapshot_that_gets_no_thread_is_written_after_the_next_entry(tmp_path: Path) -> None:
    saved, failures = asyncio.Queue[SnapshotInfo](), list[Exception]()
    applier = Applier(
        RaftConfig(str(tmp_path), "me", "me:2377"),
        Ledger(),
        SnapshotStore(tmp_path, Disk(), Keyring(tmp_path, Disk())),
        SnapshotInfo(1, 0, ()),
        saved.put_nowait,
        failures.append,
        asyncio.get_running_loop().time,
    )
    applier.want_snapshot()
    with mock.patch("threading.Thread.start", side_effect=RuntimeError("can't start new thread")):
        applier.take([fx.CommittedEntries([(REGULAR + b"x", 2, 1)], {})])
    await asyncio.sleep(0)  # The applier learns of the failure at the loop's next turn.
    applier.take([fx.CommittedEntries([(REGULAR + b"x", 3, 1)], {})])
    assert not failures
    assert (await saved.get()).index == 3
    await applier.stop()


async def test_the_loop_runs_between_large_entries(tmp_path: Path) -> None:
    ledger = Ledger()
    applier = Applier(
        RaftConfig(str(tmp_path), "me", "me:2377"),
        ledger,
        SnapshotStore(tmp_path, Disk(), Keyring(tmp_path, Disk())),
        SnapshotInfo(1, 0, ()),
        lambda _snapshot: None,
        lambda _failure: None,
        lambda: float(len(ledger.commands)),  # each entry takes a second
    )
    applier.take([fx.CommittedEntries([(REGULAR + b"x" * 100_000, index, 1) for index in range(2, 7)], {})])
    assert len(ledger.commands) == 1
    await applier.stop()
    assert len(ledger.commands) == 5
