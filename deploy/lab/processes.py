"""Starts processes in a host's namespaces, and finds, signals and waits for them.

A process belongs to a host when it is in the host's network namespace (engine, containerd, shims, daemon) or in
the host's cgroup (containers). The kernel tells both, so that a recycled pid in a stale file is never signalled.
"""

import os
import re
import signal
import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import Path

from .errors import LabError
from .names import REPOSITORY, LabHost

POLL_S = 0.02
TAIL_LINES = 15
#: The folder with the programs that deploy/setup.sh could not install without removing a package.
UNPACKED_BIN = REPOSITORY / ".lab" / "bin"


def run(*argv: str, stdin: str | None = None) -> str:
    """Runs a command and returns its output. Raises LabError, with the command's error message, if it fails."""
    try:
        done = subprocess.run(argv, input=stdin, capture_output=True, text=True, timeout=60, check=False)
    except FileNotFoundError as exc:
        raise LabError(f"the program {argv[0]!r} is not installed") from exc
    except subprocess.TimeoutExpired as exc:
        raise LabError(f"not finished within 60 s: {' '.join(argv)}") from exc
    if done.returncode != 0:
        said = (done.stderr or done.stdout).strip() or f"exit code {done.returncode}"
        raise LabError(f"{' '.join(argv)}: {said}")
    return done.stdout


def venv_bin() -> Path:
    """Returns the folder with pyswarm's programs."""
    return REPOSITORY / ".venv" / "bin"


def clean_environment() -> dict[str, str]:
    """Returns the caller's environment, with the project's programs first on PATH and without a chosen engine."""
    env = {key: value for key, value in os.environ.items() if not key.startswith("DOCKER_")}
    path = env.get("PATH", "/usr/local/bin:/usr/bin:/bin")
    env["PATH"] = f"{venv_bin()}:{UNPACKED_BIN}:{path}:/usr/local/sbin:/usr/sbin:/sbin"
    return env


def host_environment(host: LabHost) -> dict[str, str]:
    """Returns the environment for a host's own processes, with its own versions of programs first on PATH."""
    env = clean_environment()
    links = sorted(host.programs.glob("*"))
    own = [str(folder) for link in links for folder in (link, link / "usr" / "sbin", link / "usr" / "bin")]
    env["PATH"] = ":".join([*own, env["PATH"]])
    return env


def enter(host: LabHost, directory: str = "", *, own_mounts: bool = True) -> list[str]:
    """Returns the command that enters a host's namespaces. `ip netns exec` would hide the cgroup mounts.

    What it runs starts in ``directory``, by default in the current one.
    """
    mounts = [f"--mount={host.mount_namespace}", f"--wdns={directory or os.getcwd()}"] if own_mounts else []
    return ["nsenter", f"--net={host.netns}", f"--uts={host.uts}", *mounts, "--"]


def spawn(host: LabHost, program: str, argv: list[str], *, own_mounts: bool) -> subprocess.Popen[bytes]:
    """Starts a process on a host that outlives the lab tool.

    It records its pid itself before it becomes the program, so that no process is lost when the lab tool is
    killed.
    """
    record = ["sh", "-c", 'echo $$ > "$0"; exec "$@"', str(host.pid_file(program))]
    with open(host.log(program), "ab") as output:
        return subprocess.Popen(
            [*enter(host, "/", own_mounts=own_mounts), *record, *argv],
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            cwd="/",
            env=host_environment(host),
            start_new_session=True,
        )


def tail(log: Path) -> str:
    """Returns the end of a log, for an error."""
    try:
        lines = log.read_text(errors="replace").splitlines()
    except FileNotFoundError:
        return ""
    return "\n".join([f"--- {log}", *lines[-TAIL_LINES:]])


def wait_until(ready: Callable[[], bool], limit_s: float) -> bool:
    """Polls until ``ready`` returns True. Returns False after ``limit_s`` seconds."""
    deadline = time.monotonic() + limit_s
    while not ready():
        if time.monotonic() > deadline:
            return False
        time.sleep(POLL_S)
    return True


