"""Finds out which release of etcd is installed on this host."""

import asyncio
import os
import shutil
from asyncio.subprocess import DEVNULL, PIPE

from pyswarm.common.runtime.log import get_logger
from pyswarm.overlay.etcd.server import ALLOW_ARM, BINARY, Release, release_of

log = get_logger("etcd")
_TIMEOUT_S = 20.0


class InstalledEtcd:
    """Finds the release of the etcd program on this host with ``etcd --version``. A release that was found is
    cached until the program's file is replaced or changed.
    """

    def __init__(self, program: str = BINARY) -> None:
        self.program = program
        self._asked: tuple[str, int, int] | None = None
        self._release: Release | None = None

    async def release(self) -> Release | None:
        """Returns the major and minor version of the installed etcd. Returns None if there is none, or if it
        reports no version.
        """
        path = shutil.which(self.program)
        if path is None:
            return None
        found = os.stat(path)
        program = (path, found.st_ino, found.st_mtime_ns)
        if program != self._asked:
            self._release = await _ask(path)
            self._asked = program if self._release is not None else None
        return self._release


async def _ask(path: str) -> Release | None:
    """Runs ``etcd --version``, and returns the major and minor version, or None if the program reports none in
    time.
    """
    argv = ("env", ALLOW_ARM, path, "--version")
    process = await asyncio.create_subprocess_exec(*argv, stdin=DEVNULL, stdout=PIPE, stderr=DEVNULL)
    try:
        async with asyncio.timeout(_TIMEOUT_S):
            output, _ = await process.communicate()
    except TimeoutError:
        output = b""
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    release = release_of(output.decode(errors="replace"))
    if release is None:
        log.warning("etcd does not report its version", program=path)
    return release
