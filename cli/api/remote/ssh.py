"""Connections to ``ssh://`` hosts, through the system's ``ssh``.

Each connection is an SSH session that runs ``docker system dial-stdio`` on the host, as with ``docker -H ssh://``,
so it works on servers that forbid forwarding. All sessions of one ``SshTransport`` share one SSH connection
(``ControlMaster``), so the user logs in once for all of them. ``ssh_logins`` passes it on to the next command.
"""

import os
import re
import shlex
import signal
import socket
import subprocess
import tempfile
import threading
from collections.abc import Callable
from contextlib import suppress
from io import BufferedReader, RawIOBase
from typing import Any, ClassVar, Literal

from pyswarm.cli.api.endpoint import DEFAULT_SOCKET
from pyswarm.cli.api.http import ConnectionFailed, SocketLike
from pyswarm.cli.api.remote.address import parse_address
from pyswarm.cli.api.remote.ssh_config import (
    destination_arguments,
    effective_config,
    has_proxy,
    inherited_options,
    is_ip_address,
    parse_config,
    run_ssh,
    without_alias,
)
from pyswarm.cli.api.remote.ssh_logins import LoginPause, SharedLogin
from pyswarm.cli.shared.signals import add_signal_cleanup, remove_signal_cleanup

#: These options turn off the settings that a user's configuration has for interactive logins, as scp does.
_OPTIONS = ("-T", "-oClearAllForwardings=yes", "-oRemoteCommand=none", "-oPermitLocalCommand=no")
_CONNECT_TIMEOUT_S = 30
#: The interval of ssh's keepalives, which keep a silent connection open in NAT routers. ssh gives up after three
#: intervals without a response.
_KEEPALIVE_INTERVAL_S = 30
_EXIT_TIMEOUT_S = 2.0
#: The exit code with which ssh reports its own failure, as opposed to a failure of the remote command.
_SSH_FAILED = 255
_TERMINAL_SIGNALS = (signal.SIGINT, signal.SIGQUIT)
#: How much of the end of ssh's messages is read.
_ERRORS_BYTES = 4096
#: Phrases in ssh's errors which show that a password, or the confirmation of a host key, may help.
_LOGIN_FAILURES = ("Permission denied", "Host key verification failed")
#: Phrases in ssh's errors which show that its proxy has failed. With a shared connection, ssh discards what its
#: proxy prints, and names it UNKNOWN. The second phrase also comes if the proxy ends before ssh has written to it.
_PROXY_FAILURES = ("closed by UNKNOWN", "banner exchange: Connection to UNKNOWN")
#: Matches ssh's error if nothing has come through its proxy in time. Either the proxy or the host may be silent.
_PROXY_TIMEOUT = re.compile(r"Connection to UNKNOWN port \d+ timed out")
#: Lower-case phrases in a session's error which show that the user may have to join a group, such as docker or
#: sudo. Only a new login has the new group.
_MISSING_RIGHTS = ("permission denied", "sudoers")


class LoginFailed(ConnectionFailed):
    """ssh has failed in a way that a prompt may overcome: the login was refused, the host key was not verified, or
    the jump host or ProxyCommand has failed.
    """


def _failure_of(code: int, errors: str) -> ConnectionFailed:
    """Returns the failure of a session whose ssh has printed these errors, and has exited with this code."""
    if code == _SSH_FAILED:
        if _PROXY_TIMEOUT.search(errors):
            return ConnectionFailed("the connection through the jump host or ProxyCommand timed out")
        if any(words in errors for words in _PROXY_FAILURES):
            return LoginFailed("the jump host or ProxyCommand failed. Log in with ssh itself to see why")
        if any(words in errors for words in _LOGIN_FAILURES):
            return LoginFailed(errors)
    return ConnectionFailed(errors or f"ssh ended with exit code {code}")


def dial_command(path: str = "") -> str:
    """Returns the remote shell command that connects an SSH session to the daemon's socket at ``path``."""
    return shlex.join(["docker", f"--host=unix://{path or DEFAULT_SOCKET}", "system", "dial-stdio"])


