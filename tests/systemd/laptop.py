"""A laptop and rented servers: the client is installed from a wheel, and has nothing but SSH to the hosts."""

import os
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from systemd.hosts import NOT_CLONED, ROOT, SWITCH, Server, run, switch

#: The laptop knows the servers by these addresses. Their own are private.
PUBLIC_NETWORK = "203.0.113"
SUDO_USER = "admin"
_COMMAND_TIMEOUT_S = 1200


class Laptop:
    """Runs commands in the switch's namespace, with new keys and nothing of this machine's configuration."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self._environment = {"HOME": str(home), "PATH": f"{home}/bin:/usr/bin:/bin"}
        run("ip", "-n", SWITCH, "addr", "add", f"{PUBLIC_NETWORK}.1/24", "dev", "switch")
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
        """Installs this clone as pipx does, and deletes the source."""
        source = shutil.copytree(ROOT, self.home / "source", ignore=NOT_CLONED)
        run(sys.executable, "-m", "venv", "--without-pip", f"{self.home}/venv")
        pip = (sys.executable, "-m", "pip", "--isolated", "--python", f"{self.home}/venv/bin/python", "install")
        run(*pip, "-q", "--no-compile", "--no-index", f"--find-links={Server.folder}/root/srv/wheels", str(source))
        shutil.rmtree(source)
        (self.home / "bin/pyswarm").symlink_to(self.home / "venv/bin/pyswarm")

    def client_file(self, path: str) -> Path:
        """A file of the installed client, such as ``common/version.py``."""
        return next(self.home.glob("venv/lib/*/site-packages/pyswarm")) / path

    def rent(self, server: Server) -> None:
        """Gives a server a public address, a host key of its own, and the laptop's key for root and a user."""
        public = public_address(server)
        key = shlex.quote((self.home / "key.pub").read_text())
        host_key = server.sh(f"""set -e
            ip addr add {public}/24 dev eth0
            echo 127.0.1.1 {server.name} >>/etc/hosts
            printf '[install]\\ncompile = no\\n' >>/etc/pip.conf  # most of an installation's time
            rm /etc/ssh/ssh_host_*
            ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key
            useradd --create-home --password '*' {SUDO_USER}
            echo '{SUDO_USER} ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/{SUDO_USER}
            for home in /root /home/{SUDO_USER}; do
                mkdir -p $home/.ssh && printf %s {key} >$home/.ssh/authorized_keys
            done
            systemctl restart ssh
            cat /etc/ssh/ssh_host_ed25519_key.pub
        """)
        with (self.home / "known_hosts").open("a") as known:
            known.write(f"{public} {host_key}")

    def start(self, command: str) -> subprocess.Popen[str]:
        """Starts a shell's command in a process group of its own. The caller has to end it."""
        return subprocess.Popen(
            ["nsenter", f"--net=/run/netns/{SWITCH}", "sh", "-ec", command],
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


def public_address(server: Server) -> str:
    """The address at which the laptop reaches a server."""
    return f"{PUBLIC_NETWORK}.{server.address.rpartition('.')[2]}"


@contextmanager
def laptop_and_servers(names: Sequence[str]) -> Iterator[tuple[Laptop, list[Server]]]:
    """Starts the servers, and removes everything at the end."""
    Server.ensure_folder()
    with switch(), TemporaryDirectory(dir="/var/tmp") as home, ExitStack() as stack:
        servers = []
        for number, name in enumerate(names, 11):
            servers.append(Server(name, f"192.168.56.{number}"))
            stack.callback(servers[-1].remove)
            servers[-1].power_on()
        laptop = Laptop(Path(home))
        laptop.install_client()
        for server in servers:
            server.wait_for_units()
            laptop.rent(server)
        yield laptop, servers
