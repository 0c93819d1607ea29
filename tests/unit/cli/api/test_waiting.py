"""A command waits for a daemon that is starting, and for no other."""

import shutil
import socket
import subprocess
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from pyswarm.cli.api import host


@pytest.fixture
def daemon(tmp_path: Path) -> Iterator["subprocess.Popen[bytes]"]:
    """A process with the kernel's name for the daemon."""
    program = tmp_path / "pyswarmd"
    shutil.copy(shutil.which("sleep") or "", program)
    with subprocess.Popen([program, "60"]) as process:
        yield process
        process.kill()


def test_commands_wait_for_a_daemon_that_is_starting(
    daemon: "subprocess.Popen[bytes]", tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "docker.sock"
    tried = threading.Event()
    monkeypatch.setattr(time, "sleep", lambda _delay_s: tried.set())
    with socket.socket(socket.AF_UNIX) as server, socket.socket(socket.AF_UNIX) as client:
        waits = threading.Thread(target=host.connect_when_started, args=(client, str(path)))
        waits.start()
        assert tried.wait(10), "the command gave up at once"
        server.bind(str(path))
        server.listen()
        waits.join(10)
        assert client.getpeername() == str(path)


def test_commands_do_not_wait_for_a_daemon_that_ended_or_started_long_ago(
    daemon: "subprocess.Popen[bytes]", tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert host.is_daemon_starting()
    with socket.socket(socket.AF_UNIX) as client:
        with monkeypatch.context() as later:
            later.setattr(host, "STARTING_S", 0.0)
            with pytest.raises(FileNotFoundError):
                host.connect_when_started(client, str(tmp_path / "docker.sock"))
        daemon.kill()
        daemon.wait()
        with pytest.raises(FileNotFoundError):
            host.connect_when_started(client, str(tmp_path / "docker.sock"))
