"""The steps that drain, lose, remove and bring back hosts, and that delete data on their disks."""

from functools import partial

from pyswarm.common.causes import Stage
from pyswarm.common.types import NodeAvailability
from pyswarm.manager.volume_data.operations.move import VolumeMove
from pyswarm.manager.volume_data.operations.steps import data_of, unfinished
from support.simulated.agents import DOWN_AFTER_S, JOB_DELAY_S
from support.simulated.host import Data, Host
from support.simulated.model import includes
from support.simulated.steps.base import Steps

_MAX_HOSTS = 6


class HostSteps(Steps):
    def drain(self) -> None:
        how = self._choose([["drain"], ["drain", "--move-data", "-q"]])
        self.admin.run("node", "update", "--availability", *how, self._host_with_data().node_id)

    def retire(self) -> None:
        self._replace_lost_hosts()
        self.admin.retire(self._choose([host for host in self._workers(is_up=True) if host.backups()]))
        self._replace_lost_hosts()

    def pause(self) -> None:
        self.admin.run("node", "update", "--availability", "pause", self._host_with_data().node_id)

    def activate(self) -> None:
        self.admin.run("node", "update", "--availability", "active", self._choose(self._closed()))

    def _closed(self) -> list[str]:
        workers = (node for node in self.world.store.view.nodes.values() if not node.manager_status)
        return sorted(node.id for node in workers if node.spec.availability is not NodeAvailability.ACTIVE)

    def crash(self) -> None:
        host = self._host_with_data()
        container = host.containers.pop(self._choose(list(host.containers)))
        self.log.append(f"{container.task.service_name} crashes on {host.name}")

    def lose_host(self) -> None:
        self.world.run(self._lose(self._host_with_data(), for_good=False))

    def destroy_host(self) -> None:
        self.world.run(self._lose(self._host_with_data(), for_good=True))
        self.world.wait(DOWN_AFTER_S + 1)

    async def _lose(self, host: Host, *, for_good: bool) -> None:
        self.log.append(f"{host.name} is {'destroyed' if for_good else 'cut off'}")
        if for_good:
            destroyed = list(host.backups().values())
            self.model.lost_unnoticed += destroyed
            self.world.later(DOWN_AFTER_S, partial(self._note_expired, destroyed))
            self._excuse_ordered_removals(host)
        await self.world.lose(host, for_good=for_good)

    def _excuse_ordered_removals(self, target: Host) -> None:
        """Allows the moves to a host that is being destroyed to remove their sources, if they have ordered that
        already, and only until such an order has arrived. No leader can take back an order that is on its way.
        """
        for op in unfinished(self.world.store.view):
            if op.stage is Stage.REMOVING_SOURCE and (move := data_of(op, VolumeMove)).target_id == target.node_id:
                self.model.lost_after_move += [target.volumes[n].data for n in move.names if n in target.volumes]
                self.world.later(JOB_DELAY_S, self._end_excuses)

    async def _end_excuses(self) -> None:
        self.model.lost_after_move.clear()

    async def _note_expired(self, destroyed: list[Data]) -> None:
        """Stops counting the ``destroyed`` backups as copies, and excuses those that have expired for them."""
        for backup in destroyed:
            self.model.lost_unnoticed.remove(backup)
        removed = {each.snapshot.id for each in self.world.store.view.backups.values() if each.is_removed}
        found = (data for host in self.world.hosts for each, data in host.backups().items() if each in removed)
        self.model.expired.update(data for data in found if any(includes(each, data) for each in destroyed))

    def bring_back(self) -> None:
        self._bring_back(self._choose(self._workers(is_up=False)))

    def _bring_back(self, host: Host) -> None:
        self.log.append(f"{host.name} {'returns' if self.world.is_member(host) else 'joins again'}")
        self.world.bring_back(host)

    def remove_host(self) -> None:
        host = self._choose([host for host in self.world.hosts if not host.is_up and self.world.is_member(host)])
        self.admin.run("node", "rm", *self._choose([[], ["--force"]]), host.node_id)
        self._replace_lost_hosts()

    def reinstall_host(self) -> None:
        """Removes the node of a lost host by force, and adds a host of the same name with an empty disk."""
        lost = [host for host in self.world.hosts if not host.is_up and self.world.is_member(host)]
        host = self._choose(lost)
        if not host.is_destroyed:
            self.world.run(self._lose(host, for_good=True))
        self.world.wait(DOWN_AFTER_S + 1)
        if self.admin.run("node", "rm", "--force", host.node_id):
            self.log.append(f"a new {self.world.add_host(name=host.name).name} joins")

    def _replace_lost_hosts(self) -> None:
        if len(self._workers(is_up=True)) < 3 and len(self.world.hosts) <= _MAX_HOSTS:
            self.log.append(f"{self.world.add_host().name} joins")

    def delete_on_host(self) -> None:
        host = self._host_with_data()
        name = self._prefer([name for name in host.volumes if name == self._favorite], list(host.volumes))
        self._delete(host, name)

    def delete_original(self) -> None:
        """Deletes a volume that has a standby from its host's disk, without telling the swarm."""
        names = {(v.node_id, v.spec.name) for v in self.admin.volumes() if v.replication.standby_node_id}
        found = [(h, name) for h in self._workers(is_up=True) for name in h.volumes if (h.node_id, name) in names]
        self._delete(*self._prefer([each for each in found if each[1] == self._favorite], found))

    def _delete(self, host: Host, name: str) -> None:
        host.remove_containers(name)
        del host.volumes[name]
        host.disks.discard(host.real_path(name))
        self.log.append(f"{host.name}/{name} is deleted behind the swarm's back")
