"""Lets a command clean up when its terminal is closed, or it is told to end."""

import signal
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType

_END_SIGNALS = (signal.SIGTERM, signal.SIGHUP)


@contextmanager
def signals_as_ctrl_c() -> Iterator[None]:
    """Has SIGTERM and SIGHUP raise KeyboardInterrupt, unless they are ignored, as under nohup."""
    earlier = {each: signal.getsignal(each) for each in _END_SIGNALS}
    for number, handler in earlier.items():
        if handler is not signal.SIG_IGN:
            signal.signal(number, _interrupt)
    try:
        yield
    finally:
        for number, handler in earlier.items():
            signal.signal(number, handler)


def _interrupt(_number: int, _frame: FrameType | None) -> None:
    """Only once, as a closed terminal sends SIGHUP twice, and the second would cut the clean-up short."""
    for number in _END_SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    raise KeyboardInterrupt
