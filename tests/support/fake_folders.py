"""A fake of the agent's in-memory file systems that tests can inspect."""

from collections.abc import Sequence
from pathlib import Path

from pyswarm.common.docker.secret_archives import FileInMemory


class FakeFolders:
    """Keeps the tasks' folders of secrets and configs in dictionaries instead of file systems.

    ``found`` has each existing folder's files by path, by task ID. ``placeholders`` has the paths in the folders
    of tasks that have ended. The next build raises ``failure``.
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
        """Returns whether the folder exists, as a fake folder is never incomplete."""
        return name in self.found

    def build(self, name: str, files: Sequence[FileInMemory]) -> None:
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
