"""Takes the backup of a project's data before ``compose up`` or ``stack deploy`` changes an image or runs a job.

1. A deployment that may change data (``planning/data_changes.py``) waits until its backup is stored. If the backup
   fails or is incomplete, nothing is deployed.
2. Any other deployment waits until the data is *captured*, so that later writes no longer get into the backup. The
   backup is then usually stored in the background. If it fails or leaves data out, the deployment goes on, as it
   may be the repair, and the command's last lines say what a rollback cannot bring back.
3. A *required* backup precedes any change. It must be stored and leave out no data that has a schedule, not even
   large data, or nothing is deployed.
4. The backup before a rehearsed update is required, and also has the data that no schedule covers.
5. A command waits for as long as the backup makes progress. It cancels a backup that it no longer waits for.
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any, Self

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.polling import polls
from pyswarm.cli.deploy.planning.data_changes import blocking_parts
from pyswarm.cli.deploy.planning.plan import ProjectPlan
from pyswarm.cli.deploy.project_data.requests import (
    POLL_S,
    ask,
    awaited_in_words,
    newest_backup,
    operation,
    part_name,
)
from pyswarm.cli.deploy.project_data.stalls import NO_PROGRESS, StallTimer
from pyswarm.cli.shared.display import Display
from pyswarm.cli.shared.errors import CliError, NoDaemon, ReportedError
from pyswarm.cli.shared.messages import warn_last
from pyswarm.cli.shared.output import emit, note, warn
from pyswarm.cli.tasks.progress.operation import described
from pyswarm.common.causes import ErrorCause
from pyswarm.common.text import abridged, escaped

_MAX_NAMED = 3
#: The default of ``compose backup --max-pause``.
_MAX_PAUSE_S = 300.0


class _WorthRepeating(CliError):
    """A backup has failed for a reason that a second backup will not meet: a host has found a volume too large,
    which the second backup leaves out, or the managers' answer was lost.
    """


class DeploymentBackup:
    """The backup that one deployment takes of the project's data that has a backup schedule."""

    def __init__(
        self, client: Client, project: str, *, is_required: bool, skip_option: str = "--no-backup"
    ) -> None:
        """``skip_option`` tells the user how to deploy without the backup, as the words that follow "use"."""
        self._client = client
        self._project = project
        self._is_required = is_required
        self._skip_option = skip_option
        self._hint = f" (to skip the backup, use {skip_option})"
        #: The volumes that the backup covers, each with its newest earlier backup.
        self._parts: list[Any] = []
        #: The IDs of the operations that store the captured data in the background.
        self._storing_ids: list[str] = []

    @classmethod
    def for_options(cls, client: Client, project: str, *, require_backup: bool) -> Self:
        """Returns the backup of a command that has the options ``--no-backup`` and ``--require-backup``."""
        skip_option = "--no-backup instead of --require-backup" if require_backup else "--no-backup"
        return cls(client, project, is_required=require_backup, skip_option=skip_option)

    def take(self, plan: ProjectPlan, *, may_change_data: bool, has_renames: bool) -> tuple[str, ...]:
        """Backs up the data if the plan calls for that, and returns the IDs of the backups, if any.
        ``has_renames`` says that volumes are about to go to renamed services.

        Raises CliError if the backup fails, and is required or the plan ``may_change_data``.
        """
        must_succeed = self._is_required or may_change_data
        if plan.is_empty or not (must_succeed or any(change.has_new_image for change in plan.services.values())):
            return ()
        # Any other operation on a volume would cancel its backup, so such a plan waits until the backup is stored.
        uses_volumes = bool(has_renames or plan.volumes or plan.edited_paths)

        def attempt() -> tuple[str, ...]:
            answer = self._begin(waits_for_sizes=must_succeed)
            return self._complete(answer, must_succeed=must_succeed, until_stored=uses_volumes or must_succeed)

        try:
            with suppress(_WorthRepeating):
                return attempt()
            return attempt()
        except NoDaemon:
            raise
        except CliError as exc:
            if must_succeed:
                raise self._refusal(exc) from exc
            note("Deploying without a backup")
            self._warn_not_made(str(exc))
            return ()

    def take_all(self) -> tuple[str, ...]:
        """Backs up all data of the project, and returns the IDs of the stored backups. If the schedules would
        leave data out, it makes the backup that ``compose backup`` makes. Raises CliError if that fails.
        """
        try:
            answer = self._begin(waits_for_sizes=False)
            if answer.get("LeftOut") or answer.get("Unscheduled"):
                _cancel(self._client, answer.get("Operations", []))
                answer = self._ask({"MaxPause": _MAX_PAUSE_S})
            return self._complete(answer, must_succeed=True, until_stored=True)
        except NoDaemon:
            raise
        except CliError as exc:
            raise self._refusal(exc) from exc

    @contextmanager
    def checked_afterwards(self) -> Iterator[None]:
        """Wraps the deployment and the wait for its services, and then reports a backup that was captured but is
        not stored. That includes a deployment whose services have failed (ReportedError).
        """
        try:
            yield
        except ReportedError:
            self._check_stored()
            raise
        self._check_stored()

    def _begin(self, *, waits_for_sizes: bool) -> Any:
        return self._ask({"IsForDeployment": True}, waitsForSizes=str(int(waits_for_sizes)))

    def _ask(self, request: dict[str, Any], **query: str) -> Any:
        return ask(self._client, self._project, "backup", request, gives_up=True, hint=self._hint, **query)

    def _complete(self, answer: Any, *, must_succeed: bool, until_stored: bool) -> tuple[str, ...]:
        """Returns the IDs of the backups that the managers' ``answer`` has begun, once the data is captured, or
        stored if ``until_stored`` is set. Raises CliError with the reason if that fails, or if a backup that
        ``must_succeed`` is incomplete.
        """
        client = self._client
        self._parts, begun = answer.get("Parts", []), answer.get("Operations", [])
        if awaited := answer.get("WaitsFor"):
            raise CliError(f"the {awaited_in_words(client, awaited)} {NO_PROGRESS}")
        with _cancelled_on_error(client, begun):
            if must_succeed:
                self._require_complete(answer)
            if begun:
                emit(f"Backing up the data of {self._project}{self._hint}")
            backups = _wait_for(client, begun, until_stored=until_stored)
        if not until_stored:
            self._storing_ids = begun
        warn_last(_left_out_warnings(answer.get("LeftOut", [])))
        if self._is_required and (unscheduled := ", ".join(answer.get("Unscheduled", []))):
            warn_last([escaped(f"'rollback --data' will not work for data without a schedule: {unscheduled}")])
        return tuple(backup_id for backup in backups for backup_id in backup["Result"].split())

    def _require_complete(self, answer: Any) -> None:
        """Raises CliError if the backup that the managers' ``answer`` describes leaves out data that it must have,
        or if a required backup covers nothing although the project has data.
        """
        left_out = answer.get("LeftOut", [])
        if missing := left_out if self._is_required else blocking_parts(left_out):
            causes = (f"{_volume_names(parts)}: {reason}" for reason, parts in _by_reason(missing).items())
            raise CliError("; ".join(causes))
        if self._parts:
            return
        if answer.get("Operations"):
            raise _WorthRepeating("the list of its volumes was lost in an election of the managers; try again")
        # The plan of a restore lists all data of the project, whether it has a schedule or not.
        if self._is_required and any(
            ask(self._client, self._project, "restore", {}, gives_up=True, plan="1").values()
        ):
            raise CliError("no data of the project has a backup schedule")

    def _refusal(self, cause: CliError) -> CliError:
        return CliError(
            escaped(
                f"nothing was deployed, as the data cannot be backed up first: {str(cause).rstrip('.')}. "
                f"To deploy without a backup, use {self._skip_option}"
            )
        )

    def _check_stored(self) -> None:
        try:
            backups = [operation(self._client, operation_id) for operation_id in self._storing_ids]
        except CliError as exc:
            warn_last([f"cannot tell whether the backup before this deployment was stored: {exc}"])
            return
        if reason := next(filter(None, map(_failure_of, backups)), ""):
            self._warn_not_made(reason)
        elif any(backup["State"] == "running" for backup in backups):
            emit("The backup is still being stored: 'pyswarm operation ls' shows how that ends")

    def _warn_not_made(self, reason: str) -> None:
        text = f"'rollback --data' will not work, as no backup was made before this deployment: {reason}"
        warn_last([_with_newest_backups(text, self._parts)])


