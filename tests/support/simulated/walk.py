"""Random sequences ("walks") of users' commands and faults on the simulated swarm, checked against the model of
its data. The package ``steps`` has the steps, and ``draws`` chooses among them.
"""

import random
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from support.simulated.addresses import watch_addresses
from support.simulated.agents import DOWN_AFTER_S
from support.simulated.model import Model
from support.simulated.steps.base import BACKUP_EVERY_S, Impossible, Setup
from support.simulated.steps.managers import ManagerSteps
from support.simulated.steps.paths import PathSteps
from support.simulated.steps.remedies import RemedySteps
from support.simulated.steps.removals import RemovalSteps
from support.simulated.steps.services import ServiceSteps
from support.simulated.steps.undoing import UndoingSteps
from support.simulated.steps.unnamed import UnnamedSteps
from support.simulated.verdicts import watch_verdicts
from support.simulated.world import simulated_swarm

_MAX_REPAIRS, _REPAIR_S = 10, 20.0
_DATABASE_STOP_S = 3.0
#: How ``compose up`` refuses until the paths of a removed host are failed over or given up.
_HOST_HAS_LEFT = "which has left the swarm: run"


class Walk(ManagerSteps, PathSteps, ServiceSteps, RemedySteps, RemovalSteps, UndoingSteps, UnnamedSteps):
    """Carries out the steps of a random walk, commands and faults, on a simulated swarm."""

    def begin(self, seed: int) -> None:
        """Deploys the project."""
        for host in self.world.hosts if self._setup.has_database else ():
            host.stop_s = _DATABASE_STOP_S
        if self._rng.random() < 0.6:
            self.world.fill_manager()
        if self._rng.random() < 0.8:
            self.admin.run("swarm", "update", "--volume-backup-every", f"{BACKUP_EVERY_S}s")
        if self._setup.has_fixed_addresses:
            watch_addresses(self.world, self.model.violations)
        self.model.is_closed = lambda host: host.node_id in self._closed()
        self._observer = watch_verdicts(self.world)
        self.take("up", seed)
        self.take("back_up_swarm", seed)

    def take(self, step: str, seed: int) -> None:
        """Takes a step, lets the applications write, and raises AssertionError if the model or the observer of
        the status objects.
        """
        self._rng = random.Random(seed)
        self.log.append(f"--- {step} at {self.world.loop.time():.0f} s")
        self.model.note_absent_homes()
        try:
            getattr(self, step)()
        except Impossible:
            self.log.pop()
            return
        self._pass(self._rng.choice([1, DOWN_AFTER_S + 3, DOWN_AFTER_S + 3]))
        self.check_left_data()
        errors = (op.error for op in self.world.store.view.operations.values())
        self.model.violations += [error for error in errors if "internal error" in error]
        self.model.violations += self._observer.violations
        assert not self.model.violations, "\n".join([*self.log, *self.model.violations])

    def repair(self) -> None:
        """Brings back or removes all lost hosts, and follows the commands that waiting tasks suggest. Records a
        violation if that does not get all tasks running.
        """
        self.layouts.end_delays()
        self.world.wait(DOWN_AFTER_S + 1)
        for host in self._workers(is_up=False):
            self._bring_back(host)
        for host in self.world.hosts[1:]:
            if host.is_destroyed and self.world.is_member(host):
                self.admin.run("node", "rm", "--force", host.node_id)
        for node_id in self._closed():
            self.admin.run("node", "update", "--availability", "active", node_id)
        self.world.add_host()
        self._pass(_REPAIR_S)
        self.layouts.remove_unused_links()
        self.unpin()
        is_refused = _HOST_HAS_LEFT in self.admin.output
        for _ in range(_MAX_REPAIRS):
            self._pass(_REPAIR_S)
            if not self._waiting():
                return
            with suppress(Impossible):
                self.follow_advice()
            if is_refused:
                # The constraint stays deployed until the user repeats the refused ``up``.
                self.unpin()
                is_refused = _HOST_HAS_LEFT in self.admin.output
        self.log += [f"{task.service_name}.{task.slot} waits: {task.status.err}" for task in self._waiting()]
        self.model.violations.append("tasks wait, and what is suggested does not help")


@contextmanager
def walking(folder: Path, seed: int, **setup: Any) -> Iterator[Walk]:
    """Yields a `Walk` on a new simulated swarm on which a project is deployed. ``setup`` has fields of `Setup`."""
    model = Model()
    with simulated_swarm(folder, seed, model) as world:
        model.hosts = world.hosts
        walk = Walk(world, model, seed, Setup(**setup))
        walk.begin(seed)
        yield walk
