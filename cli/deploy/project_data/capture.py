"""Takes the backup of a project's data before ``compose up`` or ``stack deploy`` changes an image or runs a job.

1. A deployment that may change data (``planning/data_changes.py``) waits until its backup is stored. If the backup
   fails or is incomplete, nothing is deployed.
2. A deployment that gives a service a new image does the same for the *guarded* data, which that service writes.
   A backup set fails as a whole, so a failed set with other data too is repeated with one set for each task.
3. For all other data, a deployment waits until it is *captured*, so that later writes no longer get into the
   backup. The backup is then usually stored in the background. If it fails or leaves data out, the deployment goes
   on, as it may be the repair, and the command's last lines say what a rollback cannot bring back.
4. A *required* backup precedes any change. It must be stored and leave out no data that has a schedule, not even
   large data, or nothing is deployed.
5. The backup before a rehearsed update is required, and also has the data that no schedule covers.
6. A command waits for as long as the backup makes progress. It cancels a backup that it no longer waits for.
"""

from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from typing import Any, Self

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.polling import polls
from pyswarm.cli.deploy.planning.data_changes import (
    DataRisk,
    blocking_parts,
    has_recent_default_backup,
    may_be_left_out,
)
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
_LIST_LOST = "the list of its volumes was lost in an election of the managers; try again"
#: The default of ``compose backup --max-pause``.
_MAX_PAUSE_S = 300.0


class _WorthRepeating(CliError):
    """A backup has failed for a reason that a second backup will not meet: a host has found a volume too large,
    which the second backup leaves out, the managers' answer was lost, or guarded data was not measured yet.
    """


class _WorthDividing(CliError):
    """A backup set has failed that has guarded and other data, and the other data may be the cause."""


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
        self._risk = DataRisk()
        self._is_repeated = False
        self._is_by_task = False
        #: The volumes that the backup covers, each with its newest earlier backup.
        self._parts: list[Any] = []
        #: The IDs of the operations that store the captured data in the background.
        self._storing_ids: list[str] = []

    @classmethod
    def for_options(cls, client: Client, project: str, *, require_backup: bool) -> Self:
        """Returns the backup of a command that has the options ``--no-backup`` and ``--require-backup``."""
        skip_option = "--no-backup instead of --require-backup" if require_backup else "--no-backup"
        return cls(client, project, is_required=require_backup, skip_option=skip_option)

    def take(self, plan: ProjectPlan, risk: DataRisk, *, has_renames: bool) -> tuple[str, ...]:
        """Backs up the data if the plan calls for that, and returns the IDs of the backups, if any.
        ``has_renames`` says that volumes are about to go to renamed services.

        Raises CliError if the backup fails, and is required or the ``risk`` calls for it.
        """
        must_succeed = self._is_required or risk.may_change_data
        if plan.is_empty or not (must_succeed or any(change.has_new_image for change in plan.services.values())):
            return ()
        self._risk = risk
        # Any other operation on a volume would cancel its backup, so such a plan waits until the backup is stored.
        uses_volumes = bool(has_renames or plan.volumes or plan.edited_paths)
        # Until the managers have answered, any written data may have a schedule.
        is_guarded = bool(risk.written_names)

        def attempt(*, waits_for_sizes: bool) -> tuple[str, ...]:
            nonlocal is_guarded
            answer = self._begin(waits_for_sizes=waits_for_sizes)
            if listed := [*answer.get("Parts", []), *answer.get("LeftOut", [])]:
                is_guarded = bool(risk.guarded(listed))
            with suppress(_WorthDividing):
                return self._complete(answer, must_succeed=must_succeed, until_stored=uses_volumes or must_succeed)
            self._is_by_task = True
            return attempt(waits_for_sizes=waits_for_sizes)

        try:
            with suppress(_WorthRepeating):
                return attempt(waits_for_sizes=must_succeed)
            self._is_repeated = True
            return attempt(waits_for_sizes=must_succeed or is_guarded)
        except NoDaemon:
            raise
        except CliError as exc:
            if must_succeed or is_guarded:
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
        query = {"waitsForSizes": str(int(waits_for_sizes)), "byTask": str(int(self._is_by_task))}
        return self._ask({"IsForDeployment": True}, **query)

    def _ask(self, request: dict[str, Any], **query: str) -> Any:
        return ask(self._client, self._project, "backup", request, gives_up=True, hint=self._hint, **query)

    def _complete(self, answer: Any, *, must_succeed: bool, until_stored: bool) -> tuple[str, ...]:
        """Returns the IDs of the backups that the managers' ``answer`` has begun, once the data is captured, or
        stored if it is guarded or ``until_stored`` is set. Raises CliError with the reason if that fails, or if a
        backup that ``must_succeed`` is incomplete.
        """
        client = self._client
        self._parts, begun = answer.get("Parts", []), answer.get("Operations", [])
        if awaited := answer.get("WaitsFor"):
            raise CliError(f"the {awaited_in_words(client, awaited)} {NO_PROGRESS}")
        stored_ids = [key for key in begun if until_stored or self._guarded_by(key)]
        # Without guarded data, the first failure ends the whole backup, which the deployment does not need.
        is_partly_needed = not must_succeed and any(map(self._guarded_by, begun))
        with _cancelled_on_error(client, begun):
            if must_succeed:
                self._require_complete(answer)
            self._require_guarded(answer)
            if begun:
                emit(f"Backing up the data of {self._project}{self._hint}")
            backups = _wait_for(client, begun, stored_ids, self._do_without if is_partly_needed else _give_up)
        self._storing_ids = [backup["ID"] for backup in backups if backup["ID"] not in stored_ids]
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
            raise CliError(_reasons(missing))
        if self._parts:
            return
        if answer.get("Operations"):
            raise _WorthRepeating(_LIST_LOST)
        # The plan of a restore lists all data of the project, whether it has a schedule or not.
        if self._is_required and any(
            ask(self._client, self._project, "restore", {}, gives_up=True, plan="1").values()
        ):
            raise CliError("no data of the project has a backup schedule")

    def _require_guarded(self, answer: Any) -> None:
        """Raises CliError unless the backup that the managers' ``answer`` describes has all guarded data that it
        must have.
        """
        left_out, now = self._risk.guarded(answer.get("LeftOut", [])), datetime.now(UTC)
        if missing := [part for part in left_out if not may_be_left_out(part, now)]:
            text = _with_newest_backups(_reasons(missing), missing)
            raise _WorthRepeating(text) if all(part.get("IsUnmeasured") for part in missing) else CliError(text)
        if self._risk.written_names and answer.get("Operations") and not self._parts:
            raise _WorthRepeating(_LIST_LOST)

    def _parts_of(self, operation_id: str) -> list[Any]:
        """Returns the volumes that an operation backs up. Managers of the previous release do not tell, so all
        volumes count then.
        """
        return [part for part in self._parts if part.get("OperationID", operation_id) == operation_id]

    def _guarded_by(self, operation_id: str) -> list[Any]:
        """Returns the guarded volumes that an operation backs up."""
        return self._risk.guarded(self._parts_of(operation_id))

    def _do_without(self, backup: Any, reason: str) -> None:
        """Warns of a backup operation that has failed or stalled. Raises CliError instead if the deployment needs
        that operation, or if a second backup may succeed.
        """
        parts, guarded, now = self._parts_of(backup["ID"]), self._guarded_by(backup["ID"]), datetime.now(UTC)
        is_too_large = ErrorCause.TOO_LARGE in backup["Causes"]
        is_over_limit = is_too_large or ErrorCause.SHORT_PAUSE in backup["Causes"]
        is_needed = not all(is_over_limit and has_recent_default_backup(part, now) for part in guarded)
        if is_too_large and not self._is_repeated:
            raise _WorthRepeating(reason)
        if is_needed:
            raise _WorthDividing(reason) if guarded != parts and not self._is_by_task else CliError(reason)
        warn_last(_left_out_warnings([{**part, "Reason": reason} for part in parts]))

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


