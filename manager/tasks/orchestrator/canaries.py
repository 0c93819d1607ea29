"""Decides when an update has canaries, and which version each slot is to run meanwhile. Pure.

A service with the label ``pyswarm.update.canary`` gives a new version only to that many slots, the *canaries*. The
other slots run the *stable* version, which is the service's previous spec, until a user promotes the update.

- The rolling update works as usual, but compares each task with the version of its own slot. Where it would
  complete, it awaits promotion instead. It is then still under way, so a canary's failure fails the update.
- A further update replaces the canaries, and keeps the stable version as the previous spec.
- A restart, and a change of nothing but the versions of secrets and configs, go to both versions. If such a
  rotation fails during the wait, the service is rolled back to the stable version as it was before.
- A rollback, an update back to the stable version, and the removal of the label end the canaries.
- If the update follows another that is unfinished, the stable version is the one that most replicas run.

``features/canary_slots.py`` chooses the slots.
"""

from collections.abc import Callable, Sequence
from datetime import datetime

from msgspec.structs import replace

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.docker.image_volumes import without_volumes
from pyswarm.common.docker.secret_versions import file_of
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.services.meaning import means_same
from pyswarm.common.services.published_ports import kept_by_automatic_rollback
from pyswarm.common.types import (
    EndpointSpec,
    Node,
    PortConfig,
    Service,
    ServiceSpec,
    Task,
    TaskEvent,
    UpdateStatus,
)
from pyswarm.common.types.service import Canaries
from pyswarm.common.types.task import MADE_BY_UPDATE
from pyswarm.manager.consensus.state.taskhistory import KEPT, with_history_event
from pyswarm.manager.resources.fileversions.following import Versions, followed, with_versions
from pyswarm.manager.tasks.orchestrator.dirty import domain_port_of, is_clean
from pyswarm.manager.tasks.orchestrator.plan_rollback import is_halted, started


def is_canary(service: Service, slot_key: int | str) -> bool:
    """Returns whether the slot is a canary of an update that is not promoted yet."""
    return service.canaries is not None and str(slot_key) in service.canaries.slots


def for_slot(service: Service, slot_key: int | str) -> Service:
    """Returns the service with the spec that this slot is to run."""
    return service if is_canary(service, slot_key) else stable_service(service)


def stable_service(service: Service) -> Service:
    """Returns the service as the slots other than its canaries see it. A service without canaries is returned
    unchanged. The result is only for decisions, and must not be stored.
    """
    canaries, spec = service.canaries, service.previous_spec
    if canaries is None or spec is None:
        return service
    endpoint = replace(service.endpoint, ports=canaries.stable_ports, mesh_network_id=canaries.stable_mesh_id)
    if canaries.stable_domain_port is not None:
        endpoint = replace(
            endpoint, domain_port=canaries.stable_domain_port, domain_target=canaries.stable_domain_target
        )
    return replace(
        service,
        spec=replace(spec, labels=spec.labels | kept_by_automatic_rollback(service.spec, spec)),
        spec_version=canaries.stable_spec_version,
        endpoint=endpoint,
        pull_auth=service.previous_pull_auth,
        update_status=service.update_status if is_halted(service) else None,
    )


def as_stable_task(service: Service, task: Task, at: datetime) -> Task:
    """Returns a new task of the stable version with a note in its history that says why it has that version."""
    why = "the stable version, because the update is not promoted"
    task = with_history_event(task, TaskEvent(at=at, event=KEPT, why=why, spec_version=service.spec_version))
    # The task requires the same of a node as the slot's old task did.
    return replace(task, may_lack_node=True)


def renews_stable_task(service: Service, task: Task) -> bool:
    """Returns whether the present update has created the task in a slot of the stable version, for example for a
    rotated secret.
    """
    if service.canaries is None or task.reason != MADE_BY_UPDATE:
        return False
    return any(event.event == KEPT and event.spec_version == service.spec_version for event in task.history)


def promoted(service: Service, at: datetime) -> Service:
    """Returns the service with its update going on to all replicas. Raises FailedPrecondition if the service has
    no canaries, or if they have failed.
    """
    name = service.spec.name
    if service.canaries is None:
        raise FailedPrecondition(f"service {name} has no canaries to promote")
    if is_halted(service):
        raise FailedPrecondition(
            f"the update of {name} has failed, so it cannot be promoted: update the service again, or run "
            f"{quoted_command('pyswarm service rollback', name)}"
        )
    return replace(service, canaries=None, update_status=service.update_status and started(at))


def with_first_canaries(
    service: Service,
    changed: Service,
    tasks: Sequence[Task],
    node_of: Callable[[str], Node | None],
    *,
    on_trial: bool,
) -> Service:
    """Returns ``changed``, which is ``service`` after an update, with canaries if the update brings a new version
    and the service asks for canaries. ``on_trial`` says that the spec before the update is not known to work.
    """
    if not changed.spec.canary_count or _is_same_version(service.spec, changed.spec):
        return changed
    wanted = [task for task in tasks if task.is_wanted]
    is_unaffected = bool(wanted) and all(is_clean(changed, task, node_of(task.node_id)) for task in wanted)
    if is_unaffected and _ports(service.spec) == _ports(changed.spec):
        return changed  # only the placement has changed, and no task has to move
    if on_trial and (earlier := _earlier_canaries(service, wanted)) and service.previous_spec is not None:
        changed = _with_stable(changed, service, service.previous_spec)
        return (
            changed
            if _is_same_version(service.previous_spec, changed.spec)
            else replace(changed, canaries=earlier)
        )
    endpoint = service.endpoint
    canaries = Canaries(
        stable_spec_version=service.spec_version,
        stable_ports=endpoint.ports,
        stable_mesh_id=endpoint.mesh_network_id,
        stable_domain_port=domain_port_of(service),
        stable_domain_target=endpoint.domain_target,
    )
    return replace(
        changed,
        canaries=canaries,
        previous_spec=service.spec,
        previous_pull_auth=service.pull_auth,
        previous_dependencies_met=service.dependencies_met,
    )


