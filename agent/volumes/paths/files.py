"""The files of a volume or a path, and how programs are told which of them to leave out."""

import re
from pathlib import Path
from typing import NamedTuple


class Files(NamedTuple):
    """Says where the files of a volume or a host path are, and which directories among them a copy leaves out."""

    path: Path
    is_file: bool = False
    #: The mount points of network file systems below the path.
    shares: tuple[Path, ...] = ()
    #: Whether the files are a path of the host, which containers may also reach by a bind mount.
    is_host_path: bool = False
    #: The directories that pyswarm keeps inside a mount point, such as that of its replaced data.
    hidden: tuple[Path, ...] = ()

    @property
    def excluded(self) -> tuple[Path, ...]:
        """The directories that belong in no backup or copy: the mount points of network file systems, and
        pyswarm's own hidden directories.
        """
        return (*self.shares, *self.hidden)

    def rsync_excludes(self) -> list[str]:
        """Returns the options with which rsync leaves out the network file systems and pyswarm's own hidden
        directories below the path.
        """
        options = []
        for directory in self.excluded:
            relative = str(directory.relative_to(self.path))
            # rsync takes a backslash as an escape only in a pattern with a wildcard.
            pattern = as_pattern(relative) if set(relative) & set("*?[") else relative
            options.append(f"--exclude=/{pattern}")
        return options


def as_pattern(path: str) -> str:
    """Returns the pattern of find or restic that matches only this path."""
    return re.sub(r"([\\*?\[])", r"\\\1", path)
