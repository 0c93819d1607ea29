"""The entry point of the ``pyswarm`` process. It keeps Python's startup and shutdown short, as they take most of a
quick command's time.
"""

import contextlib
import os
import signal
import sys
from types import FrameType
from typing import NoReturn

from pyswarm.cli.shared.garbage import postpone_garbage_collection
from pyswarm.cli.shared.interruption import CHANGES


def main() -> NoReturn:
    """Runs the command line, and ends the process."""
    code = run()
    # This skips the interpreter's cleanup of all modules, which takes a tenth of a command's time.
    os._exit(code)


def run() -> int:
    """Imports and runs the command line, and returns the exit code. Even during the imports, Ctrl-C ends the
    process with at most one line instead of a traceback.
    """
    # While modules are imported, the command has begun nothing that would have to be ended properly.
    signal.signal(signal.SIGINT, _exit_on_ctrl_c)
    postpone_garbage_collection()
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


def _exit_on_ctrl_c(_signal: int, _frame: FrameType | None) -> None:
    """Handles Ctrl-C during the imports: prints that nothing was changed, unless the command only reads, and exits
    with 130.
    """
    if message := CHANGES.left_behind(sys.argv[1:]):
        os.write(2, f"{message}\n".encode())
    os._exit(130)
