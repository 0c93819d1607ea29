"""Sends the API requests of a deployment again when a leader election or a restart of the daemon has left them
without an answer.

- A read is sent again until it is answered, for up to ``RETRY_TIMEOUT_S``. After the error ``Unavailable`` alone,
  requests are retried for a shorter time.
- After a failed connection or the error ``OutcomeUnknown``, a change is sent again only if its kind has a
  ``ResendCheck``, which may find that the change was stored. The check is asked before each further attempt, and
  again if that attempt is refused, because the first attempt may have been stored in between.
- A change without a check is sent again only after the errors ``Leaderless``, ``NotLeader`` and ``Unavailable``.
- Once ``RETRY_TIMEOUT_S`` is up, further requests are not retried until one succeeds, so that cleaning up is
  quick.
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
    """The finding that a request whose answer was lost has already taken effect in the swarm, and must not be sent
    again. ``answer`` takes the place of the answer that was lost.
    """

    answer: Any = None


class ResendCheck:
    """Finds out whether a changing API request whose answer was lost has taken effect in the swarm. An instance is
    created right before the request's first attempt.

    This base class never reports that it has, so it suits requests that have the same result when they are made
    twice.
    """

    def before_resend(self) -> AlreadyStored | None:
        """Returns AlreadyStored if a previous attempt of the request has taken effect, or None to have the request
        sent again. This base class always returns None.
        """
        return None

    def after_refusal(self, refusal: DaemonError, *, was_resent: bool) -> AlreadyStored | ChangeRequest | None:
        """Decides what to do after the daemon has refused the request. ``was_resent`` says whether a previous
        attempt has failed for a temporary reason, such as a leader election, and so may have taken effect.

        Returns AlreadyStored if a previous attempt has taken effect and so caused the refusal, a request to send
        instead, or None if the refusal stands.
        """
        return self.before_resend() if was_resent else None

    def after_resend(self, answer: Any) -> Any:
        """Takes the daemon's answer to a request that was sent again, and returns the answer that the caller is to
        get. This base class returns it unchanged.
        """
        return answer


#: Makes the check for a change of a client, or returns None if the change has no check.
CheckOf = Callable[[Any, ChangeRequest], ResendCheck | None]


class _Outage:
    """Records the failed attempts of one request: when they began, whether a leader election or a restart of the
    daemon is the cause, and the first error that left it open whether the request took effect.
    """

    def __init__(self) -> None:
        self.began_s: float | None = None
        self.is_election = False
        #: The first error after which the change may have been stored.
        self.unknown: CliError | None = None


class Resender:
    """Retries the requests of one command during a leader election or a restart of the daemon. ``has_answered``
    says whether the daemon has ever answered this command.
    """

    def __init__(self, check_of: CheckOf, *, has_answered: bool) -> None:
        self.check_of = check_of
        self.has_answered = has_answered
        self._has_given_up = False
        self._is_outage_shown = False

    def read(self, ask: Callable[[], T]) -> T:
        """Calls ``ask``, which must only read, and returns its result. Retries the call during a leader election
        or a restart of the daemon, unless the caller is inside ``read_with_retries``, which retries by itself.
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
        """Sends the request ``change`` with ``send``, and returns its answer. The request is retried during a
        leader election or a restart of the daemon.

        ``check`` finds out whether an attempt without an answer has taken effect, so that the change is not made
        twice. Without ``check``, the request is retried only after the errors ``Leaderless``, ``NotLeader`` and
        ``Unavailable``, and so not after a failed connection.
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
        """Decides how to go on after an attempt to send a changing request has failed. Sleeps first if the cause
        is temporary, such as a leader election.

        Returns AlreadyStored if ``check`` finds that a previous attempt has taken effect, a request to send
        instead (only with ``may_amend``), or None to send the same request again. Raises ``failure`` if it is
        final.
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
        """Returns whether the request is to be retried after this error, and if so first sleeps for a moment.
        During a leader election or a restart of the daemon, also tells the user once that the manager does not
        answer.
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
        """Records that the daemon answers again, and tells the user so if the user was told that it did not
        answer.
        """
        self._has_given_up = False
        if self._is_outage_shown:
            self._is_outage_shown = False
            note(f"manager: {outages.ANSWERS_AGAIN}")


def _leaves_outcome_unknown(error: CliError) -> bool:
    return isinstance(error, NoDaemon) or (isinstance(error, DaemonError) and error.code == OutcomeUnknown.code)
