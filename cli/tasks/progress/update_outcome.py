"""Finds out how a rolling update ends: converged, paused, rolled back, or complete with failing tasks."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from pyswarm.cli.api.client import Client
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.tasks.progress.tasks import Lines
from pyswarm.cli.tasks.states import has_failed, name_of, one_line
from pyswarm.common.services.rollback_notes import ROLLED_BACK, describes_task, split_note

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service

_PAUSED = {"paused": "service update paused", "rollback_paused": "service rollback paused"}
_DEPENDENCY_PAUSED = ", whose update is paused"
#: These match the ends of the manager's messages: the id of the task that has stopped an update, and the number of
#: tasks that fail although the update went on.
_CULPRIT = re.compile(r" of task (\w+)$")
_FAILING = re.compile(r"; (\d+ tasks? fails?)$")


class UpdateOutcome:
    """Follows the status of a service's update, and reports how the update has ended. With ``asked_back``, the
    user has requested a rollback, which is then no error.
    """

    def __init__(self, client: Client, service_id: str, asked_back: bool) -> None:
        self._client = client
        self._service_id = service_id
        self._asked_back = asked_back
        self.is_going_back = False
        self._cause = ""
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
        if state in _PAUSED:
            raise CliError(f"{_PAUSED[state]}: {self._explained(message)}")
        if state == "rollback_started":
            if not self.is_going_back and message:
                lines.set("rollback", message)
                is_automatic = message.startswith(ROLLED_BACK)
                self._cause = message.removeprefix(ROLLED_BACK) if is_automatic else f": {message}"
            self.is_going_back = True
        elif state == "rollback_completed":
            self._end = self._end or ("" if converged else message)
            # A quick rollback begins and ends between two polls.
            self._cause = self._cause or _FAILING.sub("", message.removeprefix("rollback completed"))
            self.is_going_back = True
        elif state == "updating":
            if message.endswith(_DEPENDENCY_PAUSED):
                raise CliError(f"service {message}; it continues once that update is complete")
            self.is_going_back = False
            self._has_waited = self._has_waited or ": " in message
            if self._has_waited:
                lines.set("update", message)
        failing = _FAILING.search(message) if state in ("completed", "rollback_completed") else None
        self._failing = failing[1] if failing else ""
        return state == "completed" and not converged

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
            raise CliError(f"service update rolled back{self._explained(self._cause)}")
        if self._failing:
            kind = "rollback" if self.is_going_back else "update"
            raise CliError(f"service {kind} completed, but {self._failing}{self._reason('')}")

    def _explained(self, message: str) -> str:
        """Returns the manager's ``message`` with the failed task's error, before its note on what stays."""
        cause, note = split_note(message)
        return f"{cause}{self._reason(cause, note)}{note}"

    def _reason(self, message: str, note: str = "") -> str:
        """Returns ``: web.2: REASON`` for the task that the manager's ``message`` names or, if the message is
        empty, for the last task that failed. The result is empty if there is no such task, or if the rollback's
        ``note`` describes the task already.
        """
        culprit = _CULPRIT.search(message)
        if message and culprit is None:
            return ""  # the message has its own reason
        failed = [
            task
            for task in self._client.listed("tasks", {"service": [self._service_id]})
            if (task["ID"] == culprit[1] if culprit else has_failed(task))
        ]
        if not failed:
            return ""
        last = max(failed, key=lambda task: (task.get("CreatedAt", ""), task["ID"]))
        if describes_task(note, last["ID"]):
            return ""
        error = last["Status"].get("Err") or last["Status"].get("Message") or last["Status"]["State"]
        return f": {name_of(last)}: {one_line(error)}"
