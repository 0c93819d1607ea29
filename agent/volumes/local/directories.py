"""Measures the files of a volume before they are copied, and flushes them to the disk."""

from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from pyswarm.common.system.programs import output_of

#: Up to this share of the files' disk usage, their holes are not worth keeping in a copy.
_NEGLIGIBLE_HOLES = 0.05
#: An awk program that reads the length, blocks and links of each file. It prints the bytes of all blocks, of all
#: holes and of the longest file. Blocks count once for all their hard links, which would otherwise make any hole
#: seem negligible.
_SUMS = """
{ bytes = $2 * 512; used += bytes / ($3 ? $3 : 1); if ($1 > bytes) holes += $1 - bytes }
$1 > longest { longest = $1 }
END { printf "%.0f %.0f %.0f", used, holes, longest }
"""


class FileSizes(NamedTuple):
    """The length of the longest file in a volume, and whether the volume's files are sparse. Both decide with
    which options rsync copies them.
    """

    #: The length of the longest file, including its holes.
    longest_bytes: int
    #: Whether a copy needs to keep their holes, as it would otherwise take noticeably more of its disk.
    is_sparse: bool


async def flush(directory: Path) -> None:
    """Flushes the whole file system that has the directory to its disk."""
    await output_of(["sync", "--file-system", directory])


async def copy_durably(source: Path, target: Path) -> None:
    """Copies a directory or a symbolic link with all attributes of its files, and flushes the copy to its disk."""
    await output_of(["cp", "--archive", "--no-target-directory", "--", source, target])
    await flush(target.parent)


async def used_bytes(directory: Path, excluded: Iterable[Path] = ()) -> int:
    """Returns the disk space that a directory takes, without the ``excluded`` paths. Files that vanish meanwhile
    are left out.
    """
    script = 'du --summarize --dereference-args --block-size=1 "$@" -- "$0" 2>/dev/null; true'
    options = [f"--exclude={path}" for path in excluded]
    return int((await output_of(["sh", "-c", script, directory, *options])).partition(b"\t")[0] or 0)


async def used_inodes(directory: Path) -> int:
    """Returns how many inodes a directory takes with all that is in it."""
    script = 'du --summarize --inodes -- "$0" 2>/dev/null; true'
    return int((await output_of(["sh", "-c", script, directory])).partition(b"\t")[0] or 0)


async def file_sizes(path: Path) -> FileSizes:
    """Returns the length of the longest file at or below ``path``, and whether the files have enough holes to
    count as sparse. Files that vanish meanwhile are left out.
    """
    script = r"""find -H "$0" -type f -printf '%s %b %n\n' | awk "$1" """
    used, holes, longest = map(int, (await output_of(["sh", "-c", script, path, _SUMS])).split())
    return FileSizes(longest, is_sparse=holes > used * _NEGLIGIBLE_HOLES)
