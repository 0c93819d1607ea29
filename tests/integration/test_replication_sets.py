"""The standbys of volumes that one task writes are of one moment, wherever a round ends. On real file systems."""

import itertools
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from unittest import mock

import pytest
from support.replica_hosts import ReplicaCluster, replica_cluster

from pyswarm.agent.engine.pauses import PauseTooShort
from pyswarm.agent.volumes.replication.copies import Copies
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.ids import new_id
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import Volume
from pyswarm.manager.volume_data.operations.jobs import JobRunner
from pyswarm.manager.volume_data.operations.replicas import promote_order, set_orders
from pyswarm.manager.volume_data.operations.steps import Order

pytestmark = pytest.mark.long
NAMES = ("data", "wal")
_SEQUENCE = itertools.count(1)


class Pair:
    """Two volumes of h1, with their standbys on h2."""

    def __init__(self, hosts: ReplicaCluster, volumes: list[Volume]) -> None:
        self.hosts, self.volumes, self.paused = hosts, volumes, hosts.pauses.paused

    def write(self, text: str, names: Sequence[str] = NAMES) -> None:
        for name in names:
            (self.hosts.live(0, name) / "file").write_text(text)

    def steps(self) -> list[tuple[Order, ...]]:
        return set_orders(self.volumes, self.hosts.ids[1], 1, new_id())

    async def run(self, steps: Sequence[Sequence[Order]]) -> None:
        manager = self.hosts.jobs.cluster.managers[0]
        runner = JobRunner(self.hosts.store, manager.queries, SystemClock(), manager.identity.node_id)
        for orders in steps:
            await runner.run("test", next(_SEQUENCE), orders)

    async def copy(self, text: str, steps: int = 3) -> None:
        self.write(text)
        await self.run(self.steps()[:steps])

    async def promoted(self) -> list[str]:
        await self.run([[promote_order(volume, self.hosts.ids[1])] for volume in reversed(self.volumes)])
        return [(self.hosts.live(1, name) / "file").read_text() for name in NAMES]


@pytest.fixture
async def pair(tmp_path: Path) -> AsyncIterator[Pair]:
    async with replica_cluster(tmp_path, 2) as hosts:
        made = Pair(hosts, [await hosts.create(name) for name in NAMES])
        await made.copy("first")
        yield made


@pytest.mark.parametrize("is_whole", [False, True], ids=["incremental", "whole"])
async def test_a_sender_that_dies_between_the_volumes_leaves_the_former_moment(pair: Pair, is_whole: bool) -> None:
    if is_whole:
        await pair.hosts.volumes[0].snapshots.drop_all("data")
    await pair.copy("second", steps=2)
    await pair.copy("third", steps=2)
    assert await pair.promoted() == ["first", "first"]
    assert pair.hosts.volumes[1].store.names() == list(NAMES)


async def test_a_later_round_catches_up_with_what_was_written_before_its_snapshots(pair: Pair) -> None:
    await pair.copy("second", steps=2)
    pair.write("third")
    snapshots, *transfers = pair.steps()
    await pair.run([snapshots])
    pair.write("fourth")
    await pair.run(transfers)
    assert [len(pair.hosts.volumes[0].snapshots.names(name)) for name in NAMES] == [1, 1]
    assert await pair.promoted() == ["third", "third"]


async def test_a_receiver_that_fails_while_it_accepts_a_set_still_promotes_one_moment(pair: Pair) -> None:
    with mock.patch.object(Copies, "drop", side_effect=OSError("crash")), pytest.raises(FailedPrecondition):
        await pair.copy("second")
    assert await pair.promoted() == ["second", "second"]


async def test_tasks_are_paused_only_for_writes_to_both_and_a_pause_that_runs_out_changes_nothing(
    pair: Pair,
) -> None:
    pair.paused.assert_called_once_with(set(NAMES), 1.0)
    await pair.run(pair.steps())
    pair.write("second", ["data"])
    await pair.run(pair.steps())
    pair.paused.assert_called_once()

    pair.paused.return_value = mock.MagicMock(__aexit__=mock.AsyncMock(side_effect=PauseTooShort("")))
    for text in ("third", "fourth"):
        with pytest.raises(FailedPrecondition, match="data and wal need a longer pause than 1s"):
            await pair.copy(text)
    assert len(pair.hosts.volumes[0].snapshots.names("data")) == 2
    assert await pair.promoted() == ["second", "first"]
