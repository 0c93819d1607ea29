"""The states of a rolling update, and the rules for pausing it and for rolling it back. Pure.

- A failed update pauses. If the service has a previous spec, the update is rolled back instead when its failure
  action is ``rollback``, or when it only brings new versions of secrets and configs.
- A rollback is an update to the previous spec, with its own configuration. A failed rollback pauses, and is never
  rolled back.
- A paused update or rollback stays paused until the service is changed. Scaling and relabelling do not resume it.
  One that has missed its progress deadline is also resumed when the service's volumes have a new node.
- A change of the service makes its current spec the previous spec. The exception is a spec that is not yet known
  to work (see ``trial.py``): scaling, resuming or forcing does not make that spec the target of a rollback.
"""

from datetime import datetime
from typing import Final

from msgspec.structs import replace

from pyswarm.common.services.rollback_notes import ROLLED_BACK, split_note
from pyswarm.common.types import SECOND_NS, Service, ServiceSpec, UpdateConfig, UpdateStatus
from pyswarm.manager.resources.fileversions.following import followed, only_brings_versions, with_versions
from pyswarm.manager.tasks.orchestrator import actions as act
from pyswarm.manager.tasks.orchestrator.meaning import means_same

UPDATING: Final = "updating"
PAUSED: Final = "paused"
COMPLETED: Final = "completed"
ROLLBACK_STARTED: Final = "rollback_started"
ROLLBACK_PAUSED: Final = "rollback_paused"
ROLLBACK_COMPLETED: Final = "rollback_completed"
MANUALLY: Final = "manually requested rollback"
#: The text with which the cause begins in the message of an update that has missed its progress deadline.
NO_PROGRESS: Final = ": no task came up for "


def is_active(service: Service) -> bool:
    """Returns whether an update or a rollback of the service is under way, and not paused."""
    return _state(service) in (UPDATING, ROLLBACK_STARTED)


def is_halted(service: Service) -> bool:
    """Returns whether a rolling update or a rollback of the service is paused."""
    return _state(service) in (PAUSED, ROLLBACK_PAUSED)


def config_of(service: Service) -> UpdateConfig:
    """Returns the service's rollback configuration while a rollback is under way and not paused, and otherwise its
    update configuration.
    """
    spec = service.spec
    config = spec.rollback_config if _state(service) == ROLLBACK_STARTED else spec.update_config
    return config or UpdateConfig()


def monitor_s(config: UpdateConfig) -> float:
    """Returns for how many seconds a rolling update watches a new task for failure.

    That is the configured monitor period or, if that is not longer than the delay between tasks, the delay plus
    one second. So a new task is watched for the whole delay before the next task is replaced.
    """
    watched_ns = config.monitor_ns if config.delay_ns < config.monitor_ns else config.delay_ns + SECOND_NS
    return watched_ns / SECOND_NS


def is_going_back(service: Service) -> bool:
    """Returns whether a rollback of the service is under way, and not paused."""
    return _state(service) == ROLLBACK_STARTED


def started(at: datetime, waits_for: str = "") -> UpdateStatus:
    """Returns the status of an update that begins at ``at``.

    ``waits_for`` is added to the message, and says which other services the update waits for.
    """
    message = f"update in progress: {waits_for}" if waits_for else "update in progress"
    return UpdateStatus(state=UPDATING, started_at=at, message=message)


def with_new_deadline(service: Service, at: datetime) -> Service:
    """Returns the service with the progress deadline of its rolling update (how long the update may go without
    progress) restarted at ``at``.

    Call it when the service's volumes are available again on a node, because the update may have waited for them.
    An update that is under way gets the new deadline, and an update or rollback that was paused for missing its
    deadline is resumed. In every other case, including a rollback that is under way, the service is returned
    unchanged.
    """
    status = service.update_status
    if status is None or not (status.state == UPDATING or (is_halted(service) and NO_PROGRESS in status.message)):
        return service
    if status.state == ROLLBACK_PAUSED:
        return replace(service, update_status=rolling_back(at, f"rollback resumed{_note(service)}"))
    return replace(service, update_status=started(at))


def waited_for(service: Service) -> str:
    """Returns the part of the status message of the service's rolling update that says which services it waits
    for, such as ``waiting for db to be updated``, or an empty string.
    """
    status = service.update_status
    return status.message.partition(": ")[2] if status is not None and status.state == UPDATING else ""


def rolling_back(at: datetime, message: str = MANUALLY) -> UpdateStatus:
    """Returns the status of a rollback that begins at ``at``. ``message`` says why."""
    return UpdateStatus(state=ROLLBACK_STARTED, started_at=at, message=message)


