"""The steps that change the project's file, deploy the project and take it down."""

from typing import Any

from pyswarm.common.volumes.names import is_path
from pyswarm.manager.tasks.deployments.history import history_of
from support.simulated.admin import suggested_in
from support.simulated.model import DATABASE_PATH
from support.simulated.steps.base import BACKUP_EVERY_S, VOLUMES, WITH_STANDBY, Steps
from support.simulated.world import PROJECT


class ComposeSteps(Steps):
    def up(self) -> None:
        self._up("--remove-orphans")

    def _up(self, *options: str) -> None:
        services = {
            name: {**service, "pull_policy": "never", "labels": self._path_labels(service["volumes"])}
            for name, service in self._services.items()
        }
        database = services[self._database()]
        if self._setup.has_database and database["volumes"]:
            first, *others = database["volumes"]
            database["volumes"] = [f"{first.partition(':')[0]}:{DATABASE_PATH}", *others]
        volumes: dict[str, Any] = {name: {"labels": labels} for name, labels in self._labels.items()}
        volumes |= {name: {"name": f"{PROJECT}_{name}", "external": True} for name in self._external}
        self.world.write_project(services, volumes, **self._other_keys)
        if self.admin.run("compose", "up", "-d", *options):
            mounted = {mount.partition(":")[0] for each in services.values() for mount in each["volumes"]}
            self.model.external.update(f"{PROJECT}_{name}" for name in self._external & mounted)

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

    def rename_database(self) -> None:
        self._rename_database()
        self.up()

    def rename_database_and_keep_orphans(self) -> None:
        self._rename_database()
        self._up()

    def _rename_database(self) -> None:
        self._services[f"db{self._rng.randrange(100)}"] = self._services.pop(self._database())

    def declare_external(self) -> None:
        stored = {volume.spec.name for volume in self.admin.volumes()}
        self._external.add(self._choose([name for name in VOLUMES if f"{PROJECT}_{name}" in stored]))
        self.up()

    def declare_own(self) -> None:
        """Takes ``external`` out of the file again. The volumes that were external still outlast ``down -v``."""
        self._external.clear()
        self.up()

    def roll_back(self) -> None:
        self.admin.roll_back(self._choose(history_of(self.world.store.view, PROJECT)[:-1]), with_data=False)

    def roll_back_data(self) -> None:
        history = history_of(self.world.store.view, PROJECT)
        self.admin.roll_back(self._choose([each for each in history if each.backups]), with_data=True)

    def pin(self) -> None:
        host = self._choose([host for host in self._workers(is_up=True) if host.users(self._favorite)])
        self._services[self._database()]["deploy"] = {
            "placement": {"constraints": [f"node.hostname=={host.name}"]}
        }
        self.up()

    def unpin(self) -> None:
        self._services[self._database()].get("deploy", {}).pop("placement", None)
        self.up()
        # While a path's host is out of the swarm, ``up`` refuses, and says how else to change the constraints.
        for argv in suggested_in(self.admin.output):
            if "--constraint-rm" in argv:
                self.admin.run(*argv)

    def turn_backups_off(self) -> None:
        self._label({"pyswarm.backup-every": "0"})

    def protect(self) -> None:
        self._label(self._choose([WITH_STANDBY, {**WITH_STANDBY, "pyswarm.backup-every": "0"}]))

    def keep_one_backup(self) -> None:
        self._label({"pyswarm.backup-every": f"{BACKUP_EVERY_S}s", "pyswarm.backup-keep": "1"})

    def _label(self, labels: dict[str, str]) -> None:
        favorite = self._favorite.removeprefix(f"{PROJECT}_").removeprefix("/srv/")
        name = self._prefer([name for name in VOLUMES if name == favorite], VOLUMES)
        self._labels[name] = self._labels[name] | labels
        self.up()
