"""Runs a command as root under the test kernel, which has IPVS, NFS and WireGuard, and exits with its status.

The command starts in the present directory. It sees the machine's files except for ``/tmp`` and ``/var/tmp``, and
its changes are discarded. The kernel has one processor, and no network device that leads out of it.
Its memory cgroup is off, as on a Raspberry Pi.
"""

import os
import shlex
import subprocess
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "deploy"))

from kernel.build import kernel
from lab import programs

_MEMORY = "4G"
_DISK_SIZE = "16G"
#: The programs that only the tests in this kernel need. Their packages are unpacked and not installed, because
#: some would start servers on the machine.
_TOOLS = programs.Program(
    "kernel-tools",
    "",
    (
        *("nfs-kernel-server", "nfs-common", "libevent-core-2.1-7", "libwrap0", "libnfsidmap1"),
        *("conntrack", "libnetfilter-conntrack3", "nginx", "socat"),
    ),
    {},
)


def main(command: list[str]) -> int:
    if not command or os.geteuid() != 0:
        sys.exit("usage, as root: tests/kernel/run.py COMMAND...")
    # Nothing can be downloaded from inside the kernel.
    programs.chosen(programs.ENGINE, "26,28")
    programs.chosen(programs.CLIENT, "28")
    with tempfile.TemporaryDirectory(dir="/var/tmp", prefix="pyswarm-kernel-") as folder:
        exchange = Path(folder)
        (exchange / "command").write_text(_script(command))
        subprocess.run(
            ["mke2fs", "-t", "ext4", "-O", "^has_journal", exchange / "disk", _DISK_SIZE],
            capture_output=True,
            check=True,
        )
        _boot(exchange)
        if not (exchange / "status").exists():
            sys.exit("the test kernel has ended before the command did")
        return int((exchange / "status").read_text())


def _script(command: list[str]) -> str:
    """Returns the script that adds the further programs, and then runs the command."""
    tools = shlex.quote(str(programs.native(_TOOLS)))
    return (
        f"tar -C {tools} -c --exclude=./version . | tar -C / -x --keep-directory-symlink\n"
        f"cd {shlex.quote(os.getcwd())} && exec {shlex.join(command)}\n"
    )


def _boot(exchange: Path) -> None:
    """Runs the kernel until it powers off, and prints its console."""
    arguments = [
        *(f"mem={_MEMORY}", "seccomp=on", "loglevel=1", "con=null", "con0=null,fd:1", f"uml_dir={exchange}"),
        *(f"ubd0={exchange}/disk", "root=/dev/root", "rootfstype=hostfs", "ro", "cgroup_disable=memory"),
        *(f"init={Path(__file__).resolve().with_name('init.sh')}", f"EXCHANGE={exchange}"),
    ]
    # The kernel makes its console non-blocking, so the console is a pipe of its own. It also signals its whole
    # process group when it ends. It switches between its processes much faster if they share one processor.
    processor = str(min(os.sched_getaffinity(0)))
    with subprocess.Popen(
        ["taskset", "--cpu-list", processor, kernel(), *arguments],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        start_new_session=True,
        text=True,
        errors="replace",
    ) as running:
        assert running.stdout is not None
        try:
            for line in running.stdout:
                print(line, end="", flush=True)
        finally:
            running.terminate()


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
