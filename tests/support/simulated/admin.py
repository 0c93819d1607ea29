"""Runs the commands that may change which data a task gets, and tells the model what each asks for.

The swarm's records only supply the arguments, as ``volume ls`` and ``backup ls`` do for a user. What a task may
find follows from the disks.
"""

import itertools
import re
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from pyswarm.common.types import EPOCH, Task, Volume
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.deployment import Deployment
from pyswarm.common.volumes.epochs import restored_replica
from pyswarm.common.volumes.legacy_names import mark_in_name
from pyswarm.common.volumes.names import is_path, on_host, split_ref
from pyswarm.manager.resources.volume_records.groups import group_of
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.backups.sets import key_of
from support.simulated.agents import DOWN_AFTER_S
from support.simulated.host import Data, Host, origin_of
from support.simulated.model import Model, includes
from support.simulated.world import PROJECT, World

#: How a plan says that a task's volumes may not fit together.
DIFFERENT_MOMENTS = "different moments"
#: Begins the remedy for an unused volume that is in the way.
_SAVE = "save"
#: Begins the remedy for a directory that the swarm does not know, as after the swarm's own restore.
_RENAME = "rename it there"


def suggested_in(text: str) -> list[list[str]]:
    """Returns the arguments of each quoted ``pyswarm`` command in a message."""
    return [command.split() for command in re.findall(r"'pyswarm ([^']*)'", text)]


def problems_in(plan: str) -> list[tuple[str, str]]:
    """Returns the cause and the remedy of each problem in the output of ``node failover``."""
    pattern = r"(?:cannot continue|with fewer tasks|cannot be moved): ((?:\([^)]*\)|[^;\n])*); ([^;\n]*)"
    return [(cause, remedy.removesuffix(".")) for cause, remedy in re.findall(pattern, plan)]


