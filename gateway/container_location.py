"""Finds the Docker Engine that has a task's container. Only the tasks that the requesting user may see are
found.
"""

from typing import NamedTuple

from pyswarm.common.errors import InvalidArgument, Leaderless, NotFound, PyswarmError, Unavailable
from pyswarm.common.nodes.control import NodeInfo
from pyswarm.common.types import ContainerStatus, Task
from pyswarm.gateway.backend import Backend
from pyswarm.proto.control.client import ControlClient

#: The timeout for creating an exec instance. An engine that starts a hundred shells at once answers late.
EXEC_CREATE_TIMEOUT_S = 60.0


class ContainerLocation(NamedTuple):
    """Where a task's container is: the task, the URL of the engine that has the container, and the container's ID
    or name there.
    """

    task: Task
    engine: str
    container: str


async def locate(backend: Backend, info: NodeInfo, ref: str) -> ContainerLocation | None:
    """Returns where the task's container with the name or ID ``ref`` is, or None if no such container is found.
    Raises Unavailable when its node cannot be reached.
    """
    task = await task_of(await backend.control(info), ref)
    if task is None:
        return None
    return ContainerLocation(task, await engine_of(backend, info, task.node_id), container_of(task))


async def engine_of(backend: Backend, info: NodeInfo, node_id: str) -> str:
    """Returns the URL at which this host reaches a node's Docker Engine: the local engine's socket, or a socket
    that the manager relays to the node. Raises Unavailable when the node cannot be reached.
    """
    return info.engine if node_id == info.node_id else await (await backend.control(info)).reach_engine(node_id)


async def has_execs_elsewhere(backend: Backend) -> bool:
    """Returns whether one of the ``docker exec`` instances in ``backend.execs_elsewhere`` may still exist, such as
    a detached instance. This gateway has created these instances on other nodes, and only this process remembers
    which node has each of them.

    Forgets the instances that it finds to be gone. Engines forget an instance some minutes after its end.
    """
    for exec_id, node_id in list(backend.execs_elsewhere.items()):
        try:
            engine = await (await backend.control()).reach_engine(node_id)
            await backend.engine.get_json(engine, f"/exec/{exec_id}/json")
        except Unavailable:
            return True
        except PyswarmError:
            backend.execs_elsewhere.pop(exec_id, None)
        else:
            return True
    return False


def container_of(task: Task) -> str:
    """Returns the ID of a task's container, or the container's name while its ID is not reported yet."""
    known = task.status.container_status
    return (known.container_id if known else "") or task.container_name


async def task_of(control: ControlClient, ref: str) -> Task | None:
    """Returns the task whose container has the name ``ref``, or an ID that begins with ``ref``; the beginning of
    an ID must have at least 12 characters. Returns None if no such task is found, or if the task has no node.
    """
    try:
        try:
            # This manager's own store suffices for all but the newest tasks, as containers never move.
            task = await control.reading(stale=True).get_task(ref)
        except NotFound:
            task = await control.get_task(ref)
    except (NotFound, InvalidArgument, Leaderless):
        return None
    # A task's own name or ID must not match as a container: ``docker inspect`` tries all kinds of objects in turn.
    found = ref == task.container_name or (task.status.container_status or ContainerStatus()).is_called(ref)
    return task if found and task.node_id else None
