"""Runs the ``pyswarm`` command without paying for the interpreter's start and the imports.

A start takes ten times longer than most commands, and the tests run hundreds of them. So one process per worker
has everything imported, and each command runs in a fork of it, with its own arguments, environment, directory,
output and exit code. The start itself is covered by tests that run the program.
"""

import asyncio
import atexit
import functools
import gc
import importlib
import json
import os
import pkgutil
import signal
import socket
import subprocess
import sys
import traceback
from pathlib import Path
from tempfile import TemporaryFile
from typing import Any, NoReturn

MAX_REQUEST_BYTES = 200_000


async def run_prepared(argv: tuple[str, ...], env: dict[str, str], timeout_s: float) -> tuple[int, str, str]:
    """Runs ``pyswarm ARGV``. Returns exit code, output and errors."""
    request = json.dumps({"argv": argv, "env": env, "cwd": str(Path.cwd())}).encode()
    answer, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with answer, TemporaryFile() as out, TemporaryFile() as err:
        with theirs:
            socket.send_fds(_template(), [request], [out.fileno(), err.fileno(), theirs.fileno()])
        answer.setblocking(False)
        loop = asyncio.get_running_loop()
        pid = await loop.sock_recv(answer, 20)
        assert pid, "the modules of the pyswarm command cannot be imported"
        try:
            code = await asyncio.wait_for(loop.sock_recv(answer, 20), timeout_s)
        except BaseException:
            os.kill(int(pid), signal.SIGKILL)
            raise
        assert code, f"pyswarm {argv} was ended by a signal"
        out.seek(0)
        err.seek(0)
        return int(code), out.read().decode(), err.read().decode()


@functools.cache
def _template() -> socket.socket:
    """Starts the process that forks for each command, once, and returns the socket for requests to it. The process
    ends when the socket is closed, however the test worker ends.
    """
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with theirs:
        process = subprocess.Popen([sys.executable, __file__], stdin=theirs)

    def end() -> None:
        ours.close()
        process.wait(20)

    atexit.register(end)
    return ours


def serve() -> None:
    """Forks for each request, until the other end of the socket is closed."""
    requests = socket.socket(fileno=os.dup(0))
    with open(os.devnull) as nothing:
        os.dup2(nothing.fileno(), 0)
    import pyswarm.cli

    for module in pkgutil.walk_packages(pyswarm.cli.__path__, "pyswarm.cli."):
        importlib.import_module(module.name)
    gc.freeze()
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    while True:
        request, fds, _, _ = socket.recv_fds(requests, MAX_REQUEST_BYTES, 3)
        if not request:
            return
        if os.fork() == 0:
            requests.close()
            _run(json.loads(request), *fds)
        for fd in fds:
            os.close(fd)


def _run(request: dict[str, Any], out: int, err: int, answer: int) -> NoReturn:
    code = 70
    try:
        os.write(answer, str(os.getpid()).encode())
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        os.dup2(out, 1)
        os.dup2(err, 2)
        os.environ.clear()
        os.environ.update(request["env"])
        os.chdir(request["cwd"])
        sys.argv = ["pyswarm", *request["argv"]]
        from pyswarm.cli.start import run

        code = run()
    except BaseException:  # noqa: BLE001 - as the interpreter does at its end
        traceback.print_exc()
    finally:
        os.write(answer, str(code).encode())
        os._exit(code)


if __name__ == "__main__":
    serve()
