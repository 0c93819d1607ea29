"""Keeps the secrets and configs of this node's tasks in memory, and gives them to containers as files on a tmpfs.

The agent writes their contents nowhere else. The task database stores only the tasks' references to them. The
leader sends them again after a restart of this process, while the files of running containers stay where they are.
"""

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Protocol

from pyswarm.agent.engine import EngineError, FileMount
from pyswarm.agent.secrets.paths import PlacedArchive, PlacedFile, placement, with_archives
from pyswarm.agent.secrets.payloads import payload
from pyswarm.agent.secrets.tmpfs import TmpfsDirectories
from pyswarm.common.docker.secret_archives import FileInMemory, check_size, unpack
from pyswarm.common.docker.secrets_configs import FileKey, FileKind, file_keys, key_of
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import Config, ConfigSpec, NodeDescription, Secret, SecretSpec, Task

log = get_logger("agent")

#: The name of the directory for the tasks' files, below the daemon's run directory.
FOLDER = "files"


class FileMissing(EngineError):
    """The managers did not send a secret or config that a task needs."""


class MemoryDirectories(Protocol):
    """Creates and removes the in-memory directories that hold the tasks' secrets and configs.
    ``tmpfs.TmpfsDirectories`` implements this. Every method blocks.
    """

    def path(self, name: str) -> Path:
        """Returns the path of the in-memory directory for the secrets and configs of the task with the ID
        ``name``, whether it exists or not.
        """
        ...

    def is_complete(self, name: str) -> bool:
        """Returns whether the in-memory directory of the task with the ID ``name`` exists, and all its secrets and
        configs were written.
        """
        ...

    def build(self, name: str, files: Sequence[FileInMemory]) -> None:
        """Creates the in-memory directory of the task with the ID ``name``, with these files, and replaces an
        existing directory of that name.
        """
        ...

    def leave_placeholders(self, name: str, paths: Sequence[str]) -> None:
        """Replaces the secrets and configs in the directory of the task with the ID ``name`` with an empty
        placeholder at each of ``paths``, so that the mounts of its stopped container still have their sources.
        """
        ...

    def remove(self, name: str) -> None:
        """Removes the directory with the secrets and configs of the task with the ID ``name``, if it exists."""
        ...

    def names(self) -> list[str]:
        """Returns the names, which are task IDs, of all directories for secrets and configs."""
        ...


