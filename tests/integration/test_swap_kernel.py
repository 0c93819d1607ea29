"""Secrets and swap on Debian's kernel in a virtual machine. Debian 12's kernel has no ``noswap`` for a tmpfs."""

import re
from pathlib import Path

import pytest
from support import swap_guest
from support.small_vm import run_in_vm

pytestmark = [pytest.mark.integration_netns, pytest.mark.long]


def test_the_units_swap_limit_covers_memory_and_files_also_after_the_unit_has_stopped(tmp_path: Path) -> None:
    console = run_in_vm(Path(swap_guest.__file__), ("brd",), tmp_path)
    swapped = dict(re.findall(r"swapped of (\S+): \[(.*)\]", console))
    for algorithm in ("classic", "multigen"):
        assert swapped.get(f"{algorithm}-limited-running") == "", console
        assert swapped.get(f"{algorithm}-limited-stopped") == "", console
        # The control: without the limit, the same secrets are found on the swap device.
        assert swapped.get(f"{algorithm}-unlimited-running") == "memory run-file task-file", console
        assert swapped.get(f"{algorithm}-unlimited-stopped") == "run-file task-file", console