class Admin:
    """Runs an admin's commands on the simulated swarm, and tells the model which data each command allows tasks to
    find.

    The methods that run one command return whether it has succeeded. ``log`` gets each command with its output.
    """

    def __init__(self, world: World, model: Model, log: list[str]) -> None:
        self._world, self._model, self._log = world, model, log
        #: The origins of the snapshots of data that a restore has replaced since.
        self._superseded: set[str] = set()
        self._swarm_backup = b""
        self._is_swarm_restored = False
        #: The output of the last command.
        self.output = ""
        #: What tasks could find when the swarm was backed up.
        self._expected_then: dict[str, set[Data]] = {}

    def run(self, *argv: str) -> bool:
        is_ok, self.output = self._world.pyswarm(*argv)
        self._log += [f"$ pyswarm {' '.join(argv)}", *(f"    {line}" for line in self.output.splitlines())]
        return is_ok

    def volumes(self) -> list[Volume]:
        """Returns the stored volumes whose names a task has mounted, which leaves out the copies that were set
        aside.
        """
        found = (v for v in self._world.store.view.volumes.values() if v.spec.name in self._model.keys)
        return sorted(found, key=lambda volume: (volume.spec.name, volume.created_at))

    def backups(self) -> list[Backup]:
        view = self._world.store.view
        return [b for b in records.distinct(view, records.listed(view)) if b.spec.name in self._model.keys]

    def ref(self, volume: Volume) -> str:
        host = next((host for host in self._world.hosts if host.node_id == volume.node_id), None)
        if host is None or host.proofs or sum(each.name == host.name for each in self._world.hosts) > 1:
            return on_host(volume.node_id, volume.spec.name)
        return on_host(host.name, volume.spec.name)

    def _snapshots(self, *, only_up: bool = False) -> dict[str, Data]:
        hosts = (host for host in self._world.hosts if host.is_up or not only_up)
        return {snapshot_id: data for host in hosts for snapshot_id, data in host.backups().items()}

    def data_of(self, backup: Backup) -> Data:
        """Returns the data of a backup, or the volume's current data if no host has the backup any more."""
        return self._snapshots().get(backup.snapshot.id, self._model.expected_in(backup.spec.name).current)

    def ask_for(self, backup: Backup) -> Data:
        """Tells the model that tasks may find a backup's data, and returns that data."""
        self._model.expected_in(backup.spec.name).asked.add(data := self.data_of(backup))
        return data

    def restore(self, backup: Backup, host: str = "") -> bool:
        self.ask_for(backup)
        name = backup.spec.name
        return self.run("volume", "restore", backup.original_id, on_host(host, name) if is_path(name) else name)

    def restore_removed(self, backup: Backup, node_id: str) -> bool:
        """Restores a backup of a volume that was just removed, and returns whether that succeeded. After a
        success, tasks have to find the backup's data.
        """
        name, data = backup.spec.name, self.ask_for(backup)
        is_ok = self.run("volume", "restore", backup.original_id, on_host(node_id, name))
        if is_ok:
            self._model.got_back(name, data)
        return is_ok

    def replace(self, backup: Backup, volume: Volume) -> bool:
        """Runs ``volume restore --replace``, and returns whether it succeeded. After a success, the model no
        longer accepts the replaced data.
        """
        name, data = volume.spec.name, self.ask_for(backup)
        expected = self._model.expected_in(name)
        before, is_alone = expected.current, sum(each.spec.name == name for each in self.volumes()) == 1
        earlier = {origin_of(each.snapshot.id) for each in self.backups() if each.spec.name == name}
        is_ok = self.run("volume", "restore", "--replace", backup.original_id, self.ref(volume))
        if is_ok and is_alone:
            self._superseded = (self._superseded | earlier) - {origin_of(backup.snapshot.id)}
            if includes(expected.current, before) and before != data:
                expected.current, expected.is_given_up = data, False
        return is_ok

    def roll_back(self, target: Deployment, *, with_data: bool) -> bool:
        """Runs ``compose rollback`` to a deployment, and returns whether it succeeded. Only ``with_data`` lets
        tasks find older data, and after its success the model no longer accepts the replaced data.
        """
        argv = ("compose", "-p", target.spec.name, "rollback", str(target.number))
        if not with_data:
            return self.run(*argv)
        self._world.wait(DOWN_AFTER_S)
        backups = [each for each in self.backups() if each.original_id in target.backups]
        asked = {each.spec.name: self.ask_for(each) for each in backups}
        earlier = {origin_of(each.snapshot.id) for each in self.backups() if each.spec.name in asked}
        is_ok = self.run(*argv, "--data", "--force")
        if is_ok and "stays as it is" not in self.output:
            self._superseded = (self._superseded | earlier) - {origin_of(each.snapshot.id) for each in backups}
            for name, data in asked.items():
                if sum(each.spec.name == name for each in self.volumes()) == 1:
                    self._model.expected_in(name).current = data
        return is_ok

    def restore_unsent(self, refs: list[str]) -> bool:
        """Runs ``volume restore-unsent`` for these volumes, and returns whether it succeeded. Once the data is
        replaced, the model no longer accepts the former data.
        """
        asked = {}
        plan = self._world.pyswarm("volume", "restore-unsent", "--dry-run", *refs).output
        for ref in re.findall(r"^\w+[:/].*?  +(\S.*?)  ", plan, re.MULTILINE):
            where, name = split_ref(ref)
            mark = mark_in_name(name)
            asked[mark.name if mark else name] = self._world.host(where).volumes[name].data
        for name, data in asked.items():
            self._model.expected_in(name).asked.add(data)
        earlier = {origin_of(backup.snapshot.id) for backup in self.backups() if backup.spec.name in asked}
        is_ok = self.run("volume", "restore-unsent", "--force", *refs)
        if "The replaced data is kept" in self.output:
            self._superseded |= earlier
            for name, data in asked.items():
                self._model.expected_in(name).current = data
        return is_ok

    def fail_over(self, volume: Volume) -> bool:
        self._ask_for_forgotten_copies(group_of(self._world.store.view, volume).volumes)
        with self._model.promoting():
            return self.run("volume", "failover", "--force", self.ref(volume))

    def _ask_for_forgotten_copies(self, volumes: Iterable[Volume]) -> None:
        """Tells the model that tasks may find the newer copies of these volumes from recoveries that a restored
        swarm has forgotten. Such a copy has its epoch only in a label, so ``Model.promoting`` does not cover it.
        """
        for volume, host in itertools.product(volumes if self._is_swarm_restored else (), self._world.hosts):
            name = volume.spec.name
            copy = restored_replica(name, host.volumes[name].labels) if name in host.volumes else None
            if copy is not None and copy.uid == volume.uid and copy.epoch > volume.replication.epoch:
                self._model.expected_in(name).asked.add(host.volumes[name].data)

    def adopt(self, ref: str, *slot: str) -> bool:
        """Runs ``volume adopt``, and returns whether it succeeded. Once a slot has adopted a volume, the backups
        of its former volume count as outdated. The volumes that are used together are adopted together.
        """
        where, name = split_ref(ref)
        view = self._world.store.view
        groups = (group_of(view, volume) for volume in self.volumes() if volume.spec.name == name)
        for adopted in {name, *(volume.spec.name for group in groups for volume in group.volumes)}:
            if (directory := self._world.host(where).volumes.get(adopted)) is not None:
                self._model.expected_in(adopted).asked.add(directory.data)
        is_alone = sum(each.spec.name == name for each in self.volumes()) == 1
        uids = {each.uid for each in self.volumes() if each.spec.name == name}
        earlier = {origin_of(each.snapshot.id) for each in self.backups() if each.repository.volume_id in uids}
        is_ok = self.run("volume", "adopt", ref, *slot)
        if is_ok and slot and is_alone:
            self._superseded |= earlier
        return is_ok

    def fail_over_node(self, node_id: str) -> bool:
        self._ask_for_newest_backups()
        self._ask_for_forgotten_copies(each for each in self.volumes() if each.node_id == node_id)
        for volume in self.volumes():
            if volume.node_id == node_id and volume.settings.is_cache:
                self._model.expected_in(volume.spec.name).asked.add(())
        with self._model.promoting(), self._recovering():
            return self.run("node", "failover", "--force", node_id)

    def recover(self, *node_ids: str) -> bool:
        self._ask_for_newest_backups()
        with self._recovering():
            return self.run("backup", "recover", "--force", *node_ids)

    @contextmanager
    def _recovering(self) -> Iterator[None]:
        """Wraps a recovery command, and checks afterwards that the volumes it replaced have data of one moment,
        unless its output says otherwise.
        """
        self._model.accept_disks()
        before = self.volumes()
        yield
        if DIFFERENT_MOMENTS not in self.output:
            self._model.check_moments({v.spec.name for v in before if v.id not in self._world.store.view.volumes})

    def retire(self, host: Host) -> None:
        """Drains a host with its data, switches it off and removes its node, as the guide says. Records a
        violation if no command refuses and a listed backup is lost with the host's disk.
        """
        if not self.run("node", "update", "--availability", "drain", "--move-data", "-q", host.node_id):
            return
        self._world.run(self._world.lose(host))
        self._world.wait(DOWN_AFTER_S + 1)
        listed = {origin_of(each.snapshot.id) for each in self.backups()}
        history = {data for each, data in host.backups().items() if origin_of(each) in listed}
        if self.run("node", "rm", host.node_id):
            self._world.run(self._world.lose(host, for_good=True))
            if lost := history - set(self._snapshots().values()):
                self._model.violations.append(f"the backups {lost} have gone with {host.name}")

    def _ask_for_newest_backups(self) -> None:
        """Tells the model that tasks may find each volume's newest backup on the hosts that are up, or its part of
        the newest backup set.
        """
        self._ask_for_newest_sets()
        for key, expected in self._model.expected.items():
            own = self._usable_backups(key)
            best = max((data for data in own if includes(expected.current, data)), key=len, default=())
            expected.asked.update(data for data in own if data[-1:] >= best[-1:])
        # A restored swarm may have forgotten that it gave a volume up, and that another volume took over the data.
        # It continues from the backups of the volume that it knows.
        for volume in self.volumes() if self._is_swarm_restored else ():
            stores = (each for host in self._world.hosts if host.is_up for each in host.repositories.items())
            own_ids = {each for folder, kept in stores if volume.uid and volume.uid in folder for each in kept}
            known = [data for each, data in self._usable_snapshots().items() if each in own_ids]
            if known:
                self._model.expected_in(volume.spec.name).asked.add(max(known, key=lambda data: data[-1:]))

    def _ask_for_newest_sets(self) -> None:
        snapshots, listed = self._snapshots(only_up=True), records.listed(self._world.store.view)
        found = (each for each in listed if origin_of(each.snapshot.id) not in self._superseded)
        usable = {key_of(each): each for each in found if each.snapshot.id in snapshots}
        newest: dict[frozenset[str], list[Backup]] = {}
        for backup in sorted(usable.values(), key=lambda each: max(each.backup_set.values(), default=EPOCH)):
            members = [usable[key] for key in backup.backup_set.items() if key in usable]
            if len(members) > 1:
                newest[frozenset(each.spec.name for each in members)] = members
        for backup in itertools.chain(*newest.values()):
            self.ask_for(backup)

    def _usable_snapshots(self) -> dict[str, Data]:
        """Returns the data of the backups that are not outdated and are on hosts that are up, by snapshot ID. A
        snapshot that no manager has heard of is no backup, as any worker could have made it.
        """
        unreported = (ids for host in self._world.hosts for ids in host.unreported.values())
        unusable = self._superseded.union(origin_of(each) for ids in unreported for each in ids)
        snapshots = self._snapshots(only_up=True).items()
        return {each: data for each, data in snapshots if origin_of(each) not in unusable}

    def _usable_backups(self, key: str) -> list[Data]:
        """Returns the data of the volume's usable backups. The backups of a removed volume are not those of the
        volume that was made in its place.
        """
        found = self._usable_snapshots().values()
        own = [data for data in found if self._model.key_of(data) in (key, "")]
        # A restored swarm may know nothing of a removal.
        return [data for data in own if self._is_swarm_restored or self._model.is_of_present_volume(data)]

    def remove(self, volume: Volume, *options: str) -> bool:
        name, hosts = volume.spec.name, (host for host in self._world.hosts if host.node_id == volume.node_id)
        named = [host.volumes[name].data for host in hosts if name in host.volumes]
        with self.removing(named, {name}, is_purge="--purge" in options):
            return self.run("volume", "rm", *options, self.ref(volume))

    def remove_project(self, project: str = PROJECT) -> bool:
        """Runs ``compose down -v``, and returns whether it succeeded. That names the project's volumes, but
        neither its external volumes nor the copies that were set aside.
        """
        names = {name for name in self._model.keys if name.startswith(f"{project}_")} - self._model.external
        with self.removing(self._data_in(names), names):
            return self.run("compose", *(() if project == PROJECT else ("-p", project)), "down", "-v")

    def prune(self, *options: str) -> bool:
        with self.removing(self.unneeded(), self._unmounted()):
            return self.run("volume", "prune", "--all", "--force", *options)

    def _unmounted(self) -> set[str]:
        """Returns the names of the volumes that tasks have used, and that no existing service mounts."""
        services = self._world.store.view.services.values()
        mounted = {m.source for each in services for m in each.spec.task_template.container_spec.mounts}
        names = {each.spec.name for each in services}
        keys = self._model.keys.items()
        return {n for n, key in keys if not is_path(n) and n not in mounted and key.partition(".")[0] not in names}

    def unneeded(self) -> list[Data]:
        """Returns the data that a prune names: that of volumes which no service mounts, and that of strays."""
        model = self._model
        volumes = [each for host in self._world.hosts for each in host.volumes.items()]
        strays = [each.data for name, each in volumes if each.is_foreign and name not in model.keys]
        return [*self._data_in(self._unmounted()), *strays]

    def _data_in(self, names: set[str]) -> list[Data]:
        return [each.data for host in self._world.hosts for name, each in host.volumes.items() if name in names]

    @contextmanager
    def removing(self, named: list[Data], names: set[str], *, is_purge: bool = False) -> Iterator[None]:
        """Wraps a command that removes volumes, and lets it delete the ``named`` data. All other volumes have to
        stay, even if they have backups, and only a purge may skip the trash. The model treats the volumes in
        ``names`` as given up, unless they are still listed as before afterwards.
        """
        model, hosts = self._model, self._world.hosts
        was_given_up = {name: model.expected_in(name).is_given_up for name in names}
        before = {name: self._listed(name) for name in names}
        on_disks = {each.data: name for host in hosts for name, each in host.volumes.items() if each.data}
        for name in names:
            model.expected_in(name).is_given_up = True
        with model.removing(named):
            yield
        for name in names:
            if before[name] and before[name] <= self._listed(name):
                model.expected_in(name).is_given_up = was_given_up[name]
        left = [each.data for host in hosts for each in host.volumes.values()]
        trashed = [each.directory.data for host in hosts for each in host.trash.values()]
        for data, name in on_disks.items():
            if any(includes(each, data) for each in left):
                continue
            if data not in named:
                model.violations.append(f"the command has deleted {name} with {data}, which it has not named")
            elif not is_purge and not any(includes(each, data) for each in trashed):
                model.violations.append(f"the command has deleted {name} with {data} without the trash")

    def _listed(self, name: str) -> set[tuple[str, str]]:
        return {(volume.id, volume.uid) for volume in self.volumes() if volume.spec.name == name}

    def back_up_swarm(self) -> None:
        self._swarm_backup = self._world.back_up_swarm()
        known = {key: each for key, each in self._model.expected.items() if each.current and not each.is_given_up}
        self._expected_then = {key: {each.current, *each.asked} for key, each in known.items()}

    def restore_swarm(self) -> None:
        """Restores the swarm from its last backup. Tasks may then find the volumes that the swarm had at that
        time, with whatever has been written to them since. A volume that was removed since may be undeleted.
        """
        copies = [directory.data for host in self._world.hosts for directory in host.volumes.values()]
        copies += [each.directory.data for host in self._world.hosts for each in host.trash.values()]
        for key, expected in self._model.expected.items():
            expected.is_given_up |= key not in self._expected_then
            for then in self._expected_then.get(key, ()):
                expected.asked.update(data for data in copies if includes(data, then))
        self._superseded.clear()
        self._is_swarm_restored = True
        self._world.run(self._world.restore_swarm(self._swarm_backup))

    def follow_advice(self, task: Task) -> None:
        """Runs the first command that a waiting task's error suggests, and clears the way for its repetition.
        If that would adopt a path that its host has lost, runs the last command that the error offers.
        """
        self._log.append(f"{task.service_name}.{task.slot} waits: {task.status.err}")
        if (commands := suggested_in(task.status.err)) and not self.follow(commands[0]):
            if len(commands) > 1 and self._lacks_adopted_path(commands[0]):
                self.follow(commands[-1])
                return
            for cause, remedy in sorted(set(problems_in(self.output))):
                if remedy.startswith(_SAVE):
                    self.follow_remedy(remedy)
                elif remedy.startswith(_RENAME):
                    self._rename(cause.split()[0])

    def _lacks_adopted_path(self, argv: list[str]) -> bool:
        """Returns whether the last command, ``argv``, was a ``volume adopt`` that was refused for a path that is
        really not on the host's disk.
        """
        found = re.search(r"get (\S+): no such volume|has no volume (\S+), which is used together", self.output)
        if argv[:2] != ["volume", "adopt"] or found is None:
            return False
        where, _ = split_ref(argv[2])
        return (found[1] or found[2]) not in self._world.host(where).volumes

    def _rename(self, ref: str) -> None:
        """Renames the path ``HOST:PATH`` to ``PATH.old``, as ``mv`` on that host would."""
        hostname, path = split_ref(ref)
        volumes = self._world.host(hostname).volumes
        self._log.append(f"$ ssh {hostname} mv {path} {path}.old")
        volumes[f"{path}.old"] = volumes.pop(path)

    def follow(self, argv: list[str]) -> bool:
        """Runs a command that was suggested."""
        match argv:
            case ["backup", "recover", node_id]:
                return self.recover(node_id)
            case ["node", "failover", node_id]:
                return self.fail_over_node(node_id)
            case ["volume", "failover", ref]:
                return self.fail_over(self._named(ref))
            case ["volume", "restore", "--replace", backup_id, ref]:
                return self.replace(records.find_backup(self._world.store.view, backup_id), self._named(ref))
            case ["volume", "adopt", ref]:
                return self.adopt(ref)
            case ["volume", "move", ref, target]:
                return self.run("volume", "move", "-q", ref, target) or self._free_name(target, self._named(ref))
            case ["volume", "rm", *options, ref]:
                return self.remove(self._named(ref), *options)
        return self.run(*argv)

    def _free_name(self, hostname: str, volume: Volume) -> bool:
        """Backs up and removes the volume of the same name on ``hostname``, if the last command failed because
        that volume exists. A path is renamed instead, as the error advises. Returns whether the name was freed.
        """
        ref = on_host(hostname, volume.spec.name)
        # The path that is in the way may be another one that moves together with this volume.
        if found := re.search(r"(/\S*) is not empty: move it away", self.output):
            self._rename(on_host(hostname, found[1]))
            return True
        is_taken = "exists already" in self.output
        return is_taken and self.run("volume", "backup", ref) and self.run("volume", "rm", ref)

    def follow_remedy(self, remedy: str) -> bool:
        """Runs the commands of a plan's remedy; of alternatives, the last one. What it says to save is not given
        up, so the model objects if that is lost."""
        if remedy.startswith(_SAVE):
            return all(self.run(*argv) for argv in suggested_in(remedy))
        return self.follow(suggested_in(remedy)[-1])

    def _named(self, ref: str) -> Volume:
        """Returns the stored volume that a suggested command refers to. If no node matches, as with the
        placeholder ``HOST``, returns any volume of that name.
        """
        where, name = split_ref(ref)
        node_ids = {where, *(host.node_id for host in self._world.hosts if host.name == where)}
        found = [v for v in self._world.store.view.volumes.values() if v.spec.name == name]
        return next((volume for volume in found if volume.node_id in node_ids), found[0])
