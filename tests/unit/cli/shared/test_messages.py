"""The order of a command's last lines, in a log of both streams."""

import signal
import subprocess
import sys

import pytest

COMMAND = """
import signal, click
from pyswarm.cli.api.remote.ssh import SshTransport
from pyswarm.cli.shared.messages import advise, conclude, warnings_last, withdraw_warnings
from pyswarm.cli.shared.output import emit, warn

@click.command()
def command():
    SshTransport("ssh://127.0.0.1")  # It never connects, but it too cleans up after signals.
    emit("plan")
    warn(None, ["early", "early"])
    advise("outdated advice")
    with warnings_last():
        warn(None, ["early", "held", "held", "outdated warning"])
        withdraw_warnings("outdated")
        advise("advice")
        conclude("outcome")
        emit("progress")
    END

signal.signal(signal.SIGHUP, signal.SIG_DFL)  # The tests may run under nohup.
command()
"""


@pytest.mark.parametrize(
    ("end", "code", "last"),
    [
        ("raise SystemExit(1)", 1, ["outcome", "advice"]),
        ("signal.raise_signal(signal.SIGTERM)", -signal.SIGTERM, []),
        ("signal.raise_signal(signal.SIGHUP)", -signal.SIGHUP, []),
        ("raise KeyboardInterrupt", 1, ["outcome", "advice", "", "Aborted!"]),
    ],
)
def test_each_warning_is_printed_once_however_the_command_ends(end: str, code: int, last: list[str]) -> None:
    argv = [sys.executable, "-E", "-c", COMMAND.replace("END", end)]
    done = subprocess.run(argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    assert done.stdout.splitlines() == ["plan", "WARNING: early", "progress", "WARNING: held", *last]
    assert done.returncode == code
