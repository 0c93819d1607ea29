"""Sends the requests of a deployment again when an election or a restart has left them without an answer.

- A read is sent again until it is answered, for ``RETRY_TIMEOUT_S``.
- A change whose outcome is unknown is sent again only if its kind has a ``Check``. The check reads the state
  before each further attempt, and again if that attempt is refused, because the first attempt may have been stored
  in between.
- A change without a check is sent again only after an error which says that nothing was changed.
- Once the time is up, further requests fail at once until one is answered, so that cleaning up is quick.
"""

import time
from collections.abc import Callable
from typing import Any, NamedTuple, TypeVar

from pyswarm.cli.api import outages
from pyswarm.cli.shared.errors import CliError, DaemonError, NoAnswer, NoDaemon
from pyswarm.cli.shared.output import note
from pyswarm.common.errors import Leaderless, NotLeader, OutcomeUnknown, Unavailable

T = TypeVar("T")

#: ``Unavailable`` also stands for a host that is down, so it is waited for only briefly unless a leader was lost.
_UNAVAILABLE_TIMEOUT_S = 5.0
_ELECTION_CODES = (Leaderless.code, NotLeader.code, OutcomeUnknown.code)
#: How often a check may amend a refused request.
_MAX_AMENDMENTS = 5


class ChangeRequest(NamedTuple):
    """A request other than a ``GET``. ``path`` has no version of the API."""

    method: str
    path: str
    query: list[tuple[str, str]]
    body: Any


class Stored(NamedTuple):
    """Says that a change was stored. ``answer`` takes the place of the answer that was lost."""

    answer: Any = None


class ResendCheck:
    """Finds out whether a change was stored. It is made right before the first attempt.

    This base class is for changes that have the same result when they are made twice.
    """

    def before_resend(self) -> Stored | None:
        """Returns Stored if an earlier attempt was stored, or None to have the change sent again."""
        return None

    def after_refusal(self, refusal: DaemonError, *, was_resent: bool) -> Stored | ChangeRequest | None:
        """Returns Stored if an earlier attempt has caused the refusal, a change to send instead, or None if the
        refusal stands."""
        return self.before_resend() if was_resent else None

    def after_resend(self, answer: Any) -> Any:
        """Returns the answer to go on with, given the answer to a further attempt."""
        return answer


#: Makes the check for a change of a client, or returns None if the change has no check.
CheckOf = Callable[[Any, ChangeRequest], ResendCheck | None]


class _Outage:
    """The failed attempts of one request."""

    def __init__(self) -> None:
        self.began_s: float | None = None
        self.is_election = False
        #: The first error after which the change may have been stored.
        self.unknown: CliError | None = None


class Resender:
    """Sends the requests of one command. ``has_answered`` says whether the daemon has ever answered it."""

    def __init__(self, check_of: CheckOf, *, has_answered: bool) -> None:
        self.check_of = check_of
        self.has_answered = has_answered
        self._has_given_up = False
        self._is_outage_shown = False

    def read(self, ask: Callable[[], T]) -> T:
        """Returns what ``ask`` does, which only reads."""
        if outages.IS_ASKING_AGAIN.get():
            return ask()
        outage = _Outage()
        while True:
            try:
                answer = ask()
            except CliError as exc:
                if not self._wait_after(exc, outage):
                    raise
            else:
                self._note_answer()
                return answer

    def change(
        self, change: ChangeRequest, send: Callable[[ChangeRequest], Any], check: ResendCheck | None
    ) -> Any:
        """Makes the change once, and returns its answer."""
        outage = _Outage()
        try:
            return self._send_until_stored(change, send, check, outage)
        except CliError as exc:
            # The user must learn that the change may have been stored, whichever request has failed last.
            if outage.unknown is not None and outage.unknown is not exc and outages.is_unanswered(exc):
                raise outage.unknown from exc
            raise

    def _send_until_stored(
        self,
        change: ChangeRequest,
        send: Callable[[ChangeRequest], Any],
        check: ResendCheck | None,
        outage: _Outage,
    ) -> Any:
        amendments = 0
        while True:
            try:
                answer = send(change)
            except CliError as exc:
                failure = exc
            else:
                self._note_answer()
                return answer if check is None or outage.began_s is None else check.after_resend(answer)
            if _leaves_outcome_unknown(failure):
                if check is None:
                    raise failure
                outage.unknown = outage.unknown or failure
            verdict: Stored | ChangeRequest | None
            if self._wait_after(failure, outage):
                verdict = check.before_resend() if check is not None else None
            elif outages.is_unanswered(failure):
                raise failure
            elif check is not None and isinstance(failure, DaemonError) and amendments < _MAX_AMENDMENTS:
                verdict = check.after_refusal(failure, was_resent=outage.began_s is not None)
                if verdict is None:
                    raise failure
            else:
                raise failure
            if isinstance(verdict, Stored):
                return verdict.answer
            if verdict is not None:
                change, amendments = verdict, amendments + 1

    def _wait_after(self, error: CliError, outage: _Outage) -> bool:
        """Waits a moment and returns True if the request is to be sent again after this error."""
        code = error.code if isinstance(error, DaemonError) else ""
        # A daemon that has never answered is more likely to be stopped than to be restarting.
        is_restart = self.has_answered and isinstance(error, NoDaemon) and not isinstance(error, NoAnswer)
        is_election = is_restart or code in _ELECTION_CODES
        if self._has_given_up or not (is_election or code == Unavailable.code):
            return False
        if outage.began_s is None:
            outage.began_s = time.monotonic()
        outage.is_election |= is_election
        timeout_s = outages.RETRY_TIMEOUT_S if outage.is_election else _UNAVAILABLE_TIMEOUT_S
        if time.monotonic() - outage.began_s > timeout_s:
            self._has_given_up = outage.is_election
            return False
        if is_election and not self._is_outage_shown:
            self._is_outage_shown = True
            note(f"manager: {outages.NO_ANSWER}")
        time.sleep(outages.POLL_S)
        return True

    def _note_answer(self) -> None:
        self._has_given_up = False
        if self._is_outage_shown:
            self._is_outage_shown = False
            note(f"manager: {outages.ANSWERS_AGAIN}")


def _leaves_outcome_unknown(error: CliError) -> bool:
    return isinstance(error, NoDaemon) or (isinstance(error, DaemonError) and error.code == OutcomeUnknown.code)
