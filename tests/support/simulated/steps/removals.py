"""The steps that prune volumes: on a manager, on a worker, and on the engine's own socket."""

from pyswarm.common.types import VolumePrune
from pyswarm.common.volumes.names import is_path
from support.simulated.steps.hosts import HostSteps


class RemovalSteps(HostSteps):
    def prune(self) -> None:
        self.admin.prune(*self._choose([[], [], ["--node", self._host_with_data().node_id]]))

    def prune_on_worker(self) -> None:
        """Prunes as a worker does without the managers: it keeps what the swarm has made or a task has mounted."""
        host = self._choose(self._workers(is_up=True) + self._workers(is_up=False))
        self.log.append(f"$ ssh {host.name} docker volume prune -af")
        keep = (name for name, each in host.volumes.items() if not each.is_foreign or name in self.model.keys)
        with self.admin.removing(self.admin.unneeded(), set()):
            host.prune_volumes(VolumePrune(keep=tuple(keep)))

    def prune_on_engine(self) -> None:
        """Deletes the plain volumes that no container mounts, as a cron job does on the engine's own socket. The
        files of a marked copy lie outside the engine, so each copy that was set aside has to have its mark.
        """
        host = self._choose([host for host in self._workers(is_up=True) if host.volumes])
        self.log.append(f"$ ssh {host.name} docker -H ENGINE system prune -af --volumes")
        for name, directory in list(host.volumes.items()):
            if is_path(name) or host.users(name) or directory.size_bytes or directory.set_aside is not None:
                continue
            if self.model.is_kept_copy(name, directory.data):
                self.model.violations.append(f"the engine's prune has deleted {host.name}/{name}")
            self._delete(host, name)
