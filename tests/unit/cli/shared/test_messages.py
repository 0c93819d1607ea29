"""The order of a command's last lines, in a log of both streams."""

import signal
import subprocess
import sys

import pytest

COMMAND = """
import signal, click
from pyswarm.cli.shared.messages import advise, conclude, warnings_last
from pyswarm.cli.shared.output import emit, warn

@click.command()
def command():
    emit("plan")
    warn(None, ["early", "early"])
    advise("outdated advice")
    with warnings_last():
        warn(None, ["early", "held", "held"])
        advise("advice")
        conclude("outcome")
        emit("progress")
        END

command()
"""


@pytest.mark.parametrize(
    ("end", "code", "last"),
    [
        ("raise SystemExit(1)", 1, ["outcome", "advice"]),
        ("signal.raise_signal(signal.SIGTERM)", -signal.SIGTERM, []),
    ],
)
def test_each_warning_is_printed_once_however_the_command_ends(end: str, code: int, last: list[str]) -> None:
    argv = [sys.executable, "-E", "-c", COMMAND.replace("END", end)]
    done = subprocess.run(argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    assert done.stdout.splitlines() == ["plan", "WARNING: early", "progress", "WARNING: held", *last]
    assert done.returncode == code
