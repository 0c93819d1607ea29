"""Three simulated managers whose leader stalls, dies or is cut off, and the timeouts that follow."""

import asyncio
import random
from collections.abc import Awaitable, Callable

import pytest

from pyswarm.common.election_times import LONGEST_ELECTION_S, LONGEST_EXTENSION_S
from pyswarm.manager.consensus.raft import Member, RaftNode
from sim.checks import Checks
from sim.cluster import Cluster, Machine
from sim.loop import SimLoop

QUIET_S = 30.0


class Trio:
    """Three managers without clients, and the faults that a test causes one after the other."""

    def __init__(self) -> None:
        random.seed(1)
        self.loop = SimLoop(lambda: 0.001)
        self.checks = Checks(lambda _text: None)
        self.cluster = Cluster(self.loop, random.Random(1), self.checks, lambda _text: None, {"quiet_s": QUIET_S})

    def run(self, story: Callable[["Trio"], Awaitable[None]]) -> None:
        async def main() -> None:
            members = tuple(Member(name, f"{name}:2377") for name in ("n1", "n2", "n3"))
            for member in members:
                self.cluster.start(self.cluster.add_machine(member.node_id, members))
            await asyncio.sleep(3)
            await story(self)

        self.loop.run(main())
        assert not self.loop.errors
        assert not self.checks.violations

    @property
    def leader(self) -> Machine:
        leader = self.cluster.leader()
        assert leader is not None
        return leader

    @property
    def changes(self) -> int:
        return self.cluster.counts["leaderships"] - 1

    @property
    def extensions_s(self) -> set[float]:
        return set(self.cluster.extensions_s().values())

    async def pause_leader(self, seconds: float, then_s: float = 3.0) -> None:
        process = self.leader.process
        assert process is not None
        process.paused = True
        await asyncio.sleep(seconds)
        self.loop.resume(process)
        await asyncio.sleep(then_s)

    async def cut_leader(self, seconds: float) -> None:
        names = set(self.cluster.machines)
        self.cluster.network.separate({self.leader.name}, names - {self.leader.name}, one_way=False)
        await asyncio.sleep(seconds)
        self.cluster.network.heal(sorted(names))

    async def replace_leader(self, *, power: bool) -> float:
        """Ends the leader, and returns the seconds until another manager leads. Then starts it again."""
        lost, began_s = self.leader, self.loop.time()
        self.cluster.crash(lost, power)
        while self.cluster.leader() is None:  # noqa: ASYNC110 - in virtual time
            await asyncio.sleep(0.02)
        took_s = self.loop.time() - began_s
        self.cluster.start(lost)
        await asyncio.sleep(3)
        return took_s


def node_of(machine: Machine) -> RaftNode:
    assert machine.manager is not None
    return machine.manager.node


@pytest.mark.parametrize(("pause_s", "changes"), [(2.0, 1), (7.0, 2)])
def test_a_leader_that_keeps_stalling_stays_and_the_timeouts_are_short_after_a_quiet_time(
    pause_s: float, changes: int
) -> None:
    async def story(trio: Trio) -> None:
        for _ in range(5):
            await trio.pause_leader(pause_s, then_s=10)
        assert trio.changes == changes
        await asyncio.sleep(QUIET_S)
        assert trio.extensions_s == {0}
        assert await trio.replace_leader(power=True) < 2

    Trio().run(story)


def test_the_longest_timeouts_delay_only_the_replacement_of_a_lost_host() -> None:
    async def story(trio: Trio) -> None:
        for _ in range(3):
            await trio.pause_leader(LONGEST_ELECTION_S)
        assert trio.extensions_s == {LONGEST_EXTENSION_S}
        assert await trio.replace_leader(power=False) < 1
        assert LONGEST_EXTENSION_S < await trio.replace_leader(power=True) < LONGEST_ELECTION_S
        assert {node_of(machine).stalled_leaders for machine in trio.cluster.up()} == {3}

    Trio().run(story)


def test_deaths_handovers_and_long_outages_lengthen_nothing() -> None:
    async def story(trio: Trio) -> None:
        await trio.replace_leader(power=True)
        await trio.replace_leader(power=False)
        node = node_of(trio.leader)
        await trio.cluster.call(trio.leader, lambda: node.transfer_leadership(3))
        await asyncio.sleep(3)
        followers = [machine for machine in trio.cluster.up() if machine is not trio.leader]
        for machine in followers:
            trio.cluster.crash(machine, power=False)
        await asyncio.sleep(3)
        for machine in followers:
            trio.cluster.start(machine)
        await asyncio.sleep(4)
        await trio.cut_leader(LONGEST_ELECTION_S + 3)
        await asyncio.sleep(3)
        assert (trio.changes, trio.extensions_s) == (5, {0})

    Trio().run(story)


def test_a_leader_that_is_cut_off_knows_it_and_is_not_named_while_its_followers_wait() -> None:
    async def story(trio: Trio) -> None:
        await trio.pause_leader(2)
        leader = trio.leader
        followers = [node_of(machine) for machine in trio.cluster.up() if machine is not leader]
        assert node_of(leader).cut_off_s == 0
        cut = trio.loop.spawn(None, trio.cut_leader(3))
        await asyncio.sleep(2)
        assert node_of(leader).cut_off_s >= 2
        assert [(node.leader, node.hears_leader) for node in followers] == [(None, False)] * 2
        await cut
        await asyncio.sleep(1)
        assert (trio.changes, node_of(leader).cut_off_s) == (1, 0)
        assert [node.leader for node in followers] == [leader.member] * 2

    Trio().run(story)
