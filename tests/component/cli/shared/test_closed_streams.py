"""The client works when its caller has closed standard streams."""

import subprocess
import sys

import pytest

#: The command is replaced by one that does what all do: it opens a connection, and uses the streams.
SCRIPT = """
import os, socket, subprocess, sys
from pyswarm.cli import main, start

def command():
    with socket.socket() as connection:
        assert connection.fileno() > 2
    assert os.read(0, 1) == sys.stdin.buffer.read() == b""
    print("output", flush=True)
    print("error", file=sys.stderr)
    return subprocess.call(["sh", "-c", "cat && echo && echo >&2"])

main.main = command
start.main()
"""


@pytest.mark.parametrize("closed", ["<&-", ">&-", "2>&-", "<&- >&- 2>&-"])
def test_a_closed_stream_is_like_dev_null(closed: str) -> None:
    done = subprocess.run(
        ["sh", "-c", f'exec "$0" -c "$1" {closed}', sys.executable, SCRIPT],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert done.stdout == ("" if ">&-" in closed.split() else "output\n\n")
    assert done.stderr == ("" if "2>&-" in closed.split() else "error\n\n")
