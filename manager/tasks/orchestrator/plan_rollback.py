"""The states of an update, and what happens when it fails: it pauses, or the service goes back to its previous
spec. A rollback is an update too, with a configuration of its own. Pure."""

from datetime import datetime
from typing import Final

from msgspec.structs import replace

from pyswarm.common.types import SECOND_NS, Service, ServiceSpec, UpdateConfig, UpdateStatus
from pyswarm.manager.resources.fileversions.following import STAYS, followed, only_brings_versions, with_versions
from pyswarm.manager.tasks.orchestrator import actions as act
from pyswarm.manager.tasks.orchestrator.meaning import means_same

UPDATING: Final = "updating"
PAUSED: Final = "paused"
COMPLETED: Final = "completed"
ROLLBACK_STARTED: Final = "rollback_started"
ROLLBACK_PAUSED: Final = "rollback_paused"
ROLLBACK_COMPLETED: Final = "rollback_completed"
MANUALLY: Final = "manually requested rollback"
#: Begins the cause in the message of an update that has missed its deadline.
NO_PROGRESS: Final = ": no task came up for "


def is_active(service: Service) -> bool:
    """Whether an update or a rollback is under way."""
    return _state(service) in (UPDATING, ROLLBACK_STARTED)


def is_halted(service: Service) -> bool:
    """Whether an update or a rollback stopped half-way. It stays so until somebody changes the service."""
    return _state(service) in (PAUSED, ROLLBACK_PAUSED)


def config_of(service: Service) -> UpdateConfig:
    """The configuration of the update or rollback that is under way, or of the update that would begin now."""
    spec = service.spec
    config = spec.rollback_config if _state(service) == ROLLBACK_STARTED else spec.update_config
    return config or UpdateConfig()


def monitor_s(config: UpdateConfig) -> float:
    """For how long a new task is watched. This is longer than the delay, so that a failure stops the next task."""
    watched_ns = config.monitor_ns if config.delay_ns < config.monitor_ns else config.delay_ns + SECOND_NS
    return watched_ns / SECOND_NS


def is_going_back(service: Service) -> bool:
    """Whether a rollback is under way."""
    return _state(service) == ROLLBACK_STARTED


def started(at: datetime, waits_for: str = "") -> UpdateStatus:
    """The status of an update that begins, or that begins once the services it waits for are there."""
    message = f"update in progress{': ' if waits_for else ''}{waits_for}"
    return UpdateStatus(state=UPDATING, started_at=at, message=message)


def with_new_deadline(service: Service, at: datetime) -> Service:
    """The service once its tasks have their data back. An update that has waited for that has its whole time
    again, also if it was paused for missing its deadline."""
    status = service.update_status
    if status is None or not (status.state == UPDATING or (is_halted(service) and NO_PROGRESS in status.message)):
        return service
    is_back = status.state == ROLLBACK_PAUSED
    return replace(service, update_status=rolling_back(at, "rollback resumed") if is_back else started(at))


def waited_for(service: Service) -> str:
    """What the update waits for, according to its status; empty if for nothing."""
    status = service.update_status
    return status.message.partition(": ")[2] if status is not None and status.state == UPDATING else ""


def rolling_back(at: datetime, message: str = MANUALLY) -> UpdateStatus:
    """The status of a rollback that begins; ``message`` says why."""
    return UpdateStatus(state=ROLLBACK_STARTED, started_at=at, message=message)


def replaced_spec(service: Service, spec: ServiceSpec) -> Service:
    """The service with another spec, for which nothing was done yet. Its present spec and credentials become the
    previous ones."""
    return replace(
        service,
        spec=spec,
        previous_spec=service.spec,
        previous_pull_auth=service.pull_auth,
        spec_version=service.version.index,
        update_status=None,
        dependencies_met=_dependencies_met(service, spec),
        previous_dependencies_met=service.dependencies_met,
    )


def _dependencies_met(service: Service, spec: ServiceSpec) -> datetime | None:
    """When everything was there that the service's next spec depends on; None if that is still to come.

    This holds once and for all. It is also remembered for the previous spec, so that a rollback does not wait for
    what the present spec waits for. A job waits again each time.
    """
    wanted, before = spec.pyswarm.depends_on, service.previous_spec
    if spec.mode.is_job:
        return None
    if wanted == service.spec.pyswarm.depends_on:
        return service.dependencies_met
    if before is not None and wanted == before.pyswarm.depends_on:
        return service.previous_dependencies_met
    return None


