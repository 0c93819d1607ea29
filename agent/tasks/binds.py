"""Prepares the bind mounts of tasks: checks and creates their sources, and replaces a mount of Docker's socket
with the socket on which pyswarm serves Docker's API.
"""

import asyncio
import os
import threading
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from functools import partial
from typing import TypeVar

import msgspec

from pyswarm.agent.engine import EngineError
from pyswarm.common.docker.engine_socket import leads_to_swarm
from pyswarm.common.types import Task
from pyswarm.common.types.container import BindOptions, Mount
from pyswarm.common.types.hosts import PathState

T = TypeVar("T")

#: How long a task waits for the source of a mount.
STAT_TIMEOUT_S = 10.0


class BindSourceMissing(EngineError):
    """The source of a bind mount does not exist on this host."""


def with_swarm_socket(task: Task, socket: str) -> Task:
    """Returns ``task`` with ``socket``, on which pyswarm serves Docker's API, as the source of each bind mount of
    Docker's socket, unless a label of the service or container asks for the engine's own socket.
    """
    spec = task.spec.container_spec
    mounts = tuple(
        msgspec.structs.replace(mount, source=socket)
        if leads_to_swarm(mount.type, mount.source, task.service_labels, spec.labels)
        else mount
        for mount in spec.mounts
    )
    filled = msgspec.structs.replace(spec, mounts=mounts)
    return msgspec.structs.replace(task, spec=msgspec.structs.replace(task.spec, container_spec=filled))


class BindSources:
    """Checks that the sources of bind mounts exist, and creates those that a mount asks for.

    Each check has its own thread, because it may block until the server of a network file system is back.
    """

    def __init__(self) -> None:
        self._checks: dict[tuple[str, bool], asyncio.Future[None]] = {}

    async def require(self, mounts: Iterable[Mount]) -> None:
        """Makes sure that the source of each bind mount exists. It creates a missing source if the mount asks for
        that, whatever this engine's version would do itself.

        Raises BindSourceMissing for any other missing source, and EngineError if a source cannot be created or its
        file system does not answer.
        """
        for mount in mounts:
            if mount.type == "bind":
                try:
                    async with asyncio.timeout(STAT_TIMEOUT_S):
                        await asyncio.shield(self._inspect(mount))
                except TimeoutError as exc:
                    raise EngineError(f"the bind mount source {mount.source} does not answer") from exc

    def _inspect(self, mount: Mount) -> "asyncio.Future[None]":
        """Returns the future of a thread that checks that a bind mount's source exists, and creates it if the
        mount asks for that. The thread is started unless the same check is running already.
        """
        key = mount.source, (mount.bind_options or BindOptions()).create_mountpoint
        if key not in self._checks:
            self._checks[key] = _in_its_own_thread(partial(_ensure_source, *key))
            self._checks[key].add_done_callback(lambda _: self._checks.pop(key))
        return self._checks[key]


async def path_states(paths: Iterable[str]) -> list[PathState]:
    """Returns for each path whether it is missing on this host, is an empty directory, or has data. A file or an
    unreadable directory counts as data. Raises EngineError if a file system does not answer.
    """
    try:
        async with asyncio.timeout(STAT_TIMEOUT_S):
            return await asyncio.shield(_in_its_own_thread(lambda: [_state(path) for path in paths]))
    except TimeoutError as exc:
        raise EngineError("the source of a bind mount does not answer") from exc


def _state(path: str) -> PathState:
    try:
        with os.scandir(path) as entries:
            return PathState.DATA if any(entries) else PathState.EMPTY
    except OSError:
        return PathState.DATA if _exists(path) else PathState.MISSING


def _in_its_own_thread(work: Callable[[], T]) -> "asyncio.Future[T]":
    """Runs ``work`` in a new daemon thread, and returns a future of its result. Unlike an executor's thread, a
    daemon thread does not keep the process from exiting.
    """
    done: Future[T] = Future()

    def run() -> None:
        try:
            done.set_result(work())
        except Exception as exc:  # noqa: BLE001 - raised where it is waited for
            done.set_exception(exc)

    threading.Thread(target=run, name="bind-source", daemon=True).start()
    return asyncio.wrap_future(done)


def _ensure_source(source: str, create: bool) -> None:
    """Makes sure that the source path of a bind mount exists. A missing source is created as a directory if
    ``create`` is set, and otherwise raises BindSourceMissing. Raises EngineError if the directory cannot be
    created. Blocks.
    """
    if _exists(source):
        return
    if not create:
        raise BindSourceMissing(f"invalid bind mount source, source path not found: {source}")
    try:
        os.makedirs(source, mode=0o755, exist_ok=True)
    except OSError as exc:
        raise EngineError(f"cannot make the bind mount source {source}: {exc.strerror or exc}") from exc


def _exists(path: str) -> bool:
    """Returns whether the path exists. A path that cannot be examined counts as existing, so that the engine
    reports the error.
    """
    try:
        os.stat(path)
    except (FileNotFoundError, NotADirectoryError):
        return False
    except OSError:
        return True
    return True