@contextmanager
def _cancelled_on_error(client: Client, operation_ids: list[str]) -> Iterator[None]:
    """Cancels the backup operations if the block fails or is interrupted. A capture that went on would show the
    data of the new release, or a part of it.
    """
    try:
        yield
    except BaseException:
        client.close()  # The connection may be in the middle of a request.
        _cancel(client, operation_ids)
        raise


def _cancel(client: Client, operation_ids: list[str]) -> None:
    for operation_id in operation_ids:
        with suppress(CliError):
            client.post(f"/pyswarm/operations/{operation_id}/cancel")


def _wait_for(client: Client, operation_ids: list[str], *, until_stored: bool) -> list[Any]:
    """Shows the progress of the backup operations until they have captured their data, or stored it if
    ``until_stored`` is set, and returns them. Raises CliError if an operation fails, or if the operations stall.
    """
    timer, display = StallTimer(), Display(quiet=False)
    for found in polls(lambda: [operation(client, operation_id) for operation_id in operation_ids], POLL_S):
        for backup in found:
            _raise_if_failed(backup)
        running = [backup for backup in found if backup["State"] == "running"]
        if not (awaited := [backup for backup in running if until_stored or not backup["Result"]]):
            break
        if timer.has_stalled(awaited):
            name = awaited[0].get("DisplayName", awaited[0]["Name"])
            raise CliError(f"the backup of {name} {NO_PROGRESS} ({described(awaited[0])})")
        display.set_passing("backup", described(awaited[0]))
    if found and display.is_terminal:
        display.settle("backup", "stored" if until_stored else "captured")
    if until_stored:
        for backup in found:
            warn(backup)
    return found


