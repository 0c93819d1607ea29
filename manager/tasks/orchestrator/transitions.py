"""The transitions of a service's update: what a change makes of its previous spec, its canaries and its update
status. Pure. ``plan_update.py`` advances the update between changes.

- A change makes the current spec the previous spec, the target of a rollback, and lets a new update begin.
- Scaling and relabelling do not affect an update that is under way or paused. But the rollback of a stack or
  project always ends a pause.
- A spec that is not yet known to work (``trial.py``) does not become the previous spec by a change that brings no
  new version. A restart keeps the previous spec too, unless its failure would be rolled back.
- An automatic rollback leaves no previous spec.

A service with the label ``pyswarm.update.canary`` gives a new version only to that many slots, the *canaries*.

- The stable version stays the previous spec until the promotion, also if a further update replaces the canaries.
  So a version that was never promoted is never the target of a rollback.
- If the update follows another that is unfinished, the stable version is the one that most replicas run.
- A restart, a rotation and the mere removal of a domain go to both versions. If such a rotation fails during the
  wait, the service is rolled back to the stable version as it was before.
- Canaries that must join or leave the ingress network for a domain are replaced by an update of their own.
- A rollback, an update back to the stable version, and the removal of the label end the canaries.
"""

from collections.abc import Callable, Sequence
from datetime import datetime
from enum import Enum, auto

from msgspec.structs import replace

from pyswarm.common.compatibility.previous_release import NEW_FORMAT
from pyswarm.common.docker.image_volumes import without_volumes
from pyswarm.common.docker.labels import DOMAIN_LABEL, DOMAIN_REDIRECT_LABEL
from pyswarm.common.domains.labels import format_domain, labels_of, parse_domains
from pyswarm.common.services.meaning import means_same
from pyswarm.common.services.published_ports import ports_of
from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.types import GivenAuth, Node, Service, ServiceSpec, Task, UpdateConfig, UpdateStatus
from pyswarm.common.types.service import Canaries
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.resources.allocator.ingress import uses_mesh
from pyswarm.manager.resources.fileversions.following import Versions, followed, with_versions
from pyswarm.manager.tasks.orchestrator.change_kinds import ChangeKind, classify_change
from pyswarm.manager.tasks.orchestrator.dirty import domain_port_of, has_other_ports, is_clean
from pyswarm.manager.tasks.orchestrator.plan_rollback import is_halted, is_unfinished, started
from pyswarm.manager.tasks.orchestrator.trial import is_on_trial
from pyswarm.manager.tasks.orchestrator.version_watch import is_watched


class Trigger(Enum):
    """What gives a service another spec."""

    UPDATE = auto()
    #: ``compose restart``.
    RESTART = auto()
    #: ``service rollback``.
    ROLLBACK = auto()
    AUTOMATIC_ROLLBACK = auto()
    #: The rollback of a stack or project, which is an update that has no canaries.
    DEPLOYMENT_ROLLBACK = auto()