def updated(service: Service, spec: ServiceSpec, *, on_trial: bool) -> Service:
    """The service with the spec that a user gives it. Scaling and relabelling do not touch an update or a rollback
    that is under way or paused; any other change begins a new update. ``on_trial`` is the result of
    ``trial.is_on_trial`` for the present spec."""
    present, changed = service.spec, replaced_spec(service, spec)
    if is_aside(spec, present) and (is_active(service) or is_halted(service)):
        changed = replace(changed, spec_version=service.spec_version, update_status=service.update_status)
    before = service.previous_spec
    if before is None or not on_trial or not _wants_same_tasks(spec, present):
        return changed
    if changed.has_new_build and not is_halted(service):
        # A new build counts as another image, unless the present one is known to fail.
        return changed
    # The present spec may be bad, so this change must not make it the one to go back to.
    if spec.mode != present.mode:
        before = replace(before, mode=spec.mode)
    return replace(
        changed,
        previous_spec=before,
        previous_pull_auth=service.previous_pull_auth,
        previous_dependencies_met=service.previous_dependencies_met,
    )


def is_aside(spec: ServiceSpec, present: ServiceSpec) -> bool:
    """Whether a new spec only scales or relabels the service."""
    return spec != present and replace(spec, labels=present.labels, mode=present.mode) == present


def _wants_same_tasks(one: ServiceSpec, other: ServiceSpec) -> bool:
    """Whether the two specs want the same tasks, whatever their forced updates and versions of files."""
    template = replace(one.task_template, force_update=other.task_template.force_update)
    template = with_versions(template, followed(other.task_template))
    return means_same(template, other.task_template) and one.endpoint_spec == other.endpoint_spec


def completed(service: Service, at: datetime, failing: int = 0) -> UpdateStatus:
    """The status of a completed update or rollback. ``failing`` is the number of slots without a running task."""
    back = _state(service) == ROLLBACK_STARTED
    message = "rollback completed" if back else "update completed"
    if back and service.update_status is not None:
        # What no task records stays known: why the update made no progress, and which versions of secrets and
        # configs the service keeps.
        said = service.update_status.message
        message += "".join(said.partition(NO_PROGRESS if NO_PROGRESS in said else STAYS)[1:])
    if failing:
        message += f"; {failing} {'task fails' if failing == 1 else 'tasks fail'}"
    return UpdateStatus(
        state=ROLLBACK_COMPLETED if back else COMPLETED,
        started_at=started_at(service),
        completed_at=at,
        message=message,
    )


def cannot_roll_back(service: Service, why: str) -> UpdateStatus:
    """The status of a service that cannot go back to its previous spec."""
    return UpdateStatus(state=ROLLBACK_PAUSED, started_at=started_at(service), message=f"rollback paused: {why}")


def when_failed(service: Service, cause: str) -> act.SetUpdateStatus | act.RollBack:
    """Applies the failure action to an update or a rollback that went wrong. ``cause`` ends the message.

    A rollback is never rolled back, nor is a service without a previous spec. With the action ``continue`` this is
    not called for failed tasks; when an update makes no progress, ``continue`` acts like ``pause``. An update that
    only brings new versions of secrets and configs is always rolled back, as nobody may be there to look after it.
    """
    if _state(service) == ROLLBACK_STARTED:
        return _halt(service, ROLLBACK_PAUSED, f"rollback paused{cause}")
    goes_back = config_of(service).failure_action == "rollback" or only_brings_versions(service)
    if goes_back and service.previous_spec is not None:
        return act.RollBack(f"update rolled back{cause}")
    return _halt(service, PAUSED, f"update paused{cause}")


def _halt(service: Service, state: str, message: str) -> act.SetUpdateStatus:
    return act.SetUpdateStatus(UpdateStatus(state=state, started_at=started_at(service), message=message))


def _state(service: Service) -> str:
    return service.update_status.state if service.update_status is not None else ""


def started_at(service: Service) -> datetime | None:
    """When the present update or rollback began."""
    return service.update_status.started_at if service.update_status is not None else None
