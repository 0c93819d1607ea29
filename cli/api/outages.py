"""Lets commands that wait for something go on waiting while managers elect a leader or the daemon restarts."""

import time
from collections.abc import Callable
from typing import TypeVar

from pyswarm.cli.shared.errors import CliError, DaemonError, NoDaemon

T = TypeVar("T")
#: An election takes seconds, and a restart of the daemon hardly more.
RETRY_TIMEOUT_S = 30.0
_POLL_S = 0.5


def asked_again(ask: Callable[[], T], tell: Callable[[str], None]) -> T:
    """Returns what ``ask`` does, which must only read. While nobody answers it is called again, for some time;
    ``tell`` gets a text when that begins and when it ends."""
    until_s = 0.0
    while True:
        try:
            answer = ask()
        except CliError as exc:
            if not (isinstance(exc, NoDaemon) or (isinstance(exc, DaemonError) and exc.status == 503)):
                raise
            if not until_s:
                until_s = time.monotonic() + RETRY_TIMEOUT_S
                tell("no answer, trying again")
            elif time.monotonic() > until_s:
                raise
            time.sleep(_POLL_S)
        else:
            if until_s:
                tell("answers again")
            return answer
