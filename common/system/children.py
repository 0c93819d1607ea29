"""Finds the children of another process."""

import os
from contextlib import suppress
from pathlib import Path


def children_of(pid: int) -> list[int]:
    """Returns the IDs of a process's children. It reads all processes, as not every kernel lists children."""
    children = []
    for name in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError):  # The process has ended.
            if f"\nPPid:\t{pid}\n".encode() in Path(f"/proc/{name}/status").read_bytes():
                children.append(int(name))
    return children
