"""Provides releases of Docker's own client for tests, above all one that is new enough for the options they
use.
"""

import os
import re
import shutil
import subprocess
import sys
from functools import cache
from pathlib import Path

from lab.errors import LabError
from lab.programs import CLIENT, OLDEST_CLIENT, chosen

from support import conda_forge

#: The first release with ``service create --oom-score-adj``. Debian 12 has an older one.
OLDEST = 28


def major_version(program: str | Path = "docker") -> int:
    """Returns the major version of a Docker client, by default the client on PATH, or 0 if it prints none."""
    shown = subprocess.run([program, "--version"], capture_output=True, text=True, check=False).stdout
    found = re.search(r"version (\d+)\.", shown)
    return int(found[1]) if found else 0


def provide() -> None:
    """Puts a client from a later release of Debian first on PATH if the machine's own is too old."""
    if shutil.which("docker") is None:
        return  # each test says what it needs
    found = major_version()
    if not found or found >= OLDEST:
        return
    try:
        (folder,) = chosen(CLIENT, str(OLDEST))
    except (LabError, OSError, subprocess.TimeoutExpired) as exc:
        print(f"some tests will fail, as docker {found} is too old for them: {exc}", file=sys.stderr)
    else:
        os.environ["PATH"] = f"{folder}/usr/bin:{os.environ['PATH']}"


@cache
def directory_of(release: str) -> Path:
    """Returns the directory with the client ``20``, ``28`` or ``newest``. Downloads a client that the machine does
    not have."""
    if release == "newest":
        return conda_forge.program("docker").parent
    for directory in os.get_exec_path():
        if (program := shutil.which("docker", path=directory)) and major_version(program) == int(release):
            return Path(directory)
    (unpacked,) = chosen(OLDEST_CLIENT if release in OLDEST_CLIENT.suites else CLIENT, release)
    return Path(f"{unpacked}/usr/bin")
