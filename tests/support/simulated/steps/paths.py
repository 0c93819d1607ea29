"""The steps that change hosts' links and delays, and that compare plans with commands."""

from pyswarm.common.volumes.names import is_path
from pyswarm.manager.tasks.deployments.history import history_of
from support.simulated.steps.base import Steps
from support.simulated.world import PROJECT


class PathSteps(Steps):
    def change_link(self) -> None:
        host = self._host_with_data()
        path = self._choose([name for name in host.volumes if is_path(name) and name in self.model.keys])
        self.layouts.change_link(host, path, self._rng.randrange(1000))

    def accept_link(self) -> None:
        self.layouts.accept_links()

    def answer_late(self) -> None:
        self.layouts.delay(self._choose(self._workers(is_up=True)), self._rng.choice([3, 60, 60]))

    def answer_in_time(self) -> None:
        self.layouts.end_delays()

    def plan_and_roll_back(self) -> None:
        history = history_of(self.world.store.view, PROJECT)
        self.layouts.plan_and_roll_back(self._choose([each for each in history if each.backups]))

    def plan_and_fail_over(self) -> None:
        lost = [host for host in self.world.hosts if not host.is_up and self.world.is_member(host)]
        self.layouts.plan_and_fail_over(self._choose(lost))

    def ask_status_and_replace(self) -> None:
        volume = self._choose([volume for volume in self.admin.volumes() if is_path(volume.spec.name)])
        backups = [backup for backup in self.admin.backups() if backup.spec.name == volume.spec.name]
        self.layouts.ask_status_and_replace(self._choose(backups), volume)
