"""The kernel says whether a host's network or mounts have changed."""

import subprocess
import sys
from pathlib import Path

import pytest
from support.vips import Container

from pyswarm.common.system.changes import network_changes
from pyswarm.overlay.linux.netns import entered

pytestmark = pytest.mark.integration_netns

_MOUNT = """
import subprocess, sys
from pyswarm.common.system.changes import mount_changes
with mount_changes() as has_changed:
    subprocess.run(["mount", "-t", "tmpfs", "none", sys.argv[1]], check=True)
    assert has_changed()
    # A mount also ends here when another test removes its mount point.
    assert not all(has_changed() for _ in range(100))
"""


def test_each_change_of_the_network_is_reported_even_after_an_overflow(container: Container) -> None:
    many_routes = "\n".join(f"route add 10.8.{number}.0/24 dev lo" for number in range(200))
    with entered(container.netns), network_changes() as has_changed:
        for commands in (many_routes, "addr add 10.7.0.1/32 dev lo", "route del 10.8.0.0/24", "link set lo down"):
            assert not has_changed()
            subprocess.run(["ip", "-batch", "-"], input=commands, text=True, check=True)
            assert has_changed()


def test_a_new_mount_is_reported(tmp_path: Path) -> None:
    subprocess.run(["unshare", "--mount", sys.executable, "-c", _MOUNT, tmp_path], check=True)
