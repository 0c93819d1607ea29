"""Asks git about the files of this repository."""

import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def git(*arguments: str, root: Path = ROOT) -> str:
    """Returns what a git command prints, also if the checkout belongs to another user, as in a mounted folder."""
    command = ["git", "-c", f"safe.directory={root}", *arguments]
    return subprocess.run(command, cwd=root, check=True, capture_output=True, text=True).stdout
