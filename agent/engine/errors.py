"""Errors of an engine. Their messages can appear in the status of tasks."""

from typing import ClassVar

from pyswarm.common.causes import ErrorCause
from pyswarm.common.docker.registry_refusals import RegistryRefusal, refusal_in
from pyswarm.common.errors import FailedPrecondition, PyswarmError
from pyswarm.common.types.image import INCOMPLETE_REMEDY


class EngineError(PyswarmError):
    """An operation on the engine, or the preparation of a container on this host, has failed. The error counts as
    retryable only if its subclass says so.
    """

    code: ClassVar[str] = "engine"


class EngineUnavailable(EngineError):
    """The engine cannot serve a call now, for example because it cannot be reached, did not answer in time, or is
    shutting down. It may be back any moment.
    """

    http_status: ClassVar[int] = 503
    retryable: ClassVar[bool] = True


class NoSuchImage(EngineError):
    """An image could not be pulled, or is missing on this host. The message is Docker's, followed by ``reason``,
    if given, which says why the image could not be got. ``engine_status`` is the HTTP status with which the engine
    has refused the pull, or 0.
    """

    http_status: ClassVar[int] = 404

    def __init__(self, image: str, reason: str = "", engine_status: int = 0) -> None:
        super().__init__(f"No such image: {image}: {reason}" if reason else f"No such image: {image}")
        self.reason = reason
        self.engine_status = engine_status
        self.because(ErrorCause.NO_IMAGE)
        if refusal_in(reason, engine_status) is RegistryRefusal.ACCESS:
            self.because(ErrorCause.NO_ACCESS)


class ImageGone(EngineError):
    """The image was removed from this host, or a new build took its name, just before its container was created. A
    retry gets the image again.
    """

    http_status: ClassVar[int] = 404
    retryable: ClassVar[bool] = True

    def __init__(self, image: str) -> None:
        super().__init__(f"the image {image} was removed from this host; it is pulled again")


class IncompleteImage(EngineError):
    """The engine can run an image, but cannot export it, and no other image here has the missing layers."""

    def __init__(self, image: str) -> None:
        super().__init__(
            f"the engine lacks layers of the image {image}, and cannot export it: {INCOMPLETE_REMEDY}"
        )


class PullQueued(EngineError):
    """A pull was given up after a long time without progress, while none of its layers was being downloaded. That
    is taken to mean that the engine is busy with other pulls, so a retry may succeed.
    """

    http_status: ClassVar[int] = 503
    retryable: ClassVar[bool] = True

    def __init__(self, image: str, reason: str) -> None:
        super().__init__(f"the image {image} waits to be pulled: {reason}")


class NoSuchContainer(EngineError):
    """There is no container of that name. Some operations also raise this error for a container that is being
    removed or does not run.
    """

    http_status: ClassVar[int] = 404

    def __init__(self, name: str) -> None:
        super().__init__(f"No such container: {name}")


class NoSuchNetwork(EngineError):
    """The engine no longer has a network of a container that is being created or started, as after a prune."""

    http_status: ClassVar[int] = 404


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
