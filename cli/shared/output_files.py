"""Writes the files that commands produce."""

from pathlib import Path

from pyswarm.common.system import strict_path
from pyswarm.common.system.durable import write_durably


def write_file(target: Path, content: bytes) -> None:
    """Replaces a file with ``content`` atomically, and makes it readable only by its owner. A pipe or a device is
    written to directly. Raises OSError.
    """
    if strict_path.exists(target) and not strict_path.is_file(target):
        target.write_bytes(content)  # a pipe or a device, which a new file would replace
    else:
        write_durably(target.resolve(), content)
