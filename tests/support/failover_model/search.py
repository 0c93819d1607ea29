"""Visits every state of the model within bounds, and checks that it is safe and that it recovers."""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.types.synchronous import DrbdConnection, Intent, Role, Stage
from pyswarm.manager.volume_data.roles.decisions import RESTORE_GAP, doubt
from support.failover_model import faults
from support.failover_model.actions import actions
from support.failover_model.faults import Fault
from support.failover_model.world import NODES, Outage, Violation, Volume, World, member_of, writers

#: No recovery takes more actions.
MAX_ACTIONS = 400


class Bounds(NamedTuple):
    """The limits of a search: which faults are tried, and in which orders the actions are. Each fault may begin
    between any two actions, and end between any two later actions.
    """

    #: The kinds of the first fault, of the second, and so on.
    faults: Sequence[Sequence[Fault]]
    #: Whether every order of actions is tried. Otherwise they have fixed priorities, and only faults delay them.
    in_any_order: bool = False


def explore(start: World, bounds: Bounds, invariant: Callable[[World], bool] = lambda _: True) -> int:
    """Visits every state that is reachable within the bounds, checks safety and recovery in each, and returns the
    number of states. Raises Violation with a shortest history that leads to the failure.
    """
    parents: dict[tuple[World, int], tuple[tuple[World, int], str] | None] = {(start, 0): None}
    queue, recovering = deque(parents), set[World]()
    while queue:
        state = queue.popleft()
        try:
            if not invariant(state[0]):
                raise Violation("the invariant does not hold")
            _require_recovery(state[0], recovering)
            for text, successor in _successors(*state, bounds):
                if successor not in parents:
                    parents[successor] = (state, text)
                    queue.append(successor)
        except Violation as exc:
            history = []
            while (parent := parents[state]) is not None:
                state = parent[0]
                history.append(parent[1])
            raise Violation("\n".join((*reversed(history), f"=> {exc}"))) from None
    return len(parents)


def settled(world: World) -> World:
    """Applies actions until none is possible, without ending any outage, and returns that state."""
    for _ in range(MAX_ACTIONS):
        if (action := next(actions(world), None)) is None:
            return world
        world = action[1]
    raise Violation(f"it does not come to rest: {world}")


def _successors(world: World, used: int, bounds: Bounds) -> Iterator[tuple[str, tuple[World, int]]]:
    enabled = list(islice(actions(world), None if bounds.in_any_order else 1))
    if not enabled:
        _require_reason(world)
    for text, new in (*enabled, *faults.endings(world)):
        yield text, (new, used)
    for fault in bounds.faults[used] if used < len(bounds.faults) else ():
        for text, new in faults.begin(world, fault):
            yield text, (new, used + 1)


def _require_reason(world: World) -> None:
    """Raises Violation if a volume has no writer although no volume is in doubt or has its standby turned off.
    Checks only states whose outages are all of power or disks.
    """
    if any(kind not in (Outage.POWER, Outage.DISK) for kind, _ in world.outages):
        return
    members = [member_of(world, volume) for volume in world.volumes if volume.record]
    has_reason = not members or any(doubt(each) or each.state.roles.stage is Stage.OFF for each in members)
    if not (has_reason or all(map(writers, world.volumes))):
        raise Violation(f"a volume waits without a reason: {world}")


def _require_recovery(world: World, recovering: set[World]) -> None:
    """Raises Violation unless, once all outages end, each volume gets a writer and its wanted standby without a
    user's help. ``recovering`` caches the states that are known to recover.
    """
    world = replace(
        world, outages=frozenset(), volumes=tuple(replace(v, late=None, backup=None) for v in world.volumes)
    )
    path: dict[World, str] = {}
    try:
        while world not in recovering:
            if world in path or len(path) > MAX_ACTIONS:
                raise Violation("it does not come to rest")
            action = next(actions(world), None)
            if action is None and not all(_is_well(world, volume) for volume in world.volumes):
                raise Violation(f"it does not recover: {world}")
            path[world] = action[0] if action else ""
            if action is None:
                break
            world = action[1]
    except Violation as exc:
        raise Violation("\n".join(("after all outages have ended:", *path.values(), f"=> {exc}"))) from None
    recovering.update(path)


def _is_well(world: World, volume: Volume) -> bool:
    record = volume.record
    if record is None:
        return bool(writers(volume))
    primary = volume.agents[NODES.index(record.roles.primary_id)]
    if (
        record.roles.stage is Stage.PAIRED
        and record.roles.generation > RESTORE_GAP
        and not primary.metadata_generation
    ):
        # The restored swarm has forgotten that the data was replaced, so a user has to choose.
        return bool(doubt(member_of(world, volume)))
    holders = {NODES[host] for host, agent in enumerate(volume.agents) if agent.has_image}
    if [NODES[host] for host in writers(volume)] != [record.roles.primary_id]:
        return False
    if not world.is_wanted:
        return holders == {record.roles.primary_id} and all(each.role is Role.DOWN for each in volume.devices)
    copies = [each for each in volume.devices if each.has_all and each.connection is DrbdConnection.CONNECTED]
    is_placed = (
        holders == {record.roles.primary_id, record.roles.standby_id} and world.wanted_standby_id in holders
    )
    return is_placed and len(copies) == 2 and record.is_current and record.intent is Intent.NONE
