"""The steps that use the trash, and that return to the data of a volume which was removed and made again."""

from datetime import timedelta

from pyswarm.common.types import NodeAvailability, VolumeQuery
from pyswarm.common.types.backup import Backup
from pyswarm.common.volumes.names import on_host
from pyswarm.manager.resources.volume_records.removed import removed_with
from pyswarm.manager.tasks.deployments.history import history_of
from pyswarm.manager.volume_data.operations.steps import unfinished
from support.simulated.host import Host, Trashed
from support.simulated.model import includes
from support.simulated.steps.base import VOLUMES, Impossible, Steps
from support.simulated.world import PROJECT

_SHORT_TRASH_S = 150


class UndoingSteps(Steps):
    def _trashed(self) -> tuple[Host, Trashed]:
        """Chooses an entry in the trash of a host that is up."""
        found = [(host, host.trash[each.id]) for host in self._workers(is_up=True) for each in host.list_trash()]
        return self._prefer([each for each in found if each[1].entry.name == self._favorite], found)

    def _is_calm(self) -> bool:
        """Returns whether the swarm has no reason to refuse a command: all workers are ready, and nothing runs."""
        view = self.world.store.view
        workers = [node for node in view.nodes.values() if not node.manager_status]
        is_ready = all(not n.status.is_away and n.spec.availability is NodeAvailability.ACTIVE for n in workers)
        is_whole = all(host.is_up and self.world.is_member(host) for host in self.world.hosts)
        return is_ready and is_whole and not unfinished(view) and not self._waiting()

    def _has_unrelated_namesake(self, host: Host, trashed: Trashed) -> bool:
        """Returns whether a deleted volume outside the project would come back beside a volume of its name on
        another host, which only other services have used.
        """
        view, name = self.world.store.view, trashed.entry.name
        removed = removed_with(view, trashed.entry.uid)
        if removed is None or name.startswith(f"{PROJECT}_") or name in host.volumes:
            return False
        users = {claim.service_name for claim in removed.claims}
        claims = [claim for volume in view.volumes.named(name) for claim in volume.claims]
        return bool(claims) and users.isdisjoint(claim.service_name for claim in claims)

    def undelete(self) -> None:
        """Undeletes a volume, with ``--replace`` if the command asks for that. Tasks then have to find it."""
        host, trashed = self._trashed()
        if self._has_unrelated_namesake(host, trashed):
            # Each service would rightly keep its own volume, but the model knows only one volume of each name.
            raise Impossible
        name, data = trashed.entry.name, trashed.directory.data
        ref, is_calm = on_host(host.node_id, f"{name}@{trashed.entry.id}"), self._is_calm()
        if name in self.model.keys:
            self.model.expected_in(name).asked.add(data)
        is_ok = self.admin.run("volume", "undelete", ref)
        if not is_ok and "--replace" in self.admin.output:
            is_ok = self.admin.run("volume", "undelete", "--replace", ref)
        if is_ok and name in self.model.keys:
            self.model.got_back(name, data)
        if is_ok and not any(each.data == data for host in self.world.hosts for each in host.volumes.values()):
            self.model.violations.append(f"no host has the undeleted data {data}")
        if not is_ok and is_calm:
            self.model.violations.append(f"{ref} cannot be undeleted")

    def purge_volume(self) -> None:
        volume, before = self._volume(), self._trash_ids()
        self.admin.remove(volume, "--purge")
        if self._trash_ids() - before:
            self.model.violations.append("a purged volume is in the trash")

    def remove_deleted(self) -> None:
        """Deletes an entry of the trash for good. The other entries and all volumes have to stay."""
        host, trashed = self._trashed()
        entry, before = trashed.entry, self._trash_ids()
        with self.admin.removing([], set()):
            is_ok = self.admin.run("volume", "rm", "--deleted", on_host(host.node_id, f"{entry.name}@{entry.id}"))
        if is_ok and self._trash_ids() != before - {entry.id}:
            self.model.violations.append(f"the trash has {self._trash_ids()}, and had {before}")

    def _trash_ids(self) -> set[str]:
        return {entry.id for host in self.world.hosts for entry in host.list_trash()}

    def remove_on_worker(self) -> None:
        """Removes a volume on a worker's socket, so that the managers take no part."""
        host = self._host_with_data()
        name = self._choose([name for name in host.volumes if name in self.model.keys and not host.users(name)])
        self.log.append(f"$ ssh {host.name} docker volume rm {name}")
        with self.admin.removing([host.volumes[name].data], set()):
            host.remove_volume(VolumeQuery(name=name))
        self.model.expected_in(name).is_given_up = True

    def let_trash_expire(self) -> None:
        """Shortens the trash's time, which is cheaper than to wait for a week, and lets that time pass."""
        self._trashed()
        if self.admin.run("swarm", "update", "--volume-trash", f"{_SHORT_TRASH_S}s"):
            self._pass(_SHORT_TRASH_S + 1)
            if not self.admin.run("volume", "ls", "--deleted", "-q") or "@" in self.admin.output:
                self.model.violations.append("the trash lists volumes that have expired")

    def _project_backups(self) -> list[Backup]:
        names = {f"{PROJECT}_{name}" for name in VOLUMES} - self.model.external
        return [backup for backup in self.admin.backups() if backup.spec.name in names]

    def restore_to_time(self) -> None:
        """Restores the project to the time of a backup, which may be that of a removed volume."""
        backups = self._project_backups()
        older = [each for each in backups if not self.model.is_of_present_volume(self.admin.data_of(each))]
        chosen = self._prefer(older, backups)
        at = chosen.created_at + timedelta(seconds=1)
        for backup in self.admin.backups():
            if backup.spec.name.startswith(f"{PROJECT}_") and backup.created_at <= at + timedelta(seconds=1):
                self.admin.ask_for(backup)
        name, data, is_calm = chosen.spec.name, self.admin.data_of(chosen), self._is_calm()
        if not self.admin.run("compose", "restore", "--force", "--at", at.isoformat()) or not is_calm:
            return
        for host in self.world.hosts:
            # An earlier backup may fit the other volumes better, but it is of the same volume.
            if host.users(name) and host.volumes[name].data[:1] not in (data[:1], ()):
                self.model.violations.append(f"{name} has not returned to the volume that had {data}")

    def roll_back_to_backups(self) -> None:
        """Rolls back with the data. A success has to give each volume the backup that the history shows, even if
        the volume was removed and made again.
        """
        target = self._choose([each for each in history_of(self.world.store.view, PROJECT) if each.backups])
        backups = [each for each in self._project_backups() if each.original_id in target.backups]
        wanted, is_calm = {each.spec.name: self.admin.data_of(each) for each in backups}, self._is_calm()
        if not self.admin.roll_back(target, with_data=True) or not is_calm:
            return
        for host in self.world.hosts:
            for name, data in wanted.items():
                if host.users(name) and not includes(host.volumes[name].data, data):
                    self.model.violations.append(f"the rollback has not given {name} its backup {data}")
