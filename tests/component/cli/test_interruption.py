"""What a command prints about its changes when it is interrupted."""

import asyncio
import os
import signal
from asyncio.subprocess import PIPE
from pathlib import Path

import pytest
from support.gateway_fakes import PATH

from pyswarm.cli.shared.interruption import Changes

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
    changes = Changes()
    assert changes.left_behind(["service", "create", "busybox"]) == "Interrupted: nothing was changed"
    for reading in ([], ["stack", "config"], ["version"], ["service", "ps", "web"], ["service", "rm", "--help"]):
        assert changes.left_behind(reading) == ""
    changes.began()
    assert changes.left_behind(["service", "rm"]) == UNKNOWN
    changes.ended()
    changes.began()
    changes.ended()
    assert changes.left_behind(["service", "rm"]) == "Interrupted after 2 changes: the rest was not requested"
