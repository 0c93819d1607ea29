"""The tests in this directory run under the test kernel: ``make test-long PART=kernel``."""

from collections.abc import Iterator

import pytest
from kernel.nfs import NfsExport, nfs_export
from support.lab import Lab


@pytest.fixture
def lab() -> Iterator[Lab]:
    """Two hosts with the default settings of engine 26."""
    with Lab("kern") as made:
        made.up(2, "--engine", "26", "--stock")
        yield made


@pytest.fixture
def export(lab: Lab) -> Iterator[NfsExport]:
    """An empty directory that the lab's switch serves over NFS."""
    with nfs_export(lab) as made:
        yield made
        # A container cannot end once the server of its volume is gone.
        for host in ("h1", "h2"):
            lab.kill(host, "engine", "TERM")
