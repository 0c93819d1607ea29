"""What is done to the directory of a volume before and after it is copied."""

from collections.abc import Iterable
from pathlib import Path

from pyswarm.common.system.programs import output_of

#: As a share of what the files take of their disk.
_NEGLIGIBLE_HOLES = 0.05
#: Reads the length and the blocks of each file, and prints the bytes of all blocks and of all holes.
_SUMS = """
{ bytes = $2 * 512; used += bytes; if ($1 > bytes) holes += $1 - bytes }
END { printf "%.0f %.0f", used, holes }
"""


async def flush(directory: Path) -> None:
    """Writes the changes of a directory's file system to its disk."""
    await output_of(["sync", "--file-system", directory])


async def used_bytes(directory: Path, excluded: Iterable[Path] = ()) -> int:
    """How much of its disk a directory takes. Files that vanish meanwhile are left out."""
    script = 'du --summarize --block-size=1 "$@" -- "$0" 2>/dev/null; true'
    options = [f"--exclude={path}" for path in excluded]
    return int((await output_of(["sh", "-c", script, directory, *options])).partition(b"\t")[0] or 0)


async def is_sparse(path: Path) -> bool:
    """Whether a copy needs to keep the holes of the files, as it would otherwise take noticeably more of its disk.
    Files that vanish meanwhile are left out."""
    script = r"""find -H "$0" -type f -printf '%s %b\n' | awk "$1" """
    used, holes = map(int, (await output_of(["sh", "-c", script, path, _SUMS])).split())
    return holes > used * _NEGLIGIBLE_HOLES
