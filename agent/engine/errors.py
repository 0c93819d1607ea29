"""Errors of an engine. Their messages appear in the status of tasks."""

from typing import ClassVar

from pyswarm.common.errors import FailedPrecondition, PyswarmError


class EngineError(PyswarmError):
    """An operation on the engine has failed. Unless a subclass is retryable, a retry would fail in the same
    way.
    """

    code: ClassVar[str] = "engine"


class EngineUnavailable(EngineError):
    """The engine cannot be reached or did not answer in time. It may be back any moment."""

    http_status: ClassVar[int] = 503
    retryable: ClassVar[bool] = True


class NoSuchImage(EngineError):
    """The image is not on this host, and could not be pulled. The message is Docker's, followed by the reason why
    the pull failed.
    """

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
    """The engine has not pulled an image yet, because it is busy with other pulls. A retry may succeed."""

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
    """The container's log driver does not let the engine read its logs back."""


class NetworkBusy(EngineError):
    """A network cannot be removed, because a container is still on it or the engine is still cleaning up after
    one.
    """

    http_status: ClassVar[int] = 403


class NameConflict(EngineError):
    """The name of a container or network is taken by something else on this host."""

    http_status: ClassVar[int] = 409


class NativeSwarmActive(FailedPrecondition):
    """The engine takes part in Docker's own swarm, whose names and networks would collide with pyswarm's."""
