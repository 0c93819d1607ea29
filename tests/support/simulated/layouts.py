"""Gives the paths of simulated hosts links and disks of their own, and compares plans with what commands do."""

import random
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from pyswarm.common.types import Volume
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.deployment import Deployment
from pyswarm.common.types.operation import Operation, OperationState
from pyswarm.manager.nodes.queries.broker import QUERY_TIMEOUT_S
from pyswarm.manager.resources.volume_records.dataset import is_gone
from pyswarm.manager.resources.volume_records.mounts import volume_id
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.operations.steps import unfinished
from pyswarm.manager.volume_data.projects import restore
from support.simulated.admin import Admin, suggested_in
from support.simulated.agents import DOWN_AFTER_S
from support.simulated.host import Host
from support.simulated.model import Model
from support.simulated.world import World

_RESTORES = (records.RESTORE, records.REPLACE, restore.KIND)
#: Long enough for the operations of an earlier step to end, and for the leader to ask all nodes about their paths.
_SETTLE_S = 65.0


class Layouts:
    """Gives simulated hosts symbolic links, disks and delays, and checks that commands do what their dry runs and
    ``status`` predict. A disagreement is recorded as a violation in the model.
    """

    def __init__(self, world: World, model: Model, admin: Admin, log: list[str]) -> None:
        self._world, self._model, self._admin, self._log = world, model, admin, log

    def draw(self, rng: random.Random, paths: Sequence[str]) -> None:
        """Randomly gives each worker a symbolic link at each path, or a disk, or both, or neither."""
        for host in self._world.hosts[1:]:
            for path in paths:
                if rng.random() < 0.35:
                    host.links[path] = f"/srv/linked{path}"
                if rng.random() < 0.5:
                    host.disks.add(host.real_path(path))
            self._log.append(f"{host.name} has the links {host.links} and the disks {sorted(host.disks)}")

    def change_link(self, host: Host, path: str, number: int) -> None:
        """Makes the path a symbolic link to a new place, unless it is a mount point. The data is behind the new
        link, on the same file system as before.
        """
        if not host.is_mount_point(path):
            host.links[path] = f"/srv/moved{number}"
            self._log.append(f"{host.name}:{path} leads to {host.links[path]} now")

    def accept_links(self) -> None:
        """Runs the commands with which ``status`` says that an admin accepts a link."""
        for argv in suggested_in(self._status()):
            if argv[:2] == ["volume", "adopt"] and not self._admin.adopt(argv[2]):
                self._check("in progress" in self._admin.output, "the command that status suggests has failed")

    def delay(self, host: Host, inspection_s: float) -> None:
        host.inspection_s = inspection_s
        self._log.append(f"{host.name} takes {inspection_s} s to answer about its paths")

    def end_delays(self) -> None:
        for host in self._world.hosts:
            host.inspection_s = 0

    def remove_unused_links(self) -> None:
        """Removes the links at paths for which the swarm has no volume on that host, as a user does once a move or
        a failover has refused a host for its link.
        """
        view = self._world.store.view
        for host in self._world.hosts:
            host.links = {
                path: real for path, real in host.links.items() if volume_id(host.node_id, path) in view.volumes
            }

    def plan_and_roll_back(self, target: Deployment) -> None:
        self._settle()
        argv = ("compose", "-p", target.spec.name, "rollback", "--data", "--dry-run", str(target.number))
        is_planned = self._admin.run(*argv)
        with self._restores() as begun:
            is_done = self._admin.roll_back(target, with_data=True)
        self._check_restores(begun)
        self._check(is_planned or not (is_done or begun), "the rollback has done what its dry run had refused")

    def plan_and_fail_over(self, lost: Host) -> None:
        self._settle()
        is_planned = self._admin.run("node", "failover", "--dry-run", lost.node_id)
        with self._restores() as begun:
            is_done = self._admin.fail_over_node(lost.node_id)
        self._check_restores(begun)
        self._check(is_planned or not is_done, "the failover has done what its dry run had refused")
        # The command also explains why a service of an earlier failover waits for another host.
        is_refused = re.search("is incomplete: .*cannot continue", self._admin.output)
        self._check(not (is_planned and is_refused), "the failover has refused its plan")

    def ask_status_and_replace(self, backup: Backup, volume: Volume) -> None:
        self._settle()
        view, ref = self._world.store.view, self._admin.ref(volume)
        if volume.id not in view.volumes or is_gone(view, volume.node_id) or backup.id not in view.backups:
            return
        host = self._world.host(volume.node_id)
        if 0 < host.inspection_s <= QUERY_TIMEOUT_S:
            return  # the status does not wait for such a host, and learns of its paths in the next round
        title = f"backups of {volume.spec.name} cannot be restored in place on {host.name}"
        is_able = title not in self._status() and not host.inspection_s
        with self._restores() as begun:
            self._admin.replace(backup, volume)
        self._check_restores(begun)
        self._check(is_able or not begun, f"{ref} was restored, although status had said that it cannot be")
        is_refused = re.search("symbolic link|mount point|has not answered", self._admin.output)
        self._check(not (is_able and is_refused), f"{ref} was refused, and status had not said so")

    def _settle(self) -> None:
        self._world.wait(_SETTLE_S if unfinished(self._world.store.view) else DOWN_AFTER_S + 1)

    def _status(self) -> str:
        self._world.wait(2)
        self._admin.run("status")
        return " ".join(self._admin.output.split())

    @contextmanager
    def _restores(self) -> Iterator[list[Operation]]:
        """Yields a list that afterwards has the restores which the block has begun."""
        earlier_ids = {op.id for op in self._world.store.view.operations.values()}
        begun: list[Operation] = []
        yield begun
        for op in self._world.store.view.operations.values():
            if op.id not in earlier_ids and op.spec.kind in _RESTORES:
                begun.append(op)

    def _check_restores(self, begun: Sequence[Operation]) -> None:
        """Records a violation for each restore that has failed, or was begun on a host that does not answer in
        time.
        """
        silent = [host.name for host in self._world.hosts if host.inspection_s > QUERY_TIMEOUT_S]
        for op in begun:
            self._check(op.state is not OperationState.FAILED, f"a planned restore has failed: {op.error}")
            self._check(op.spec.name.partition(":/")[0] not in silent, f"{op.spec.name} had not answered")

    def _check(self, is_true: object, claim: str) -> None:
        if not is_true:
            self._model.violations.append(claim)
