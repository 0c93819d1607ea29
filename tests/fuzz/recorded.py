"""What earlier releases stored on a real host, as seeds. ``tests/upgrade/record.py`` makes the archives."""

import subprocess
import tempfile
from functools import cache
from pathlib import Path

from pyswarm.common.text import version_numbers
from pyswarm.manager.consensus.raft.saved import read_log
from pyswarm.manager.consensus.state.machine import Machine

_GOLDEN = Path(__file__).parent.parent / "golden"
#: What names each archive, such as ``0.9`` or ``0.9_managers``, from the oldest release to the newest.
VERSIONS = sorted(
    (path.name.removeprefix("release_").removesuffix(".tar.gz") for path in _GOLDEN.glob("release_*")),
    key=lambda name: (version_numbers(name), name),
)


def archive_of(version: str) -> Path:
    """Returns the archive with a manager's ``raft/``, ``swarm.backup``, ``tasks.db`` and ``contents.json``."""
    return _GOLDEN / f"release_{version}.tar.gz"


@cache
def recorded_store(version: str) -> Machine:
    """Returns a release's store after the last entry of its journal. Callers must not change the store."""
    with tempfile.TemporaryDirectory() as directory:
        subprocess.run(["tar", "-x", "-C", directory, "-f", archive_of(version)], check=True)
        log = read_log(Path(directory, "raft"))
    assert log.state is not None
    machine = Machine()
    machine.restore(log.state, log.base)
    for index, command in log.commands:
        machine.apply(index, command)
    return machine
