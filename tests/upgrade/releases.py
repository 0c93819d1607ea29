"""Earlier releases. Each is installed from this clone's history, with a Python environment of its own."""

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from lab.names import REPOSITORY
from support.steps import step


@dataclass(frozen=True)
class Release:
    """A release, and the newest format of stored data that it reads."""

    version: str
    commit: str
    format: int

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
            subprocess.run([sys.executable, "-m", "venv", str(self.directory / ".venv")], check=True)
            subprocess.run([self.program("pip"), "install", "-q", "-e", str(self.directory)], check=True)
            (self.directory / "made").touch()

    @contextmanager
    def daemons(self) -> Iterator[None]:
        """Daemons that a lab starts inside the block are of this release."""
        os.environ["PYSWARM_LAB_DAEMON"] = self.program("pyswarmd")
        try:
            yield
        finally:
            del os.environ["PYSWARM_LAB_DAEMON"]


#: The only release with which this one shares a swarm.
PREVIOUS = Release("0.10", "a8691a2c", 10)
#: The releases that tests install. Swarms of the older ones are upgraded through each later release from 0.9 on.
RELEASES = {
    "0.5": Release("0.5", "0b206c9c", 5),
    "0.6": Release("0.6", "0a5c05cb", 6),
    "0.9": Release("0.9", "5542d402", 9),
    PREVIOUS.version: PREVIOUS,
}
