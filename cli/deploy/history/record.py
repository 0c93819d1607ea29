"""Tells the managers when a deployment begins and how it ends. They record what it has deployed."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any

from pyswarm.cli.api.client import Client
from pyswarm.cli.deploy.history.lock import HeldProjectLock, machine_name, project_path
from pyswarm.cli.shared.errors import CliError, ReportedError
from pyswarm.cli.shared.output import note, warn
from pyswarm.common.command_lines import command_line, option


def deployments(client: Client, project: str) -> list[Any]:
    """The project's history, the oldest first."""
    return list(client.get(project_path(project, "deployments")))


class Recorder:
    """For the one deployment that is made under a lock."""

    def __init__(self, client: Client, lock: HeldProjectLock) -> None:
        self._client = client
        self._lock = lock
        self._has_begun = False

    @property
    def follows_half_done(self) -> bool:
        """Whether the history lacks the state of the project, even if there is nothing left to change."""
        return self._lock.is_half_done

    def begin(self, described: dict[str, Any], backups: Sequence[str] = ()) -> None:
        """Comes before the first change. ``described`` has fields of ``DeploymentNote``."""
        if self._lock.token:
            path = project_path(self._lock.project, "deployments")
            body = {"Note": {**described, "Client": machine_name()}, "Backups": list(backups)}
            self._client.post(path, body, token=self._lock.token)
            self._has_begun = True

    @contextmanager
    def applying(self) -> Iterator[None]:
        """Around the changes."""
        try:
            yield
        except CliError:
            self._fail("incomplete")
            raise
        self._finish("starting")

    @contextmanager
    def waiting(self) -> Iterator[None]:
        """Around the wait for the services. Without it, the managers decide whether they became healthy."""
        try:
            yield
        except ReportedError:
            self._fail("failed")
            raise
        self._finish("healthy")

    def _finish(self, state: str) -> None:
        if self._has_begun:
            try:
                self._send(state)
            except CliError as exc:
                warn(None, [f"the history does not show how this deployment has ended: {exc}"])

    def _send(self, state: str) -> None:
        path = project_path(self._lock.project, "deployments/finish")
        self._client.post(path, token=self._lock.token, state=state)

    def _fail(self, state: str) -> None:
        """The error at hand matters more than one of these requests."""
        if self._has_begun:
            with suppress(CliError):
                self._send(state)
                for line in _ways_back(self._lock.project, deployments(self._client, self._lock.project)):
                    note(line)


def _ways_back(project: str, history: list[Any]) -> Iterator[str]:
    """Nothing if the failure has left the project as it was."""
    if not history or history[-1]["State"] == "healthy":
        return
    present = history[-1]["Note"]
    rollback = command_line("pyswarm compose", option("-p", project), "rollback")
    rollback_with_data = command_line(rollback, option("--data"))
    for target in (each for each in history if each["IsRollbackTarget"]):
        number = str(target["Number"])
        if present["RollbackTo"] == target["Number"]:
            yield f"To try again: {command_line(rollback_with_data if present['WithData'] else rollback, number)}"
            if target["Backups"] and not present["WithData"]:
                yield f"To return to its data too: {command_line(rollback_with_data, number)}"
            return
        yield f"To return to deployment {number}: {rollback}"
        if target["Backups"]:
            yield f"To return to its data too: {rollback_with_data}"
