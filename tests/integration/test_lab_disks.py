"""The disks of lab hosts: a power cut loses what was not flushed, and reaches no other file system."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from lab import disk, names, state, teardown
from lab.errors import LabError
from support.env import require_binary, require_root, wait_until
from support.lab import Lab
from support.leftovers import sweep
from support.names import own

pytestmark = pytest.mark.integration_netns


def host_with_disk(lab: names.Lab, number: int) -> names.LabHost:
    host = lab.host(number)
    host.folder.mkdir(parents=True)
    host.disk_image.touch()
    disk.ensure_mounted(host)
    return host


def loop_devices(below: Path) -> list[str]:
    listed = subprocess.run(["losetup", "-l", "-n"], capture_output=True, text=True, check=True, timeout=20)
    return [line for line in listed.stdout.splitlines() if f"{below}/" in line]


def write_and_flush(path: Path) -> None:
    with path.open("w") as file:
        file.write("flushed")
        file.flush()
        os.fsync(file.fileno())


@pytest.fixture
def lab() -> Iterator[names.Lab]:
    """A lab that is itself on a loop device, so that a wrong shutdown could only hit what the test made."""
    require_root()
    require_binary("mkfs.ext4", "mount", "losetup")
    with Lab("disk") as made:
        made.down()
        outer = names.lab_of(made.prefix)
        with state.locked(outer):
            state.claim(outer, 1)
        yield names.Lab(own("in"), host_with_disk(outer, 1).data_dir)


def test_a_power_cut_keeps_what_was_flushed_and_loses_the_rest(lab: names.Lab) -> None:
    host = host_with_disk(lab, 1)
    write_and_flush(host.data_dir / "flushed")
    (host.data_dir / "cached").write_text("cached")
    # A mount namespace that was made meanwhile, as for any container, holds on to the old file system.
    holder = [sys.executable, "-c", "print(flush=True); input()"]
    with subprocess.Popen(["unshare", "--mount", *holder], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as other:
        assert other.stdout is not None
        other.stdout.readline()
        teardown.power_off([host])
        teardown.power_off([host])
        disk.ensure_mounted(host)
        other.communicate(b"\n")
    assert {path.name: path.read_text() for path in host.data_dir.iterdir() if path.is_file()} == {
        "flushed": "flushed"
    }


def test_only_the_hosts_own_disk_is_shut_down(lab: names.Lab) -> None:
    host, other = host_with_disk(lab, 1), host_with_disk(lab, 2)
    subprocess.run(["umount", host.data_dir], check=True, timeout=20)
    disk.shut_down(host)
    write_and_flush(host.data_dir / "still-writable")

    subprocess.run(["mount", "--bind", other.data_dir, host.data_dir], check=True, timeout=20)
    with pytest.raises(LabError, match="is not on the disk that the lab made"):
        disk.shut_down(host)
    write_and_flush(other.data_dir / "still-writable")


def test_no_loop_device_is_left_of_a_killed_worker(lab: names.Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    state.claim(lab, 2)
    running, interrupted = host_with_disk(lab, 1), host_with_disk(lab, 2)
    disk.shut_down(interrupted)
    assert len(loop_devices(lab.root)) == 2
    with monkeypatch.context() as changed:
        changed.setenv("PYSWARM_LAB_ROOT", str(lab.root))
        assert sweep("no-such-run", [lab.prefix], lab.root) == [f"lab {lab.prefix}"]
    wait_until(lambda: not loop_devices(lab.root), 10, "the loop devices are free")
    assert not running.disk_image.exists()
