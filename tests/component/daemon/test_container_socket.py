"""The socket that containers mount stays usable when the daemon and the gateway restart."""

import grp
import os
import signal
import socket
import stat
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from support.env import wait_until

from pyswarm.daemon import socketkeeper
from pyswarm.daemon.containersocket import containers_socket


@pytest.fixture
def path(tmp_path: Path) -> Iterator[Path]:
    made = tmp_path / "containers" / "docker.sock"
    yield made
    for pid in keepers(made):
        os.kill(pid, signal.SIGKILL)


def keepers(path: Path) -> list[int]:
    """Returns the processes that hold the socket at ``path``."""
    holder_socket = os.fsencode(path.with_name("keeper.sock"))
    return [
        int(found.parent.name) for found in Path("/proc").glob("[0-9]*/cmdline") if holder_socket in _read(found)
    ]


def _read(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError:  # the process has ended meanwhile
        return b""


@contextmanager
def asking(path: Path) -> Iterator[socket.socket]:
    with socket.socket(socket.AF_UNIX) as client:
        client.settimeout(10)
        client.connect(str(path))
        yield client


def answer(listener: socket.socket, text: bytes) -> None:
    listener.setblocking(True)
    caller, _ = listener.accept()
    with caller:
        caller.sendall(text)


def test_a_request_without_a_running_daemon_is_answered_by_the_next_one(path: Path) -> None:
    containers_socket(path).close()
    inode = os.stat(path).st_ino
    for text in (b"second", b"third"):
        with asking(path) as client:
            with containers_socket(path) as listener:
                answer(listener, text)
            assert client.recv(10) == text
    assert os.stat(path).st_ino == inode, "a container would not see another one"
    assert len(keepers(path)) == 1


def test_a_killed_keeper_of_the_socket_is_replaced(path: Path) -> None:
    containers_socket(path).close()
    # Python runs for a moment before the kernel shows the new program's command line.
    wait_until(lambda: keepers(path), 10, "a keeper")
    (keeper,) = keepers(path)
    os.kill(keeper, signal.SIGKILL)
    wait_until(lambda: not keepers(path), 10, "it has ended")
    with containers_socket(path) as listener, asking(path) as client:
        answer(listener, b"x")
        assert client.recv(1) == b"x"


def test_the_keeper_of_the_socket_ends_when_its_folder_is_removed(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(socketkeeper, "CHECK_INTERVAL_S", 0.05)
    path.parent.mkdir()
    holder_socket = socket.socket(socket.AF_UNIX)
    holder_socket.bind(str(path))
    holder_socket.listen()
    path.unlink()
    socketkeeper.main(0, holder_socket.detach(), str(path))


def test_a_group_that_is_configured_later_may_use_the_same_socket(path: Path) -> None:
    containers_socket(path, group="").close()
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    group = grp.getgrgid(os.getgid())
    containers_socket(path, group=group.gr_name).close()
    found = path.stat()
    assert (stat.S_IMODE(found.st_mode), found.st_gid) == (0o660, group.gr_gid)
