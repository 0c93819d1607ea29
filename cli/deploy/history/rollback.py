"""Shows the plan of a rollback, and has the leader carry it out. ``manager/tasks/deployments/rollback.py`` has the
rules.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

import msgspec

from pyswarm.cli.api.client import Client
from pyswarm.cli.deploy.applying.stopping import start_services
from pyswarm.cli.deploy.current.snapshot import take_snapshot
from pyswarm.cli.deploy.history.lock import HeldProjectLock, project_path
from pyswarm.cli.deploy.planning.spec_diff import Difference, difference_lines, differences
from pyswarm.cli.shared.output import emit_lines, warn
from pyswarm.cli.tasks.states import is_stopped
from pyswarm.common.types import ServiceSpec
from pyswarm.common.types.deployment import RollbackPlan, ServiceStep

if TYPE_CHECKING:
    from pyswarm.cli.api.types.specs import ServiceSpec as ServiceSpecJson


def plan_rollback(client: Client, project: str, number: int, *, with_data: bool) -> RollbackPlan:
    """Asks the leader for the plan of a rollback to the deployment ``number``. 0 lets the leader choose, usually
    the last healthy deployment before the newest one. Raises CliError for a rollback that would be refused.
    """
    answer = client.get(project_path(project, "rollback"), number=str(number), data=str(int(with_data)))
    return msgspec.convert(answer, RollbackPlan)


def plan_lines(plan: RollbackPlan) -> Iterator[str]:
    """Yields the lines that show what a rollback changes, in the form of ``compose diff``."""
    yield from (f"+ network {spec.name}" for spec in plan.networks)
    yield from (f"{'+' if file.is_new else '~'} {file.kind} {file.name}" for file in plan.files)
    yield from (f"- service {name}" for name in sorted((*plan.removed_first, *plan.removed_last)))
    for step in sorted(plan.services, key=lambda step: step.wanted.name):
        remarks = []
        if step.is_created and step.present:
            remarks.append("remove and create, as a mode cannot be changed")
        if step.wanted.mode.is_job:
            remarks.append("the job does not run")
        if step.wanted.name in plan.ended:
            remarks.append("it is meant to end, and does not run again")
        remark = f": {'; '.join(remarks)}" if remarks else ""
        yield f"{'+' if step.present is None else '~'} service {step.wanted.name}{remark}"
        yield from difference_lines(_differences(step))
        yield from (f"    ~ {reason}" for reason in step.reasons)
        if step.present is not None and step.present.image == step.wanted.image and step.has_other_image:
            yield f"    ~ earlier build of {step.wanted.image}"


def _differences(step: ServiceStep) -> list[Difference]:
    """Returns the values that a rollback changes in one service's spec, without the fields that identify the
    image's build. The list is empty for a service that does not exist now.
    """

    def shown(spec: ServiceSpec) -> ServiceSpecJson:
        extras = msgspec.structs.replace(spec.pyswarm, image_key="", build_architecture="")
        plain: ServiceSpecJson = msgspec.to_builtins(msgspec.structs.replace(spec, pyswarm=extras))
        return plain

    return [] if step.present is None else differences(shown(step.present), shown(step.wanted), {})


def announce(plan: RollbackPlan) -> None:
    """Prints a line for each service that a rollback removes first, creates or updates."""
    emit_lines(f"Removing service {name}" for name in plan.removed_first)
    emit_lines(f"{'Creating' if s.is_created else 'Updating'} service {s.wanted.name}" for s in plan.services)


def apply(client: Client, lock: HeldProjectLock, plan: RollbackPlan, *, with_data: bool) -> None:
    """Has the leader roll the project back as in ``plan``, which gives the services the specs that they had in an
    earlier deployment. Then starts the stopped services that the plan lists as running. Does not wait for tasks.
    """
    announce(plan)
    _send(client, lock, number=str(plan.number), data=str(int(with_data)))
    now = take_snapshot(client, lock.project)
    start_services(client, now, [n for n in plan.running if n in now.services and is_stopped(now.services[n])])


def remove_added(client: Client, lock: HeldProjectLock, plan: RollbackPlan) -> None:
    """Removes the services that were added since the deployment to which a rollback returns, except those that the
    rollback had to remove first. This is the rollback's last step, as the code that was rolled back may have
    needed them until now.
    """
    if plan.removed_last:
        emit_lines(f"Removing service {name}" for name in plan.removed_last)
        _send(client, lock, number=str(plan.number), prune="1")


def _send(client: Client, lock: HeldProjectLock, **query: str) -> None:
    path = project_path(lock.project, "rollback")
    warn(client.request("POST", path, {"token": lock.token, **query}))