def after_change(
    tx: Transaction, service: Service, spec: ServiceSpec, trigger: Trigger, stable_versions: Versions | None = None
) -> Service:
    """Returns the service with ``spec``, and with the previous spec, the canaries and the update status that
    follow. It changes nothing in ``tx``. The caller gives a rollback its status, and allocates the endpoint.

    ``stable_versions`` are new versions of the secrets and configs that only the stable version follows.
    """
    present, previous = service.spec, service.previous_spec
    changed, kind = _with_spec(service, spec), classify_change(present, spec)
    if kind.is_new_version and tx.can_store(NEW_FORMAT):
        changed = replace(changed, release_index=service.version.index)
    if trigger is Trigger.AUTOMATIC_ROLLBACK:
        changed = replace(changed, pull_auth=service.previous_pull_auth)
        return replace(changed, previous_spec=None, previous_pull_auth=GivenAuth(), previous_dependencies_met=None)
    if trigger is Trigger.ROLLBACK:
        return changed if service.canaries is None else _with_previous(changed, service, spec)
    ends_pause = trigger is Trigger.DEPLOYMENT_ROLLBACK and is_halted(service)
    if kind is ChangeKind.SCALE_OR_LABELS and is_unfinished(service) and not ends_pause:
        changed = replace(changed, spec_version=service.spec_version, update_status=service.update_status)
    if service.canaries is not None and previous is not None:
        stable = _stable_spec_after(previous, present, spec, kind, stable_versions or {})
        changed = _with_previous(changed, service, stable)
        has_new_version = classify_change(stable, spec).is_new_version
        if has_new_version and spec.canary_count and trigger is not Trigger.DEPLOYMENT_ROLLBACK:
            # After such a scale-down, the last stable replica could become a canary. A new version needs it.
            shrinks = 0 < spec.replicas <= min(spec.canary_count, present.replicas - 1)
            keeps = shrinks or (service.canaries.keeps_stable and spec.canary_count == present.canary_count)
            keeps_stable = keeps and not kind.is_new_version and tx.can_store(NEW_FORMAT)
            canaries = replace(service.canaries, keeps_stable=keeps_stable)
            return _with_kept_canaries(service, changed, canaries, kind)
        return replace(changed, update_status=None) if service.awaits_promotion else changed
    tasks = tx.view.tasks.by_service(service.id)
    on_trial = is_on_trial(service, tasks, tx.view.nodes.get, tx.now)
    if kind.is_new_version and spec.canary_count and trigger is Trigger.UPDATE:
        wanted = [task for task in tasks if task.is_wanted]
        if _affects_tasks(changed, present, wanted, tx.view.nodes.get):
            return _with_first_canaries(service, changed, wanted, on_trial=on_trial)
    if trigger is Trigger.RESTART and (spec.update_config or UpdateConfig()).failure_action != "rollback":
        on_trial = True
    elif kind <= ChangeKind.SCALE_OR_LABELS and is_watched(service, tasks, tx.now):
        on_trial = True  # a crash can still roll back the last rotation
    # A new build counts as another image, unless the current build is known to fail.
    is_same_spec = not kind.is_new_version or (kind is ChangeKind.REBUILD and is_halted(service))
    if previous is not None and on_trial and is_same_spec:
        return _with_previous(changed, service, _scaled_along(previous, present, spec))
    return changed


def promoted(service: Service, at: datetime) -> Service:
    """Returns the service with its update going on to all replicas. The caller allocates the endpoint."""
    return replace(service, canaries=None, update_status=service.update_status and started(at))


def with_update_status(service: Service, status: UpdateStatus | None) -> Service:
    """Returns the service with this status. A rotation has succeeded once the canaries await promotion again."""
    if service.canaries is not None and (status is None or status.awaits_promotion):
        service = replace(service, canaries=replace(service.canaries, rotated_from=()))
    return replace(service, update_status=status)


