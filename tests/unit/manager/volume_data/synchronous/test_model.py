"""The protocol of synchronous standbys, checked on every state of a model within bounds.

In each state there is at most one writer, its disk has every acknowledged write, and the volume recovers once
the outages end.
"""

import pytest
from msgspec.structs import replace
from support.failover_model import faults
from support.failover_model.drbd import NO_PEER
from support.failover_model.faults import Event, Fault
from support.failover_model.search import Bounds, explore, settled
from support.failover_model.world import NODES, Outage, World, member_of, ordinary_volumes, writers

from pyswarm.manager.volume_data.roles.decisions import Doubt, doubt

pytestmark = pytest.mark.slow

ANY: list[Fault] = [*Outage, *Event]
POWER, DISK, NETWORK, DAEMON = Outage.POWER, Outage.DISK, Outage.NETWORK, Outage.DAEMON
LOSSES = [POWER, DISK, NETWORK]
RESTORE = Event.SWARM_RESTORE
A, B = 0, 1


def replicated(volumes: int = 1, hosts: int = 2) -> World:
    """With a current standby, and a backup of the swarm that has it."""
    world = settled(ordinary_volumes(volumes, hosts))
    return replace(world, volumes=tuple(replace(volume, backup=volume.record) for volume in world.volumes))


def after(world: World, *history: tuple[Outage, int] | Event | None) -> World:
    """The state at rest after these faults, which follow each other at once. None lets it come to rest between."""
    for fault in history:
        if isinstance(fault, tuple):
            world = faults.with_outage(world, *fault)
        else:
            world = settled(world) if fault is None else list(faults.begin(world, fault))[-1][1]
    return settled(world)


def repaired(world: World, *outages: tuple[Outage, int]) -> World:
    return replace(world, outages=world.outages - set(outages))


def outcome(world: World) -> list[str | Doubt]:
    """For each volume, its writer or why it has none."""
    return [NODES[hosts[0]] if (hosts := writers(v)) else doubt(member_of(world, v)) for v in world.volumes]


def test_adoption_survives_any_fault() -> None:
    explore(ordinary_volumes(1, 2), Bounds([ANY]))


def test_adoption_with_actions_in_any_order() -> None:
    explore(ordinary_volumes(1, 2), Bounds([], in_any_order=True))


def test_a_report_from_before_a_grant_is_the_last_one() -> None:
    silent = faults.with_outage(replicated(), Outage.SLOW_AGENT, A)
    explore(silent, Bounds([[Outage.REPLICATION], [POWER]]))


PAIRS = {
    "any": [ANY],
    "disk-and-power": [[DISK], [POWER]],
    "disks": [[DISK], [DISK]],
    "cut-and-power": [[Outage.REPLICATION], [POWER]],
    "failover": [[Event.FAILOVER], [DISK, Outage.SLOW_LEADER]],
    "power": [[POWER], [POWER]],
    "split": [[NETWORK], [RESTORE, Outage.QUORUM, Event.NEW_LEADER]],
    "late": [[Event.LATE_MESSAGE], [Event.RESET, Event.MOVE, Event.SETTING]],
    "one-way": [[Outage.TO_MANAGERS, Outage.FROM_MANAGERS, Outage.SLOW_AGENT], [Event.RESET, Event.FAILOVER]],
    "move": [[Event.MOVE], [POWER, RESTORE, Event.REPEATED_REQUEST]],
    "going-back": [[Event.SETTING], [DISK, POWER, RESTORE, Event.SETTING]],
    "replace": [[Event.REPLACE_DATA], [POWER, RESTORE]],
}


@pytest.mark.parametrize("name", PAIRS)
def test_faults_that_overlap(name: str) -> None:
    explore(replicated(), Bounds(PAIRS[name]))


def test_a_group_fails_over_as_a_whole_or_not_at_all() -> None:
    explore(replicated(volumes=2), Bounds([[*LOSSES, Event.MOVE]]))
    lagging = after(replicated(volumes=2), (DISK, B), None, (POWER, A))
    assert outcome(lagging) == [Doubt.STANDBY_OUTDATED, Doubt.NONE]


def test_the_standby_is_replaced() -> None:
    explore(replicated(hosts=3), Bounds([[Event.OTHER_STANDBY], [DISK, RESTORE]]))


def test_a_disk_that_fails_as_a_resynchronization_ends() -> None:
    behind = repaired(after(replicated(), (POWER, B)), (POWER, B))
    explore(behind, Bounds([[DISK], [POWER]]))


