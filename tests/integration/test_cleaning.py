"""``pyswarmd --clean`` removes everything that a killed daemon has left on its host."""

import difflib
import os
import shutil
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from support.dockerd import IMAGE, Dockerd, real_engine
from support.env import require_binary, wait_until

pytestmark = pytest.mark.integration_docker

BIN = Path(sys.executable).parent
PUBLISHED = ("--publish", "8099:80", "--limit-ingress", "10mbit", "--network", "app")
SERVER = (IMAGE, "httpd", "-f", "-p", "80", "-h", "/www")


class Host:
    """The engine's host with a daemon of its own folders."""

    def __init__(self, dockerd: Dockerd, folder: Path) -> None:
        self._dockerd = dockerd
        self.folder = folder
        self._folders = [f"--data-dir={folder}/data", f"--run-dir={folder}/run", f"--engine={dockerd.url}"]
        self._enter = ["nsenter", f"--net=/run/netns/{dockerd.netns}"]

    @contextmanager
    def daemon(self) -> Iterator[None]:
        """Runs the daemon, which has reported that it is ready."""
        notify = f"{self.folder}/notify"
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
            systemd.bind(notify)
            systemd.settimeout(60)
            env = {**os.environ, "NOTIFY_SOCKET": notify}
            with subprocess.Popen([*self._enter, BIN / "pyswarmd", *self._folders], env=env) as process:
                try:
                    assert systemd.recv(100) == b"READY=1"
                    yield
                finally:
                    process.kill()
        os.unlink(notify)

    def clean(self, *options: str) -> tuple[int, str]:
        """Runs ``pyswarmd --clean``; returns its exit code and errors."""
        command = [*self._enter, BIN / "pyswarmd", "--clean", *options, *self._folders]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        return done.returncode, done.stderr + done.stdout

    def pyswarm(self, *words: str) -> str:
        """Runs a command."""
        command = [*self._enter, BIN / "pyswarm", "-H", f"unix://{self.folder}/run/docker.sock", *words]
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout

    def traces(self) -> dict[str, list[str]]:
        """What pyswarm changes on a host."""
        return {
            look: self._dockerd.sh("sh", "-c", look).splitlines()
            for look in (
                "nft list tables",
                "iptables -S",
                "ip rule",
                "ip -4 route show table all | sort",
                "ip -br link | cut -d@ -f1 | cut -d' ' -f1",
                "ip -br addr show lo",
                "ip -d link show docker0 | grep -o 'nf_call_iptables .'",
                "cat /proc/sys/net/bridge/bridge-nf-call-iptables",
            )
        }


@pytest.fixture
def dockerd() -> Iterator[Dockerd]:
    """An engine whose firewall no other test has changed."""
    with real_engine() as made:
        yield made


@pytest.fixture
def host(dockerd: Dockerd) -> Iterator[Host]:
    require_binary("etcd", "nft")
    folder = Path(tempfile.mkdtemp(prefix="pyswarm"))  # pytest's own are too long for a socket's name
    yield Host(dockerd, folder)
    shutil.rmtree(folder)


@pytest.mark.long
def test_clean_removes_everything_that_a_killed_daemon_left_on_the_host(host: Host, dockerd: Dockerd) -> None:
    dockerd.sh("sh", "-c", "echo 1 > /proc/sys/net/bridge/bridge-nf-call-iptables")
    before = host.traces()
    with host.daemon():
        host.pyswarm("swarm", "init", "--advertise-addr", "127.0.0.1")
        host.pyswarm("network", "create", "-d", "overlay", "app")
        host.pyswarm("service", "create", "--name", "web", *PUBLISHED, *SERVER)
        assert host.clean() == (
            1, "pyswarmd: pyswarmd runs on this host: stop it first ('systemctl stop pyswarmd')\n"
        )  # fmt: skip
    amid = host.traces()
    assert all(amid[look] != before[look] for look in before), "not all that is looked at was changed"
    dockerd.sh("iptables", "-I", "FORWARD", "-j", "DOCKER-USER")  # as if two had added it at the same moment

    code, said = host.clean()
    assert (code, "add --force" in said) == (1, True)
    code, said = host.clean("--force")
    assert code == 0, said
    for look, lines in host.traces().items():
        assert lines == before[look], "\n".join(difflib.ndiff(before[look], lines))
    assert list(host.folder.iterdir()) == []
    assert dockerd.docker("ps", "-aq") == ""
    assert IMAGE.partition(":")[0] in dockerd.docker("images")
    wait_until(lambda: not _processes_of(host.folder), 5, "its last process ends")


def _processes_of(folder: Path) -> list[str]:
    return subprocess.run(["pgrep", "-f", str(folder)], capture_output=True, text=True, check=False).stdout.split()