class TaskFiles:
    """Holds the secrets and configs that the leader sent, and builds and removes each task's directory of files.
    It changes one directory at a time.
    """

    def __init__(self, folders: MemoryDirectories, tasks: TaskGroupOwner) -> None:
        self._folders = folders
        self._tasks = tasks
        self._specs: dict[FileKey, SecretSpec | ConfigSpec] = {}
        self._users: set[str] = set()
        self._lock = asyncio.Lock()

    @property
    def known(self) -> set[FileKey]:
        """The (kind, ID) pairs of all secrets and configs that this node holds in memory, where the kind is
        ``secret`` or ``config``.
        """
        return set(self._specs)

    def know(self, obj: Secret | Config) -> None:
        """Stores a secret or config in memory, for the tasks that use it."""
        self._specs[key_of(obj)] = obj.spec

    def forget(self, kind: FileKind, object_id: str) -> None:
        """Forgets a secret or config that no task here needs any more. Files that were made from it stay."""
        self._specs.pop((kind, object_id), None)

    def use(self, task: Task) -> None:
        """Protects the task's directory of secrets and configs from removal until ``release``. The directory need
        not exist yet.
        """
        if file_keys(task.spec.container_spec):
            self._users.add(task.id)

    async def place(self, task: Task, node: NodeDescription) -> Sequence[FileMount]:
        """Writes the task's secrets and configs to its in-memory directory, unless they are all there already, and
        returns the mounts for its container.

        Raises EngineError if the leader has not sent one of them or the files cannot be written, and
        InvalidArgument for a template that cannot be filled in or an archive of secrets that cannot be unpacked.
        """
        planned = _placed_files(task)
        if not planned:
            return ()
        async with self._lock:
            if not await asyncio.to_thread(self._folders.is_complete, task.id):
                specs = dict(self._specs)  # the leader may withdraw some meanwhile
                files = await asyncio.to_thread(_files_with_contents, task, specs, node)
                try:
                    await asyncio.to_thread(self._folders.build, task.id, files)
                except OSError as exc:
                    raise EngineError(f"cannot write secrets and configs: {exc.strerror or exc}") from exc
        folder = self._folders.path(task.id)
        return [FileMount(str(folder / file.path), file.target) for file in planned]

    def release(self, task: Task) -> None:
        """Has the secret and config files of a task that has ended replaced with empty placeholders, in the
        background. The placeholders stay as long as the container, whose mounts need their sources.
        """
        if task.id in self._users:
            self._users.discard(task.id)
            self._tasks.spawn(self._leave_placeholders(task), "remove-files")

    async def remove(self, task: Task) -> None:
        """Removes the directory with the secrets and configs of a task whose container was removed."""
        if file_keys(task.spec.container_spec):
            await self._remove(task.id)

    async def sweep(self, running: Collection[str] = (), ended: Collection[Task] = ()) -> None:
        """Removes each directory of secrets and configs whose task no longer needs it and is in neither argument.

        ``running`` are the IDs of the tasks whose containers run. ``ended`` are the tasks whose containers have
        stopped for good. The ended tasks get empty placeholders for their files, because their containers' mounts
        need sources, which are missing after a reboot.
        """
        keep = {*running, *(task.id for task in ended)}
        for task_id in await asyncio.to_thread(self._folders.names):
            if task_id not in keep:
                await self._remove(task_id)
        for task in ended:
            await self._leave_placeholders(task)

    async def remove_all(self) -> None:
        """Forgets all secrets and configs, and removes every task's directory, even if a container uses it."""
        self._specs.clear()
        self._users.clear()
        await self.sweep()

    async def _leave_placeholders(self, task: Task) -> None:
        if paths := [file.path for file in _placed_files(task)]:
            await self._clear(task.id, partial(self._folders.leave_placeholders, task.id, paths))

    async def _remove(self, task_id: str) -> None:
        await self._clear(task_id, partial(self._folders.remove, task_id))

    async def _clear(self, task_id: str, change: Callable[[], None]) -> None:
        """Runs ``change``, which removes a task's files, in a thread, unless the task still needs the files. A
        failure is only logged.
        """
        async with self._lock:
            if task_id in self._users:
                return
            try:
                await asyncio.to_thread(change)
            except OSError as exc:
                # The next audit of all containers tries again.
                log.warning("cannot remove the files of a task", task=task_id, reason=exc.strerror or str(exc))


def _placed_files(task: Task) -> list[PlacedFile | PlacedArchive]:
    """Returns the locations of the secrets and configs that are mounted into a task's container, without their
    contents. Secrets that are the parts of one archive, which is unpacked and mounted as a whole, give one
    PlacedArchive.
    """
    return with_archives(placement(task.spec.container_spec), task.spec.pyswarm.secret_archives)


def _files_with_contents(
    task: Task, specs: Mapping[FileKey, SecretSpec | ConfigSpec], node: NodeDescription
) -> list[FileInMemory]:
    """Returns the files for a task's secrets and configs with their contents: templates are filled in, and secrets
    that are the parts of an archive are unpacked.

    Raises FileMissing if ``specs`` lacks a secret or config, and InvalidArgument for a bad template or archive.
    """

    def content(file: PlacedFile) -> bytes:
        if file.key not in specs:
            raise FileMissing(f"{file.key[0]} {file.name} is not available on this node")
        return payload(file.key, specs, task, node)

    files: list[FileInMemory] = []
    unpacked: list[FileInMemory] = []
    for placed in _placed_files(task):
        if isinstance(placed, PlacedFile):
            files.append(FileInMemory(placed.path, placed.uid, placed.gid, placed.mode, content(placed)))
            continue
        parts = [content(part) for part in placed.parts]
        try:
            unpacked += (replace(entry, path=f"{placed.directory}/{entry.path}") for entry in unpack(parts))
            check_size(len(unpacked), sum(len(entry.data) for entry in unpacked))
        except InvalidArgument as exc:
            raise InvalidArgument(f"cannot unpack the secrets for {placed.target}: {exc}") from exc
    return files + unpacked


def remove_leftover_files(run_dir: Path) -> None:
    """Removes the in-memory directories of secrets and configs that a host which is in no swarm still has from a
    swarm that it has left. Blocks.
    """
    folders = TmpfsDirectories(run_dir / FOLDER)
    for name in folders.names():
        try:
            folders.remove(name)
        except OSError as exc:
            log.warning(
                "cannot remove files of an earlier membership", folder=name, reason=exc.strerror or str(exc)
            )