def _inode(path: str | Path) -> tuple[int, int] | None:
    try:
        found = os.stat(path)
    except OSError:
        return None
    return found.st_dev, found.st_ino


def in_host(pid: int, host: LabHost) -> bool:
    """Returns whether a live process is in the host's network namespace. A zombie is in no namespace."""
    there = _inode(host.netns)
    return there is not None and _inode(f"/proc/{pid}/ns/net") == there


def recorded_pid(host: LabHost, program: str) -> int | None:
    """Returns the pid in a pid file, if that process lives and is the host's."""
    try:
        pid = int(host.pid_file(program).read_text())
    except (OSError, ValueError):
        return None
    return pid if in_host(pid, host) else None


def ensure_running(
    host: LabHost,
    program: str,
    argv: Callable[[], list[str]],
    ready: Callable[[], bool],
    limit_s: float,
    *,
    own_mounts: bool = True,
) -> bool:
    """Starts a program on a host unless it runs, and waits until it is ready. Returns True if it was started.

    One that already runs is waited for, as a second one would only be in its way. After a failure, the error
    contains the end of the program's log.
    """
    log = host.log(program)
    if pid := recorded_pid(host, program):
        if not wait_until(lambda: ready() or not in_host(pid, host), limit_s):
            raise LabError(
                f"{host.name}: {program} runs (pid {pid}) but has not answered for {limit_s:g} s", tail(log)
            )
        if in_host(pid, host):
            return False
    process = spawn(host, program, argv(), own_mounts=own_mounts)
    if not wait_until(lambda: process.poll() is not None or ready(), limit_s):
        raise LabError(f"{host.name}: {program} is not ready after {limit_s:g} s", tail(log))
    if process.poll() is not None:
        raise LabError(f"{host.name}: {program} ended with exit code {process.returncode}", tail(log))
    return True


def _ancestry() -> set[int]:
    """Returns this process and those that started it, which no clean-up may end."""
    line: set[int] = set()
    pid = os.getpid()
    while pid > 0 and pid not in line:
        line.add(pid)
        try:
            # The name in parentheses may contain anything. The parent is the second field after it.
            pid = int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[1])
        except (OSError, ValueError, IndexError):
            break
    return line


def lab_processes(owned: re.Pattern[str], namespaces: Sequence[Path]) -> list[int]:
    """Returns every live process in one of these network namespaces, or in a top-level cgroup whose name matches.

    Leaves out this process and those that started it.
    """
    inodes = {inode for path in namespaces if (inode := _inode(path)) is not None}
    spared = _ancestry()
    found: list[int] = []
    for entry in os.listdir("/proc"):
        if not entry.isdigit() or int(entry) in spared:
            continue
        if (
            _inode(f"/proc/{entry}/ns/net") in inodes
            or _in_cgroup(entry, owned)
            or _is_entering(entry, namespaces)
        ):
            found.append(int(entry))
    return found


def _is_entering(pid: str, namespaces: Sequence[Path]) -> bool:
    """Returns whether the process is an nsenter that is about to enter one of the namespaces, as after an `up`
    that was just killed.
    """
    try:
        argv = Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0", 2)
    except OSError:
        return False
    return argv[0] == b"nsenter" and any(argv[1] == b"--net=" + os.fsencode(path) for path in namespaces)


def _in_cgroup(pid: str, owned: re.Pattern[str]) -> bool:
    try:
        lines = Path(f"/proc/{pid}/cgroup").read_text().splitlines()
        if not any(owned.fullmatch(line.split(":", 2)[2].split("/")[1]) for line in lines):
            return False
        # Zombies keep their cgroup. They need no signal, and end when their parent waits for them.
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] not in ("Z", "X")
    except (OSError, IndexError):
        return False


def send(pid: int, number: signal.Signals) -> None:
    """Signals a process that may be gone by now."""
    try:
        os.kill(pid, number)
    except ProcessLookupError:
        return
