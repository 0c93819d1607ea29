"""Keeps a deployment from starting a second database server on one data directory. Pure.

1. The replicas of one service do not begin to share a database's data.
2. A service does not get the data of an orphaned database service that stays. That holds even if the orphan is
   stopped, because it could be started again.
3. If an earlier release has deployed such a pair, the service is started or updated only while the orphan has no
   tasks.
4. A database service that is removed is stopped first. Its data goes to another service only if its tasks are
   known to have ended.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import TYPE_CHECKING

import msgspec

from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.tasks.states import is_stopped, may_run, slot_of
from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.docker.databases import database_mounts, require_one_writer, shared_database
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.types import ServiceSpec

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service
    from pyswarm.cli.api.types.specs import ServiceSpec as ServiceSpecJson
    from pyswarm.cli.deploy.current.snapshot import ProjectSnapshot
    from pyswarm.cli.deploy.storage.data_guard.facts import DataChoice
    from pyswarm.common.types.deployment import RollbackPlan


def require_no_second_replica(specs: Iterable[ServiceSpecJson], deployed: Mapping[str, Service]) -> None:
    """Raises CliError if one of the specs would give a database's volume a further replica, compared with the
    ``deployed`` services. A leader of the previous release would only warn.
    """
    for spec in specs:
        before = [_spec_of(deployed[spec["Name"]])] if spec["Name"] in deployed else []
        try:
            require_one_writer(msgspec.convert(spec, ServiceSpec), before)
        except InvalidArgument as exc:
            raise CliError(str(exc)) from exc


def starting_specs(
    before: ProjectSnapshot, changed: Mapping[str, ServiceSpecJson], selected: Iterable[str]
) -> list[ServiceSpec]:
    """Returns the specs with which a deployment starts tasks: the ``changed`` specs, and the present specs of the
    other ``selected`` services that are stopped.
    """
    specs = [msgspec.convert(spec, ServiceSpec) for spec in changed.values()]
    for name in selected:
        if name not in changed and name in before.services and is_stopped(before.services[name]):
            specs.append(_spec_of(before.services[name]))
    return specs


def require_no_orphan_on_data(
    before: ProjectSnapshot, orphans: Collection[Service], starting: Iterable[ServiceSpec], choice: DataChoice
) -> None:
    """Raises CliError if one of the ``starting`` services would run a database server on the data of one of the
    ``orphans``. The message repeats the user's command and ``choice``, with ``--remove-orphans``.
    """
    keep_data = [option("--keep-data")] if choice.answer == "keep" else []
    start_empty = [option("--start-empty")] if choice.answer == "empty" else []
    command = quoted_command(choice.command, *keep_data, *start_empty, option("--remove-orphans"))
    _refuse_sharing(before, orphans, starting, f"run {command}")


def _refuse_sharing(
    before: ProjectSnapshot, orphans: Collection[Service], starting: Iterable[ServiceSpec], remedy: str
) -> None:
    for spec in starting:
        present = before.services.get(spec.name)
        for orphan in orphans:
            orphan_spec = _spec_of(orphan)
            shared = shared_database(spec, orphan_spec)
            if shared is None:
                continue
            was_shared = present is not None and shared_database(_spec_of(present), orphan_spec) is not None
            if was_shared and not any(map(may_run, before.tasks_of(orphan))):
                continue
            mount, database = shared
            raise CliError(
                f"{spec.name} would share {mount.source} with {orphan_spec.name}, which the files no longer "
                f"define, and two writers corrupt the data of {database}: to stop and remove such services first, "
                f"{remedy}"
            )


def require_no_orphan_in_stack(
    specs: Iterable[ServiceSpecJson], orphans: Collection[Service], snapshot: ProjectSnapshot
) -> None:
    """Does for a stack what ``require_no_orphan_on_data`` does for a project. A stack's volume is separate on
    each host, so databases that are pinned apart do not meet.
    """
    if not databases_among(orphans):
        return
    for spec in (msgspec.convert(each, ServiceSpec) for each in specs):
        sharing = [orphan for orphan in orphans if shared_database(spec, _spec_of(orphan))]
        if near := [orphan for orphan in sharing if not _are_pinned_apart(spec, _spec_of(orphan))]:
            _refuse_sharing(snapshot, near, [spec], "repeat the command with --prune")


def _are_pinned_apart(first: ServiceSpec, second: ServiceSpec) -> bool:
    """Returns whether the constraints of two services require different values for one attribute of a node."""
    ours, theirs = _required_values(first), _required_values(second)
    return any(theirs.get(key, value) != value for key, value in ours.items())


def _required_values(spec: ServiceSpec) -> dict[str, str]:
    parts = (text.lower().partition("==") for text in spec.task_template.placement.constraints)
    return {key.strip(): value.strip() for key, is_equality, value in parts if is_equality}


def databases_among(services: Iterable[Service]) -> list[str]:
    """Returns the names of the services that write to the data of a known database server, except jobs."""
    specs = [spec for spec in map(_spec_of, services) if not spec.mode.is_job]
    return [spec.name for spec in specs if any(database_mounts(spec.task_template.container_spec))]


def replaced_databases(gone: Iterable[Service], starting: Collection[ServiceSpec]) -> list[str]:
    """Returns the names of those services in ``gone`` on whose data one of the ``starting`` services runs a
    database server.
    """
    return [old.name for old in map(_spec_of, gone) if any(shared_database(new, old) for new in starting)]


def replaced_by_rollback(before: ProjectSnapshot, plan: RollbackPlan) -> list[str]:
    """Returns the names of the services that a rollback removes, and on whose data it starts a database server."""
    changed = {step.wanted.name: msgspec.to_builtins(step.wanted) for step in plan.services}
    recreated = [step.wanted.name for step in plan.services if step.is_created]
    removed = {*plan.removed_first, *plan.removed_last, *recreated}
    gone = [service for name, service in before.services.items() if name in removed]
    return replaced_databases(gone, starting_specs(before, changed, plan.running))


def require_known_end(snapshot: ProjectSnapshot, names: Iterable[str]) -> None:
    """Raises CliError if one of the services ``names`` may still run on a node that is down, where nothing can
    stop it. A task does not count once its slot has continued on another node, as after a failover.
    """
    for name in names:
        if name not in snapshot.services:
            continue
        tasks = snapshot.tasks_of(snapshot.services[name])
        for task in {slot_of(task): task for task in tasks if "NodeID" in task}.values():
            if may_run(task) and snapshot.is_lost(task) and task["NodeID"] in snapshot.nodes:
                raise CliError(
                    f"{snapshot.name(task)} may still write to its database on {snapshot.hostname(task)}, which "
                    "is down: try again once that node is back, or once the service has failed over"
                )


def _spec_of(service: Service) -> ServiceSpec:
    return msgspec.convert(service["Spec"], ServiceSpec)
