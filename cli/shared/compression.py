"""Decompresses input archives as a stream, so that memory use does not depend on how much they expand."""

import bz2
import gzip
import lzma
import zlib
from collections.abc import Callable
from io import BufferedIOBase, BufferedReader
from typing import Any, BinaryIO

#: The decompressor for each format, by the format's magic bytes.
_DECOMPRESSORS: dict[bytes, Callable[[BinaryIO], BufferedIOBase]] = {
    b"\x1f\x8b": lambda file: gzip.GzipFile(fileobj=file),
    b"BZh": bz2.BZ2File,
    b"\xfd7zXZ": lzma.LZMAFile,
}


class CannotDecompress(Exception):
    """A compressed file is damaged, or needs too much memory. The message gives the cause."""


class Decompressed:
    """Reads a file, and decompresses it on the way if it is compressed with gzip, bzip2 or xz."""

    def __init__(self, file: "BufferedReader[Any]") -> None:
        start = file.peek(max(map(len, _DECOMPRESSORS)))
        self._file = next((wrap(file) for magic, wrap in _DECOMPRESSORS.items() if start.startswith(magic)), file)

    def read(self, size: int) -> bytes:
        """Returns the next ``size`` bytes of the decompressed content, or fewer at its end. Raises
        CannotDecompress, and OSError if the file cannot be read.
        """
        try:
            return self._file.read(size)
        except MemoryError as exc:
            # An xz file chooses the size of its dictionary, up to 4 GiB.
            raise CannotDecompress(
                "there is not enough memory to decompress it: decompress it on a machine that has more"
            ) from exc
        except (EOFError, gzip.BadGzipFile, lzma.LZMAError, zlib.error) as exc:
            raise CannotDecompress(str(exc)) from exc
        except OSError as exc:
            if type(exc) is OSError and exc.errno is None:  # bz2 has no error of its own
                raise CannotDecompress(str(exc)) from exc
            raise
