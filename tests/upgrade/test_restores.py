"""The recorded backups of each release's swarm are restored on a real host."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from fuzz.recorded import VERSIONS, archive_of
from support.lab import Lab
from support.stored_data import PASSPHRASE

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def host() -> Iterator[Lab]:
    with Lab("upre") as lab:
        lab.up(1)
        yield lab


@pytest.fixture
def lab(host: Lab) -> Iterator[Lab]:
    """A lab whose only host is in no swarm."""
    yield host
    host.sh("h1", "pyswarm", "swarm", "leave", "--force")


@pytest.mark.parametrize("version", VERSIONS)
def test_a_restored_swarm_has_its_services_and_runs_a_new_one(lab: Lab, version: str, tmp_path: Path) -> None:
    def pyswarm(*arguments: str | Path) -> list[str]:
        return lab.sh("h1", "pyswarm", *map(str, arguments)).stdout.split()

    subprocess.run(["tar", "-x", "-C", tmp_path, "-f", archive_of(version)], check=True)
    if (tmp_path / "daily.backup").exists():
        backup = ("--recovery-key-file", tmp_path / "recovery.key", tmp_path / "daily.backup")
    else:
        (tmp_path / "passphrase").write_text(PASSPHRASE)
        backup = ("--passphrase-file", tmp_path / "passphrase", tmp_path / "swarm.backup")
    pyswarm("swarm", "restore", "--advertise-addr", lab.ip("h1"), *backup)
    services = json.loads((tmp_path / "contents.json").read_text())["backup"]["objects"]["service"].values()
    names = pyswarm("service", "ls", "--format", "{{.Name}}")
    assert sorted(names) == sorted(service["Spec"]["Name"] for service in services)
    # The swarm still expects its former workers, and would give them tasks.
    create = ("service", "create", "-q", "--no-resolve-image", "--constraint", "node.role==manager")
    pyswarm(*create, "--name", "later", "busybox", "sleep", "9999")
