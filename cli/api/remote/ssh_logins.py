"""Keeps the number of SSH logins low, because firewalls limit it.

``ufw limit ssh`` refuses the sixth connection within 30 s, and counts the connections that it refuses too.

1. A connection outlasts its command, and the next command with the same ssh settings and agent takes it over.
2. Only one command uses a connection at a time, because sshd limits the sessions on a connection.
3. A connection that does not answer when it is taken over is ended, and so is a connection that was retired.
4. After a host has refused a connection, a command pauses before it connects to that host again.
"""

import fcntl
import hashlib
import os
import re
import shlex
import shutil
import stat
import subprocess
import tempfile
import threading
import time
from contextlib import suppress
from pathlib import Path

from pyswarm.cli.api.http import ConnectionFailed
from pyswarm.cli.api.remote.ssh_config import run_ssh

#: How long a connection outlasts its last session.
_PERSIST_S = 30
#: How long a connection may take to answer when it is taken over.
LOGIN_CHECK_TIMEOUT_S = 2.0
#: The longest temporary directory that can hold the control socket. A socket's path has at most 103 bytes on
#: macOS. This module appends 33 to the directory, and ssh another 17.
_MAX_TMPDIR_BYTES = 53
#: The pause after a refused connection. ufw counts each connection that it refuses twice, so it would never lift
#: its block with a shorter pause.
_REFUSED_PAUSE_S = 11.0
#: A file of this name in a connection's directory says that no further command may use the connection.
_RETIRED = "retired"
_REFUSED = re.compile(r"connect to host .*: Connection refused")


class SharedLogin:
    """A locked private directory for the control socket (``ControlPath``) of one SSH connection.

    It is the directory that an earlier command with the same ``settings`` has released, if there is one. The
    constructor raises OSError.
    """

    def __init__(self, settings: str, destination: list[str]) -> None:
        digest = hashlib.sha256(repr((settings, destination)).encode()).hexdigest()
        self._prefix = f"pyswarm-{digest[:12]}"
        self._directory, self._lock_fd = _claim_directory(self._prefix)
        self._retired = self._directory / _RETIRED
        self._socket = self._directory / "ctl"
        path = str(self._socket).replace("%", "%%")
        #: The options with which ssh uses the connection, or logs in if there is none.
        self.options = ["-oControlMaster=auto", f"-oControlPersist={_PERSIST_S}", "-S", path]
        #: The arguments with which ssh uses the connection, or fails if there is none.
        self._without_login = ["-F", os.devnull, "-oProxyCommand=false", "-S", path, *destination]
        if self._socket.exists() and (self._retired.exists() or self._is_stuck()):
            self._log_out()
        self._retired.unlink(missing_ok=True)

    def retire(self) -> None:
        """Keeps later commands from using this connection, or any other with the same settings. That also holds if
        this command is killed.
        """
        for directory, _ in _private_directories(self._directory.parent, self._prefix):
            with suppress(FileNotFoundError):
                (directory / _RETIRED).touch()

    def _is_stuck(self) -> bool:
        """Returns whether the connection is silent, or has no room for another session. ssh itself takes minutes
        to notice that the host is off, or that this machine has moved to another network.
        """
        # sshd declines an unknown subsystem at once, whereas any command would wait for the user's shell to start.
        argv = ["ssh", "-s", *self._without_login, "pyswarm-ping"]
        try:
            done = subprocess.run(argv, input=b"", capture_output=True, timeout=LOGIN_CHECK_TIMEOUT_S, check=False)
        except subprocess.TimeoutExpired:
            return True
        return b"Session open refused" in done.stderr

    def _log_out(self) -> None:
        with suppress(OSError):
            run_ssh("-O", "exit", *self._without_login)

    def docker_environment(self) -> dict[str, str]:
        """Returns the variables with which ``docker`` uses this connection. It takes no options for ssh, so its
        ``PATH`` gets a script that adds them.
        """
        script = self._directory / "ssh"
        script.write_text(
            "#!/bin/sh\nPATH=${PATH#*:}\n"
            f'case "$*" in *dial-stdio*) set -- {shlex.join(self.options)} "$@" ;; esac\nexec ssh "$@"\n'
        )
        script.chmod(0o700)
        return {"PATH": os.pathsep.join([str(self._directory), *os.get_exec_path()])}

    def end(self) -> None:
        """Ends the connection, and removes the directory."""
        self._log_out()
        shutil.rmtree(self._directory, ignore_errors=True)

    def release(self, *, keep: bool) -> None:
        """Unlocks the directory. With ``keep``, an open connection is left for the next command."""
        if not (keep and self._socket.exists()) or self._retired.exists():
            self.end()
        fd, self._lock_fd = self._lock_fd, -1
        os.close(fd)


def _claim_directory(prefix: str) -> tuple[Path, int]:
    """Locks a private temporary directory whose name begins with ``prefix``, and creates one if none is free.
    Returns the directory and the descriptor that holds the lock.
    """
    is_short = len(os.fsencode(tempfile.gettempdir())) <= _MAX_TMPDIR_BYTES
    parent = Path(tempfile.gettempdir() if is_short else "/tmp")  # noqa: S108
    for directory, found in _private_directories(parent, prefix):
        with suppress(OSError):
            return directory, _lock(directory, found)
    while True:
        directory = Path(tempfile.mkdtemp(prefix=prefix, dir=parent))
        # Another command may claim the new directory first.
        with suppress(BlockingIOError, FileNotFoundError):
            return directory, _lock(directory, directory.lstat())


def _private_directories(parent: Path, prefix: str) -> list[tuple[Path, os.stat_result]]:
    """Returns this user's private directories whose names begin with ``prefix``, each with its status. Directories
    with a connection come first.
    """
    directories = []
    for directory in sorted(parent.glob(f"{prefix}*"), key=lambda path: not os.path.exists(path / "ctl")):
        with suppress(OSError):
            found = directory.lstat()
            # Another user could have made a directory of this name, to receive the sessions.
            if found.st_uid == os.geteuid() and stat.filemode(found.st_mode) == "drwx------":
                directories.append((directory, found))
    return directories


def _lock(directory: Path, expected: os.stat_result) -> int:
    """Locks a directory, and returns the descriptor that holds the lock. Raises BlockingIOError if it is locked,
    and FileNotFoundError if it was removed or replaced since ``expected`` was read.
    """
    fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        found = directory.lstat()
        if (found.st_ino, found.st_uid) != (expected.st_ino, expected.st_uid):
            raise FileNotFoundError(directory)
    except OSError:
        os.close(fd)
        raise
    return fd


class LoginPause:
    """Spaces the attempts to connect to one SSH server while it refuses connections, as it does during a boot."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._refusal = ""
        self._until_s = 0.0

    def admit(self) -> None:
        """Raises ConnectionFailed with the last refusal, unless it is time for the next attempt."""
        with self._lock:
            if self._refusal and time.monotonic() < self._until_s:
                raise ConnectionFailed(self._refusal)
            self._until_s = time.monotonic() + _REFUSED_PAUSE_S

    def record(self, error: str) -> None:
        """Records the result of an attempt: ssh's error, or an empty text if the host has answered."""
        with self._lock:
            self._refusal = error if _REFUSED.search(error) else ""
