"""Random rolling updates beside drained, lost and full hosts, in virtual time. A seed decides everything.

A property is a function of the ``UpdateWalk``, which ``run`` calls after every tenth of a second.
"""

import random
from collections.abc import Callable
from typing import Any

from pyswarm.common.types import (
    SECOND_NS,
    Dependency,
    NodeAvailability,
    Resources,
    ServiceExtras,
    Task,
    TaskState,
    UpdateConfig,
)
from pyswarm.common.types.service import Placement, ResourceRequirements
from support.swarm import Swarm
from support.user import User

_GIB = 1 << 30
_STEP_S = 0.1


class UpdateWalk:
    """One update of the service ``web`` from the image ``v1`` to ``v2``. Hosts leave before or during the update,
    and the remaining hosts may have no room for the replicas of these hosts.

    With ``has_dependency``, ``web`` depends on the service ``db``, which gets its ``v2`` a moment earlier,
    and the leader changes during the updates.
    """

    def __init__(self, seed: int, *, has_dependency: bool = False) -> None:
        self.random = random.Random(seed)
        self.swarm = Swarm()
        self.user = User(self.swarm)
        self.hosts = self.random.randint(3, 5)
        self.replicas = self.hosts + self.random.randint(-1, 1)
        limit = self.random.choice(["none", "per-node", "memory"])
        # On full hosts, a new task cannot start first.
        order = "stop-first" if limit == "memory" else self.random.choice(["stop-first", "start-first"])
        self.config = UpdateConfig(parallelism=self.random.randint(1, 2), order=order, monitor_ns=SECOND_NS)
        self.has_room = limit == "none"
        self.starts_first = order == "start-first" and self.has_room
        #: The arguments of ``service_spec`` that both versions have.
        self.spec: dict[str, Any] = {"replicas": self.replicas, "update_config": self.config}
        if limit == "per-node":
            self.spec["placement"] = Placement(max_replicas=1)
        elif limit == "memory":
            self.spec["resources"] = ResourceRequirements(reservations=Resources(memory_bytes=_GIB))
        self.db_replicas = self.random.randint(1, 2) if has_dependency else 0
        if has_dependency:
            condition = self.random.choice(["started", "healthy"])
            self.spec["pyswarm"] = ServiceExtras(depends_on=(Dependency(service="db", condition=condition),))
        #: The slots whose host has left during the update.
        self.displaced: set[int] = set()

    async def start(self) -> None:
        """Starts the swarm and the old version, and may take a host away."""
        await self.swarm.start(self.hosts, Resources(nano_cpus=SECOND_NS, memory_bytes=_GIB))
        if self.db_replicas:
            await self.user.create("db", self.db_replicas, "v1")
        await self.user.create("web", image="v1", **self.spec)
        await self.swarm.clock.advance(1)
        if self.random.random() < 0.7:
            await self._take_away("node-h1")
            await self.swarm.clock.advance(1)
        self.displaced.clear()
        self.swarm.agents.start_s, self.swarm.agents.stop_s = 0.5, 0.3

    async def run(self, *properties: Callable[["UpdateWalk"], None], duration_s: float = 12.0) -> None:
        """Updates the service, may take another host away meanwhile, and checks the properties all along."""
        if self.db_replicas:
            await self.user.update("db", image="v2", replicas=self.db_replicas)
        await self.user.update("web", image="v2", **self.spec)
        if self.db_replicas:
            await self.watch(*properties, duration_s=self.random.uniform(0, 3))
            await self.swarm.depose()
            self.swarm.lead()
        loss_step = self.random.randrange(50)
        if loss_step < 30:
            await self.watch(*properties, duration_s=loss_step * _STEP_S)
            await self._take_away("node-h2")
            duration_s -= loss_step * _STEP_S
        await self.watch(*properties, duration_s=duration_s)

    async def disturb(self) -> None:
        """Lets one thing happen that must not spread an update: a crash of an old task, a change of scale or of
        the leader, the return of the hosts, or a further update.
        """
        event = self.random.choice(["crash", "scale", "election", "return", "update"])
        old = [task for task in self.running() if task.spec.container_spec.image == "v1"]
        if event == "crash" and old:
            await self.swarm.agents.fail(self.random.choice(old).id)
        elif event == "scale":
            self.replicas = self.spec["replicas"] = self.random.randint(1, self.hosts + 2)
            await self.user.update("web", image=self.user.image("web"), **self.spec)
        elif event == "election":
            await self.swarm.depose()
            self.swarm.lead()
        elif event == "return":
            for node_id in ("node-h1", "node-h2"):
                await self.swarm.agents.heal(node_id)
                await self.swarm.agents.set_availability(node_id, NodeAvailability.ACTIVE)
        elif event == "update":
            await self.user.update("web", image=f"{self.user.image('web')}.1", **self.spec)

    async def watch(self, *properties: Callable[["UpdateWalk"], None], duration_s: float) -> None:
        """Lets the time pass, and checks the properties all along."""
        for _ in range(round(duration_s / _STEP_S)):
            await self.swarm.clock.advance(_STEP_S)
            for check in properties:
                check(self)

    async def _take_away(self, node_id: str) -> None:
        self.displaced |= {task.slot for task in self.user.wanted("web") if task.node_id == node_id}
        if self.random.random() < 0.5:
            await self.swarm.agents.lose(node_id)
        else:
            await self.swarm.agents.set_availability(node_id, NodeAvailability.DRAIN)

    def running(self) -> list[Task]:
        """Returns the service's tasks that run, and are to go on."""
        tasks = (task for task in self.user.wanted("web") if task.status.state is TaskState.RUNNING)
        return [task for task in tasks if task.node_id not in self.swarm.agents.cut]
