"""Keeps haproxy running, also while the daemon is not: ``supervisor.py UID DIR PID ALERTS SOCKETS COMMAND...``.

PID, ALERTS and SOCKETS are descriptors: of the file for this process's ID, of the file for haproxy's last alerts,
and of the listening sockets, with commas between them. As the sockets are held here, connections wait while
haproxy restarts and none is refused. SIGTERM ends both the supervisor and haproxy. The module imports little, to
keep the process small.
"""

import os
import resource
import signal
import socket
import subprocess
import sys
import time
from collections import deque
from collections.abc import Sequence
from contextlib import suppress

#: How long requests in flight may take after SIGTERM.
GRACE_S = 3
#: The limit on open files, equal to ``fd-hard-limit`` in the configuration. A request that passes both of
#: haproxy's frontends takes four descriptors, and a retry of the direct path takes six.
_MAX_FILES = 200_000
_FIRST_DELAY_S, _LONGEST_DELAY_S = 0.02, 2.0
_KEPT_ALERTS = 8


def _drop_privileges(uid: int) -> None:
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))  # a core dump would put the keys on a disk
    with suppress(ValueError):  # not every container may raise its limit
        resource.setrlimit(resource.RLIMIT_NOFILE, (_MAX_FILES, _MAX_FILES))
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    os.setgroups([])
    os.setgid(uid)
    os.setuid(uid)


def _record_alerts(haproxy: subprocess.Popen[bytes], alerts_fd: int) -> None:
    """Copies haproxy's latest alerts from its stderr to ``alerts_fd``, until all haproxy processes have ended.
    Kills all these processes if haproxy reports that its current worker has exited.
    """
    alerts: deque[bytes] = deque(maxlen=_KEPT_ALERTS)
    for line in haproxy.stderr or ():
        if line.startswith(b"[ALERT]"):
            if os.fstat(alerts_fd).st_size == 0:  # the daemon empties the file before a reload
                alerts.clear()
            alerts.append(line)
            os.ftruncate(alerts_fd, os.pwrite(alerts_fd, b"".join(alerts), 0))
        # After a worker got SIGTERM, the master would wait for the old workers, while nothing accepts connections.
        if b"Current worker" in line and b"exited" in line:
            os.killpg(haproxy.pid, signal.SIGKILL)


def _stop(haproxy: subprocess.Popen[bytes], sockets: Sequence[int]) -> None:
    for fd in sockets:
        with socket.socket(fileno=fd) as listener:
            listener.shutdown(socket.SHUT_RD)  # clients are refused at once, and so try another host
    deadline_s = time.monotonic() + GRACE_S
    while haproxy.poll() is None:
        if time.monotonic() > deadline_s:
            os.killpg(haproxy.pid, signal.SIGKILL)
        else:
            haproxy.send_signal(signal.SIGUSR1)  # repeated, as a master that starts or reloads ignores it
        time.sleep(_FIRST_DELAY_S)


def main(
    uid: int, directory: str, pid_fd: int, alerts_fd: int, sockets: Sequence[int], command: Sequence[str]
) -> None:
    """Drops privileges, runs haproxy, and restarts it with a backoff whenever it ends. On SIGTERM it stops haproxy
    and exits.
    """
    os.chdir(directory)
    _drop_privileges(uid)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    os.write(pid_fd, str(os.getpid()).encode())
    delay_s = _FIRST_DELAY_S
    while True:
        started_s = time.monotonic()
        with subprocess.Popen(
            command, pass_fds=sockets, stderr=subprocess.PIPE, start_new_session=True
        ) as haproxy:
            try:
                _record_alerts(haproxy, alerts_fd)
            except SystemExit:
                _stop(haproxy, sockets)
                raise
        ran_s = time.monotonic() - started_s
        delay_s = _FIRST_DELAY_S if ran_s > _LONGEST_DELAY_S else min(2 * delay_s, _LONGEST_DELAY_S)
        time.sleep(delay_s)


if __name__ == "__main__":
    _, _uid, _directory, _pid, _alerts, _sockets, *_command = sys.argv
    main(int(_uid), _directory, int(_pid), int(_alerts), [int(fd) for fd in _sockets.split(",")], _command)
