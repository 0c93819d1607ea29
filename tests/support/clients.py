"""Runs the two command line clients, as programs, against a rig's gateway."""

import os
from contextlib import suppress

from support.env import require_binary
from support.gateway_fakes import Rig, run


async def pyswarm(rig: Rig, *argv: str, code: int = 0) -> str:
    """Runs ``pyswarm ARGV`` against the rig's gateway and asserts the exit code. Returns the output, or the error
    output if ``code`` is not 0.
    """
    status, out, err = await run("pyswarm", *argv, PYSWARM_HOST=rig.host)
    assert status == code, f"{argv}: {status}\n{out}{err}"
    assert "Traceback" not in err
    return err.strip() if code else out


async def docker(rig: Rig, *argv: str, code: int = 0) -> str:
    """Runs ``docker ARGV`` against the rig's gateway, without the user's own configuration, and asserts the exit
    code. Returns the output, or the error output if ``code`` is not 0.
    """
    require_binary("docker")
    status, out, err = await run("docker", *argv, DOCKER_HOST=rig.host, DOCKER_CONFIG="/nonexistent")
    assert status == code, f"{argv}: {status}\n{out}{err}"
    return err.strip() if code else out


def read_to_end(terminal: int) -> str:
    """Reads a pseudo-terminal to its end, and returns the text. The kernel may deliver a program's last output
    after the program has ended.
    """
    shown = b""
    with suppress(OSError):  # a terminal ends with an error
        while more := os.read(terminal, 4096):
            shown += more
    return shown.decode()
