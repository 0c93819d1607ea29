"""Start and end of the ``pyswarm`` command, which take most of its time."""

import contextlib
import gc
import os
import signal
import sys
from types import FrameType
from typing import NoReturn

from pyswarm.cli.shared.interruption import CHANGES

#: How many objects are created before Python looks for garbage. Only long commands, such as following logs, have
#: any.
_GARBAGE_AFTER = 100_000


def main() -> NoReturn:
    """Runs the command line, and ends the process."""
    code = run()
    # Without the interpreter's cleanup of all modules, which takes a tenth of the time.
    os._exit(code)


def run() -> int:
    """Runs the command line; returns the exit code. From the start, Ctrl-C ends the process with at most one
    line."""
    # While modules are imported, the command has begun nothing that would have to be ended properly.
    signal.signal(signal.SIGINT, _end)
    gc.set_threshold(_GARBAGE_AFTER)
    _open_closed_streams()
    from pyswarm.cli.main import main as run_line

    signal.signal(signal.SIGINT, signal.default_int_handler)
    code = run_line()
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(
            AttributeError, OSError, ValueError
        ):  # the stream may be closed, or have no reader
            stream.flush()
    return code


def _open_closed_streams() -> None:
    """Opens /dev/null for each standard stream that the caller has closed. Otherwise a connection would get its
    descriptor, and be read as input or written to as output."""
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            # In this order, each gets its own descriptor, which is the lowest free one.
            descriptor = os.open(os.devnull, os.O_RDWR)
            os.set_inheritable(descriptor, True)
            setattr(sys, name, open(descriptor, mode, closefd=False))  # noqa: SIM115 - open to the end


def _end(_signal: int, _frame: FrameType | None) -> None:
    if said := CHANGES.left_behind(sys.argv[1:]):
        os.write(2, f"{said}\n".encode())
    os._exit(130)
