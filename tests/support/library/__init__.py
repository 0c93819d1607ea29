"""Runs the Compose project ``library``, which has 13 services, on a lab, and keeps what each command prints."""

import re
import shlex
import shutil
from pathlib import Path

from support.cluster import Cluster

COLUMNS = 80
#: The host on which the project starts. Commands run on h1.
HOME = "h2"
_IMAGES = {
    "library-app:1": "ENV RELEASE=1",
    "library-app:2": "ENV RELEASE=2",
    "library-app:broken": 'ENTRYPOINT ["sh", "-c", "echo cannot migrate the table books; exit 3"]',
    "library-queue:1": "VOLUME /data",
}


class Library:
    """The project in ``directory``. The transcripts are saved there too."""

    def __init__(self, cluster: Cluster, directory: Path, *, on_terminal: bool = False) -> None:
        self._lab = cluster.lab
        self._directory = directory
        self._on_terminal = on_terminal

    def prepare(self) -> None:
        """Creates the project's files, its images on h1, and its paths on ``HOME``."""
        shutil.copy(Path(__file__).with_name("compose.yaml"), self._directory)
        for name in ("catalog", "mail", "reports", "proxy"):
            (self._directory / f"{name}.conf").write_text(f"# {name}\n")
        for image, change in _IMAGES.items():
            self._lab.docker("h1", "import", f"--change={change}", str(self._lab.datadir / "busybox.tar"), image)
        paths = self._lab.srv(HOME) / "library"
        for name in ("db/data", "covers"):
            (paths / name).mkdir(parents=True)
        for name in ("accounts", "books", "branches", "charges"):
            (paths / f"db/{name}.sql").write_text(f"CREATE TABLE {name} ();\n")
        (paths / "covers/1.jpg").write_bytes(bytes(100_000))

    def release(self, tag: str) -> None:
        """Gives the service ``catalog`` another tag of its image, for the next ``up``."""
        (self._directory / ".env").write_text(f"CATALOG_RELEASE={tag}\n")

    def run(self, command: str, *, saved_as: str = "", code: int = 0) -> list[str]:
        """Runs a command line, asserts its exit code, and returns the lines of both streams. On a terminal, these
        are the lines that the screen has in the end, before it wraps them.
        """
        line = f"cd {shlex.quote(str(self._directory))}; {command} 2>&1"
        argv = ["sh", "-c", line]
        if self._on_terminal:
            argv = ["script", "--quiet", "--return", "-c", f"stty cols {COLUMNS} rows 24; {line}", "/dev/null"]
        done = self._lab.sh("h1", *argv, check=False, timeout_s=400)
        lines = _screen(done.stdout)
        transcript = "\n".join([f"$ {command}", *lines, ""])
        print(transcript, flush=True)
        if saved_as:
            (self._directory / f"{saved_as}.txt").write_text(transcript)
        assert done.returncode == code, transcript
        return lines


def _screen(output: str) -> list[str]:
    """Returns the lines of the output, after the updates in place that progress makes on a terminal."""
    lines: list[str] = []
    for up, updated, added in re.findall(r"\x1b\[(\d+)A\s\x1b\[2K(.*?)\x1b\[\d+B\s|(.*)\n", output):
        if up:
            lines[-int(up)] = updated
        else:
            lines.append(added)
    return lines
