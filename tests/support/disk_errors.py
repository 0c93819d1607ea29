"""Makes a disk answer with I/O errors when a path is looked at."""

import errno
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import pytest


@contextmanager
def failing_lookups(fails: Callable[[str], bool]) -> Iterator[None]:
    """Makes each ``stat`` and each listing in the block raise EIO if ``fails`` returns True for its path."""

    def failing(look: Callable[..., Any]) -> Callable[..., Any]:
        def look_or_fail(path: Any = ".", **options: Any) -> Any:
            if not isinstance(path, int) and fails(os.fsdecode(path)):
                raise OSError(errno.EIO, os.strerror(errno.EIO), os.fsdecode(path))
            return look(path, **options)

        return look_or_fail

    with pytest.MonkeyPatch.context() as patched:
        for name in ("stat", "lstat", "listdir", "scandir"):
            patched.setattr(os, name, failing(getattr(os, name)))
        yield
