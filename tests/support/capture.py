"""Shows the packets that pass a device, with tcpdump."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from typing import IO

#: tcpdump ends by itself after this time, so that a test that waits for a line fails and does not hang.
_TIMEOUT_S = 60


@contextmanager
def capture(namespace: str, *options: str) -> Iterator[IO[str]]:
    """Yields tcpdump's lines, from the moment when it listens in this network namespace.

    The wire is never silent, as hosts probe each other and each other's tasks: ``options`` should hold a filter.
    """
    enter = ("nsenter", f"--net=/run/netns/{namespace}", "timeout", str(_TIMEOUT_S))
    argv = (*enter, "tcpdump", "-nn", "-l", "--immediate-mode", *options)
    with subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            assert process.stderr is not None
            read_until(process.stderr, "listening on")
            yield process.stdout
        finally:
            process.terminate()


def read_until(lines: IO[str], wanted: str) -> str:
    """Returns the lines up to the first one that contains ``wanted``."""
    seen = ""
    for line in lines:
        seen += line
        if wanted in line:
            return seen
    raise AssertionError(f"tcpdump did not print {wanted!r}, only:\n{seen}")
