"""Installs programs from conda-forge that Debian 12 lacks or has in an old release.

Each is installed once for a checkout, into a directory of its own below ``.lab/``. That takes ``micromamba``.
"""

import fcntl
import subprocess
from pathlib import Path

import pytest
from lab.names import REPOSITORY

from support.env import require_binary

#: The package of each program. Only the major version is pinned: it decides on options and configuration files,
#: and users run the newest release of it.
PACKAGES = {
    "docker": "docker-cli=29",
    "docker-compose": "docker-compose=5",
    "garage": "garage=2",
    "minio": "minio-server=2025",
    "ntfy": "ntfy=2",
    "rclone": "rclone=1",
    "restic": "restic=0",
    "terraform": "terraform=1",
    "terraform-provider-docker": "terraform-provider-docker=4",
    "traefik": "traefik=3",
}
_CACHE = REPOSITORY / ".lab" / "conda-forge"
_INSTALL_TIMEOUT_S = 300.0


def program(name: str) -> Path:
    """Returns the path of a program in ``PACKAGES``, and installs it if necessary."""
    return prefix(name) / "bin" / name


def prefix(name: str) -> Path:
    """Returns the directory with the package of a program in ``PACKAGES``, and installs it if necessary.

    Without ``micromamba`` the test is skipped, or fails in CI.
    """
    package = PACKAGES[name]
    folder = _CACHE / package.replace("=", "-")
    # Packages may contain their own path, so they cannot be installed elsewhere and then renamed.
    complete = folder / ".complete"
    _CACHE.mkdir(parents=True, exist_ok=True)
    with open(_CACHE / ".lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # several workers may need a program at the same time
        if not complete.exists():
            _install(package, folder)
            complete.touch()
    return folder


def _install(package: str, folder: Path) -> None:
    require_binary("micromamba")
    command = ["micromamba", "create", "--yes", "--quiet", "--override-channels", "--channel", "conda-forge"]
    done = subprocess.run(
        [*command, "--root-prefix", str(_CACHE / "root"), "--prefix", str(folder), package],
        capture_output=True,
        text=True,
        timeout=_INSTALL_TIMEOUT_S,
        check=False,
    )
    if done.returncode != 0:
        pytest.fail(f"micromamba cannot install {package}:\n{done.stdout}{done.stderr}")
