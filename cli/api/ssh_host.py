"""Runs shell scripts as root on a remote host over SSH, and connects to that host's daemon.

Scripts, their files and sudo's password go through standard input, so that no process list shows them.
"""

import base64
import gzip
import re
import shlex
import socket
import sys
from collections.abc import Callable, Mapping
from contextlib import closing
from typing import NamedTuple

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.endpoint import DEFAULT_HOST, DEFAULT_SOCKET, DaemonEndpoint
from pyswarm.cli.api.host import DaemonHost
from pyswarm.cli.api.http import SocketLike
from pyswarm.cli.api.remote.address import parse_address
from pyswarm.cli.api.remote.ssh import SshTransport, dial_command
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.text import escaped, one_line

#: How long a script may be silent. apt waits ten minutes for its lock, and a slow host needs as long to install.
_SILENCE_TIMEOUT_S = 1800.0
ENGINE_SOCKET = "/var/run/docker.sock"
_BEGIN, _END = "pyswarm-begin", "pyswarm-exit="
_ENVIRONMENT = f"export PATH=$PATH:/usr/local/bin:/usr/sbin:/sbin LC_ALL=C.UTF-8 PYSWARM_HOST={DEFAULT_HOST}"
#: Prints the user's name, and how the user can become root. ``-k`` ignores a password that sudo has cached, which
#: may expire before the next script.
_ACCESS = """
id -un
if [ "$(id -u)" = 0 ]; then echo root
elif ! command -v sudo >/dev/null; then echo none
elif sudo -k -n true 2>/dev/null; then echo sudo
else echo password
fi
"""
_SUDO_WITH_PASSWORD = "sudo -k -S --prompt= "  # noqa: S105 - a command
#: Matches the message that cloud-init makes a host print in place of a shell. The message names the user NONE if
#: the image has no default user.
_OTHER_USER = re.compile(r'Please login as the user "(?!NONE")(\w[\w.-]*)" rather than the user "\S+"\.')


class Output(NamedTuple):
    """A script's exit code, and the non-empty lines of its standard output and error."""

    code: int
    lines: list[str]


def destination_of(text: str) -> str:
    """Validates a destination that is given as ``[USER@]HOST[:PORT]`` or as an ``ssh://`` URL, and returns it in
    the first form. Raises CliError.
    """
    url = text if "://" in text else f"ssh://{text}"
    if not url.startswith("ssh://") or parse_address(url).path not in ("", DEFAULT_SOCKET):
        raise CliError(f"invalid host {text}: it must be [USER@]HOST[:PORT]")
    return url.removeprefix("ssh://").partition("/")[0]


