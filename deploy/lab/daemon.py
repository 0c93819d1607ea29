"""Starts a host's pyswarmd."""

import os
import shlex
import shutil

from . import probe
from .errors import LabError
from .names import LabHost
from .processes import clean_environment, ensure_running

DAEMON_LIMIT_S = 90.0
# The daemon's children, by the names of their pid files.
CHILDREN = ("gateway", "manager", "etcd")


def _command() -> list[str]:
    """Returns the start of the daemon's command line: $PYSWARM_LAB_DAEMON if set, or else the installed
    pyswarmd.
    """
    chosen = os.environ.get("PYSWARM_LAB_DAEMON")
    if chosen:
        return shlex.split(chosen)
    found = shutil.which("pyswarmd", path=clean_environment()["PATH"])
    if found is None:
        raise LabError("pyswarmd is not installed: run 'make setup', or 'up N --engines-only' without it")
    # Without this, it would read this machine's own configuration.
    return [found, "--config", os.devnull]


def ensure_daemon(host: LabHost) -> bool:
    """Starts the daemon unless it runs, and waits until it answers. Returns True if it was started."""

    def command() -> list[str]:
        return [
            *_command(),
            *("--data-dir", str(host.data_dir)),
            *("--run-dir", str(host.run_dir)),
            *("--engine", f"unix://{host.engine_socket}"),
        ]

    host.run_dir.mkdir(parents=True, exist_ok=True)
    return ensure_running(host, "pyswarmd", command, lambda: probe.pings(host.api_socket), DAEMON_LIMIT_S)