class SshTransport:
    """Opens connections to a daemon as SSH sessions that share one login.

    If the host in ``url`` is an IP address, the sessions also get the identity file that ssh would use for the URL
    ``like``, and that URL's jump host unless the address has a proxy of its own. The reason is that ssh's
    configuration may have these settings only for an alias. The constructor raises CliError for an invalid
    address.
    """

    #: By default, sshd allows ten sessions on a connection.
    max_parallel = 8
    #: The pause of each host and port. It outlasts a transport, as each search for a manager makes new transports.
    _pauses: ClassVar[dict[tuple[str, int], LoginPause]] = {}

    def __init__(self, url: str, connect_timeout_s: int = _CONNECT_TIMEOUT_S, like: str = "") -> None:
        self._address = parse_address(url)
        self._like = like if like != url and is_ip_address(self._address.host) else ""
        #: The URL's parts. From the first session on, an alias is replaced by the user, host and port from ssh's
        #: configuration.
        self.resolved = self._address
        #: Whether ssh may ask for a password, or whether to trust a host key. If not, it fails instead.
        self.may_prompt = True
        #: Whether the first session is waiting for the check of the login that an earlier command has left.
        self.is_checking_login = False
        self._connect_timeout_s = connect_timeout_s
        self._is_closed = False
        self._destination = destination_arguments(self._address)
        self._command = dial_command(self._address.path)
        self._lock = threading.Lock()
        self._options: list[str] = []
        #: None before the first session, and if the user's configuration has its own shared connection.
        self._login: SharedLogin | None = None
        self._keeps_login = True
        self._sessions: list[_SshSession] = []
        add_signal_cleanup(self._end_login)

    def _end_login(self) -> None:
        """Ends the shared SSH connection that this transport has claimed, without taking a lock."""
        if login := self._login:
            login.end()

    def open(self, timeout_s: float) -> SocketLike:
        """Connects to the daemon."""
        return self.start(self._command, timeout_s)

    def start(self, command: str, timeout_s: float) -> SocketLike:
        """Runs ``command`` on the host in a new SSH session, and returns the session. The first session also logs
        in. A failed login shows only when the session is used.
        """
        with self._lock:
            if self._is_closed:
                raise ConnectionFailed("the connection was closed")
            # The server counts a session until it has ended there.
            for ended in [session for session in self._sessions if session.closed]:
                ended.stop(_EXIT_TIMEOUT_S)
                self._sessions.remove(ended)
            try:
                self._options = self._options or self._choose_options()
                self._pause().admit()
                arguments = [*self._options, *self._destination, command]
                session = _SshSession(arguments, self._record, may_prompt=self.may_prompt)
            except ConnectionFailed:
                raise
            except OSError as exc:
                raise ConnectionFailed(f"cannot run ssh: {exc.strerror}. Is OpenSSH's client installed?") from exc
            self._sessions.append(session)
        session.settimeout(timeout_s)
        return session

    def docker_environment(self) -> dict[str, str]:
        """Returns the variables with which ``docker`` shares the login of the sessions that were started."""
        return self._login.docker_environment() if self._login else {}

    def _pause(self) -> LoginPause:
        return self._pauses.setdefault((self.resolved.host, self.resolved.port), LoginPause())

    def _record(self, error: str) -> None:
        """Records that a session has failed or, with an empty ``error``, that the host has answered."""
        self._pause().record(error)
        if any(words in error.lower() for words in _MISSING_RIGHTS):
            self._keeps_login = False

    def _choose_options(self) -> list[str]:
        """Returns the ssh options for all sessions. They add timeouts and a shared connection (``ControlMaster``),
        unless the user's configuration has its own.

        Also sets ``self.resolved`` to the address with any ssh alias replaced by the real user, host and port, and
        claims the directory for the shared connection's control socket if one is added.
        """
        shown = run_ssh("-G", *_OPTIONS, *self._destination)
        config = parse_config(shown)
        self.resolved = without_alias(self._address, config)
        options = [*_OPTIONS]
        if self._like:
            options += inherited_options(config, effective_config(parse_address(self._like), *_OPTIONS))
        # The environment chooses the identity too, also through a setting such as `IdentityAgent $AGENT`.
        identity = (os.environ.get("SSH_AUTH_SOCK"), os.environ.get("KRB5CCNAME"))
        settings = repr((os.path.expandvars(shown), options, identity))
        is_proxied = any(option.startswith("-oProxy") for option in options)
        if config.get("connecttimeout", "none") == "none":
            # The time in which the user types the password of a jump host counts too.
            timeout_s = _CONNECT_TIMEOUT_S if has_proxy(config) or is_proxied else self._connect_timeout_s
            options.append(f"-oConnectTimeout={timeout_s}")
        if config.get("serveraliveinterval", "0") == "0":
            options.append(f"-oServerAliveInterval={_KEEPALIVE_INTERVAL_S}")
        path = config.get("controlpath")
        if path and (config.get("controlmaster") in ("auto", "autoask") or os.path.exists(path)):
            return options
        self.is_checking_login = True
        try:
            self._login = SharedLogin(settings, self._destination)
        finally:
            self.is_checking_login = False
        return [*options, *self._login.options]

    def close(self) -> None:
        """Ends all sessions. The shared SSH connection is left for the next command, unless a session has failed
        for lack of rights or ``stop_sharing`` was called.
        """
        with self._lock:
            self._is_closed = True
            for session in self._sessions:
                session.stop(0)
            self._sessions.clear()
            login, self._login = self._login, None
            if login:
                login.release(keep=self._keeps_login)
        remove_signal_cleanup(self._end_login)

    def stop_sharing(self) -> None:
        """Makes later commands log in again instead of using the shared connection. Open sessions continue."""
        if self._login:
            self._login.retire()
        else:
            run_ssh("-O", "stop", *self._destination)


