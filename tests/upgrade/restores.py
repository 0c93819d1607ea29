"""Restores the recorded backup of each release's swarm on a real host."""

import json
import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory

from fuzz.recorded import VERSIONS, archive_of
from support.lab import Lab
from support.steps import step
from support.stored_data import PASSPHRASE


def restore_backups() -> int:
    """Restores each backup on the only host of a lab. Returns 0, and raises AssertionError if a check fails."""
    with Lab("upre") as lab:
        lab.up(1)
        for version in VERSIONS:
            with step(f"the backup of {version} is restored"), TemporaryDirectory() as directory:
                _restore(lab, version, Path(directory))
    return 0


def _restore(lab: Lab, version: str, directory: Path) -> None:
    def pyswarm(*arguments: str | Path) -> list[str]:
        return lab.sh("h1", "pyswarm", *map(str, arguments)).stdout.split()

    subprocess.run(["tar", "-x", "-C", directory, "-f", archive_of(version)], check=True)
    (directory / "passphrase").write_text(PASSPHRASE)
    options = ("--advertise-addr", lab.ip("h1"), "--passphrase-file", directory / "passphrase")
    pyswarm("swarm", "restore", *options, directory / "swarm.backup")
    services = json.loads((directory / "contents.json").read_text())["backup"]["objects"]["service"].values()
    names = pyswarm("service", "ls", "--format", "{{.Name}}")
    assert sorted(names) == sorted(service["Spec"]["Name"] for service in services), names
    # The swarm still expects its former workers, and would give them tasks.
    create = ("service", "create", "-q", "--no-resolve-image", "--constraint", "node.role==manager")
    pyswarm(*create, "--name", "later", "busybox", "sleep", "9999")
    pyswarm("swarm", "leave", "--force")
