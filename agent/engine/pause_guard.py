"""A helper process that pauses containers, and unpauses them even if the daemon dies.

``python pause_guard.py ENGINE_URL RECORD SECONDS`` pauses the containers whose IDs are in the file RECORD, and
prints a line. It unpauses them when its standard input ends, when the pause has lasted SECONDS, after a failure to
pause, or on SIGTERM, SIGINT or SIGHUP. Once all are unpaused, it removes RECORD. With 0 seconds it only unpauses.
It imports only from the standard library, to start quickly.
"""

import http.client
import json
import os
import select
import signal
import socket
import sys
import time
from contextlib import suppress
from datetime import datetime

#: The exit code that says that the time ran out, so the containers were unpaused before standard input ended.
EXIT_TIMEOUT = 3
_CALL_TIMEOUT_S = 30.0
_UNPAUSE_TIMEOUT_S = 120.0
_RETRY_INTERVAL_S = 0.5
#: The error of a pause that is worth retrying. With cgroup v1, runc gives up within a second if a process waits
#: for its disk, as a busy database often does.
_FREEZE_FAILED = "unable to freeze"
#: How long a pause may be delayed in all, by waiting for health checks and by retries. The host's other pauses
#: wait too.
_MAX_DELAY_S = 10.0
#: A pause is put off, for up to ``_MAX_DELAY_S``, if a health check is due within this time or within half of the
#: check's interval, whichever is shorter.
_CHECK_MARGIN_S = 1.0
_CHECK_POLL_S = 0.05
_DEFAULT_CHECK_INTERVAL_NS = 30 * 10**9
_MAX_RESPONSE_BYTES = 1024**2
_ENGINE_ERRORS = (OSError, http.client.HTTPException)


def _call(url: str, method: str, path: str) -> tuple[int, str]:
    """Sends a request to the engine, and returns the status and the body of the response."""
    is_unix = url.startswith("unix://")
    connection = http.client.HTTPConnection(
        "engine" if is_unix else url.removeprefix("tcp://"), timeout=_CALL_TIMEOUT_S
    )
    try:
        if is_unix:
            connection.sock = socket.socket(socket.AF_UNIX)
            connection.sock.settimeout(_CALL_TIMEOUT_S)
            connection.sock.connect(url.removeprefix("unix://"))
        connection.request(method, path)
        response = connection.getresponse()
        return response.status, response.read(_MAX_RESPONSE_BYTES).decode(errors="replace")
    finally:
        connection.close()


def _is_check_due(url: str, container: str, unpaused_s: float) -> bool:
    """Returns whether a container's health check is probably running or about to start.

    A check is expected one interval after the end of the previous check or of the last pause, which ended at
    ``unpaused_s``.
    """
    # After an error, either the container has no health check, or the pause will report the error.
    with suppress(*_ENGINE_ERRORS, KeyError, TypeError, ValueError):
        found = json.loads(_call(url, "GET", f"/containers/{container}/json")[1])
        checks = found["State"]["Health"]["Log"]
        last_s = datetime.fromisoformat(checks[-1]["End"] if checks else found["State"]["StartedAt"]).timestamp()
        interval_s: float = (found["Config"]["Healthcheck"].get("Interval") or _DEFAULT_CHECK_INTERVAL_NS) / 10**9
        return time.time() > max(last_s, unpaused_s) + interval_s - min(_CHECK_MARGIN_S, interval_s / 2)
    return False


def _pause(url: str, containers: list[str]) -> tuple[list[str], str]:
    """Pauses the containers in order, up to the first failure. Returns the containers that were paused, and the
    error message, which is empty if all were paused.
    """
    for count, container in enumerate(containers):
        try:
            status, text = _call(url, "POST", f"/containers/{container}/pause")
        except _ENGINE_ERRORS as exc:
            status, text = 0, str(exc)
        if status != 204:
            return containers[:count], f"cannot pause container {container[:12]}: {text.strip()}"
    return containers, ""


def _is_released(timeout_s: float) -> bool:
    """Waits up to ``timeout_s`` for the daemon to close standard input, which ends the pause. Returns whether it
    did.
    """
    poller = select.poll()
    poller.register(0, select.POLLIN)
    return bool(poller.poll(max(0.0, timeout_s) * 1000))


def _hold(url: str, containers: list[str], max_s: float) -> int | str:
    """Pauses all ``containers``, prints a line, and waits until standard input ends or ``max_s`` has passed. The
    caller unpauses the containers.

    Returns the process's exit code, which is 0 if standard input ended and ``EXIT_TIMEOUT`` if the time ran out,
    or an error message if a container cannot be paused.
    """
    last_attempt_s, wait_s = time.monotonic() + _MAX_DELAY_S, 0.0
    unpaused_s = dict.fromkeys(containers, 0.0)
    while not _is_released(wait_s):
        may_wait = time.monotonic() < last_attempt_s
        # An engine that pauses a container while it starts a health check cannot unpause it until the check times
        # out, after 30 s by default.
        if may_wait and any(_is_check_due(url, container, unpaused_s[container]) for container in containers):
            wait_s = _CHECK_POLL_S
            continue
        deadline_s = time.monotonic() + max_s
        paused, error = _pause(url, containers)
        if not error:
            os.write(1, b"paused\n")
            return 0 if _is_released(deadline_s - time.monotonic()) else EXIT_TIMEOUT
        # All containers are unpaused until the next attempt, so that no pause is longer than allowed.
        if not (may_wait and _FREEZE_FAILED in error and all(_unpause(url, container) for container in paused)):
            return error
        unpaused_s |= dict.fromkeys(paused, time.time())
        wait_s = _RETRY_INTERVAL_S
    return 0


def _unpause(url: str, container: str) -> bool:
    """Unpauses a container, and returns whether it is no longer paused."""
    with suppress(*_ENGINE_ERRORS):
        status, text = _call(url, "POST", f"/containers/{container}/unpause")
        return status in (204, 404, 409) or "not paused" in text
    return False


def main(url: str, record: str, max_s: float) -> int | str:
    """Pauses the containers listed in the file ``record`` until standard input ends, but for at most ``max_s``,
    and then unpauses them and removes the file. With a ``max_s`` of 0 it only unpauses.

    Returns the argument for ``sys.exit``: 0, ``EXIT_TIMEOUT`` if the time ran out, or an error message. It raises
    SystemExit itself if a signal ends the pause, or if a container cannot be unpaused; in the latter case the file
    stays.
    """
    with open(record) as file:
        containers = file.read().split()
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, lambda *_: sys.exit("the pause was ended by a signal"))
    try:
        return _hold(url, containers, max_s) if max_s else 0
    finally:
        for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
            signal.signal(number, signal.SIG_IGN)
        deadline_s = time.monotonic() + _UNPAUSE_TIMEOUT_S
        while containers := [container for container in containers if not _unpause(url, container)]:
            if time.monotonic() > deadline_s:
                sys.exit(f"cannot unpause container {containers[0][:12]}; run 'docker unpause' on its host")
            time.sleep(_RETRY_INTERVAL_S)
        with suppress(FileNotFoundError):
            os.unlink(record)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1], sys.argv[2], float(sys.argv[3])))
