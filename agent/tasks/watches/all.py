"""Builds the watches of one task."""

from pyswarm.agent.engine import ContainerInfo
from pyswarm.agent.tasks.context import NodeContext
from pyswarm.agent.tasks.image_volumes import ImageVolumes
from pyswarm.agent.tasks.watches.disk_limit import DiskLimit
from pyswarm.agent.tasks.watches.first_health import FirstHealth
from pyswarm.agent.tasks.watches.first_writes import FirstWrites
from pyswarm.agent.tasks.watches.interface import Wait, Watch, WatchedTask
from pyswarm.agent.tasks.watches.listening import Listening
from pyswarm.agent.tasks.watches.memory_kills import MemoryKills
from pyswarm.agent.tasks.watches.port_faults import PortFaults
from pyswarm.agent.tasks.watches.port_readiness import PortReadiness
from pyswarm.agent.tasks.watches.sidecar_wait import SidecarWait


class Watches:
    """The watches of one task. Those whose findings the task's steps read are attributes."""

    def __init__(self, watched: WatchedTask, context: NodeContext, image_volumes: ImageVolumes) -> None:
        self.disk = DiskLimit(watched.task, context.engine, context.clock)
        self.ports = PortReadiness(watched, context.clock)
        self.listening = Listening(watched, context.clock)
        self.port_faults = PortFaults(watched, context)
        self.memory_kills = MemoryKills(watched, context.clock)
        self.health = FirstHealth(watched, context.engine, context.clock)
        self.sidecar_wait = SidecarWait(context.clock)
        self._all: tuple[Watch, ...] = (
            self.disk,
            self.ports,
            self.listening,
            self.port_faults,
            self.memory_kills,
            self.health,
            self.sidecar_wait,
            FirstWrites(watched, image_volumes),
        )

    def waits(self, container: ContainerInfo) -> list[Wait]:
        """Returns what the watches wait for in the running container."""
        return [wait for watch in self._all if (wait := watch.wait(container)) is not None]