def _earlier_canaries(service: Service, wanted: Sequence[Task]) -> Canaries | None:
    """Returns canaries whose stable version is the service's previous spec, or None if fewer replicas serve with
    that spec than with the current spec.
    """

    def serving_with(spec: ServiceSpec) -> list[Task]:
        same_build = (task for task in wanted if task.is_serving and task.image_key == spec.pyswarm.image_key)
        return [task for task in same_build if means_same(without_volumes(task.spec), spec.task_template)]

    old = serving_with(service.previous_spec) if service.previous_spec is not None else []
    if not old or len(old) < len(serving_with(service.spec)):
        return None
    task = min(old, key=lambda task: task.spec_version)
    return Canaries(
        stable_spec_version=task.spec_version,
        stable_ports=task.ports,
        stable_mesh_id=task.mesh_network_id,
        stable_domain_port=task.domain_port,
        stable_domain_target=task.domain_target,
    )


def with_kept_canaries(
    service: Service, changed: Service, *, is_restart: bool = False, stable_versions: Versions | None = None
) -> Service:
    """Returns ``changed``, which is ``service`` after a change, with the canaries and the stable version that the
    service had. ``changed`` is returned as it is if the service had no canaries. ``stable_versions`` are new
    versions of the secrets and configs that only the stable version follows.
    """
    present, spec = service.spec, changed.spec
    if service.canaries is None or service.previous_spec is None:
        return changed
    stable = _stable_spec_after(service.previous_spec, present, spec, is_restart=is_restart)
    stable = replace(stable, task_template=with_versions(stable.task_template, stable_versions or {}))
    changed = _with_stable(changed, service, stable)
    if not spec.canary_count or _is_same_version(stable, spec):
        return without_canaries(changed)
    keeps_version = _is_same_version(present, spec)
    rotated_from = service.canaries.rotated_from if keeps_version else ()
    if not service.awaits_promotion:
        return replace(changed, canaries=replace(service.canaries, rotated_from=rotated_from))
    former = followed(service.previous_spec.task_template)
    rotated_from = tuple(former.values()) if keeps_version and former != followed(stable.task_template) else ()
    changed = replace(changed, canaries=replace(service.canaries, rotated_from=rotated_from))
    is_same = keeps_version and followed(present.task_template) == followed(spec.task_template)
    if is_same and not rotated_from and spec.canary_count == present.canary_count:
        return replace(changed, spec_version=service.spec_version, update_status=service.update_status)
    return replace(changed, update_status=None)


def before_rotation(service: Service, stable: ServiceSpec) -> ServiceSpec:
    """Returns the service's previous spec ``stable`` without the versions that an unfinished rotation has given
    to the replicas beside its canaries.
    """
    former = {file_of(version): version for version in service.canaries.rotated_from} if service.canaries else {}
    versions = {key: former[key[1]] for key in followed(stable.task_template) if key[1] in former}
    return replace(stable, task_template=with_versions(stable.task_template, versions))


def with_update_status(service: Service, status: UpdateStatus | None) -> Service:
    """Returns the service with this status. A rotation has succeeded once the canaries await promotion again."""
    if service.canaries is not None and (status is None or status.awaits_promotion):
        service = replace(service, canaries=replace(service.canaries, rotated_from=()))
    return replace(service, update_status=status)


def without_canaries(service: Service) -> Service:
    """Returns the service without canaries, so that its current spec goes to all replicas."""
    return replace(
        service, canaries=None, update_status=None if service.awaits_promotion else service.update_status
    )


def _stable_spec_after(
    stable: ServiceSpec, present: ServiceSpec, spec: ServiceSpec, *, is_restart: bool
) -> ServiceSpec:
    """Returns the ``stable`` spec with its share of a change from ``present`` to ``spec``: the scale, a restart,
    and rotated secrets and configs. Versions that come with a new release belong to that release.
    """
    template = stable.task_template
    if is_restart:
        template = replace(template, force_update=template.force_update + 1)
    if is_restart or _is_same_version(present, spec):
        rotated = followed(spec.task_template).items() - followed(present.task_template).items()
        template = with_versions(template, dict(rotated))
    return replace(stable, task_template=template, mode=stable.mode if spec.mode == present.mode else spec.mode)


def _with_stable(changed: Service, service: Service, stable: ServiceSpec) -> Service:
    """Returns ``changed`` with ``stable`` as its previous spec, and with what belongs to the previous spec of
    ``service``.
    """
    return replace(
        changed,
        previous_spec=stable,
        previous_pull_auth=service.previous_pull_auth,
        previous_dependencies_met=service.previous_dependencies_met,
    )


def _is_same_version(old: ServiceSpec, new: ServiceSpec) -> bool:
    """Returns whether two specs ask for the same tasks, apart from the versions of secrets and configs."""
    old_key, extras = old.pyswarm.image_key, new.pyswarm
    is_other_build = extras.image_key not in ("", old_key) and (bool(old_key) or extras.image_rebuilt)
    template = with_versions(old.task_template, followed(new.task_template))
    return not is_other_build and _ports(old) == _ports(new) and means_same(template, new.task_template)


def _ports(spec: ServiceSpec) -> set[PortConfig]:
    return set((spec.endpoint_spec or EndpointSpec()).ports)
