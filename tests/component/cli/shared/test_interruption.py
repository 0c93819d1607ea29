"""What a command prints about its changes when it is interrupted."""

import asyncio
import os
import signal
import tempfile
from asyncio.subprocess import PIPE
from contextlib import closing
from pathlib import Path

import pytest
from support.env import require_binary
from support.gateway_fakes import PATH

from pyswarm.cli.shared.interruption import ChangeCounter

UNKNOWN = "Interrupted: a change was under way, and may or may not have been made; check before repeating it"


@pytest.mark.parametrize(
    ("argv", "text"),
    [
        (("service", "rm", "web"), UNKNOWN),
        (("service", "scale", "web=3"), "Interrupted: nothing was changed"),
        (("service", "inspect", "web"), ""),
        (("info",), ""),
    ],
)
async def test_an_interrupted_command_says_whether_its_change_may_have_taken_effect(
    tmp_path: Path, argv: tuple[str, ...], text: str
) -> None:
    asked = asyncio.Event()

    async def silent(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while (await reader.readuntil(b"\r\n\r\n")).startswith(b"HEAD "):
            writer.write(b"HTTP/1.1 200 OK\r\nServer: pyswarm/0 (linux)\r\nContent-Length: 0\r\n\r\n")
        asked.set()
        await reader.read()
        writer.close()

    socket = str(tmp_path / "s.sock")
    async with await asyncio.start_unix_server(silent, socket):
        process = await asyncio.create_subprocess_exec(
            *("env", "--default-signal=INT", "pyswarm", *argv),
            stdout=PIPE,
            stderr=PIPE,
            env={**os.environ, "PYSWARM_HOST": f"unix://{socket}", "PATH": PATH},
        )
        try:
            async with asyncio.timeout(30):
                await asked.wait()
                process.send_signal(signal.SIGINT)
                _, err = await process.communicate()
        finally:
            if process.returncode is None:
                process.kill()
                await process.wait()
    assert (process.returncode, err.decode().strip()) == (130, text)


def test_an_interrupted_command_says_how_many_changes_were_made() -> None:
    changes = ChangeCounter()
    assert changes.left_behind(["service", "create", "busybox"]) == "Interrupted: nothing was changed"
    for reading in ([], ["stack", "config"], ["version"], ["service", "ps", "web"], ["service", "rm", "--help"]):
        assert changes.left_behind(reading) == ""
    changes.began("first")
    assert changes.left_behind(["service", "rm"]) == UNKNOWN
    changes.began("second")
    changes.ended("first")
    assert changes.left_behind(["service", "rm"]) == UNKNOWN
    changes.ended("second")
    assert changes.left_behind(["service", "rm"]) == "Interrupted after 2 changes: the rest was not requested"


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
async def test_a_terminated_command_removes_the_directory_of_its_ssh_connection(number: signal.Signals) -> None:
    require_binary("ssh")
    connections: asyncio.Queue[asyncio.StreamWriter] = asyncio.Queue()
    server = await asyncio.start_server(lambda _, writer: connections.put_nowait(writer), "127.0.0.1", 0)
    host = f"ssh://127.0.0.1:{server.sockets[0].getsockname()[1]}"
    # pytest's directory has too long a path for a socket.
    with tempfile.TemporaryDirectory() as directory, closing(server):
        process = await asyncio.create_subprocess_exec(
            *("env", "--default-signal", "pyswarm", "-H", host, "info"),
            env={**os.environ, "TMPDIR": directory, "PATH": PATH},
        )
        async with asyncio.timeout(60):
            with closing(await connections.get()):
                assert len(os.listdir(directory)) == 1
                process.send_signal(number)
                assert await process.wait() == -number
        assert os.listdir(directory) == []