def _with_spec(service: Service, spec: ServiceSpec) -> Service:
    """Returns the service with the new ``spec``, and without update status and canaries. Its current spec and
    registry credentials are kept as the previous ones, for a rollback.
    """
    return replace(
        service,
        spec=spec,
        previous_spec=service.spec,
        previous_pull_auth=service.pull_auth,
        spec_version=service.version.index,
        update_status=None,
        canaries=None,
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


def _with_previous(changed: Service, service: Service, previous: ServiceSpec) -> Service:
    """Returns ``changed`` with this previous spec, and with what belongs to the previous spec of ``service``."""
    return replace(
        changed,
        previous_spec=previous,
        previous_pull_auth=service.previous_pull_auth,
        previous_dependencies_met=service.previous_dependencies_met,
    )


def _scaled_along(previous: ServiceSpec, present: ServiceSpec, spec: ServiceSpec) -> ServiceSpec:
    """Returns the ``previous`` spec with the scale of ``spec``, if that differs from the ``present`` scale."""
    return previous if spec.mode == present.mode else replace(previous, mode=spec.mode)


def _affects_tasks(
    changed: Service, present: ServiceSpec, wanted: Sequence[Task], node_of: Callable[[str], Node | None]
) -> bool:
    """Returns False if only the placement has changed, and none of the ``wanted`` tasks has to move."""
    newest = versions_of(changed).newest
    stay = bool(wanted) and all(is_clean(newest, task, node_of(task.node_id)) for task in wanted)
    return not stay or set(ports_of(present)) != set(ports_of(changed.spec))


def _with_first_canaries(service: Service, changed: Service, wanted: Sequence[Task], *, on_trial: bool) -> Service:
    """Returns ``changed``, which is ``service`` with a new version, with canaries. ``on_trial`` says that the spec
    before the update is not known to work.
    """
    previous, endpoint = service.previous_spec, service.endpoint
    if on_trial and (canaries := _earlier_canaries(service, wanted)) and previous is not None:
        changed = _with_previous(changed, service, previous)
        if not classify_change(previous, changed.spec).is_new_version:
            return changed
    else:
        canaries = Canaries(
            stable_spec_version=service.spec_version,
            stable_ports=endpoint.ports,
            stable_mesh_id=endpoint.mesh_network_id,
            stable_domain_port=domain_port_of(versions_of(service).newest),
            stable_domain_target=endpoint.domain_target,
        )
    return replace(changed, canaries=canaries)


def _earlier_canaries(service: Service, wanted: Sequence[Task]) -> Canaries | None:
    """Returns canaries whose stable version is the service's previous spec, or None if fewer replicas serve with
    that spec than with the current spec.
    """

    def serving_with(spec: ServiceSpec) -> list[Task]:
        same_build = (task for task in wanted if task.is_serving and task.image_key == spec.pyswarm.image_key)
        return [task for task in same_build if means_same(without_volumes(task.spec), spec.task_template)]

    if service.previous_spec is None:
        return None
    old, new = serving_with(service.previous_spec), serving_with(service.spec)
    if old == new and set(ports_of(service.previous_spec)) != set(ports_of(service.spec)):
        # The two specs have the same template, so only the ports tell their tasks apart.
        newest = versions_of(service).newest
        old = [task for task in old if has_other_ports(newest, task)]
        new = [task for task in new if not has_other_ports(newest, task)]
    if not old or len(old) < len(new):
        return None
    task = min(old, key=lambda task: task.spec_version)
    return Canaries(
        stable_spec_version=task.spec_version,
        stable_ports=task.ports,
        stable_mesh_id=task.mesh_network_id,
        stable_domain_port=task.domain_port,
        stable_domain_target=task.domain_target,
    )


def _with_kept_canaries(service: Service, changed: Service, canaries: Canaries, kind: ChangeKind) -> Service:
    """Returns ``changed``, which is ``service`` after a change of this ``kind``, with these canaries."""
    if kind > ChangeKind.ROTATION:
        return replace(changed, canaries=replace(canaries, rotated_from=()))
    moves_network = _joins_or_leaves_ingress(service, changed.spec)
    if moves_network and not is_halted(service):
        changed = replace(changed, spec_version=service.version.index, update_status=None)
    if not service.awaits_promotion:
        return replace(changed, canaries=canaries)
    before = followed(versions_of(service).stable.template)
    after = followed((changed.previous_spec or changed.spec).task_template)
    rotated_from = tuple(before.values()) if before != after else ()
    changed = replace(changed, canaries=replace(canaries, rotated_from=rotated_from))
    keeps_tasks = kind < ChangeKind.ROTATION and not rotated_from and not moves_network
    if keeps_tasks and changed.spec.canary_count == service.spec.canary_count:
        return replace(changed, spec_version=service.spec_version, update_status=service.update_status)
    return replace(changed, update_status=None)


def _joins_or_leaves_ingress(service: Service, spec: ServiceSpec) -> bool:
    """Returns whether ``spec`` adds the first domain of a service without networks, or removes the last."""
    if spec.task_template.networks or spec.labels == service.spec.labels:
        return False
    return uses_mesh(spec) != bool(service.endpoint.mesh_network_id)


def _stable_spec_after(
    stable: ServiceSpec, present: ServiceSpec, spec: ServiceSpec, kind: ChangeKind, versions: Versions
) -> ServiceSpec:
    """Returns the ``stable`` spec with these ``versions``, and with its share of a change from ``present`` to
    ``spec``: the scale, a restart, removed domains, and rotated secrets and configs. Domains, secrets and configs
    that change with a new version of the application belong to that version.
    """
    template = with_versions(stable.task_template, versions)
    if kind is ChangeKind.RESTART:
        template = replace(template, force_update=template.force_update + 1)
    if not kind.is_new_version:
        rotated = followed(spec.task_template).items() - followed(present.task_template).items()
        template = with_versions(template, dict(rotated))
        stable = replace(stable, labels=stable.labels | _domain_labels_after(stable, present, spec))
    return _scaled_along(replace(stable, task_template=template), present, spec)


def _domain_labels_after(stable: ServiceSpec, present: ServiceSpec, spec: ServiceSpec) -> dict[str, str]:
    """Returns the labels that take those domains and redirects from the ``stable`` spec that a change from
    ``present`` to ``spec`` removes. The names that replace them are added, so that a rollback leaves a site.
    """
    labels = {}
    for label in (DOMAIN_LABEL, DOMAIN_REDIRECT_LABEL):
        own, before, after = (parse_domains(labels_of(each).get(label, "")) for each in (stable, present, spec))
        kept = {domain: port for domain, port in own.items() if domain in after or domain not in before}
        if kept != own:
            kept |= {domain: port for domain, port in after.items() if domain not in before}
            labels[label] = ",".join(format_domain(domain, port) for domain, port in kept.items())
    return labels
