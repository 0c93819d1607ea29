"""Creates a task's container, after setting up the networks, files and volumes that it needs on this host."""

from pyswarm.agent.engine import ContainerInfo, EngineError, LocalImage, NetworkBusy
from pyswarm.agent.tasks.binds import with_swarm_socket
from pyswarm.agent.tasks.context import NodeContext
from pyswarm.agent.tasks.expand import expanded
from pyswarm.agent.tasks.image_volumes import ImageVolumes
from pyswarm.common.errors import PyswarmError
from pyswarm.common.nodes.engine_support import mounts_subpaths
from pyswarm.common.runtime.backoff import Backoff
from pyswarm.common.types import Task

_NETWORK_ATTEMPTS = 4
_RETRY_FIRST_S = 0.2
_RETRY_MAX_S = 10.0


async def create_container(
    context: NodeContext, task: Task, image: LocalImage | None, image_volumes: ImageVolumes
) -> ContainerInfo:
    """Sets up a task's networks, bind mounts, secrets, configs and volumes, and creates its container without
    starting it.

    The task's image must be on this host. ``image`` is the exact image to use, or None to use the task's image
    name.
    """
    await _set_up_networks(context, task)
    task = await image_volumes.mounted(task, image)
    filled = with_swarm_socket(expanded(task, context.describe()), context.swarm_socket)
    await context.volumes.require_paths(task)
    await context.binds.require(filled.spec.container_spec.mounts)
    mounts = await context.files.place(task, context.describe())
    async with context.volumes.provided(filled) as with_volumes:
        is_native = mounts_subpaths(context.describe())
        container = await context.engine.create(
            with_volumes if is_native else context.single_files.for_older_engine(with_volumes),
            context.networks.attachments(task),
            egress=context.networks.needs_egress(task),
            mounts=mounts,
            image=image,
        )
    context.task_use.add(filled)
    return container


async def _set_up_networks(context: NodeContext, task: Task) -> None:
    """Sets up the task's overlay networks on this host, with a few retries. Raises EngineError if that fails.

    Connecting a bridge to the other hosts may fail for a moment, such as right after the engine has created it.
    The engine may need a moment too, until it can remove an old network that conflicts with the new one.
    """
    retry = Backoff(_RETRY_FIRST_S, _RETRY_MAX_S)
    for attempt in range(1, _NETWORK_ATTEMPTS + 1):
        try:
            await context.networks.bring_up(task)
            return
        except PyswarmError as exc:
            if isinstance(exc, EngineError) and not isinstance(exc, NetworkBusy):
                raise
            if attempt == _NETWORK_ATTEMPTS:
                raise EngineError(str(exc)) from exc
        await context.clock.sleep(retry.next_s())