class _SshSession(RawIOBase):
    """One ``ssh`` process, used like a socket through its standard input and output. Both are socket pairs instead
    of pipes, because sockets have timeouts. ``on_result`` gets the reason of a failure, and an empty text after
    each successful read.
    """

    def __init__(self, arguments: list[str], on_result: Callable[[str], None], *, may_prompt: bool) -> None:
        self._on_result = on_result
        self._reading, self._writing = threading.RLock(), threading.RLock()
        argv = ["ssh", *arguments] if may_prompt else ["ssh", "-oBatchMode=yes", *arguments]
        # The ssh of a jump host does not get BatchMode, so it has neither a terminal nor a dialog to ask with.
        env = None if may_prompt else {**os.environ, "SSH_ASKPASS_REQUIRE": "never"}
        self._input, stdin = socket.socketpair()
        self._output, stdout = socket.socketpair()
        self._errors = tempfile.TemporaryFile()  # noqa: SIM115 - closed with the session
        # ssh stays in the terminal's process group, to ask for passwords. It inherits the blocked signals and so
        # outlives Ctrl-C, which `service exec` has to pass on through it.
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, _TERMINAL_SIGNALS)
        try:
            with stdin, stdout:
                self._process = subprocess.Popen(
                    argv,
                    stdin=stdin.fileno(),
                    stdout=stdout.fileno(),
                    stderr=self._errors,
                    env=env,
                    start_new_session=not may_prompt,
                )
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        with self._reading:
            size = self._output.recv_into(buffer)
        if self.closed:
            raise ConnectionFailed("the connection was closed")
        if not size:
            self._raise_failure()
        self._on_result("")
        return size

    def sendall(self, data: bytes, /) -> None:
        try:
            with self._writing:
                self._input.sendall(data)
        except (BrokenPipeError, ConnectionResetError):
            self._raise_failure()
            raise

    def _raise_failure(self) -> None:
        """Raises ConnectionFailed, with the last lines of ssh's stderr, if ssh or the remote command has exited
        with an error.
        """
        with suppress(subprocess.TimeoutExpired):
            if (code := self._process.wait(_EXIT_TIMEOUT_S)) and not self.closed:
                self._errors.seek(max(self._errors.seek(0, os.SEEK_END) - _ERRORS_BYTES, 0))
                lines = self._errors.read(_ERRORS_BYTES).decode(errors="replace").strip().splitlines()
                failure = _failure_of(code, " ".join(lines[-2:]))
                self._on_result(str(failure))
                raise failure

    def shutdown(self, how: int, /) -> None:
        self._input.shutdown(how)

    def makefile(self, _mode: Literal["rb"], /) -> BufferedReader:
        return BufferedReader(self)

    def settimeout(self, timeout_s: float | None, /) -> None:
        self._input.settimeout(timeout_s)
        self._output.settimeout(timeout_s)

    def close(self) -> None:
        """Closes the session's sockets and the temporary file with ssh's stderr. ssh then exits by itself, unless
        the remote side hangs.
        """
        super().close()
        # A thread that waits on a socket has to leave first, or it would go on with the next file of that number.
        for stream, in_use in ((self._input, self._writing), (self._output, self._reading)):
            with suppress(OSError):
                stream.shutdown(socket.SHUT_RDWR)
            with in_use:
                stream.close()
        self._errors.close()

    def stop(self, grace_s: float) -> None:
        """Closes the session, and ends the process if it has not ended after ``grace_s``."""
        self.close()
        try:
            self._process.wait(grace_s)
        except subprocess.TimeoutExpired:
            # SIGKILL is not used, because at a password prompt ssh has to restore the terminal.
            self._process.terminate()
            with suppress(subprocess.TimeoutExpired):
                self._process.wait(_EXIT_TIMEOUT_S)