def replaced_spec(service: Service, spec: ServiceSpec) -> Service:
    """Returns the service with the new ``spec`` and no update status. Its current spec and registry credentials
    are kept as the previous ones, for a rollback.
    """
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
    """Returns when the services that the service's next ``spec`` depends on met their conditions, or None if they
    must still be awaited.

    The time is kept if ``spec`` has the same dependencies as the current spec. It is also remembered for the
    previous spec, so that a rollback does not wait for the current spec's dependencies. A job waits again for each
    run.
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
    """Returns the service after an update to ``spec``, with its previous spec and update status set accordingly.

    Scaling and relabelling do not affect an update or a rollback that is under way or paused. Any other change
    clears the update status, so that a new update can begin. ``on_trial`` says that the current spec is not yet
    known to work. A change that asks for the same tasks then keeps the previous spec as the target of a rollback,
    unless it brings a new build of the image while the update is not paused.
    """
    present, changed = service.spec, replaced_spec(service, spec)
    if only_scales_or_relabels(spec, present) and (is_active(service) or is_halted(service)):
        changed = replace(changed, spec_version=service.spec_version, update_status=service.update_status)
    before = service.previous_spec
    if before is None or not on_trial or not _wants_same_tasks(spec, present):
        return changed
    if changed.has_new_build and not is_halted(service):
        # A new build counts as another image, unless the current build is known to fail.
        return changed
    # The current spec may be bad, so this change must not make it the target of a rollback.
    if spec.mode != present.mode:
        before = replace(before, mode=spec.mode)
    return replace(
        changed,
        previous_spec=before,
        previous_pull_auth=service.previous_pull_auth,
        previous_dependencies_met=service.previous_dependencies_met,
    )


def only_scales_or_relabels(spec: ServiceSpec, present: ServiceSpec) -> bool:
    """Returns whether ``spec`` differs from the ``present`` spec, but only in its scale or its labels."""
    return spec != present and replace(spec, labels=present.labels, mode=present.mode) == present


def _wants_same_tasks(spec: ServiceSpec, other: ServiceSpec) -> bool:
    """Returns whether two service specs ask for equivalent tasks and have the same endpoint spec (published ports
    and endpoint mode).

    The counter of forced updates is ignored, and so is the version of each secret and config that names no fixed
    version.
    """
    template = replace(spec.task_template, force_update=other.task_template.force_update)
    template = with_versions(template, followed(other.task_template))
    return means_same(template, other.task_template) and spec.endpoint_spec == other.endpoint_spec


def completed(service: Service, at: datetime, failing: int = 0) -> UpdateStatus:
    """Returns the status of a completed rolling update or rollback.

    ``failing`` is the number of replicas whose new task has failed without failing the update, and that have no
    healthy new task. The status message names that number.
    """
    back = _state(service) == ROLLBACK_STARTED
    message = "rollback completed" if back else "update completed"
    if back and service.update_status is not None:
        # The message keeps what no task records: a cause other than a failed task, and what the service keeps.
        cause, note = split_note(service.update_status.message)
        if cause.startswith(f"{ROLLED_BACK}: "):
            message += cause.removeprefix(ROLLED_BACK)
        message += note
    if failing:
        message += f"; {failing} {'task fails' if failing == 1 else 'tasks fail'}"
    return UpdateStatus(
        state=ROLLBACK_COMPLETED if back else COMPLETED,
        started_at=started_at(service),
        completed_at=at,
        message=message,
    )


def cannot_roll_back(service: Service, why: str) -> UpdateStatus:
    """Returns the status of a rollback that is paused because the previous spec cannot be restored."""
    return UpdateStatus(state=ROLLBACK_PAUSED, started_at=started_at(service), message=f"rollback paused: {why}")


def when_failed(service: Service, cause: str) -> act.SetUpdateStatus | act.RollBack:
    """Returns the action for a failed update or rollback: pause it, or roll the service back. ``cause`` ends the
    status message.

    An update is rolled back if its failure action is ``rollback``, or if it only brings new versions of secrets
    and configs, because nobody may be watching it. A rollback is never rolled back, nor is a service without a
    previous spec. With the failure action ``continue`` this is not called for failed tasks; when an update makes
    no progress, ``continue`` acts like ``pause``.
    """
    if _state(service) == ROLLBACK_STARTED:
        return _halt(service, ROLLBACK_PAUSED, f"rollback paused{cause}{_note(service)}")
    if goes_back_on_failure(service):
        return act.RollBack(f"{ROLLED_BACK}{cause}")
    return _halt(service, PAUSED, f"update paused{cause}")


def goes_back_on_failure(service: Service) -> bool:
    """Returns whether a failure of the service's present update would roll the service back."""
    if is_going_back(service) or service.previous_spec is None:
        return False
    return config_of(service).failure_action == "rollback" or only_brings_versions(service)


def _halt(service: Service, state: str, message: str) -> act.SetUpdateStatus:
    return act.SetUpdateStatus(UpdateStatus(state=state, started_at=started_at(service), message=message))


def _state(service: Service) -> str:
    return service.update_status.state if service.update_status is not None else ""


def _note(service: Service) -> str:
    return split_note(service.update_status.message)[1] if service.update_status is not None else ""


def started_at(service: Service) -> datetime | None:
    """Returns when the service's latest update or rollback began, or None if its status does not say."""
    return service.update_status.started_at if service.update_status is not None else None
