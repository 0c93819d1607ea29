"""A laptop and rented servers: the client is installed from a wheel, and has nothing but SSH to the hosts."""

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from support.dependencies import INTEL_MAC
from systemd.hosts import NOT_CLONED, PREFIX, ROOT, make_once, run
from systemd.provider import INTERNET, Server, provider
from systemd.wheels import fetch_wheels, requirements

_WHEELS = Path(f"/var/tmp/{PREFIX}ssh-hosts/laptop")
_COMMAND_TIMEOUT_S = 1200


class Laptop:
    """Runs commands outside the provider's network, with new keys and nothing of this machine's configuration."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self._environment = {"HOME": str(home), "PATH": f"{home}/bin:/usr/bin:/bin"}
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", f"{home}/key")
        (home / "ssh_config").write_text(
            f"IdentityFile {home}/key\nIdentitiesOnly yes\nBatchMode yes\n"
            f"UserKnownHostsFile {home}/known_hosts\nGlobalKnownHostsFile {os.devnull}\n"
        )
        # ssh finds the user's configuration by the password database, and not by HOME.
        (home / "bin").mkdir()
        (home / "bin/ssh").write_text(
            f'#!/bin/sh\necho "$*" >>{home}/ssh.log\nexec {shutil.which("ssh")} -F {home}/ssh_config "$@"\n'
        )
        (home / "bin/ssh").chmod(0o755)

    def install_client(self) -> None:
        """Installs this clone as pipx does, with an Intel Mac's dependencies, and deletes the source."""
        python_version = f"{sys.version_info.major}.{sys.version_info.minor}"
        make_once(_WHEELS, lambda: fetch_wheels(_WHEELS, python_version, **INTEL_MAC), python_version)
        source = shutil.copytree(ROOT, self.home / "source", ignore=NOT_CLONED)
        run(sys.executable, "-m", "venv", "--without-pip", f"{self.home}/venv")
        pip = (sys.executable, "-m", "pip", "--isolated", "--python", f"{self.home}/venv/bin/python", "install")
        for wanted in (requirements(**INTEL_MAC), ("--no-deps", str(source))):
            run(*pip, "-q", "--no-compile", "--no-index", f"--find-links={_WHEELS}", *wanted)
        shutil.rmtree(source)
        (self.home / "bin/pyswarm").symlink_to(self.home / "venv/bin/pyswarm")

    def client_file(self, path: str) -> Path:
        """A file of the installed client, such as ``common/version.py``."""
        return next(self.home.glob("venv/lib/*/site-packages/pyswarm")) / path

    def rent(self, server: Server) -> None:
        """Gives a server the laptop's key. Only SSH knows the server's name, as an alias."""
        host_key = server.initialize((self.home / "key.pub").read_text())
        with (self.home / "known_hosts").open("a") as known:
            known.write(f"{server.public_address} {host_key}")
        with (self.home / "ssh_config").open("a") as config:
            config.write(f"Host {alias(server)}\nHostName {server.public_address}\n")

    def start(self, command: str) -> subprocess.Popen[str]:
        """Starts a shell's command in a process group of its own. The caller has to end it."""
        return subprocess.Popen(
            ["nsenter", f"--net=/run/netns/{INTERNET}", "sh", "-ec", command],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            cwd=self.home,
            env=self._environment,
            start_new_session=True,
        )

    def sh(self, command: str, stdin: str = "", code: int = 0) -> str:
        """Returns all that a command prints, which has to end with the exit code."""
        with self.start(command) as process:
            try:
                output = process.communicate(stdin, _COMMAND_TIMEOUT_S)[0]
            finally:
                process.kill()
        assert process.returncode == code, f"{command}: exit code {process.returncode}\n{output}"
        return output


def alias(server: Server) -> str:
    """The laptop's name for a server, which is not its hostname."""
    return f"rented-{server.name}"


@contextmanager
def laptop_and_servers(kinds: Sequence[type[Server]]) -> Iterator[tuple[Laptop, list[Server]]]:
    """Starts a server of each kind, and removes everything at the end."""
    for kind in kinds:
        kind.ensure_folder()
    with provider(), TemporaryDirectory(dir="/var/tmp") as home, ExitStack() as stack:
        servers = []
        for position, kind in enumerate(kinds):
            servers.append(kind(f"h{position + 1}", position))
            stack.callback(servers[-1].remove)
            servers[-1].power_on()
        laptop = Laptop(Path(home))
        laptop.install_client()
        for server in servers:
            server.wait_for_units()
            laptop.rent(server)
        yield laptop, servers
