"""Tells the managers when a deployment begins and how it ends. They record what it has deployed."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any

from pyswarm.cli.api.client import Client
from pyswarm.cli.deploy.history.lock import HeldProjectLock, machine_name, project_path, renew
from pyswarm.cli.parsing.typed_command import project_command
from pyswarm.cli.shared.errors import CliError, ReportedError
from pyswarm.cli.shared.messages import advise
from pyswarm.cli.shared.output import warn
from pyswarm.common.command_lines import option


def deployments(client: Client, project: str) -> list[Any]:
    """Returns the deployments in the project's history, the oldest first."""
    return list(client.get(project_path(project, "deployments")))


class Recorder:
    """Reports to the managers when the deployment under a project's lock begins, and how it ends, so that they
    record it in the history.
    """

    def __init__(self, client: Client, lock: HeldProjectLock) -> None:
        self._client = client
        self._lock = lock
        self._has_begun = False

    @property
    def follows_half_done(self) -> bool:
        """Whether the project's last deployment was interrupted or incomplete. The history then lacks the
        project's state, even if there is nothing left to change.
        """
        return self._lock.is_half_done

    def begin(self, described: dict[str, Any], backups: Sequence[str] = (), *, from_files: bool = False) -> None:
        """Adds the deployment to the project's history. Call it before the first change.

        ``described`` is the summary of the changes, as fields of ``DeploymentNote``, and ``backups`` are the ids
        of the backups that were taken just before. ``from_files`` says that the deployment applies Compose files.
        """
        # So far, the lock may have been only in the memory of a leader that was lost.
        renew(self._client, self._lock)
        path = project_path(self._lock.project, "deployments")
        body = {"Note": {**described, "Client": machine_name()}, "Backups": list(backups)}
        self._client.post(path, body, token=self._lock.token, fromFiles=str(int(from_files)))
        self._has_begun = True

    @contextmanager
    def applying(self) -> Iterator[None]:
        """Wraps the changes of the deployment, and then sets its state in the project's history to ``starting``,
        or after a CliError to ``incomplete``.
        """
        try:
            yield
        except CliError:
            self._fail("incomplete")
            raise
        self._finish("starting")

    @contextmanager
    def waiting(self) -> Iterator[None]:
        """Wraps the wait for the services, and then sets the deployment's state in the project's history to
        ``healthy``, or to ``failed`` after a ReportedError (an error that is printed already). If neither is sent,
        the managers decide whether the deployment became healthy.
        """
        try:
            yield
        except ReportedError:
            self._fail("failed")
            raise
        self._finish("healthy")

    def way_back(self) -> str:
        """Returns the command that undoes the unfinished deployment, or "" if no such command is known."""
        with suppress(CliError):
            history = deployments(self._client, self._lock.project)
            if any(_rollback_hints(self._lock.project, history)):
                return project_command(self._lock.project, "rollback")
        return ""

    def _finish(self, state: str) -> None:
        """Sends the deployment's state, such as ``healthy``, to the managers if ``begin`` has added the deployment
        to the history. A failed request only causes a warning.
        """
        if self._has_begun:
            try:
                self._send(state)
            except CliError as exc:
                warn(None, [f"the history does not show how this deployment has ended: {exc}"])

    def _send(self, state: str) -> None:
        path = project_path(self._lock.project, "deployments/finish")
        self._client.post(path, token=self._lock.token, state=state)

    def _fail(self, state: str) -> None:
        """Reports the state of a failed deployment, and prints how to roll back. Errors of these requests are
        ignored, as the deployment's own error matters more.
        """
        with suppress(CliError):
            if self._has_begun:
                self._send(state)
            if hints := list(_rollback_hints(self._lock.project, deployments(self._client, self._lock.project))):
                advise(*hints)


def _rollback_hints(project: str, history: list[Any]) -> Iterator[str]:
    """Yields lines with the commands that roll back after a failed deployment, or that repeat a failed rollback.
    Yields nothing if the last deployment in ``history`` is healthy, or if there is no deployment to return to.
    """
    if not history or history[-1]["State"] == "healthy":
        return
    present = history[-1]["Note"]
    rollback, data = partial(project_command, project, "rollback"), option("--data")
    for target in (deployment for deployment in history if deployment["IsRollbackTarget"]):
        number = str(target["Number"])
        if present["RollbackTo"] == target["Number"]:
            yield f"To try again: {rollback(data, number) if present['WithData'] else rollback(number)}"
            if target["Backups"] and not present["WithData"]:
                yield f"To also undo all writes since then: {rollback(data, number)}"
            return
        yield f"To return to deployment {number}: {rollback()}"
        if target["Backups"]:
            yield f"To also undo all writes since then: {rollback(data)}"
