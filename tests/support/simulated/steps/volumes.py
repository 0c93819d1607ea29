"""The steps that move, back up, restore and fail over volumes."""

import re

from pyswarm.common.volumes.names import is_path, on_host
from pyswarm.manager.monitoring.status import collector
from pyswarm.manager.volume_data.standby import rounds
from support.simulated.admin import problems_in
from support.simulated.agents import DOWN_AFTER_S
from support.simulated.host import Directory
from support.simulated.steps.base import BACKUP_EVERY_S
from support.simulated.steps.hosts import HostSteps


class VolumeSteps(HostSteps):
    def move(self) -> None:
        volume = self._choose(self.admin.volumes())
        targets = [host.node_id for host in self._workers(is_up=True) if host.node_id != volume.node_id]
        self.admin.run("volume", "move", "-q", self.admin.ref(volume), self._choose(targets))

    def move_back(self) -> None:
        """Moves the favorite volume to a host that has a copy from an earlier failover, so that the next failover
        is from the same host.
        """
        volume = self._choose([each for each in self.admin.volumes() if each.spec.name == self._favorite])
        former = [
            host
            for host in self._workers(is_up=True)
            if any(self.model.is_kept_copy(name, each.data) for name, each in host.volumes.items())
        ]
        targets = [host.node_id for host in former if host.node_id != volume.node_id]
        self.admin.run("volume", "move", "-q", self.admin.ref(volume), self._choose(targets))

    def back_up(self) -> None:
        self.admin.run("volume", "backup", self.admin.ref(self._volume()))

    def pass_time(self) -> None:
        """Lets enough time pass for default backups, their retention, and rounds of standbys."""
        for _ in range(self._rng.randint(1, 3)):
            self._pass(BACKUP_EVERY_S + 5)

    def pass_round(self) -> None:
        """Lets enough time pass for a round of each standby."""
        self._pass(rounds.INTERVAL_S + 2)

    def restore(self) -> None:
        """Restores a random backup into a volume of the backup's name, which is refused while such a volume is on
        a host that is up.
        """
        backup = self._choose(self.admin.backups())
        self.admin.restore(
            backup, self._choose(self._workers(is_up=True)).node_id if is_path(backup.spec.name) else ""
        )

    def replace(self) -> None:
        volume = self._volume()
        self.admin.replace(
            self._choose([b for b in self.admin.backups() if b.spec.name == volume.spec.name]), volume
        )

    def fail_over(self) -> None:
        self.admin.fail_over(self._volume(with_standby=True))

    def fail_over_node(self) -> None:
        lost = [host for host in self.world.hosts if not host.is_up and self.world.is_member(host)]
        self.admin.fail_over_node(self._choose(lost).node_id)

    def restore_unsent(self) -> None:
        """Runs the command that the status suggests for unsent data, which has to be accepted."""
        self.world.later(0, self.world.status.run)
        self.world.wait(2 * collector.ROUND_S + 1)
        self.admin.run("status")
        refs = self._choose(re.findall(r"pyswarm volume restore-unsent (.*)", self.admin.output)).split()
        if not self.admin.restore_unsent(refs) and "This undoes all writes" not in self.admin.output:
            self.model.violations.append("the command that the status suggests is refused")

    def follow_plan(self) -> None:
        """Runs the commands in the plan for a lost host, each of which has to remove its problem."""
        lost = [host for host in self.world.hosts if not host.is_up and self.world.is_member(host)]
        node_id, followed = self._choose(lost).node_id, set[tuple[str, str]]()
        self.world.wait(DOWN_AFTER_S + 1)
        while not self.admin.run("node", "failover", "--dry-run", node_id):
            # Others are for the user to complete, such as 'pyswarm node add'.
            problems = [each for each in problems_in(self.admin.output) if "/" in each[1]]
            if not problems:
                break
            if problems[0] in followed or not self.admin.follow_remedy(problems[0][1]):
                self.model.violations.append(f"the remedy does not help: {problems[0]}")
                return
            followed.add(problems[0])
        self.admin.fail_over_node(node_id)

    def leave_stray(self) -> None:
        """Creates a volume outside the swarm's control, with the name of a volume that is in use on another
        host.
        """
        name = self._choose([each.spec.name for each in self.admin.volumes() if each.has_data])
        stored = {each.node_id for each in self.admin.volumes() if each.spec.name == name}
        free = [h for h in self._workers(is_up=True) if name not in h.volumes and h.node_id not in stored]
        host = self._choose(free)
        host.volumes[name] = Directory(self.model.other_data(name), is_foreign=True)
        self.log.append(f"{host.name}/{name} is made behind the swarm's back")

    def adopt(self) -> None:
        found = [
            (on_host(host.node_id, volume.spec.name), f"{claim.service_name}.{claim.slot}")
            for volume in self.admin.volumes()
            for host in self._workers(is_up=True)
            if host.node_id != volume.node_id and volume.spec.name in host.volumes
            for claim in volume.claims[:1]
        ]
        self.admin.adopt(*self._choose(found))

    def recover(self) -> None:
        self._choose([node for node in self.world.store.view.nodes.values() if node.status.is_away])
        self.admin.recover()
        self._replace_lost_hosts()

    def remove_volume(self) -> None:
        volume = self._volume()
        if self._rng.random() < 0.5 or not self.admin.remove(volume):
            self.admin.remove(volume, "--force")

    def follow_advice(self) -> None:
        self.admin.follow_advice(
            self._choose([task for task in self._waiting() if "'pyswarm " in task.status.err])
        )
