"""Random sequences ("walks") of users' commands and faults on the simulated swarm, checked against the model of
its data.
"""

import random
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

from pyswarm.common.types import NodeAvailability, Task, Volume
from pyswarm.common.volumes.names import is_path, on_host
from pyswarm.manager.consensus.leading import redating
from pyswarm.manager.monitoring.status import collector
from pyswarm.manager.resources.volume_records.copies import is_lost
from pyswarm.manager.tasks.deployments.history import history_of
from pyswarm.manager.volume_data.operations.steps import unfinished
from pyswarm.manager.volume_data.standby import rounds
from support.simulated.admin import Admin, problems_in
from support.simulated.agents import DOWN_AFTER_S, IMAGE_WITH_VOLUME
from support.simulated.host import Data, Directory, Host
from support.simulated.layouts import Layouts
from support.simulated.model import Model, includes
from support.simulated.world import PROJECT, World, simulated_swarm

T = TypeVar("T")
BACKUP_EVERY_S = 60
_PLAIN = {"pyswarm.backup-keep": "2"}
_SIZED = {**_PLAIN, "pyswarm.size": "1G"}
_WITH_STANDBY = {**_SIZED, "pyswarm.standby": "1"}
_VOLUMES = ("data", "files")
_MAX_HOSTS = 6
_CLOCK_ERRORS_S = (300, 7200, 80 * 86_400)
_MAX_REPAIRS, _REPAIR_S = 10, 20.0
#: How often each step is drawn.
WEIGHTS = {
    "up": 5,
    "down": 2,
    "down_with_volumes": 0.4,
    "update": 2,
    "scale": 1,
    "change_mounts": 1,
    "rename": 0.5,
    "protect": 1,
    "crash": 1,
    "drain": 1.5,
    "pause": 0.5,
    "activate": 1.5,
    "move": 2,
    "back_up": 1.5,
    "pass_time": 3,
    "restore": 1,
    "replace": 2,
    "fail_over": 2,
    "fail_over_node": 2,
    "recover": 2,
    "remove_volume": 1,
    "follow_advice": 3,
    "lose_host": 2,
    "destroy_host": 1,
    "bring_back": 2,
    "remove_host": 1,
    "delete_on_host": 1,
    "elect": 0.5,
    "fail_during_next": 2,
    "back_up_swarm": 1,
    "restore_swarm": 1,
}
#: Sequences that single draws would hit too rarely. A walk has a few of them.
CHAINS = (
    # 'up' refuses to create a service whose data is on a paused host, so there it has to exist already.
    ("down", "scale_to_zero", "pause", "scale_to_one"),
    ("down", "delete_on_host", "up"),
    ("destroy_host", "remove_host", "follow_advice"),
    ("protect", "pass_round", "delete_original", "remove_volume"),
    ("pass_round", "lose_host", "fail_over", "bring_back"),
    ("back_up", "back_up", "replace", "destroy_host", "recover"),
    ("back_up", "back_up_swarm", "back_up", "restore_swarm", "destroy_host", "recover"),
    ("pass_round", "lose_host", "fail_over_node", "bring_back"),
    ("keep_one_backup", "pass_time", "pass_time", "destroy_host", "fail_over_node"),
)
#: Other walks are about outages. Their database writes to two volumes.
OUTAGE_WEIGHTS = {
    **{step: weight / 3 for step, weight in WEIGHTS.items()},
    **dict.fromkeys(("leave_stray", "adopt", "follow_plan", "fail_over_node", "pass_time", "lose_host"), 2),
    **dict.fromkeys(("pin", "unpin", "retire", "turn_backups_off"), 1),
}
OUTAGE_CHAINS = (
    ("pin", "pass_time", "lose_host", "unpin", "fail_over_node"),
    ("leave_stray", "leave_stray", "leave_stray", "destroy_host", "follow_plan"),
    ("leave_stray", "adopt", "pass_time", "destroy_host", "fail_over_node"),
    ("pass_time", "retire", "retire", "destroy_host", "fail_over_node"),
    ("back_up", "lose_host", "update", "fail_over_node", "bring_back"),
    ("turn_backups_off", "pass_time", "lose_host", "follow_plan", "bring_back"),
    ("protect", "pass_time", "lose_host", "change_mounts", "follow_plan"),
    ("pass_time", "back_up", "destroy_host", "recover"),
)
#: Yet others undo deployments.
ROLLBACK_WEIGHTS = {
    **{step: weight / 4 for step, weight in WEIGHTS.items()},
    **dict.fromkeys(("update", "change_mounts", "rename", "roll_back", "roll_back_data", "pass_time"), 2),
}
ROLLBACK_CHAINS = (
    ("update", "pass_time", "roll_back_data", "up"),
    ("change_mounts", "pass_time", "roll_back", "pass_time", "roll_back"),
    ("rename", "pass_time", "roll_back", "up"),
    ("update", "down", "roll_back"),
    ("update", "move", "roll_back_data", "destroy_host", "recover"),
    ("update", "elect_soon", "roll_back_data"),
)
#: With paths. A former host keeps its copy, which the next ones have to get past.
PATH_CHAINS = (
    ("back_up", "lose_host", "fail_over_node", "bring_back") * 3,
    ("pass_time", "lose_host", "fail_over_node", "bring_back", "down", "up"),
    ("move", "move", "move", "down_with_volumes", "up"),
    ("move", "down", "remove_volume", "up"),
    *CHAINS[:3],
    *OUTAGE_CHAINS,
)
#: With paths behind links and on disks of their own, and hosts that answer late. Plans are compared with commands.
LAYOUT_WEIGHTS = {
    **{step: weight / 6 for step, weight in WEIGHTS.items() if step != "restore_swarm"},
    **dict.fromkeys(("plan_and_roll_back", "plan_and_fail_over", "ask_status_and_replace"), 2.5),
    **dict.fromkeys(("update", "pass_time", "lose_host", "bring_back", "move"), 1.5),
    **dict.fromkeys(("change_link", "accept_link", "answer_late", "answer_in_time"), 1),
}
LAYOUT_CHAINS = (
    ("update", "pass_time", "plan_and_roll_back", "ask_status_and_replace"),
    ("update", "change_link", "plan_and_roll_back", "ask_status_and_replace", "accept_link", "plan_and_roll_back"),
    (
        "back_up",
        "lose_host",
        "answer_late",
        "answer_late",
        "plan_and_fail_over",
        "answer_in_time",
        "plan_and_fail_over",
    ),
    ("back_up", "lose_host", "plan_and_fail_over", "bring_back") * 3,
    ("update", "answer_late", "plan_and_roll_back", "answer_in_time", "lose_host", "plan_and_roll_back"),
    ("move", "move", "move", "back_up", "ask_status_and_replace"),
)
#: With hosts that come back after a failover, and whose unsent data returns.
UNSENT_WEIGHTS = {
    **{step: weight / 6 for step, weight in WEIGHTS.items() if step != "restore_swarm"},
    **dict.fromkeys(("restore_unsent", "bring_back", "pass_time", "move"), 2),
}
UNSENT_CHAINS = (
    ("pass_time", "lose_host", "fail_over_node", "bring_back", "restore_unsent") * 2,
    ("pass_time", "lose_host", "fail_over_node", "bring_back") * 3 + ("restore_unsent",),
    ("pass_time", "lose_host", "fail_over_node", "bring_back", "move", "move", "restore_unsent"),
    ("pass_time", "lose_host", "fail_over_node", "bring_back", "elect_soon", "restore_unsent"),
)


