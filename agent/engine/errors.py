"""Errors of an engine. Their messages appear in the status of tasks."""

from typing import ClassVar

from pyswarm.common.errors import FailedPrecondition, PyswarmError


class EngineError(PyswarmError):
    """The engine refused what was asked; asking again gives the same answer."""

    code: ClassVar[str] = "engine"


class EngineUnavailable(EngineError):
    """The engine cannot be reached or did not answer in time. It may be back any moment."""

    http_status: ClassVar[int] = 503
    retryable: ClassVar[bool] = True


class NoSuchImage(EngineError):
    """The image is not on this host, and no registry gave it. The message is Docker's, then what the pull said."""

    http_status: ClassVar[int] = 404

    def __init__(self, image: str, reason: str = "") -> None:
        super().__init__(f"No such image: {image}: {reason}" if reason else f"No such image: {image}")
        self.reason = reason


class ImageGone(EngineError):
    """The image was removed from this host just before its container was created. It is pulled again."""

    http_status: ClassVar[int] = 404
    retryable: ClassVar[bool] = True

    def __init__(self, image: str) -> None:
        super().__init__(f"the image {image} was removed from this host; it is pulled again")


class PullQueued(EngineError):
    """The engine has not pulled an image yet, as it is busy with others. A later try may succeed."""

    http_status: ClassVar[int] = 503
    retryable: ClassVar[bool] = True

    def __init__(self, image: str, reason: str) -> None:
        super().__init__(f"the image {image} waits to be pulled: {reason}")


class NoSuchContainer(EngineError):
    """There is no container of that name."""

    http_status: ClassVar[int] = 404

    def __init__(self, name: str) -> None:
        super().__init__(f"No such container: {name}")


class LogsUnreadable(EngineError):
    """The container's logs go where the engine cannot read them back from."""


class NetworkBusy(EngineError):
    """A container is still on the network, or its end is still being cleaned up."""

    http_status: ClassVar[int] = 403


class NameConflict(EngineError):
    """The name belongs to something that pyswarm did not make."""

    http_status: ClassVar[int] = 409


class NativeSwarmActive(FailedPrecondition):
    """The engine takes part in Docker's own swarm, whose names and networks would collide with ours."""
