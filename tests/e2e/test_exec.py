"""Shells, signals and files in tasks of every host, through ``pyswarm service exec`` and the stock clients."""

import fcntl
import hashlib
import os
import pty
import re
import select
import signal
import struct
import subprocess
import termios
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import docker
import pytest
from support.cluster import Cluster, RunningTask
from support.env import wait_until

pytestmark = pytest.mark.e2e

RUNS = ("sh", "-c", "trap 'exit 0' TERM; sleep 3600 & wait")


@pytest.fixture
def web(cluster: Cluster) -> dict[str, RunningTask]:
    """A task on each host, by host."""
    cluster.lab.sh(
        "h1", "pyswarm", "service", "create", "-d", "--name", "web", "--mode", "global", "busybox:latest", *RUNS
    )
    return {task.node: task for task in cluster.wait_running("web", len(cluster.hosts))}


def started(cluster: Cluster, host: str, *argv: str, stdin: int = subprocess.PIPE) -> "subprocess.Popen[bytes]":
    """Starts a client on a host, with bytes for input and output."""
    environment = cluster.lab._environment(host)
    argv = tuple(cluster.lab._enter(host, argv))
    return subprocess.Popen(argv, stdin=stdin, stdout=subprocess.PIPE, stderr=subprocess.PIPE, env=environment)


def test_commands_run_in_tasks_of_all_hosts_with_their_input_output_and_exit_code(
    cluster: Cluster, web: dict[str, RunningTask]
) -> None:
    data = os.urandom(3_000_000)
    for client in (("pyswarm", "service", "exec", "-i", "web.h4"), ("docker", "exec", "-i", web["h4"].container)):
        for host in ("h1", "h2"):
            process = started(cluster, host, *client, "sh", "-c", "cat; echo odd >&2; exit 42")
            out, err = process.communicate(data, timeout=60)
            assert (hashlib.sha256(out).digest(), err) == (hashlib.sha256(data).digest(), b"odd\n")
            assert process.returncode == 42
    say = "echo $A $(id -u) $(pwd) $(hostname)"
    done = cluster.lab.sh(
        "h2", "pyswarm", "service", "exec", "-e", "A=b", "-u", "7", "-w", "/tmp", web["h3"].id, "sh", "-c", say
    )
    assert done.stdout == f"b 7 /tmp {web['h3'].container[:12]}\n"
    missing = cluster.lab.sh("h1", "pyswarm", "service", "exec", "web.h4", "no-shell", check=False)
    # Older engines say 126.
    assert missing.returncode in (126, 127)
    assert "executable file not found" in missing.stdout + missing.stderr
    client = docker.DockerClient(f"unix://{cluster.socket('h1')}")
    assert client.containers.get(web["h4"].container).exec_run("echo hello") == (0, b"hello\n")
    assert client.containers.get(web["h4"].container).exec_run("false").exit_code == 1


def test_a_signal_reaches_the_process_and_a_task_that_ended_is_named(
    cluster: Cluster, web: dict[str, RunningTask]
) -> None:
    script = "trap 'echo caught; exit 7' INT; echo ready; while :; do sleep 0.1; done"
    process = started(cluster, "h1", "pyswarm", "service", "exec", "web.h4", "sh", "-c", script)
    assert process.stdout is not None
    assert process.stdout.readline() == b"ready\n"
    process.send_signal(signal.SIGINT)
    assert (process.stdout.read(), process.wait(20)) == (b"caught\n", 7)
    cluster.lab.sh("h1", "pyswarm", "service", "create", "-d", "--name", "ends", "--restart-condition", "none",
                   "busybox:latest", "true")  # fmt: skip
    wait_until(lambda: [t.state for t in cluster.tasks("ends")] == ["complete"], 30, "the task has ended")
    refusals = {
        "ends.1": "task ends.1 does not run, its state is complete",
        "ends": "service ends has no running task",
        "nobody": "no such task or service: nobody",
    }
    for ref, text in refusals.items():
        refused = cluster.lab.sh("h2", "pyswarm", "service", "exec", ref, "sh", check=False)
        assert (refused.returncode, text in refused.stderr) == (1, True), refused.stderr


