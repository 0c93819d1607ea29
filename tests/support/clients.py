"""Runs the two command line clients, as programs, against a rig's gateway."""

import os
from contextlib import suppress

from support.env import require_binary
from support.gateway_fakes import Rig, run


async def pyswarm(rig: Rig, *argv: str, code: int = 0) -> str:
    """Returns what ``pyswarm ARGV`` prints, or its one line of error when it should fail."""
    status, out, err = await run("pyswarm", *argv, PYSWARM_HOST=rig.host)
    assert status == code, f"{argv}: {status}\n{out}{err}"
    assert "Traceback" not in err
    return err.strip() if code else out


async def docker(rig: Rig, *argv: str, code: int = 0) -> str:
    """Does the same with the stock client, without the configuration of the person who runs the tests."""
    require_binary("docker")
    status, out, err = await run("docker", *argv, DOCKER_HOST=rig.host, DOCKER_CONFIG="/nonexistent")
    assert status == code, f"{argv}: {status}\n{out}{err}"
    return err.strip() if code else out


def read_to_end(terminal: int) -> str:
    """All that a program has written before it ended. The kernel may pass the last of it on after that end."""
    shown = b""
    with suppress(OSError):  # a terminal ends with an error
        while more := os.read(terminal, 4096):
            shown += more
    return shown.decode()
