"""Has tests run a stock client that knows the options they use."""

import os
import re
import shutil
import subprocess
import sys

from lab.errors import LabError
from lab.programs import CLIENT, chosen

#: The first release with ``service create --oom-score-adj``. Debian 12 has an older one.
OLDEST = 28


def major_version() -> int:
    """The release of the client on PATH; 0 if it does not say."""
    shown = subprocess.run(["docker", "--version"], capture_output=True, text=True, check=False).stdout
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
