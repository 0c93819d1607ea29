"""Finds out how a rolling update ends: converged, paused, rolled back, at its canaries, or with failing tasks."""

from __future__ import annotations

from typing import TYPE_CHECKING

from pyswarm.cli.api.causes import update_facts
from pyswarm.cli.api.client import Client
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.tasks.canaries import advise_on_canaries, awaits_promotion, wait_text
from pyswarm.cli.tasks.progress.tasks import Lines
from pyswarm.cli.tasks.progress.unplaced import warn_of_unplaced
from pyswarm.cli.tasks.states import has_failed, name_of, one_line
from pyswarm.common.causes import UpdateCause, UpdateFacts
from pyswarm.common.services import update_messages as messages

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service

_PAUSED = {"paused": "service update paused", "rollback_paused": "service rollback paused"}


class UpdateOutcome:
    """Follows the status of a service's update, and reports how the update has ended. With ``asked_back``, the
    user has requested a rollback, which is then no error. With ``is_unchanged``, the command has not updated the
    service, so the status of a completed update says nothing about its tasks.
    """

    def __init__(self, client: Client, service_id: str, asked_back: bool, *, is_unchanged: bool = False) -> None:
        self._client = client
        self._service_id = service_id
        self._asked_back = asked_back
        self._is_unchanged = is_unchanged
        self.is_going_back = False
        #: What follows "rolled back" in the error, and the facts behind it.
        self._cause = ""
        self._rollback = UpdateFacts()
        self._end = ""
        self._failing = ""
        self._has_waited = False

    def observe(self, service: Service, converged: bool, lines: Lines) -> bool:
        """Takes note of the service's update status, and shows its messages. Raises CliError if the update or its
        rollback is paused, or if the update waits for another service whose update is paused.

        Returns True if the update has completed although the tasks were not seen to have ``converged``, so that
        the caller stops waiting.
        """
        status = service.get("UpdateStatus") or {}
        state, message = status.get("State", ""), status.get("Message", "")
        if self._is_unchanged and state == "completed":
            return False
        facts = update_facts(status)
        if state in _PAUSED and not awaits_promotion(service):
            raise CliError(f"{_PAUSED[state]}: {self._explained(message, facts)}")
        if state == "rollback_started":
            if not self.is_going_back and message:
                lines.set("rollback", message)
                self._rollback = facts
                self._cause = messages.cause_and_note(facts) if messages.is_automatic(facts) else f": {message}"
            self.is_going_back = True
        elif state == "rollback_completed":
            self._end = self._end or ("" if converged else message)
            # A quick rollback begins and ends between two polls.
            if not self._cause:
                self._cause, self._rollback = messages.cause_and_note(facts), facts
            self.is_going_back = True
        elif state == "updating":
            if facts.cause is UpdateCause.AWAITS_PAUSED_UPDATE:
                raise CliError(f"service {message}; it continues once that update is complete")
            self.is_going_back = False
            self._has_waited = self._has_waited or bool(facts.reason)
            if self._has_waited:
                lines.set("update", message)
        self._failing = messages.failing_tasks(facts) if facts.failing else ""
        return (state == "completed" or facts.unplaced > 0) and not converged

    def tell(self, converged: bool, lines: Lines) -> None:
        """Shows how the update has ended. Raises CliError if the update was rolled back although the user had not
        requested that, or if it leaves tasks failing. The message usually includes the error of a failed task.
        """
        undone = self.is_going_back and not self._asked_back
        if converged:
            lines.set("verify", "Service is back at its previous spec" if undone else "Service converged")
        if self._end:
            lines.set("rollback", self._end)
        if undone:
            raise CliError(f"service update rolled back{self._explained(self._cause, self._rollback)}")
        if self._failing:
            kind = "rollback" if self.is_going_back else "update"
            raise CliError(f"service {kind} completed, but {self._failing}{self._reason(UpdateFacts())}")

    def tell_of_canaries(self, service: Service, lines: Lines) -> None:
        """Shows that the service's canaries await promotion, and has the command end with the ways to go on.
        Raises CliError if the update has tolerated canaries that fail.
        """
        if self._failing:
            raise CliError(f"the canaries await promotion, but {self._failing}{self._reason(UpdateFacts())}")
        lines.set("verify", wait_text(service))
        warn_of_unplaced(self._client.listed("tasks", {"service": [self._service_id]}))
        advise_on_canaries(service["Spec"]["Name"])

    def _explained(self, message: str, facts: UpdateFacts) -> str:
        """Returns the manager's ``message`` with the failed task's error, before its note on what stays."""
        note = messages.note_of(facts)
        cause = message.removesuffix(note)
        has_own_reason = bool(cause) and not facts.task_id
        return f"{cause}{'' if has_own_reason else self._reason(facts)}{note}"

    def _reason(self, facts: UpdateFacts) -> str:
        """Returns ``: web.2: REASON`` for the task that has stopped the update or, if the facts name none, for the
        last task that failed. The result is empty if there is no such task, or if the rollback's note describes
        the task already.
        """
        failed = [
            task
            for task in self._client.listed("tasks", {"service": [self._service_id]})
            if (task["ID"] == facts.task_id if facts.task_id else has_failed(task))
        ]
        if not failed:
            return ""
        last = max(failed, key=lambda task: (task.get("CreatedAt", ""), task["ID"]))
        if last["ID"] == facts.described_task_id:
            return ""
        error = last["Status"].get("Err") or last["Status"].get("Message") or last["Status"]["State"]
        return f": {name_of(last)}: {one_line(error)}"
