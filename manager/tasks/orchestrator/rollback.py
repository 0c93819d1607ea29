"""Carries out the automatic rollback of a failed service update: gives the service its previous spec, with the
registry credentials and published ports of that spec.
"""

import dataclasses

from msgspec.structs import replace

from pyswarm.common.causes import TaskCause, UpdateFacts
from pyswarm.common.docker.secret_versions import file_of
from pyswarm.common.errors import PyswarmError
from pyswarm.common.ids import new_id
from pyswarm.common.services.domain_bypass import image_ports_of, without_new_bypass
from pyswarm.common.services.published_ports import (
    is_on_host_address,
    kept_by_automatic_rollback,
    ports_of,
    with_present_addresses,
)
from pyswarm.common.services.service_versions import with_canary_settings
from pyswarm.common.services.update_messages import reason_of
from pyswarm.common.types import PortConfig, Service, ServiceSpec, TaskState
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.consensus.state.references import first_missing
from pyswarm.manager.resources.allocator.endpoints import allocate_endpoint
from pyswarm.manager.resources.allocator.ingress import ensure_ingress
from pyswarm.manager.resources.domains.closed_paths import update_closed_paths
from pyswarm.manager.resources.fileversions.following import followed, with_versions
from pyswarm.manager.resources.fileversions.leaving import leave
from pyswarm.manager.resources.volume_records.shared_databases import (
    require_no_further_writer,
    without_further_writer,
)
from pyswarm.manager.tasks.orchestrator.actions import NoteVersion, RollBack
from pyswarm.manager.tasks.orchestrator.details import end_of
from pyswarm.manager.tasks.orchestrator.plan_rollback import cannot_roll_back, rolling_back
from pyswarm.manager.tasks.orchestrator.transitions import Trigger, after_change


def note_version(tx: Transaction, service: Service, action: NoteVersion) -> None:
    """Records, on the version that the service uses of the secret or config ``action.file``, that the service is
    being rolled back from it, and why. The service then is not updated to that version again automatically.

    Does nothing unless the service's previous spec has an older version.
    """
    if service.previous_spec is not None:
        why, _ = _reason(tx.view, service, action.facts)
        leave(tx, service, _before_rotation(service, service.previous_spec).task_template, why, [action.file])


def roll_back(tx: Transaction, service: Service, action: RollBack) -> Service:
    """Returns the service rolled back to its previous spec, and makes the related changes in ``tx``, such as
    marking the secret and config versions that the service gives up.

    The result has no previous spec, so the service cannot be rolled back twice. If the rollback is impossible, for
    example because a secret, config or network of the previous spec is gone or its ports are taken, the service
    keeps its current spec and its update status says why.
    """
    spec = service.previous_spec
    if spec is None:
        return replace(service, update_status=cannot_roll_back(service, "there is no previous spec"))
    previous = with_canary_settings(_before_rotation(service, spec), service.spec)
    spec = with_present_addresses(previous, service.spec, _unusable_ports(tx.view, service, action.facts))
    keeps_addresses = spec != previous
    spec = without_further_writer(spec, service)
    kept = kept_by_automatic_rollback(service.spec, spec)
    protected = replace(spec, labels=spec.labels | kept)
    spec = without_new_bypass(protected, service.spec, image_ports_of(tx.view.tasks.by_service(service.id)))
    gone = first_missing(tx.view, spec)
    if gone:
        return replace(service, update_status=cannot_roll_back(service, f"{gone} is gone"))
    why, task_id = _reason(tx.view, service, action.facts)
    stays = leave(tx, service, spec.task_template, why, [] if action.is_noted else None)
    described_task_id = task_id if stays else ""
    if kept:
        stays.append(f"the new restrictions in {' and '.join(kept)}")
    if spec != protected:
        stays.append("the removal of the ports that would bypass the protection of its domains")
    if keeps_addresses:
        stays.append("the new addresses of its ports")
    if spec.mode != previous.mode:
        stays.append("the new number of replicas")
    facts = dataclasses.replace(action.facts, kept="; ".join(stays), described_task_id=described_task_id)
    back = after_change(tx, service, spec, Trigger.AUTOMATIC_ROLLBACK)
    back = replace(back, update_status=rolling_back(tx.now, facts))
    try:
        require_no_further_writer(back, service)
        ensure_ingress(tx, spec, new_id())
        back = allocate_endpoint(tx.view, back)
        update_closed_paths(tx, service, back)
        return back
    except PyswarmError as error:
        return replace(service, update_status=cannot_roll_back(service, str(error)))


def _unusable_ports(view: View, service: Service, facts: UpdateFacts) -> list[PortConfig]:
    """Returns the service's ports whose address has broken the update, because a task's host lacks it. The result
    is empty if that may be any of several addresses, as dropping the wrong address would open its port.
    """
    ports = ports_of(service.spec)
    for task in view.tasks.by_service(service.id):
        is_of_update = task.spec_version == service.spec_version or task.id == facts.task_id
        if is_of_update and TaskCause.NO_HOST_ADDRESS in task.status.causes:
            node = view.nodes.get(task.node_id)
            known = (node.underlay_addr, node.data_path_addr) if node is not None else ()
            suspects = [port for port in ports if is_on_host_address(port) and port.host_ip not in known]
            return suspects if len({port.host_ip for port in suspects}) == 1 else []
    return []


def _before_rotation(service: Service, stable: ServiceSpec) -> ServiceSpec:
    """Returns the service's previous spec ``stable`` without the versions that an unfinished rotation has given
    to the replicas beside its canaries.
    """
    former = {file_of(version): version for version in service.canaries.rotated_from} if service.canaries else {}
    versions = {key: former[key[1]] for key in followed(stable.task_template) if key[1] in former}
    return replace(stable, task_template=with_versions(stable.task_template, versions))


def _reason(view: View, service: Service, facts: UpdateFacts) -> tuple[str, str]:
    """Returns the reason for a rollback, and the ID of the task that it describes, if any. The reason is how the
    last task with the current spec ended, or else the reason in ``facts``.
    """
    failed = [
        task
        for task in view.tasks.by_service(service.id)
        # The task of the facts has an older spec version if the service was scaled after its update.
        if (task.spec_version == service.spec_version or task.id == facts.task_id)
        and task.status.state in (TaskState.FAILED, TaskState.REJECTED, TaskState.COMPLETE)
    ]
    if not failed:
        return reason_of(facts), ""
    last = max(failed, key=lambda task: (task.updated_at, task.id))
    return end_of(last), last.id
