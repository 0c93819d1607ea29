"""Reads the archive of ``pyswarm support``."""

import tarfile
from collections.abc import Iterable
from pathlib import Path


def files_of(path: Path) -> dict[str, str]:
    """Returns the text of each file, by its path below the archive's directory."""
    with tarfile.open(path) as archive:
        files = {entry.name: archive.extractfile(entry) for entry in archive}
        return {name.partition("/")[2]: file.read().decode() for name, file in files.items() if file}


def leaks(files: dict[str, str], planted: Iterable[str]) -> list[tuple[str, str]]:
    """Returns each planted text that a file has, with that file."""
    return [(text, name) for text in planted for name, content in files.items() if text in content]
