"""What is done to the directory of a volume before and after it is copied."""

from collections.abc import Iterable
from pathlib import Path

from pyswarm.common.system.programs import output_of


async def flush(directory: Path) -> None:
    """Writes the changes of a directory's file system to its disk."""
    await output_of(["sync", "--file-system", directory])


async def used_bytes(directory: Path, excluded: Iterable[Path] = ()) -> int:
    """How much of its disk a directory takes. Files that vanish meanwhile are left out."""
    script = 'du --summarize --block-size=1 "$@" -- "$0" 2>/dev/null; true'
    options = [f"--exclude={path}" for path in excluded]
    return int((await output_of(["sh", "-c", script, directory, *options])).partition(b"\t")[0] or 0)
