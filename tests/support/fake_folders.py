"""A fake of the agent's in-memory file systems that tests can inspect."""

from collections.abc import Sequence
from pathlib import Path

from pyswarm.common.docker.secret_archives import FileInMemory


class FakeFolders:
    """``found`` are the existing folders: task id -> its files by path. ``placeholders`` are the paths in
    those of tasks that have ended.

    ``failure`` is raised by the next build.
    """

    def __init__(self) -> None:
        self.found: dict[str, dict[str, FileInMemory]] = {}
        self.placeholders: dict[str, list[str]] = {}
        self.builds = 0
        self.failure: OSError | None = None

    def path(self, name: str) -> Path:
        """Returns a path below a run folder that does not exist."""
        return Path("/run/lab/files") / name

    def is_complete(self, name: str) -> bool:
        """Whether the folder exists, as each one is complete."""
        return name in self.found

    def build(self, name: str, files: Sequence[FileInMemory], *, can_execute: bool = False) -> None:
        self.builds += 1
        if self.failure is not None:
            failure, self.failure = self.failure, None
            raise failure
        self.found[name] = {file.path: file for file in files}

    def leave_placeholders(self, name: str, paths: Sequence[str]) -> None:
        self.remove(name)
        self.placeholders[name] = list(paths)

    def remove(self, name: str) -> None:
        self.found.pop(name, None)
        self.placeholders.pop(name, None)

    def names(self) -> list[str]:
        return [*self.found, *self.placeholders]
