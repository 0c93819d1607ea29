"""Runs in a virtual machine, and prints which secrets the kernel writes to swap when it reclaims all memory.

The machine has no systemd. So the script makes the units' cgroups as systemd does, where ``MemorySwapMax=`` is the
file ``memory.swap.max``. ``tests/unit/tooling/test_units.py`` checks that the units have that setting.
"""

import os
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

from pyswarm.agent.secrets.tmpfs import TmpfsDirectories
from pyswarm.common.docker.secret_archives import FileInMemory

_SLICE = Path("/sys/fs/cgroup/slice")
_SWAP_DEVICE = Path("/dev/ram0")
_SET_UP = (
    "mkdir -p /sys && mount -t sysfs sys /sys && mount -t cgroup2 cgroup /sys/fs/cgroup && "
    f"mkswap {_SWAP_DEVICE} && swapon {_SWAP_DEVICE}"
)
_PLACES = ("memory", "run-file", "task-file")
_SECRET_BYTES = 256 * 1024


def _marker(unit: str, place: str) -> bytes:
    return f"<secret of {unit} in {place}>".encode()


def _start(unit: str, swap_max: str) -> int:
    """Starts a process in a new cgroup, and returns its ID once the process has put a secret into each place."""
    cgroup = _SLICE / unit
    cgroup.mkdir()
    (cgroup / "memory.swap.max").write_text(swap_max)
    ready, tell_ready = os.pipe()
    if (pid := os.fork()) == 0:
        (cgroup / "cgroup.procs").write_text("0")
        secrets = {place: _marker(unit, place).ljust(_SECRET_BYTES) for place in _PLACES}
        Path("/run", unit).write_bytes(secrets["run-file"])
        file = FileInMemory("secret", 0, 0, 0o400, secrets["task-file"])
        TmpfsDirectories(Path("/run/files")).build(unit, [file])
        os.write(tell_ready, b"1")
        signal.pause()
    os.close(tell_ready)
    assert os.read(ready, 1)
    return pid


def _stop(unit: str, pid: int) -> None:
    """Ends the process and removes its cgroup. The files stay, as they do when the daemon stops."""
    os.kill(pid, signal.SIGKILL)
    os.waitpid(pid, 0)
    (_SLICE / unit).rmdir()


def _swap_after_reclaim() -> bytes:
    """Has the kernel reclaim all that it can from the slice, and returns the content of the swap device."""
    # A page that was used recently survives the first rounds.
    for _ in range(5):
        with suppress(BlockingIOError):  # the slice has less than was asked for
            (_SLICE / "memory.reclaim").write_text("1G")
    # The kernel swaps past the device's cache, which may have the content from an earlier read.
    Path("/proc/sys/vm/drop_caches").write_text("1")
    return _SWAP_DEVICE.read_bytes()


def main() -> None:
    subprocess.run(["sh", "-c", _SET_UP], check=True)
    _SLICE.mkdir()
    for cgroup in (_SLICE.parent, _SLICE):
        (cgroup / "cgroup.subtree_control").write_text("+memory")
    # The kernel has two algorithms that choose what to reclaim.
    for algorithm, is_enabled in (("classic", "n"), ("multigen", "y")):
        Path("/sys/kernel/mm/lru_gen/enabled").write_text(is_enabled)
        units = []
        for name, swap_max in (("limited", "0"), ("unlimited", "max")):
            running, stopped = f"{algorithm}-{name}-running", f"{algorithm}-{name}-stopped"
            _start(running, swap_max)
            _stop(stopped, _start(stopped, swap_max))
            units += [running, stopped]
        swap = _swap_after_reclaim()
        for unit in units:
            print(f"swapped of {unit}: [{' '.join(place for place in _PLACES if _marker(unit, place) in swap)}]")


if __name__ == "__main__":
    main()
