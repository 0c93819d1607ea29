"""Runs programs without blocking the event loop of a test."""

import asyncio
import os
import sys
from asyncio.subprocess import PIPE
from pathlib import Path

from support.deadline import pace
from support.prepared import run_prepared

#: The programs of this environment come first.
PATH = f"{Path(sys.executable).parent}:{os.environ['PATH']}"


async def run(*argv: str, timeout_s: float = 20.0, **env: str) -> tuple[int, str, str]:
    """Runs a program while the gateway answers on the same event loop. Returns exit code, output and errors."""
    variables = {k: v for k, v in os.environ.items() if k not in ("DOCKER_HOST", "PYSWARM_HOST", "DOCKER_CONTEXT")}
    variables = {**variables, **env, "PATH": PATH}
    timeout_s *= pace()
    if argv[0] == "pyswarm":
        return await run_prepared(argv[1:], variables, timeout_s)
    process = await asyncio.create_subprocess_exec(*argv, stdout=PIPE, stderr=PIPE, env=variables)
    try:
        out, err = await asyncio.wait_for(process.communicate(), timeout_s)
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    assert process.returncode is not None
    return process.returncode, out.decode(), err.decode()