def _failure_of(backup: Any) -> str:
    """Returns why a backup operation has failed, or an empty text if it is running or has completed."""
    if backup["State"] in ("running", "completed"):
        return ""
    return str(backup["Error"]) or "it was cancelled, or has given way to another operation on its volume"


def _raise_if_failed(backup: Any) -> None:
    if reason := _failure_of(backup):
        is_too_large = ErrorCause.TOO_LARGE in backup["Causes"]
        raise _WorthRepeating(reason) if is_too_large else CliError(reason)


def _by_reason(left_out: list[Any]) -> dict[str, list[Any]]:
    found: dict[str, list[Any]] = {}
    for part in left_out:
        found.setdefault(part["Reason"], []).append(part)
    return found


def _volume_names(parts: list[Any]) -> str:
    return ", ".join(map(part_name, parts))


def _left_out_warnings(left_out: list[Any]) -> Iterator[str]:
    """Yields a warning for each reason for which the backup has left volumes out."""
    for reason, parts in _by_reason(left_out).items():
        volumes = _volume_names(parts)
        text = f"'rollback --data' will not work for {volumes}, which this deployment did not back up: {reason}"
        yield _with_newest_backups(text, parts)


def _with_newest_backups(text: str, parts: list[Any]) -> str:
    """Returns the text, followed by the newest backups of the first few volumes in ``parts``."""
    newest = abridged([newest_backup(part) for part in parts], _MAX_NAMED)
    return escaped(f"{text}; {newest}" if newest else text)
