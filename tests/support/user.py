"""A user of the swarm of ``support.swarm``."""

from typing import Any

from pyswarm.common.types import Service, Task
from pyswarm.manager.control.service_lifecycle import require_promotable
from pyswarm.manager.control.services import ServiceChanges
from pyswarm.manager.tasks.orchestrator.promotion import promote
from support.swarm import Swarm, service_spec


class User:
    """Creates, updates, rolls back and inspects services on a swarm in memory, through the leader's
    `ServiceChanges`.
    """

    def __init__(self, swarm: Swarm) -> None:
        self.swarm = swarm
        self.actions = ServiceChanges(swarm.store, swarm.clock)

    async def create(self, name: str, replicas: int = 1, image: str = "busybox", **more: object) -> Service:
        return (await self.actions.create(service_spec(name, replicas, image, **more))).service

    async def update(self, name: str, **changes: Any) -> Service:
        spec = service_spec(name, **changes)
        return (await self.actions.update(name, self.service(name).version.index, spec)).service

    async def roll_back(self, name: str) -> Service:
        return (await self.actions.rollback(name, self.service(name).version.index)).service

    async def promote(self, name: str, *, force: bool = False) -> None:
        require_promotable(self.swarm.store.view, self.service(name), force=force)
        await self.swarm.store.update(lambda tx: promote(tx, self.service(name)))

    def service(self, name: str) -> Service:
        found = self.swarm.store.view.services.by_name(name)
        assert found is not None
        return found

    def image(self, name: str) -> str:
        return self.service(name).spec.task_template.container_spec.image

    def status(self, name: str) -> tuple[str, str]:
        status = self.service(name).update_status
        return (status.state, status.message) if status is not None else ("", "")

    def wanted(self, name: str) -> list[Task]:
        tasks = self.swarm.store.view.tasks.by_service(self.service(name).id)
        return sorted((t for t in tasks if t.is_wanted), key=lambda t: t.slot)

    def states(self, name: str) -> list[str]:
        return [t.status.state.value for t in self.wanted(name)]
