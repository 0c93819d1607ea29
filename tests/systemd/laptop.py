"""A laptop and rented servers: the client is installed from a wheel, and has nothing but SSH to the hosts."""

import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

from support.dependencies import INTEL_MAC
from support.env import require_binary, require_root
from systemd.hosts import CACHE, NOT_CLONED, PREFIX, ROOT, System, make_once, run, running
from systemd.provider import INTERNET, Server, provider
from systemd.wheels import fetch_wheels, requirements

_WHEELS = CACHE / "wheels-of-laptop"
_COMMAND_TIMEOUT_S = 1200
_SHOWN_CHARACTERS = 4000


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
        (home / "venv").symlink_to(_installed_client())
        (home / "bin/pyswarm").symlink_to(home / "venv/bin/pyswarm")

    @contextmanager
    def client_of_version(self, version: str) -> Iterator[None]:
        """Gives the client another version number, so that it takes the hosts' release for an earlier release."""
        file = next(self.home.glob("venv/lib/*/site-packages/pyswarm/common/version.py"))
        original = file.read_text()
        file.write_text(f'VERSION = "{version}"\n')
        try:
            yield
        finally:
            file.write_text(original)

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
        """Returns all that a command prints, which has to end with the exit code. The test's output gets a
        transcript.
        """
        print(f"{time.strftime('%X')} $ {command.strip().splitlines()[0]}", flush=True)
        with self.start(command) as process:
            try:
                output = process.communicate(stdin, _COMMAND_TIMEOUT_S)[0]
            finally:
                process.kill()
        print(output[-_SHOWN_CHARACTERS:], flush=True)
        assert process.returncode == code, f"{command}: exit code {process.returncode}\n{output}"
        return output


def alias(server: Server) -> str:
    """The laptop's name for a server, which is not its hostname."""
    return f"rented-{server.name}"


@cache
def _installed_client() -> Path:
    """Installs this clone as pipx does, with an Intel Mac's dependencies and without the source, and returns the
    Python environment. All laptops of a run share that environment.
    """
    python_version = f"{sys.version_info.major}.{sys.version_info.minor}"
    make_once(_WHEELS, lambda: fetch_wheels(_WHEELS, python_version, **INTEL_MAC), python_version)
    environment = CACHE / f"client-{PREFIX}"
    run(sys.executable, "-m", "venv", "--clear", "--without-pip", str(environment))
    pip = (sys.executable, "-m", "pip", "--isolated", "--python", f"{environment}/bin/python", "install")
    with TemporaryDirectory() as scratch:
        source = shutil.copytree(ROOT, f"{scratch}/source", ignore=NOT_CLONED)
        for wanted in (requirements(**INTEL_MAC), ("--no-deps", source)):
            run(*pip, "-q", "--no-compile", "--no-index", f"--find-links={_WHEELS}", *wanted)
    return environment


@contextmanager
def laptop_and_servers(systems: Sequence[System]) -> Iterator[tuple[Laptop, list[Server]]]:
    """Starts a server with each system, and removes everything at the end."""
    require_root()
    require_binary("ssh")
    with provider(), TemporaryDirectory(dir="/var/tmp") as home:
        laptop = Laptop(Path(home))
        with running(Server(position, system) for position, system in enumerate(systems)) as servers:
            for server in servers:
                laptop.rent(server)
            yield laptop, servers
