"""Lets a command clean up when its terminal is closed (SIGHUP) or it is told to end (SIGTERM)."""

import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from types import FrameType
from typing import Any

_END_SIGNALS = (signal.SIGTERM, signal.SIGHUP)
#: The cleanups share one handler, as a process has only one for each signal.
_CLEANUPS: list[Callable[[], None]] = []


def add_signal_cleanup(cleanup: Callable[[], None]) -> None:
    """Has ``cleanup`` called before SIGTERM or SIGHUP kills the process, which does not unwind the stack. It must
    take no lock, as the interrupted code may hold that lock.
    """
    _CLEANUPS.append(cleanup)
    _replace_handlers(signal.SIG_DFL, _die)


def remove_signal_cleanup(cleanup: Callable[[], None]) -> None:
    """Undoes ``add_signal_cleanup``. Calling it twice is harmless."""
    with suppress(ValueError):
        _CLEANUPS.remove(cleanup)
    if not _CLEANUPS:
        _replace_handlers(_die, signal.SIG_DFL)


def _replace_handlers(old: Any, new: Any) -> None:
    """Installs the handler ``new`` for each of SIGTERM and SIGHUP whose handler is ``old``. Does nothing outside
    the main thread.
    """
    if threading.current_thread() is threading.main_thread():
        for number in _END_SIGNALS:
            if signal.getsignal(number) == old:
                signal.signal(number, new)


def _die(number: int, _frame: FrameType | None) -> None:
    """Calls all cleanups, even if one fails on a closed terminal, and then lets the signal kill the process."""
    try:
        with ExitStack() as stack:
            for cleanup in tuple(_CLEANUPS):
                stack.callback(cleanup)
    finally:
        signal.signal(number, signal.SIG_DFL)
        os.kill(os.getpid(), number)


@contextmanager
def signals_as_ctrl_c() -> Iterator[None]:
    """Makes SIGTERM and SIGHUP raise KeyboardInterrupt during the block. A signal that is ignored, as under nohup,
    stays ignored.
    """
    earlier = {number: signal.getsignal(number) for number in _END_SIGNALS}
    for number, handler in earlier.items():
        if handler is not signal.SIG_IGN:
            signal.signal(number, _interrupt)
    try:
        yield
    finally:
        for number, handler in earlier.items():
            signal.signal(number, handler)


def _interrupt(_number: int, _frame: FrameType | None) -> None:
    """Raises KeyboardInterrupt, and ignores SIGTERM and SIGHUP from then on. A closed terminal sends SIGHUP twice,
    and the second signal would cut the cleanup short.
    """
    for number in _END_SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    raise KeyboardInterrupt
