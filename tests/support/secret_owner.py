"""A user of a swarm in memory whose services follow a secret."""

from msgspec.structs import replace

from pyswarm.common.types import SECOND_NS, FileTarget, SecretReference, SecretSpec, ServiceSpec, UpdateConfig
from pyswarm.manager.control.secrets_configs import FileControl
from pyswarm.manager.resources.fileversions.present import find_file, history_of
from support.control_context import control_context
from support.swarm import Swarm, service_spec
from support.user import User

AT_ONCE = UpdateConfig(parallelism=0, monitor_ns=SECOND_NS)


class Owner(User):
    """A user with a secret called ``tok``."""

    def __init__(self, swarm: Swarm) -> None:
        super().__init__(swarm)
        self.files = FileControl(control_context(swarm.store, swarm.clock))
        self.secret_id = ""

    def spec(self, name: str, replicas: int = 2, source: str = "tok", **more: object) -> ServiceSpec:
        """Returns the spec of a service that uses the secret ``source``, as a client sends it."""
        spec = service_spec(name, replicas, **{"update_config": AT_ONCE, **more})
        found = find_file(self.swarm.store.view, "secret", source)
        use = SecretReference(file=FileTarget(name="tok"), secret_id=found.id, secret_name=source)
        container = replace(spec.task_template.container_spec, secrets=(use,))
        return replace(spec, task_template=replace(spec.task_template, container_spec=container))

    async def start(self, name: str, replicas: int = 2, source: str = "tok", **more: object) -> None:
        await self.actions.create(self.spec(name, replicas, source, **more))

    async def send(self, spec: ServiceSpec) -> None:
        """Updates a service to a spec."""
        await self.actions.update(spec.name, self.service(spec.name).version.index, spec)

    async def change(self, data: bytes, stack: str = "") -> str:
        """Gives the secret another content; returns the id of its newest version."""
        present = find_file(self.swarm.store.view, "secret", "tok")
        spec = SecretSpec(name="tok", data=data, labels=present.spec.labels)
        found = await self.files.update("secret", "tok", present.version.index, spec, stack)
        assert found.id == self.secret_id
        return f"{found.id}.{found.number}"

    def versions(self, name: str) -> list[int]:
        """Returns the secret's version number in each wanted task of the service."""
        ids = [task.spec.container_spec.secrets[0].secret_id for task in self.wanted(name)]
        return [int(found.partition(".")[2] or 1) for found in ids]

    def kept(self) -> list[int]:
        return [version.number for version in history_of(self.swarm.store.view, "secret", "tok").versions]


async def secret_owner(swarm: Swarm, **labels: str) -> Owner:
    """Creates the secret ``tok`` with the content ``one``, and returns the user who owns it."""
    owner = Owner(swarm)
    owner.secret_id = (await owner.files.create(SecretSpec(name="tok", data=b"one", labels=labels))).id
    return owner
