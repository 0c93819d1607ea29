"""What all steps of a walk share: the project's file, the passing of time, and random choices."""

import random
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, TypeVar

from pyswarm.common.types import Task, Volume
from pyswarm.common.volumes.names import is_path
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.volume_data.operations.steps import unfinished
from support.simulated.admin import Admin
from support.simulated.agents import IMAGE_WITH_VOLUME
from support.simulated.host import Host
from support.simulated.layouts import Layouts
from support.simulated.model import Model
from support.simulated.world import PROJECT, World

T = TypeVar("T")
BACKUP_EVERY_S = 60
_PLAIN = {"pyswarm.backup-keep": "2"}
_SIZED = {**_PLAIN, "pyswarm.size": "1G"}
WITH_STANDBY = {**_SIZED, "pyswarm.standby": "1"}
VOLUMES = ("data", "files")


class Impossible(Exception):
    """Raised when a step has nothing to act on, so that the step is skipped."""


@dataclass(frozen=True)
class Setup:
    """Describes the project with which a walk begins."""

    #: How many volumes the service ``db`` mounts.
    db_volumes: int = 1
    #: Whether host paths take the place of some volumes.
    draws_paths: bool = False
    #: Whether the hosts have symbolic links and disks at those paths.
    draws_layouts: bool = False
    #: Whether ``db`` has its first volume where a known database keeps its data, and takes time to stop.
    has_database: bool = False
    #: Whether ``db`` and ``cache`` have fixed addresses.
    has_fixed_addresses: bool = False


class Steps:
    """Holds the state of a walk, and makes its random choices. ``log`` records what has happened."""

    def __init__(self, world: World, model: Model, seed: int, setup: Setup) -> None:
        self.world, self.model, self._setup = world, model, setup
        self.log: list[str] = []
        self.admin = Admin(world, model, self.log)
        self._rng = rng = random.Random(seed)
        #: What the mounts at each target have as their source.
        self._sources = {name: name for name in VOLUMES}
        if setup.draws_paths:
            self._sources |= {name: f"/srv/{name}" for name in rng.sample(VOLUMES, rng.choice([1, 2, 2]))}
        self.layouts = Layouts(world, model, self.admin, self.log)
        if setup.draws_layouts:
            self.layouts.draw(rng, list(filter(is_path, self._sources.values())))
        self._labels = {name: rng.choice([{}, _PLAIN, _SIZED, WITH_STANDBY, WITH_STANDBY]) for name in VOLUMES}
        self._services: dict[str, dict[str, Any]] = {
            "db": {"image": "db", "volumes": self._mounts(setup.db_volumes)},
            "web": {"image": "web", "volumes": self._mounts(rng.choice([1, 1, 2]))},
            "cache": {"image": IMAGE_WITH_VOLUME, "volumes": self._mounts(rng.choice([0, 0, 1]))},
        }
        #: The file's top-level keys beside its services and volumes.
        self._other_keys: dict[str, Any] = {}
        if setup.has_fixed_addresses:
            self._other_keys["networks"] = {"default": {"ipam": {"config": [{"subnet": "172.29.0.0/24"}]}}}
            for name, address in (("db", "172.29.0.2"), ("cache", "172.29.0.3")):
                self._services[name]["networks"] = {"default": {"ipv4_address": address}}
        #: The volumes that the file declares external.
        self._external: set[str] = set()
        #: Most steps concern this volume, so that they build on each other.
        source = self._services["db"]["volumes"][0].partition(":")[0]
        self._favorite = source if is_path(source) else f"{PROJECT}_{source}"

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

    def _choose(self, among: Sequence[T]) -> T:
        if not among:
            raise Impossible
        return self._rng.choice(among)

    def _mounts(self, count: int) -> list[str]:
        return [f"{self._sources[name]}:/{name}" for name in sorted(self._rng.sample(VOLUMES, count))]

    def _service(self) -> dict[str, Any]:
        return self._choose(list(self._services.values()))

    def _database(self) -> str:
        """Returns the present name of the service that began as ``db``."""
        return next(name for name in self._services if name.startswith("db"))

    def _workers(self, *, is_up: bool) -> list[Host]:
        return [host for host in self.world.hosts[1:] if host.is_up is is_up and not host.is_destroyed]

    def _host_with_data(self) -> Host:
        up = self._workers(is_up=True)
        return self._prefer([host for host in up if self._favorite in host.volumes], up)

    def _prefer(self, preferred: Sequence[T], others: Sequence[T]) -> T:
        return self._choose(preferred if preferred and self._rng.random() < 0.8 else others)

    def _volume(self, *, with_standby: bool = False) -> Volume:
        found = [volume for volume in self.admin.volumes() if volume.settings.standby or not with_standby]
        lost = [volume for volume in found if Dataset(volume).is_lost(self.world.store.view)]
        return self._prefer(lost or [volume for volume in found if volume.spec.name == self._favorite], found)

    def _waiting(self) -> list[Task]:
        tasks = (task for task in self.world.store.view.tasks.values() if task.is_wanted and not task.is_serving)
        return sorted(tasks, key=lambda task: (task.service_name, task.slot))
