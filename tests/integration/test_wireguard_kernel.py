"""The client for the kernel's WireGuard, against Debian's kernel in a virtual machine."""

import re
from pathlib import Path

import pytest
from support import wireguard_guest
from support.small_vm import run_in_vm

pytestmark = [pytest.mark.integration_netns, pytest.mark.long]


def test_two_hosts_talk_through_the_kernels_wireguard(tmp_path: Path) -> None:
    console = run_in_vm(Path(wireguard_guest.__file__), ("wireguard", "vxlan", "veth"), tmp_path)
    passed = re.findall(r"passed: (.*\S)", console)
    assert passed == ["full-size packets", "restart", "rotation", "250 peers, and removal", "leave"], console
