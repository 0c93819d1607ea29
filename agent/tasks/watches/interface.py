"""The interface between a task's loop and its watches."""

from collections.abc import Coroutine
from typing import Any, Protocol

from pyswarm.agent.engine import ContainerInfo
from pyswarm.common.types import Task, TaskState

#: A wait that ends when a watch has found something that the task's loop must act on.
Wait = Coroutine[Any, Any, None]


class WatchedTask(Protocol):
    """What a watch knows of its task, and how it reaches the task's loop."""

    @property
    def task(self) -> Task:
        """The task as the leader last sent it to this node."""
        ...

    @property
    def state(self) -> TaskState:
        """The task's state, as this node last observed it."""
        ...

    @property
    def running_container(self) -> ContainerInfo | None:
        """The task's running container exactly as the engine last showed it, or None."""
        ...

    @property
    def image_port(self) -> int:
        """The port for the service's domains that was taken from the image, or 0."""
        ...

    def request_inspection(self) -> None:
        """Has the task's loop inspect the container."""
        ...

    def report_again(self) -> None:
        """Has the task's status sent to the leader, even if the stored status is unchanged."""
        ...


class Watch(Protocol):
    """Watches one aspect of a task's running container."""

    def wait(self, container: ContainerInfo) -> Wait | None:
        """Returns what to wait for, or None if there is nothing to watch at present.

        The loop cancels the wait whenever it has something else to do, and asks again later. So a watch keeps its
        schedule and its findings in its own attributes.
        """
        ...
