"""Lets a process leave the reason for its end in a file, which the daemon reads afterwards.

The first line of the file is the reason, and further lines are a traceback. The file is opened at the start,
because a process that fails may be unable to open anything. It stays empty if the process is killed.
"""

import faulthandler
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NoReturn

from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.failures import describe
from pyswarm.common.runtime.log import get_logger, traceback_text

log = get_logger("process")

#: The reason for the end of a process that could leave none.
KILLED = "it was killed, for example by the kernel for lack of memory"
#: The exit code after ``abort``, which is EX_SOFTWARE of sysexits.h.
_EXIT_ABORTED = 70
#: The descriptors of the files that ``reason_kept_in`` has opened. The last is in use.
_files: list[int] = []


@contextmanager
def reason_kept_in(path: Path) -> Iterator[None]:
    """Empties the file ``path``, and writes the reason into it if the block ends with an exception, with ``abort``
    or with a fatal signal such as SIGSEGV. A file that cannot be opened is only logged, as the process can run
    without it.
    """
    try:
        fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
    except OSError as exc:
        log.warning("cannot record why this process ends", path=str(path), reason=exc.strerror)
    else:
        # The file stays open until the process has ended.
        _files.append(fd)
        faulthandler.enable(fd)
    try:
        yield
    except Exception as exc:
        _write_reason(exc)
        raise


def reason_file(run_dir: Path, process: str) -> Path:
    """Returns the file in which ``process``, such as ``gateway``, leaves the reason for its end."""
    return run_dir / f"{process}.failed"


def _write_reason(error: BaseException) -> None:
    """Leaves ``error`` as the reason for this process's end, with its traceback if it was unexpected."""
    if isinstance(error, PyswarmError):
        text = " ".join(str(error).splitlines())
    else:
        text = f"{describe(error)[0]}\n{traceback_text(error)}"
    if _files:
        with suppress(OSError):
            os.write(_files[-1], text.encode(errors="backslashreplace"))


def read_reason(path: Path) -> tuple[str, str]:
    """Returns the reason and the traceback that a process has left in ``path``. Each is empty if there is none."""
    try:
        reason, _, rest = path.read_text(errors="replace").strip().partition("\n")
    except OSError:
        return "", ""
    return reason, rest.strip()


def abort(error: PyswarmError) -> NoReturn:
    """Ends this process at once, from any thread, because going on would do harm. Nothing is cleaned up."""
    try:
        log.critical("this process ends, because it cannot go on safely", reason=str(error))
        _write_reason(error)
    finally:
        os._exit(_EXIT_ABORTED)
