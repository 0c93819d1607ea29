"""Sends the requests of a deployment again when an election or a restart has left them without an answer.

- A read is sent again until it is answered, for ``RETRY_TIMEOUT_S``.
- A change whose outcome is unknown is sent again only if its kind has a ``ResendCheck``. The check reads the state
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

#: How long a request is retried after ``Unavailable``, unless a leader was lost. It is short because that error
#: also stands for a host that is down.
_UNAVAILABLE_TIMEOUT_S = 5.0
_ELECTION_CODES = (Leaderless.code, NotLeader.code, OutcomeUnknown.code)
#: How often a check may amend a refused request.
_MAX_AMENDMENTS = 5


class ChangeRequest(NamedTuple):
    """An API request that may change something, which is any request but a ``GET``. ``path`` lacks the prefix with
    the API version.
    """

    method: str
    path: str
    query: list[tuple[str, str]]
    body: Any


class AlreadyStored(NamedTuple):
    """A check's verdict that an earlier attempt of a change was stored. ``answer`` takes the place of the answer
    that was lost.
    """

    answer: Any = None


class ResendCheck:
    """Finds out whether a change whose answer was lost has been stored. An instance is created right before the
    change's first attempt.

    This base class never reports a change as stored, so it suits changes that have the same result when they are
    made twice.
    """

    def before_resend(self) -> AlreadyStored | None:
        """Returns Stored if an earlier attempt was stored, or None to have the change sent again."""
        return None

    def after_refusal(self, refusal: DaemonError, *, was_resent: bool) -> AlreadyStored | ChangeRequest | None:
        """Decides what to do after the daemon has refused the change. Returns Stored if an earlier attempt has
        caused the refusal, a change to send instead, or None if the refusal stands.
        """
        return self.before_resend() if was_resent else None

    def after_resend(self, answer: Any) -> Any:
        """Takes the answer to a repeated attempt, and returns the answer that the caller is to get."""
        return answer


#: Makes the check for a change of a client, or returns None if the change has no check.
CheckOf = Callable[[Any, ChangeRequest], ResendCheck | None]


class _Outage:
    """Records the failed attempts of one request: when they began, and whether an election or a restart is the
    cause.
    """

    def __init__(self) -> None:
        self.began_s: float | None = None
        self.is_election = False
        #: The first error after which the change may have been stored.
        self.unknown: CliError | None = None


class Resender:
    """Retries the requests of one command during an election or a restart of the daemon. ``has_answered`` says
    whether the daemon has ever answered this command.
    """

    def __init__(self, check_of: CheckOf, *, has_answered: bool) -> None:
        self.check_of = check_of
        self.has_answered = has_answered
        self._has_given_up = False
        self._is_outage_shown = False

    def read(self, ask: Callable[[], T]) -> T:
        """Calls ``ask``, which must only read, and returns its result. Retries the call during an election or a
        restart.
        """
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
        """Sends a change with ``send``, and returns its answer. During an election or a restart the change is
        retried, as far as ``check`` can ensure that it is not made twice.
        """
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
            verdict = self._verdict_after(failure, check, outage, may_amend=amendments < _MAX_AMENDMENTS)
            if isinstance(verdict, AlreadyStored):
                return verdict.answer
            if verdict is not None:
                change, amendments = verdict, amendments + 1

    def _verdict_after(
        self, failure: CliError, check: ResendCheck | None, outage: _Outage, *, may_amend: bool
    ) -> AlreadyStored | ChangeRequest | None:
        """Decides how to go on after a failed attempt of a change, and sleeps first during an outage.

        Returns Stored if an earlier attempt was stored, a change to send instead, or None to send the same change
        again. Raises ``failure`` if it is final.
        """
        if self._wait_after(failure, outage):
            return check.before_resend() if check is not None else None
        if outages.is_unanswered(failure):
            raise failure
        if check is None or not isinstance(failure, DaemonError) or not may_amend:
            raise failure
        verdict = check.after_refusal(failure, was_resent=outage.began_s is not None)
        if verdict is None:
            raise failure
        return verdict

    def _wait_after(self, error: CliError, outage: _Outage) -> bool:
        """Returns whether the request is to be retried after this error, and if so first sleeps for a moment. Also
        tells the user once that the manager does not answer.
        """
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
        """Records that the daemon answers again, and tells the user if the outage was shown."""
        self._has_given_up = False
        if self._is_outage_shown:
            self._is_outage_shown = False
            note(f"manager: {outages.ANSWERS_AGAIN}")


def _leaves_outcome_unknown(error: CliError) -> bool:
    return isinstance(error, NoDaemon) or (isinstance(error, DaemonError) and error.code == OutcomeUnknown.code)
