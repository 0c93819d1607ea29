"""The states of a rolling update, and the rules for pausing it and for rolling it back. Pure.

- A failed update pauses. If the service has a previous spec, the update is rolled back instead when its failure
  action is ``rollback``, or when it only brings new versions of secrets and configs.
- A rollback is an update to the previous spec, with its own configuration. A failed rollback pauses, and is never
  rolled back.
- A paused update or rollback stays paused until the service is changed. Scaling and relabelling do not resume it,
  unless the rollback of its stack or project makes them.
  One that has missed its progress deadline is also resumed when the service's volumes have a new node.
"""

import dataclasses
from datetime import datetime
from typing import Final

from msgspec.structs import replace

from pyswarm.common.causes import UpdateCause, UpdateFacts
from pyswarm.common.services.update_messages import message_of
from pyswarm.common.types import SECOND_NS, Service, UpdateConfig, UpdateStatus
from pyswarm.manager.tasks.orchestrator import actions as act
from pyswarm.manager.tasks.orchestrator.change_kinds import ChangeKind, last_change

UPDATING: Final = "updating"
PAUSED: Final = "paused"
COMPLETED: Final = "completed"
ROLLBACK_STARTED: Final = "rollback_started"
ROLLBACK_PAUSED: Final = "rollback_paused"
ROLLBACK_COMPLETED: Final = "rollback_completed"
_REQUESTED: Final = UpdateFacts(UpdateCause.REQUESTED)


def is_active(service: Service) -> bool:
    """Returns whether an update or a rollback of the service is under way, and not paused."""
    return service.update_state in (UPDATING, ROLLBACK_STARTED)


def is_halted(service: Service) -> bool:
    """Returns whether a rolling update or a rollback of the service is paused."""
    return service.update_state in (PAUSED, ROLLBACK_PAUSED)


def is_unfinished(service: Service) -> bool:
    """Returns whether an update or a rollback of the service is under way or paused, or has canaries."""
    return is_active(service) or is_halted(service) or service.canaries is not None


def can_keep_old_settings(service: Service) -> bool:
    """Returns whether the service's old tasks are worth keeping if its update pauses. They are not after an
    automatic rollback, which leaves no previous spec: then the outdated tasks have the release that has failed.
    """
    return service.previous_spec is not None


def config_of(service: Service) -> UpdateConfig:
    """Returns the service's rollback configuration while a rollback is under way and not paused, and otherwise its
    update configuration.
    """
    spec = service.spec
    config = spec.rollback_config if service.update_state == ROLLBACK_STARTED else spec.update_config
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
    return service.update_state == ROLLBACK_STARTED


def is_in_rollback(service: Service) -> bool:
    """Returns whether a rollback of the service is under way or paused."""
    return service.update_state in (ROLLBACK_STARTED, ROLLBACK_PAUSED)


def has_gone_back(service: Service) -> bool:
    """Returns whether the service's latest change is a rollback, which may be unfinished."""
    return is_in_rollback(service) or service.update_state == ROLLBACK_COMPLETED


def started(at: datetime, waits_for: str = "", cause: UpdateCause | None = None) -> UpdateStatus:
    """Returns the status of an update that begins at ``at``.

    ``waits_for`` is added to the message, and says which other services the update waits for. ``cause`` is
    given if the text says more than that.
    """
    facts = UpdateFacts(cause or UpdateCause.AWAITS_SERVICES, waits_for) if waits_for else UpdateFacts()
    return _status(UPDATING, facts, at)


def with_new_deadline(service: Service, at: datetime) -> Service:
    """Returns the service with the progress deadline of its rolling update (how long the update may go without
    progress) restarted at ``at``.

    Call it when the service's volumes are available again on a node, because the update may have waited for them.
    An update that is under way gets the new deadline, and an update or rollback that was paused for missing its
    deadline is resumed. In every other case, including a rollback that is under way, the service is returned
    unchanged.
    """
    status = service.update_status
    is_late = is_halted(service) and _facts(service).cause is UpdateCause.NO_PROGRESS
    if status is None or status.awaits_promotion or not (status.state == UPDATING or is_late):
        return service
    if status.state == ROLLBACK_PAUSED:
        return replace(
            service, update_status=rolling_back(at, _with_note(UpdateFacts(UpdateCause.RESUMED), service))
        )
    return replace(service, update_status=started(at))


