"""The steps that create and remove services outside Compose: single services, and a stack with an external volume.

At most one service mounts each of their volumes at a time. So the name means one volume, as in a project.
"""

from pyswarm.common.volumes.names import on_host
from support.simulated.host import Directory
from support.simulated.steps.base import Impossible, Steps

#: The volume of the single service, and the names that this service may have.
LEDGER, _SERVICE_NAMES = "ledger", ("books", "books", "accounts")
_STACK, _STACK_VOLUME = "shop", "shop_orders"
#: The volume that a user makes on an engine, and that the stack declares external.
_ARCHIVE = "archive"


class ServiceSteps(Steps):
    def _service_names(self) -> set[str]:
        return {service.spec.name for service in self.world.store.view.services.values()}

    def create_service(self) -> None:
        if self._service_names().intersection(_SERVICE_NAMES):
            raise Impossible
        self._favorite = LEDGER
        options = ("-d", "--no-resolve-image", "--mount", f"source={LEDGER},target=/data")
        self.admin.run("service", "create", "--name", self._choose(_SERVICE_NAMES), *options, "books")

    def remove_service(self) -> None:
        self.admin.run("service", "rm", self._choose(sorted(self._service_names().intersection(_SERVICE_NAMES))))

    def restore_unused(self) -> None:
        """Replaces the volume of the removed service by a restored volume, which no service has used."""
        if self._service_names().intersection(_SERVICE_NAMES):
            raise Impossible
        volumes = [volume for volume in self.admin.volumes() if volume.spec.name == LEDGER]
        if len(volumes) != 1 or not self.admin.run("volume", "backup", self.admin.ref(volumes[0])):
            raise Impossible
        backups = [backup for backup in self.admin.backups() if backup.spec.name == LEDGER]
        if self.admin.remove(volumes[0]):
            newest = max(backups, key=lambda backup: backup.created_at)
            self.admin.restore_removed(newest, self._choose(self._workers(is_up=True)).node_id)

    def deploy_stack(self) -> None:
        """Deploys the stack. If it was removed, its service may get another name."""
        self._favorite = self._choose([_STACK_VOLUME, _ARCHIVE])
        deployed = [name for name in self._service_names() if name.startswith(f"{_STACK}_")]
        name = deployed[0].removeprefix(f"{_STACK}_") if deployed else self._choose(["till", "till", "desk"])
        if not any(_ARCHIVE in host.volumes for host in self.world.hosts) and _ARCHIVE not in self.model.keys:
            host = self._choose(self._workers(is_up=True))
            host.volumes[_ARCHIVE] = Directory(self.model.other_data(_ARCHIVE), is_foreign=True)
            self.log.append(f"a user makes {on_host(host.name, _ARCHIVE)} on the engine")
            # The swarm cannot know of this data before a task has mounted it.
            self.model.expected[_ARCHIVE].is_given_up = True
            self._deploy_stack(name, [f"node.id=={host.node_id}"])
            self._pass(3)
        self._deploy_stack(name, [])

    def _deploy_stack(self, name: str, constraints: list[str]) -> None:
        service = {
            "image": "till",
            "volumes": ["orders:/orders", f"{_ARCHIVE}:/archive"],
            "deploy": {"placement": {"constraints": constraints}},
        }
        file = self.world.write_stack({name: service}, {"orders": {}, _ARCHIVE: {"external": True}})
        self.admin.run("stack", "deploy", "-c", file, "--detach=true", "--resolve-image", "never", _STACK)

    def remove_stack(self) -> None:
        self.admin.run("stack", "rm", _STACK)

    def down_stack_with_volumes(self) -> None:
        """Removes the stack's own volume, as ``stack rm`` has no option for that."""
        self.admin.remove_project(_STACK)

    def move_favorite(self) -> None:
        volume = self._choose([volume for volume in self.admin.volumes() if volume.spec.name == self._favorite])
        targets = [host.node_id for host in self._workers(is_up=True) if host.node_id != volume.node_id]
        self.admin.run("volume", "move", "-q", self.admin.ref(volume), self._choose(targets))