class _Impossible(Exception):
    """Raised when a step has nothing to act on, so that the step is skipped."""


class Walk:
    """Carries out the steps of a random walk, commands and faults, on a simulated swarm. It has a method for each
    step, and ``log`` records what has happened.
    """

    def __init__(
        self,
        world: World,
        model: Model,
        seed: int,
        db_volumes: int = 1,
        *,
        draws_paths: bool = False,
        draws_layouts: bool = False,
    ) -> None:
        self.world, self.model = world, model
        self.log: list[str] = []
        self.admin = Admin(world, model, self.log)
        self._rng = rng = random.Random(seed)
        #: What the mounts at each target have as their source.
        self._sources = {name: name for name in _VOLUMES}
        if draws_paths:
            self._sources |= {name: f"/srv/{name}" for name in rng.sample(_VOLUMES, rng.choice([1, 2, 2]))}
        self.layouts = Layouts(world, model, self.admin, self.log)
        if draws_layouts:
            self.layouts.draw(rng, list(filter(is_path, self._sources.values())))
        self._labels = {name: rng.choice([{}, _PLAIN, _SIZED, _WITH_STANDBY, _WITH_STANDBY]) for name in _VOLUMES}
        self._services = {
            "db": {"image": "db", "volumes": self._mounts(db_volumes)},
            "web": {"image": "web", "volumes": self._mounts(rng.choice([1, 1, 2]))},
            "cache": {"image": IMAGE_WITH_VOLUME, "volumes": self._mounts(rng.choice([0, 0, 1]))},
        }
        #: Most steps concern this volume, so that they build on each other.
        source = self._services["db"]["volumes"][0].partition(":")[0]
        self._favorite = source if is_path(source) else f"{PROJECT}_{source}"
        if rng.random() < 0.6:
            world.fill_manager()
        if rng.random() < 0.8:
            self.admin.run("swarm", "update", "--volume-backup-every", f"{BACKUP_EVERY_S}s")
        self.take("up", seed)
        self.take("back_up_swarm", seed)

    def take(self, step: str, seed: int) -> None:
        """Takes a step, lets the applications write, and raises AssertionError if the model objects."""
        self._rng = random.Random(seed)
        self.log.append(f"--- {step} at {self.world.loop.time():.0f} s")
        try:
            getattr(self, step)()
        except _Impossible:
            self.log.pop()
            return
        self._pass(self._rng.choice([1, DOWN_AFTER_S + 3, DOWN_AFTER_S + 3]))
        errors = (op.error for op in self.world.store.view.operations.values())
        self.model.violations += [error for error in errors if "internal error" in error]
        assert not self.model.violations, "\n".join([*self.log, *self.model.violations])

    def _pass(self, seconds: float) -> None:
        self.world.wait(seconds)
        self.model.accept_disks()
        is_idle = not unfinished(self.world.store.view)
        for host in self.world.hosts:
            for container in list(host.containers.values()) if host.is_up else ():
                if not container.is_running or self._rng.random() < 0.2:
                    continue
                self.model.write(host, container)
                for key in container.volumes if is_idle else ():
                    self.model.expected[key].asked.clear()
                    self.model.expected[key].is_given_up = False
        # A node reports the first write to a volume of an image within a second.
        self.world.wait(0.5)

    # --- choices ---

    def _choose(self, among: Sequence[T]) -> T:
        if not among:
            raise _Impossible
        return self._rng.choice(among)

    def _mounts(self, count: int) -> list[str]:
        return [f"{self._sources[name]}:/{name}" for name in sorted(self._rng.sample(_VOLUMES, count))]

    def _service(self) -> dict[str, Any]:
        return self._choose(list(self._services.values()))

    def _workers(self, *, is_up: bool) -> list[Host]:
        return [host for host in self.world.hosts[1:] if host.is_up is is_up and not host.is_destroyed]

    def _host_with_data(self) -> Host:
        up = self._workers(is_up=True)
        return self._prefer([host for host in up if self._favorite in host.volumes], up)

    def _prefer(self, preferred: Sequence[T], others: Sequence[T]) -> T:
        return self._choose(preferred if preferred and self._rng.random() < 0.8 else others)

    def _volume(self, *, with_standby: bool = False) -> Volume:
        found = [volume for volume in self.admin.volumes() if volume.settings.standby or not with_standby]
        lost = [volume for volume in found if is_lost(self.world.store.view, volume)]
        return self._prefer(lost or [volume for volume in found if volume.spec.name == self._favorite], found)

    # --- Compose ---

    def up(self) -> None:
        services = {
            name: {**service, "pull_policy": "never", "labels": self._path_labels(service["volumes"])}
            for name, service in self._services.items()
        }
        self.world.write_project(services, {name: {"labels": labels} for name, labels in self._labels.items()})
        self.admin.run("compose", "up", "-d", "--remove-orphans")

    def _path_labels(self, mounts: list[str]) -> dict[str, str]:
        """Returns the service labels that give each mounted host path the backup settings that a volume in its
        place would have.
        """
        labels = {}
        for target in (mount.partition(":/")[2] for mount in mounts if is_path(mount)):
            given = (f"{key.removeprefix('pyswarm.')}={text}" for key, text in self._labels[target].items())
            if settings := [each for each in given if each.startswith("backup-")]:
                labels[f"pyswarm.path./{target}"] = " ".join([*settings, "backup-max-pause=30s"])
        return labels

    def down(self) -> None:
        self.admin.run("compose", "down")

    def down_with_volumes(self) -> None:
        self.admin.remove_project()

    def update(self) -> None:
        service = self._service()
        service["image"] = f"{service['image'].partition(':')[0]}:{self._rng.randrange(100)}"
        self.up()

    def scale(self) -> None:
        self._service()["deploy"] = {"replicas": self._rng.randrange(3)}
        self.up()

    def scale_to_zero(self) -> None:
        self._scale_all(0)

    def scale_to_one(self) -> None:
        self._scale_all(1)

    def _scale_all(self, replicas: int) -> None:
        for service in self._services.values():
            service["deploy"] = {"replicas": replicas}
        self.up()

    def change_mounts(self) -> None:
        self._service()["volumes"] = self._mounts(self._rng.randrange(3))
        self.up()

    def rename(self) -> None:
        self._services[f"web{self._rng.randrange(100)}"] = self._services.pop(max(self._services))
        self.up()

    def roll_back(self) -> None:
        self.admin.roll_back(self._choose(history_of(self.world.store.view, PROJECT)[:-1]), with_data=False)

    def roll_back_data(self) -> None:
        history = history_of(self.world.store.view, PROJECT)
        self.admin.roll_back(self._choose([each for each in history if each.backups]), with_data=True)

    def pin(self) -> None:
        host = self._choose([host for host in self._workers(is_up=True) if host.users(self._favorite)])
        self._services["db"]["deploy"] = {"placement": {"constraints": [f"node.hostname=={host.name}"]}}
        self.up()

    def unpin(self) -> None:
        self._services["db"].get("deploy", {}).pop("placement", None)
        self.up()

    def turn_backups_off(self) -> None:
        self._label({"pyswarm.backup-every": "0"})

    def protect(self) -> None:
        self._label(self._choose([_WITH_STANDBY, {**_WITH_STANDBY, "pyswarm.backup-every": "0"}]))

    def keep_one_backup(self) -> None:
        self._label({"pyswarm.backup-every": f"{BACKUP_EVERY_S}s", "pyswarm.backup-keep": "1"})

    def _label(self, labels: dict[str, str]) -> None:
        name = self._prefer([self._favorite.removeprefix(f"{PROJECT}_").removeprefix("/srv/")], _VOLUMES)
        self._labels[name] = self._labels[name] | labels
        self.up()

    # --- volumes ---

    def move(self) -> None:
        volume = self._choose(self.admin.volumes())
        targets = [host.node_id for host in self._workers(is_up=True) if host.node_id != volume.node_id]
        self.admin.run("volume", "move", "-q", self.admin.ref(volume), self._choose(targets))

    def back_up(self) -> None:
        self.admin.run("volume", "backup", self.admin.ref(self._volume()))

    def pass_time(self) -> None:
        """Lets enough time pass for default backups, their retention, and rounds of standbys."""
        for _ in range(self._rng.randint(1, 3)):
            self._pass(BACKUP_EVERY_S + 5)

    def set_clock_ahead(self) -> None:
        self._set_clock(self._rng.choice(_CLOCK_ERRORS_S))

    def set_clock_behind(self) -> None:
        self._set_clock(-self._rng.choice(_CLOCK_ERRORS_S))

    def correct_clock(self) -> None:
        self._set_clock(0)

    def _set_clock(self, offset_s: float) -> None:
        self.log.append(f"the clock is {offset_s:+} s off")
        self.world.loop.offset_s = offset_s
        self.world.wait(redating.TAKEOVER_S + redating.CHECK_INTERVAL_S)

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

    def _waiting(self) -> list[Task]:
        tasks = (task for task in self.world.store.view.tasks.values() if task.is_wanted and not task.is_serving)
        return sorted(tasks, key=lambda task: (task.service_name, task.slot))

    # --- hosts ---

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
            self.world.later(DOWN_AFTER_S, partial(self._note_expired, list(host.backups().values())))
        await self.world.lose(host, for_good=for_good)

    async def _note_expired(self, destroyed: list[Data]) -> None:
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

    # --- links, disks and late answers ---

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

    # --- managers ---

    def elect(self) -> None:
        self.world.run(self._elect())

    def elect_soon(self) -> None:
        """Schedules an election, which usually happens during the next step."""
        self.world.later(self._rng.uniform(2 * DOWN_AFTER_S, 4 * DOWN_AFTER_S), self._elect)

    async def _elect(self) -> None:
        self.log.append("another manager leads")
        await self.world.elect()

    def fail_during_next(self) -> None:
        """Runs a random command, and schedules an election or the loss of a host for the seconds in which it
        runs.
        """
        host, for_good = self._choose(self._workers(is_up=True)), self._rng.random() < 0.3
        fault = self._choose([self._elect, lambda: self._lose(host, for_good=for_good)])
        steps = [self.move, self.move, self.replace, self.fail_over, self.fail_over_node, self.drain, self.protect]
        step = self._choose(steps)
        self.world.later(self._rng.uniform(0, 4), fault)
        try:
            step()
        except _Impossible:
            self.log.append("no command runs")
        self.world.wait(4)

    def back_up_swarm(self) -> None:
        self.admin.back_up_swarm()

    def restore_swarm(self) -> None:
        self.admin.restore_swarm()

    # --- the end ---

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
        for _ in range(_MAX_REPAIRS):
            self._pass(_REPAIR_S)
            if not self._waiting():
                return
            with suppress(_Impossible):
                self.follow_advice()
        self.log += [f"{task.service_name}.{task.slot} waits: {task.status.err}" for task in self._waiting()]
        self.model.violations.append("tasks wait, and what is suggested does not help")


def draw(
    seed: int, count: int, weights: Mapping[str, float] = WEIGHTS, chains: Sequence[Sequence[str]] = CHAINS
) -> list[tuple[str, int]]:
    """Returns a random walk of at least ``count`` steps, as (step, seed) pairs. Each step has its own seed, so
    that leaving one out changes the others little.
    """
    rng = random.Random(seed)
    steps = list(chains[seed % len(chains)])
    while len(steps) < count:
        steps += rng.choice(chains) if rng.random() < 0.1 else rng.choices(list(weights), list(weights.values()))
    return [(step, rng.getrandbits(32)) for step in ("pass_time", *steps, "repair")]


@contextmanager
def walking(
    folder: Path, seed: int, db_volumes: int = 1, *, draws_paths: bool = False, draws_layouts: bool = False
) -> Iterator[Walk]:
    """Yields a `Walk` on a new simulated swarm on which a project is deployed."""
    model = Model()
    with simulated_swarm(folder, seed, model) as world:
        model.hosts = world.hosts
        yield Walk(world, model, seed, db_volumes, draws_paths=draws_paths, draws_layouts=draws_layouts)
