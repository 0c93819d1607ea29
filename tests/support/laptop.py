"""A user's own machine beside a lab: it reaches the hosts over the network, and has no daemon."""

import os
import re
import shlex
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from lab.processes import clean_environment

from support.cluster import Cluster
from support.env import require_binary, wait_until
from support.lab import VERB_LIMIT_S, Lab, LabFailure


class Laptop:
    """Runs commands in the namespace of the lab's switch, with ``home`` for all their configuration."""

    def __init__(self, lab: Lab, home: Path) -> None:
        self.lab, self.home = lab, home
        for name in ("bin", "tmp"):
            (home / name).mkdir(parents=True)
        path = f"{home}/bin:{clean_environment()['PATH']}"
        self.env = {"HOME": str(home), "PATH": path, "TMPDIR": f"{home}/tmp"}

    def start(self, *argv: str) -> subprocess.Popen[str]:
        """Starts a command in a process group of its own, as a shell does. The caller has to end it."""
        pipe = subprocess.PIPE
        command = ["nsenter", f"--net=/run/netns/{self.lab.netns('sw')}", "--", *argv]
        return subprocess.Popen(
            command, stdin=pipe, stdout=pipe, stderr=pipe, text=True, env=self.env, start_new_session=True
        )

    def run(
        self, *argv: str, stdin: str = "", check: bool = True, timeout_s: float = VERB_LIMIT_S
    ) -> subprocess.CompletedProcess[str]:
        """Runs a command. With ``check``, a failure is raised with what it printed."""
        with self.start(*argv) as process:
            try:
                out, err = process.communicate(stdin, timeout_s)
            finally:
                process.kill()
        if check and process.returncode:
            raise LabFailure(f"{shlex.join(argv)}: exit code {process.returncode}\n{out}{err}")
        return subprocess.CompletedProcess(argv, process.returncode, out, err)


def log_out(temporary_directory: str) -> None:
    """Ends the SSH connections that commands with this ``TMPDIR`` have left open."""
    for path in Path(temporary_directory).glob("pyswarm-*/ctl"):
        subprocess.run(
            ["ssh", "-F", os.devnull, "-S", path, "-O", "exit", "any"], capture_output=True, check=False
        )


@contextmanager
def ssh_access(laptop: Laptop, host: str, directory: Path, *, own_socket: bool = False) -> Iterator[Path]:
    """Runs an sshd on a host, and yields its log. The laptop knows the first as ``manager`` in its ``ssh_config``.

    Keys and configuration are new: nothing of this machine's SSH is read. The server forbids forwarding. With
    ``own_socket``, every session leads to the host's daemon, as if all hosts had their sockets at the same path.
    """
    require_binary("ssh", "ssh-keygen", "sshd")
    address, log = laptop.lab.ip(host), directory / "sshd.log"
    directory.mkdir()
    for key in (directory / "host_key", laptop.home / "key"):
        if not key.exists():
            subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
    forced = (
        f"ForceCommand docker --host=unix://{laptop.lab.socket(host)} system dial-stdio\n" if own_socket else ""
    )
    (directory / "sshd_config").write_text(
        f"ListenAddress {address}\nHostKey {directory}/host_key\nAuthorizedKeysFile {laptop.home}/key.pub\n"
        "PidFile none\nStrictModes no\nPasswordAuthentication no\nKbdInteractiveAuthentication no\n"
        f"DisableForwarding yes\nPermitUserRC no\nSetEnv HOME={directory} PATH={clean_environment()['PATH']}\n"
        + forced
    )
    with (laptop.home / "known_hosts").open("a") as known_hosts:
        known_hosts.write(f"{address} {(directory / 'host_key.pub').read_text()}")
    if not (config := laptop.home / "ssh_config").exists():
        config.write_text(
            f"Host manager\nHostName {address}\n"
            f"Host *\nIdentityFile {laptop.home}/key\nIdentitiesOnly yes\nBatchMode yes\n"
            f"UserKnownHostsFile {laptop.home}/known_hosts\nGlobalKnownHostsFile {os.devnull}\n"
        )
    # ssh finds the user's configuration by the password database, and not by HOME.
    wrapper = laptop.home / "bin/ssh"
    wrapper.write_text(f'#!/bin/sh\nexec {shutil.which("ssh")} -F {laptop.home}/ssh_config "$@"\n')
    wrapper.chmod(0o755)
    Path("/run/sshd").mkdir(exist_ok=True)  # sshd needs this empty directory, which its service would make
    log.touch()
    argv = (str(shutil.which("sshd")), "-D", "-f", f"{directory}/sshd_config", "-E", str(log))
    with laptop.lab.popen(host, *argv) as sshd, tempfile.TemporaryDirectory(dir="/tmp") as short:
        # pytest's directory has too long a path for ssh's control socket.
        usual, laptop.env["TMPDIR"] = laptop.env["TMPDIR"], short
        try:
            wait_until(lambda: "Server listening" in log.read_text(), 10, "sshd listens")
            yield log
        finally:
            log_out(short)
            laptop.env["TMPDIR"] = usual
            sshd.terminate()


@contextmanager
def tls_access(laptop: Laptop, cluster: Cluster, *rights: str) -> Iterator[None]:
    """Has the manager ``cluster.ask`` serve users over TCP, and makes the laptop's owner the user ann.

    ``rights`` are options of ``user create``. The laptop gets the variables which that command prints.
    """
    lab, host = cluster.lab, cluster.ask
    daemon = os.environ.get("PYSWARM_LAB_DAEMON", f"pyswarmd --config {os.devnull}")
    cluster.wait_etcd()
    lab.kill(host, "daemon", "TERM")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYSWARM_LAB_DAEMON", f"{daemon} --api-addr 0.0.0.0:2376")
        lab.start(host, "daemon")
    wait_until(lambda: cluster.leader() and all(map(cluster.has_session, cluster.hosts)), 60, f"{host} is back")
    cluster.wait_ready()
    said = lab.sh(host, "pyswarm", "user", "create", "ann", *rights, "--output", f"{laptop.home}/ann").stdout
    laptop.env.update(re.findall(r"(DOCKER_\w+)=(\S+)", said))
    try:
        yield
    finally:
        lab.sh(host, "pyswarm", "user", "rm", "ann", check=False)
