"""The dependencies, such as the engine and the task database, that the objects which run this node's tasks
share.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence

import msgspec

from pyswarm.agent.engine import Engine
from pyswarm.agent.images.task_images import TaskImages
from pyswarm.agent.logs import LogFeed
from pyswarm.agent.metrics import AgentMetrics
from pyswarm.agent.network.networks import JoinedNetworks
from pyswarm.agent.secrets.files import TaskFiles
from pyswarm.agent.tasks.binds import BindSources
from pyswarm.agent.tasks.db import TaskJournal
from pyswarm.agent.tasks.sidecars import SharedNetworks
from pyswarm.agent.volumes.local.single_files import SingleFiles
from pyswarm.agent.volumes.local.task_use import TaskUseRecord
from pyswarm.agent.volumes.local.task_volumes import TaskVolumes
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.types import NodeDescription, Task
from pyswarm.overlay.api import AcceptQueues


class NodeContext(msgspec.Struct, frozen=True, kw_only=True):
    """The parts of the agent, such as the engine and the task database, and the callbacks that are shared by the
    objects which each run one task of this node (``TaskManager`` and ``AttachmentManager``).
    """

    engine: Engine
    images: TaskImages
    networks: JoinedNetworks
    shared_networks: SharedNetworks
    files: TaskFiles
    logs: LogFeed
    binds: BindSources
    volumes: TaskVolumes
    single_files: SingleFiles
    task_use: TaskUseRecord
    journal: TaskJournal
    clock: Clock
    metrics: AgentMetrics
    describe: Callable[[], NodeDescription]
    #: Reads the listening sockets of containers, by the IDs of their processes.
    accept_queues: Callable[[Sequence[int]], Awaitable[Mapping[int, AcceptQueues]]]
    wait_engine: Callable[[], Awaitable[None]]
    #: Returns the task that holds the anonymous volumes of a task's replica, if it has ended on this host.
    ended_holder: Callable[[Task], Task | None]
    on_status: Callable[[str], None]
    on_forgotten: Callable[[str], None]
    #: The socket that containers see in place of Docker's.
    swarm_socket: str
