"""Keeps the plans for the loss of each host, for the status, the dashboard and the metrics."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from pyswarm.common.errors import NotLeader
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.types import Task, TaskState, timestamp
from pyswarm.common.types.host_loss import HostLossPlan
from pyswarm.manager.consensus.leading.leadership import RaftLeadership
from pyswarm.manager.consensus.state import Store, View
from pyswarm.manager.consensus.state.loop import Slices
from pyswarm.manager.consensus.state.tables import Table
from pyswarm.manager.consensus.state.view import LiveView
from pyswarm.manager.monitoring.status.host_loss_facts import FactFinder
from pyswarm.manager.volume_data.recovery.host_loss import HostLossFacts, LossPlanner

_TICK_S = 10.0
#: Between two rounds, unless a node goes down or comes back.
ROUND_S = 60.0
#: The copies of volumes age, so plans are not kept for longer although the store is unchanged.
_MAX_AGE_S = 1.0
#: While the store keeps changing, plans are kept for so many times as long as they took, to bound the load.
_REUSE_FACTOR = 10
#: With more tasks, callers get the plans of the last round instead of waiting for new ones.
MAX_TASKS_ON_REQUEST = 1000


class _Round(NamedTuple):
    plans: Sequence[HostLossPlan]
    store_index: int
    made_s: float
    took_s: float


class HostLosses:
    """``run`` it on every manager. Only the leader plans."""

    def __init__(self, store: Store, raft: RaftLeadership, clock: Clock, finder: FactFinder) -> None:
        self._store = store
        self._raft = raft
        self._clock = clock
        self._finder = finder
        self._lock = asyncio.Lock()
        self._last: _Round | None = None
        self._paths_due_s = 0.0

    async def run(self) -> None:
        """Plans until cancelled."""
        due_s = 0.0
        while True:
            await self._clock.sleep(_TICK_S)
            if not self._raft.is_leader:
                self._last, due_s = None, 0.0
            elif self._clock.monotonic() >= due_s or self._has_other_nodes():
                with suppress(NotLeader):
                    await self._finder.refresh()
                    await self._plan_all()
                due_s = self._clock.monotonic() + ROUND_S
            elif self._is_small() and self._finder.lacks_path_reports():
                with suppress(NotLeader):
                    await self._finder.ask_recorded_paths()

    def facts(self) -> HostLossFacts:
        """What was last found out beside the store."""
        return self._finder.facts()

    async def refresh_paths(self) -> None:
        """Asks the nodes of a small swarm about its paths, for a user who is about to see what follows from them.
        May raise NotLeader."""
        if self._is_small() and self._clock.monotonic() >= self._paths_due_s:
            self._paths_due_s = self._clock.monotonic() + _MAX_AGE_S
            await self._finder.ask_recorded_paths_briefly()

    def _is_small(self) -> bool:
        return len(self._store.view.tasks) <= MAX_TASKS_ON_REQUEST

    async def recovery_facts(self) -> HostLossFacts:
        """The facts, after asking the nodes for their volumes again. May raise NotLeader."""
        await self._finder.ask_volumes()
        return self.facts()

    @property
    def latest(self) -> Sequence[HostLossPlan]:
        """The plans that were made last; none unless this manager leads."""
        last = self._last
        return last.plans if last is not None and self._raft.is_leader else ()

    async def recent(self) -> Sequence[HostLossPlan]:
        """The plans for all nodes: new ones in a small swarm, and else those of the last round."""
        if self._is_small():
            await self._plan_all()
        return self.latest

    async def current(self, node_id: str, *, is_consistent: bool = False) -> HostLossPlan:
        """The plan for one node, after asking the nodes and DNS again. May raise NotLeader."""
        await self._finder.refresh()
        (plan,) = await plan_losses(
            self._store.view, [node_id], self.facts(), self._clock, is_consistent=is_consistent
        )
        return plan

    def _has_other_nodes(self) -> bool:
        nodes = self._store.view.nodes.values()
        return {(n.id, n.status.is_away) for n in nodes} != {(plan.node_id, plan.is_down) for plan in self.latest}

    async def _plan_all(self) -> None:
        async with self._lock:
            view, last, start_s = self._store.view, self._last, self._clock.monotonic()
            index = view.index
            if last is not None:
                kept_s = max(_MAX_AGE_S if index == last.store_index else 0, last.took_s * _REUSE_FACTOR)
                if start_s - last.made_s < kept_s:
                    return
            plans = await plan_losses(view, [node.id for node in view.nodes.values()], self.facts(), self._clock)
            end_s = self._clock.monotonic()
            self._last = _Round(plans, index, end_s, end_s - start_s)


async def plan_losses(
    view: View, node_ids: Sequence[str], facts: HostLossFacts, clock: Clock, *, is_consistent: bool = False
) -> list[HostLossPlan]:
    """Plans for each node, and lets the leader's other work go on meanwhile."""
    slices = Slices(clock)
    planner = LossPlanner(await _copy_of(view, slices), timestamp(clock.now()), facts, is_consistent=is_consistent)
    plans = []
    for node_id in node_ids:
        await slices.pause()
        plans.append(planner.plan(node_id))
    return plans


async def _copy_of(view: View, slices: Slices) -> View:
    """What the planner reads, in a view that does not change while it pauses."""
    copy = LiveView()
    tables: tuple[Table[Any], ...] = (
        *(view.clusters, view.nodes, view.networks, view.secrets, view.configs),
        *(view.services, view.volumes, view.operations, view.backups, view.tasks),
    )
    for kind, objects in [(table.kind, list(table.values())) for table in tables]:
        for each in objects:
            if not isinstance(each, Task) or not _is_history(each):
                copy.tables[kind].put(each)
                await slices.pause()
    return copy


def _is_history(task: Task) -> bool:
    return task.status.state.ended and not task.is_wanted and task.status.state is not TaskState.ORPHANED
