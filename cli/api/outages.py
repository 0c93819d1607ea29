"""Retries requests, so that a command survives while the managers elect a leader or the daemon restarts.

- A request is retried for up to ``RETRY_TIMEOUT_S``. After the error ``Unavailable`` alone, it is retried for a
  shorter time, unless the command is waiting for the swarm anyway.
- Once ``RETRY_TIMEOUT_S`` is up, further requests are not retried until one succeeds, so that cleaning up is
  quick.

``resend.py`` adds what is needed to retry a change.
"""

import time
from collections.abc import Callable
from contextvars import ContextVar
from http import HTTPStatus
from typing import TypeVar

from pyswarm.cli.shared.errors import CliError, DaemonError, NoAnswer, NoDaemon
from pyswarm.cli.shared.output import note
from pyswarm.common.election_times import LONGEST_ELECTION_S
from pyswarm.common.errors import Leaderless, NotLeader, OutcomeUnknown, Unavailable

T = TypeVar("T")
#: How long a request is retried. It outlasts two elections in a row, and a restart of the daemon.
RETRY_TIMEOUT_S = 2.5 * LONGEST_ELECTION_S
#: How long a request is retried after ``Unavailable``, unless a leader was lost. It is short because that error
#: also stands for a host that is down.
_UNAVAILABLE_TIMEOUT_S = 5.0
_PAUSE_S = 0.5
_ELECTION_CODES = (Leaderless.code, NotLeader.code, OutcomeUnknown.code)
NO_ANSWER, ANSWERS_AGAIN = "no answer, trying again", "answers again"
#: Whether ``Retrier.read`` is running. Only the outermost call retries, so that the timeouts do not add up.
_IS_READING: ContextVar[bool] = ContextVar("is_reading", default=False)


def note_outage(text: str) -> None:
    """Prints that the manager does not answer, or answers again."""
    note(f"manager: {text}")


class FailedAttempts:
    """Records the failed attempts of one request: when they began, whether a leader election or a restart of the
    daemon is the cause, and the first error that left it open whether the request took effect.
    """

    def __init__(self) -> None:
        self.began_s: float | None = None
        self.is_election = False
        #: The first error after which the change may have been stored.
        self.unknown: CliError | None = None


class Retrier:
    """Decides whether a failed request is sent again, and reports an outage's beginning and end to ``tell``.

    ``has_answered`` says whether the daemon has ever answered this command. With ``is_patient``, every unanswered
    request counts as a sign of an election.
    """

    def __init__(
        self,
        tell: Callable[[str], None] = note_outage,
        *,
        has_answered: bool = False,
        is_patient: bool = False,
        timeout_s: float = RETRY_TIMEOUT_S,
    ) -> None:
        self.has_answered = has_answered
        self._tell = tell
        self._is_patient = is_patient
        self._timeout_s = timeout_s
        self._has_given_up = False
        self._is_outage_shown = False

    def read(self, ask: Callable[[], T]) -> T:
        """Calls ``ask``, which must be harmless to repeat, until it is answered, and returns its result."""
        if _IS_READING.get():
            return ask()
        outage, token = FailedAttempts(), _IS_READING.set(True)
        try:
            while True:
                try:
                    answer = ask()
                except CliError as exc:
                    if not self._wait_after(exc, outage):
                        raise
                else:
                    self._note_answer()
                    return answer
        finally:
            _IS_READING.reset(token)

    def _wait_after(self, error: CliError, outage: FailedAttempts) -> bool:
        """Returns whether the request is to be retried after this error, and if so first sleeps for a moment."""
        code = error.code if isinstance(error, DaemonError) else ""
        # A daemon that has never answered is more likely to be stopped than to be restarting.
        is_restart = self.has_answered and isinstance(error, NoDaemon) and not isinstance(error, NoAnswer)
        is_election = is_restart or code in _ELECTION_CODES or (self._is_patient and is_unanswered(error))
        if self._has_given_up or not (is_election or code == Unavailable.code):
            return False
        if outage.began_s is None:
            outage.began_s = time.monotonic()
        outage.is_election |= is_election
        timeout_s = self._timeout_s if outage.is_election else _UNAVAILABLE_TIMEOUT_S
        if time.monotonic() - outage.began_s > timeout_s:
            self._has_given_up = outage.is_election
            return False
        if is_election and not self._is_outage_shown:
            self._is_outage_shown = True
            self._tell(NO_ANSWER)
        time.sleep(_PAUSE_S)
        return True

    def _note_answer(self) -> None:
        """Records that the daemon answers again, and says so if the user was told that it did not."""
        self._has_given_up = False
        if self._is_outage_shown:
            self._is_outage_shown = False
            self._tell(ANSWERS_AGAIN)


def read_with_retries(
    ask: Callable[[], T], tell: Callable[[str], None] = note_outage, timeout_s: float = RETRY_TIMEOUT_S
) -> T:
    """Calls ``ask``, which must be harmless to repeat, and returns its result. Retries the call while the daemon
    cannot be reached or answers with the status 503, as during a leader election.
    """
    return Retrier(tell, is_patient=True, timeout_s=timeout_s).read(ask)


def is_unanswered(error: CliError) -> bool:
    """Returns whether the error says that the daemon could not be reached or did not answer, or has the status
    503. The daemon answers with that status if, for example, it cannot reach the leader or a node, is locked, or
    is not a manager.
    """
    if isinstance(error, DaemonError):
        return error.status == HTTPStatus.SERVICE_UNAVAILABLE
    return isinstance(error, NoDaemon)