def _wait_for(
    client: Client, operation_ids: list[str], stored_ids: Collection[str], on_failure: Callable[[Any, str], None]
) -> list[Any]:
    """Shows the progress of the backup operations until they have captured their data, and those in ``stored_ids``
    have stored it. Returns the operations that have got so far.

    ``on_failure`` gets each operation that fails or stalls, with the reason, and may raise CliError.
    """
    timer, display, left_ids = StallTimer(), Display(quiet=False), list(operation_ids)
    for found in polls(lambda: [operation(client, operation_id) for operation_id in left_ids], POLL_S):
        running = [backup for backup in found if backup["State"] == "running"]
        awaited = [backup for backup in running if backup["ID"] in stored_ids or not backup["Result"]]
        stalled = awaited if awaited and timer.has_stalled(awaited) else []
        for backup in found:
            if reason := _stall_of(backup) if backup in stalled else _failure_of(backup):
                on_failure(backup, reason)
                _cancel(client, [backup["ID"]])
                left_ids.remove(backup["ID"])
        if stalled or not awaited:
            break
        display.set_passing("backup", described(awaited[0]))
    backups = [backup for backup in found if backup["ID"] in left_ids]
    stored = [backup for backup in backups if backup["ID"] in stored_ids]
    if backups and display.is_terminal:
        display.settle("backup", "stored" if stored == backups else "captured")
    for backup in stored:
        warn(backup)
    return backups


def _stall_of(backup: Any) -> str:
    return f"the backup of {backup.get('DisplayName', backup['Name'])} {NO_PROGRESS} ({described(backup)})"


def _failure_of(backup: Any) -> str:
    """Returns why a backup operation has failed, or an empty text if it is running or has completed."""
    if backup["State"] in ("running", "completed"):
        return ""
    return str(backup["Error"]) or "it was cancelled, or has given way to another operation on its volume"


def _give_up(backup: Any, reason: str) -> None:
    """Raises CliError for a backup operation that has failed or stalled."""
    is_too_large = ErrorCause.TOO_LARGE in backup["Causes"]
    raise _WorthRepeating(reason) if is_too_large else CliError(reason)


def _reasons(left_out: list[Any]) -> str:
    return "; ".join(f"{_volume_names(parts)}: {reason}" for reason, parts in _by_reason(left_out).items())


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