def test_a_primary_that_is_cut_off_as_a_resynchronization_ends() -> None:
    rebooted = repaired(faults.with_outage(replicated(), POWER, A), (POWER, A))
    explore(faults.with_outage(rebooted, Outage.SLOW_LEADER, NO_PEER), Bounds([[Outage.SLOW_KERNEL], [NETWORK]]))


def test_an_order_from_before_the_adoption_arrives_late() -> None:
    ordinary = after(replicated(), Event.SETTING)
    world, old = after(ordinary, Event.SETTING), ordinary.volumes[0].record
    late = replace(world.volumes[0], late=(A, replace(old, counter=0)))
    explore(replace(world, volumes=(late,)), Bounds([[Outage.FROM_MANAGERS]]))


def test_a_restored_swarm_has_forgotten_a_failover() -> None:
    explore(after(replicated(), (NETWORK, A)), Bounds([[DAEMON], [RESTORE]]))


def test_a_user_decides_about_a_volume_in_doubt() -> None:
    world = after(replicated(), (DISK, B), (POWER, A))
    assert outcome(world) == [Doubt.STANDBY_RESTARTED]
    world = settled(repaired(world, (DISK, B)))
    assert outcome(world) == [Doubt.STANDBY_OUTDATED]
    assert outcome(after(world, Event.OVERRULE)) == ["b"]
    explore(world, Bounds([[Event.OVERRULE]]))


@pytest.mark.parametrize("loss", LOSSES)
def test_the_loss_of_the_primary_needs_no_user(loss: Outage) -> None:
    assert outcome(after(replicated(volumes=2), (loss, A))) == ["b", "b"]


@pytest.mark.parametrize("loss", LOSSES)
def test_a_primary_without_its_standby_continues_and_can_be_rebooted(loss: Outage) -> None:
    alone = after(replicated(), (loss, B))
    assert outcome(alone) == ["a"]
    assert outcome(settled(repaired(after(alone, (POWER, A)), (POWER, A)))) == ["a"]


def test_after_a_power_cut_of_both_neither_host_continues_without_the_other() -> None:
    dark = after(replicated(), (POWER, A), (POWER, B))
    assert outcome(settled(repaired(dark, (POWER, B)))) == [Doubt.STANDBY_OUTDATED]
    waiting = settled(repaired(dark, (POWER, A)))
    assert outcome(waiting) == [Doubt.PRIMARY_RESTARTED]
    assert outcome(after(waiting, Event.OVERRULE)) == ["a"]


def test_restarts_of_daemons_and_of_the_leader_do_not_even_pause_writes() -> None:
    restarts = [DAEMON, Event.NEW_LEADER, Outage.QUORUM, Outage.TO_MANAGERS]
    explore(replicated(), Bounds([restarts] * 2), lambda world: outcome(world) == ["a"])


def test_a_reboot_of_the_standby_causes_no_failover() -> None:
    rebooting = faults.with_outage(replicated(), POWER, B)
    explore(
        rebooting, Bounds([[Event.NEW_LEADER, Outage.SLOW_KERNEL]]), lambda world: writers(world.volumes[0]) != [B]
    )


@pytest.mark.long
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("first", ANY)
def test_any_fault_in_any_order_and_any_two(first: Fault) -> None:
    explore(replicated(), Bounds([[first]], in_any_order=True))
    explore(replicated(hosts=3 if first is Event.OTHER_STANDBY else 2), Bounds([[first], ANY]))


TRIPLES = {
    "disks": (1, 2, [[DISK], [DISK], [POWER]]),
    "overruled": (1, 2, [[DISK], [POWER], [Event.OVERRULE]]),
    "restored-and-overruled": (1, 2, [[POWER], [RESTORE], [Event.OVERRULE]]),
    "backups": (1, 2, [[NETWORK, Event.MOVE, Event.SETTING], [Event.SWARM_BACKUP], [RESTORE]]),
    "third-host": (1, 3, [[NETWORK], [Event.OTHER_STANDBY], [RESTORE]]),
    "group": (2, 2, [[Event.MOVE], [*LOSSES, RESTORE]]),
}


@pytest.mark.long
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("name", TRIPLES)
def test_longer_histories(name: str) -> None:
    volumes, hosts, kinds = TRIPLES[name]
    explore(replicated(volumes, hosts), Bounds(kinds))
