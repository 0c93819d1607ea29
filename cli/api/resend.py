"""Sends the API requests of a deployment again when a leader election or a restart of the daemon has left them
without an answer.

- ``outages.py`` says for how long, and retries the reads.
- After a failed connection or the error ``OutcomeUnknown``, a change is sent again only if its kind has a
  ``ResendCheck``, which may find that the change was stored. The check is asked before each further attempt, and
  again if that attempt is refused, because the first attempt may have been stored in between.
- A change without a check is sent again only after the errors ``Leaderless``, ``NotLeader`` and ``Unavailable``.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

from pyswarm.cli.api import outages
from pyswarm.cli.shared.errors import CliError, DaemonError, NoDaemon
from pyswarm.common.errors import OutcomeUnknown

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


class Resender(outages.Retrier):
    """Retries the requests of one command during a leader election or a restart of the daemon. ``has_answered``
    says whether the daemon has ever answered this command.
    """

    def __init__(self, check_of: CheckOf, *, has_answered: bool) -> None:
        super().__init__(has_answered=has_answered)
        self.check_of = check_of

    def change(
        self, change: ChangeRequest, send: Callable[[ChangeRequest], Any], check: ResendCheck | None
    ) -> Any:
        """Sends the request ``change`` with ``send``, and returns its answer. The request is retried during a
        leader election or a restart of the daemon.

        ``check`` finds out whether an attempt without an answer has taken effect, so that the change is not made
        twice. Without ``check``, the request is retried only after the errors ``Leaderless``, ``NotLeader`` and
        ``Unavailable``, and so not after a failed connection.
        """
        outage = outages.FailedAttempts()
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
        outage: outages.FailedAttempts,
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
        self, failure: CliError, check: ResendCheck | None, outage: outages.FailedAttempts, *, may_amend: bool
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


def _leaves_outcome_unknown(error: CliError) -> bool:
    return isinstance(error, NoDaemon) or (isinstance(error, DaemonError) and error.code == OutcomeUnknown.code)