def waited_for(service: Service) -> str:
    """Returns the part of the status message of the service's rolling update that says which services it waits
    for, such as ``waiting for db to be updated``, or an empty string.
    """
    return _facts(service).reason if service.update_state == UPDATING else ""


def rolling_back(at: datetime, facts: UpdateFacts = _REQUESTED) -> UpdateStatus:
    """Returns the status of a rollback that begins at ``at``. ``facts`` say why."""
    return _status(ROLLBACK_STARTED, facts, at)


def completed(service: Service, at: datetime, failing: int = 0, unplaced: int = 0) -> UpdateStatus:
    """Returns the status of a completed rolling update or rollback.

    ``failing`` is the number of replicas whose new task has failed without failing the update, and that have no
    healthy new task. ``unplaced`` is the number of replicas that wait for a node. The message names both.
    """
    if not is_going_back(service):
        return _status(COMPLETED, UpdateFacts(failing=failing, unplaced=unplaced), started_at(service), at)
    # The message keeps what no task records: a cause other than a failed task, and what the service keeps.
    facts = _facts(service) if _facts(service).reason else _with_note(UpdateFacts(), service)
    facts = dataclasses.replace(facts, failing=failing, unplaced=unplaced)
    return _status(ROLLBACK_COMPLETED, facts, started_at(service), at)


def awaiting_promotion(service: Service, failing: int, verdict: str = "") -> UpdateStatus:
    """Returns the status of an update whose canaries have started. ``failing`` is as for ``completed``, and
    ``verdict`` has the figures of canaries that are clearly worse.
    """
    facts = UpdateFacts(UpdateCause.AWAITS_PROMOTION, verdict, failing=failing)
    return _status(UPDATING, facts, started_at(service))


def cannot_roll_back(service: Service, why: str) -> UpdateStatus:
    """Returns the status of a rollback that is paused because the previous spec cannot be restored."""
    return _status(ROLLBACK_PAUSED, UpdateFacts(UpdateCause.IMPOSSIBLE, why), started_at(service))


def when_failed(service: Service, facts: UpdateFacts) -> act.SetUpdateStatus | act.RollBack:
    """Returns the action for a failed update or rollback: pause it, or roll the service back. ``facts`` say why
    it has failed.

    An update is rolled back if its failure action is ``rollback``, or if it only brings new versions of secrets
    and configs, because nobody may be watching it. A rollback is never rolled back, nor is a service without a
    previous spec. With the failure action ``continue`` this is not called for failed tasks; when an update makes
    no progress, ``continue`` acts like ``pause``.
    """
    if service.update_state == ROLLBACK_STARTED:
        return _halt(service, ROLLBACK_PAUSED, _with_note(facts, service))
    if goes_back_on_failure(service):
        return act.RollBack(facts)
    return _halt(service, PAUSED, facts)


def goes_back_on_failure(service: Service) -> bool:
    """Returns whether a failure of the service's present update would roll the service back."""
    if is_going_back(service) or service.previous_spec is None:
        return False
    is_rotation = (
        bool(service.canaries and service.canaries.rotated_from) or last_change(service) is ChangeKind.ROTATION
    )
    return config_of(service).failure_action == "rollback" or is_rotation


def _halt(service: Service, state: str, facts: UpdateFacts) -> act.SetUpdateStatus:
    return act.SetUpdateStatus(_status(state, facts, started_at(service)))


def _status(
    state: str, facts: UpdateFacts, began_at: datetime | None, completed_at: datetime | None = None
) -> UpdateStatus:
    message = message_of(state, facts)
    return UpdateStatus(state=state, started_at=began_at, completed_at=completed_at, message=message, facts=facts)


def _facts(service: Service) -> UpdateFacts:
    return service.update_status.facts if service.update_status is not None else UpdateFacts()


def _with_note(facts: UpdateFacts, service: Service) -> UpdateFacts:
    """Returns the facts with what the service keeps, according to its present update status."""
    known = _facts(service)
    return dataclasses.replace(facts, kept=known.kept, described_task_id=known.described_task_id)


def started_at(service: Service) -> datetime | None:
    """Returns when the service's latest update or rollback began, or None if its status does not say."""
    return service.update_status.started_at if service.update_status is not None else None
