"""Lets a command clean up when its terminal is closed (SIGHUP) or it is told to end (SIGTERM)."""

import signal
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType

_END_SIGNALS = (signal.SIGTERM, signal.SIGHUP)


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