class Shell:
    """A shell in a terminal."""

    def __init__(self, cluster: Cluster, host: str, *argv: str) -> None:
        self.terminal, inner = pty.openpty()
        fcntl.ioctl(inner, termios.TIOCSWINSZ, struct.pack("HHHH", 30, 100, 0, 0))
        self.process = subprocess.Popen(
            cluster.lab._enter(host, argv),
            stdin=inner, stdout=inner, stderr=inner, env=cluster.lab._environment(host), start_new_session=True,
        )  # fmt: skip
        os.close(inner)
        self.said = b""

    def say(self, text: str) -> None:
        os.write(self.terminal, text.encode())

    def until(self, pattern: str) -> None:
        """Reads until the output matches, and forgets it."""
        while not re.search(pattern.encode(), self.said):
            assert select.select([self.terminal], [], [], 60.0)[0], f"no {pattern!r} in {self.said!r}"
            self.said += os.read(self.terminal, 4096)
        self.said = b""

    def resize(self, lines: int, columns: int) -> None:
        fcntl.ioctl(self.terminal, termios.TIOCSWINSZ, struct.pack("HHHH", lines, columns, 0, 0))
        self.process.send_signal(signal.SIGWINCH)


@contextmanager
def shell(cluster: Cluster, host: str, *argv: str) -> Iterator[Shell]:
    made = Shell(cluster, host, *argv)
    try:
        yield made
    finally:
        if made.process.poll() is None:
            made.process.kill()
        made.process.wait()
        os.close(made.terminal)


@pytest.mark.long
def test_a_shell_goes_on_when_the_leader_is_lost(cluster: Cluster, web: dict[str, RunningTask]) -> None:
    leader = cluster.leader()
    other = next(host for host in cluster.managers if host != leader)
    with (
        shell(cluster, other, "pyswarm", "service", "exec", "-it", "web.h4", "sh") as ours,
        shell(cluster, other, "docker", "exec", "-it", web["h4"].container, "sh") as stock,
    ):
        for each in (ours, stock):
            # Typed ahead: the shell may not run yet. Its terminal gets its size a moment later.
            each.say("echo $((6*7)); until stty size | grep 100; do sleep 0.1; done\n")
            each.until(r"\n42\r\n(.*\n)*30 100\r\n")
            each.resize(40, 120)
            each.say("until stty size | grep 120; do sleep 0.1; done\n")
            each.until(r"\n40 120\r\n")
        # Ctrl-C ends what runs in the shell, not the shell.
        ours.say("sh -c 'echo sleeps; exec sleep 1000'\n")
        ours.until(r"\nsleeps\r\n")
        ours.say("\x03")
        ours.until("# ")
        cluster.lab.kill(leader, "manager")
        for each in (ours, stock):
            each.say("echo $((7*7))\n")
            each.until(r"\n49\r\n")
            each.say("exit 3\n")
            assert each.process.wait(30) == 3


def test_files_processes_and_use_of_tasks_on_all_hosts(
    cluster: Cluster, web: dict[str, RunningTask], tmp_path: Path
) -> None:
    site = tmp_path / "site"
    (site / "sub").mkdir(parents=True)
    (site / "sub" / "page").write_bytes(os.urandom(1_000_000))
    cluster.lab.sh("h2", "pyswarm", "service", "cp", str(site), "web:/srv")
    for host in cluster.hosts:
        back = tmp_path / host
        cluster.lab.sh("h1", "pyswarm", "service", "cp", f"web.{host}:/srv/sub/page", str(back))
        assert back.read_bytes() == (site / "sub" / "page").read_bytes()
    cluster.lab.sh("h1", "docker", "cp", f"{web['h4'].container}:/srv/sub", str(tmp_path / "copy"))
    assert (tmp_path / "copy" / "page").read_bytes() == (site / "sub" / "page").read_bytes()
    cluster.inside("h4", web["h4"].container, "ln", "-s", "/dev/shm", "/memory")
    hidden = cluster.lab.sh("h1", "pyswarm", "service", "cp", str(site), "web.h4:/memory", check=False)
    assert (hidden.returncode, "is a file system in memory" in hidden.stderr) == (1, True)
    processes = cluster.lab.sh("h1", "pyswarm", "service", "top", "web").stdout.splitlines()
    assert {line.split()[1] for line in processes[1:]} == set(cluster.hosts)
    form = "{{.Name}} {{.Node}} {{.CPUPerc}} {{.PIDs}}"
    used = cluster.lab.sh("h2", "pyswarm", "service", "stats", "--no-stream", "--format", form, "web").stdout
    assert [re.sub(r"[\d.]+%", "%", line) for line in used.splitlines()] == [
        f"web.{h} {h} % 2" for h in cluster.hosts
    ]
