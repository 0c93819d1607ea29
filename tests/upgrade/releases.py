"""Earlier releases. Each is installed from this clone's history, with a Python environment of its own."""

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from lab.names import REPOSITORY
from support.steps import step

from pyswarm.common.compatibility import previous_release


@dataclass(frozen=True)
class Release:
    """A release, and the commit from which it is installed."""

    version: str
    commit: str

    @property
    def directory(self) -> Path:
        """Where it is installed."""
        return Path("/var/tmp") / f"pyswarm-{self.commit}"

    def program(self, name: str) -> str:
        """The path of a program in its environment."""
        return str(self.directory / ".venv" / "bin" / name)

    def install(self) -> None:
        """Installs it, unless that was done before."""
        if (self.directory / "made").exists():
            return
        with step(f"release {self.version} is installed, once"):
            shutil.rmtree(self.directory, ignore_errors=True)
            self.directory.mkdir()
            archive = subprocess.check_output(["git", "archive", self.commit], cwd=REPOSITORY)
            subprocess.run(["tar", "-x", "-C", str(self.directory)], input=archive, check=True)
            # These releases refuse to start on a Python that is not the distribution's, such as conda-forge's.
            subprocess.run(["/usr/bin/python3", "-m", "venv", str(self.directory / ".venv")], check=True)
            subprocess.run([self.program("pip"), "install", "-q", "-e", str(self.directory)], check=True)
            # As in an installation on a host. A daemon that has to compile its modules restarts far more slowly.
            compiling = ("-m", "compileall", "-qq", "-x", r"/(\.venv|tests)/", str(self.directory))
            subprocess.run([self.program("python"), *compiling], check=True)
            (self.directory / "made").touch()

    @contextmanager
    def daemons(self) -> Iterator[None]:
        """Daemons that a lab starts inside the block are of this release."""
        os.environ["PYSWARM_LAB_DAEMON"] = self.program("pyswarmd")
        try:
            yield
        finally:
            del os.environ["PYSWARM_LAB_DAEMON"]


#: The releases through which a swarm is upgraded, from the oldest to the newest.
RELEASES = {version: Release(version, commit) for version, commit in previous_release.RELEASES.items()}
#: The only release with which this one shares a swarm.
PREVIOUS = RELEASES[previous_release.VERSION]