class SshHost:
    """A remote host on which scripts are run over SSH, as root once ``log_in`` has been called. It also opens the
    connections of its attribute ``client``, the API client of the host's daemon. Failures to log in or to run a
    script raise CliError.
    """

    max_parallel = SshTransport.max_parallel

    def __init__(self, destination: str) -> None:
        self.name = destination_of(destination)
        self.url = f"ssh://{self.name}{DEFAULT_SOCKET}"
        #: The user who is logged in, if that is not root.
        self.sudo_user = ""
        self._transport = SshTransport(self.url)
        self._sudo = ""
        self._password = b""
        self.is_closed = False
        self.client = Client(DaemonHost(DaemonEndpoint(self.url), self))

    def log_in(self) -> None:
        """Logs in, and finds out how to become root. Both may ask the user for a password."""
        user, access = self.check(_ACCESS)[-2:]
        # An idle session keeps the connection open while other hosts are busy.
        self._start("cat", _SILENCE_TIMEOUT_S)
        if access == "none":
            raise CliError(f"{user} is not root, and the host has no sudo: log in as root, or install sudo")
        if access == "password":
            self._ask_password(user)
        elif access == "sudo":
            self._sudo = "sudo -n "
        self.sudo_user = "" if access == "root" else user

    def _ask_password(self, user: str) -> None:
        """Prompts for the user's sudo password, and tries it on the host. Raises CliError without a terminal, or
        if sudo refuses.
        """
        if not sys.stdin.isatty():
            raise CliError(f"sudo needs the password of {user}: run this in a terminal, or log in as root")
        password = click.prompt(escaped(f"[sudo] password on {self.name}"), hide_input=True, err=True)
        self._sudo, self._password = _SUDO_WITH_PASSWORD, f"{password}\n".encode()
        # No script is sent, because sudo would take its lines for further attempts at the password.
        try:
            self._exchange("true", b"", lambda _line: None)
        except OSError as exc:
            raise CliError(f"{user} cannot use sudo: {exc}") from exc

    def open(self, timeout_s: float) -> SocketLike:
        """Connects to the daemon as root."""
        return self._start(dial_command(), timeout_s)

    def open_engine(self, timeout_s: float) -> SocketLike:
        """Connects to the host's Docker Engine as root."""
        return self._start(dial_command(ENGINE_SOCKET), timeout_s)

    def close(self) -> None:
        """Ends the sessions, without waiting for the scripts that still run on the host or killing them."""
        self.is_closed = True
        self._transport.close()

    def stop_sharing(self) -> None:
        """Makes later commands log in again instead of reusing the shared connection (``ControlMaster``), so
        that they run with the Unix groups to which the user was just added.
        """
        self._transport.stop_sharing()

    def run(
        self, script: str, files: Mapping[str, bytes] | None = None, on_line: Callable[[str], None] | None = None
    ) -> Output:
        """Runs a shell script with ``set -e``, as root once ``log_in`` has been called, and returns its exit code
        and output. With ``files``, the script runs in a private temporary directory that has these files.
        ``on_line`` gets each non-empty line as it arrives, including the two lines that mark the script's
        beginning and end.
        """
        lines: list[str] = []

        def receive(line: str) -> None:
            lines.append(line)
            # This is raised at once, as such a host waits ten seconds before it ends the session.
            if lines[0] != _BEGIN and (other := _OTHER_USER.fullmatch(line)):
                raise CliError(f"the host says '{line}' Use {other[1]}@{self.name.rpartition('@')[2]} instead")
            if on_line is not None:
                on_line(line)

        # The shell reads to the closing parenthesis first, so a script that arrives in part does not run.
        body = f"set -e\n{_ENVIRONMENT}\ncd /\n{_unpack_commands(files or {})}{script}"
        text = f'echo {_BEGIN}\n(\n{body}\n) </dev/null 2>&1\nprintf "\\n{_END}%s\\n" $?\n'
        try:
            self._exchange("sh", text.encode(), receive)
        except OSError as exc:
            last_output = f". The host says '{one_line(lines[-1], 200)}'" if lines and _BEGIN not in lines else ""
            raise CliError(f"SSH failed: {exc}{last_output}") from exc
        if lines and lines[0] != _BEGIN:
            raise CliError(f'the login prints "{one_line(lines[0], 80)}": it must be silent without a terminal')
        if not lines or not lines[-1].startswith(_END):
            raise CliError("the SSH session ended early: the user needs a shell")
        return Output(int(lines[-1].removeprefix(_END)), lines[1:-1])

    def check(self, script: str, files: Mapping[str, bytes] | None = None) -> list[str]:
        """Runs a script, as root once ``log_in`` has been called, and returns its non-empty lines of output.
        Raises CliError with the last lines if the script fails.
        """
        code, lines = self.run(script, files)
        if code:
            raise CliError(" ".join(lines[-2:]) or f"a command failed with exit code {code}")
        return lines

    def _exchange(self, command: str, data: bytes, receive: Callable[[str], None]) -> None:
        """Runs ``command`` with ``data`` as its standard input, and passes each non-empty line of its output to
        ``receive``.
        """
        with closing(self._start(command, _SILENCE_TIMEOUT_S)) as session:
            session.sendall(data)
            session.shutdown(socket.SHUT_WR)
            for line in session.makefile("rb"):
                if text := line.decode(errors="replace").rstrip():
                    receive(text)

    def _start(self, command: str, timeout_s: float) -> SocketLike:
        if self.is_closed:  # after Ctrl-C, while other threads still work
            raise CliError("interrupted")
        session = self._transport.start(self._sudo + command, timeout_s)
        if self._password:
            session.sendall(self._password)
        return session


def _unpack_commands(files: Mapping[str, bytes]) -> str:
    """Returns the shell commands that write the files into a new temporary directory and change to it; empty if
    there are no files.
    """
    if not files:
        return ""
    script = 'files=$(mktemp -d)\ntrap \'rm -rf "$files"\' EXIT\ncd "$files"\n'
    for name, content in files.items():
        packed = base64.encodebytes(gzip.compress(content, compresslevel=6)).decode()
        script += f"base64 -d <<'_END' | gzip -d >{shlex.quote(name)}\n{packed}_END\n"
    return script
