"""The command ``pyswarm stack deploy``, which creates or updates a stack from Compose files."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.commands.stack.options import plan_options
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.parsing.typed_command import STACK_KEY
from pyswarm.cli.shared.errors import UsageError
from pyswarm.cli.shared.messages import warn_last
from pyswarm.cli.shared.output import emit, fail_with
from pyswarm.cli.tasks.progress.convergence import wait_all_converged
from pyswarm.cli.tasks.progress.promotion import pending_promotions, wait_for_project_promotions

if TYPE_CHECKING:
    from pyswarm.cli.deploy.planning.plan import ProjectPlan
    from pyswarm.cli.deploy.project_data.capture import DeploymentBackup


@command(
    "deploy",
    "pyswarm stack deploy -c stack.yml app\n"
    "pyswarm stack deploy -c stack.yml -c production.yml --prune --detach=false app\n"
    "cat stack.yml | pyswarm stack deploy -c - app",
)
@click.option("-d", "--detach", is_flag=True, default=None, help="Do not wait for the services to converge [true]")
@click.option("--no-backup", is_flag=True, help="Do not back up the data before an image changes or a job runs")
@click.option("-q", "--quiet", is_flag=True, help="Suppress progress output")
@click.option("--require-backup", is_flag=True, help="Change nothing unless the data is backed up first")
@plan_options
@pass_client
def deploy(
    client: Client,
    stack: str,
    files: tuple[str, ...],
    detach: bool | None,
    no_backup: bool,
    quiet: bool,
    require_backup: bool,
    **options: Any,
) -> None:
    """Deploy a new stack or update an existing stack."""
    # Imported here, so that `--help` does not need PyYAML.
    from pyswarm.cli.deploy.history.lock import project_lock
    from pyswarm.cli.deploy.history.notes import describe
    from pyswarm.cli.deploy.history.record import Recorder
    from pyswarm.cli.deploy.planning.stack_plan import StackPlanner
    from pyswarm.cli.deploy.planning.unapplied import nothing_to_do
    from pyswarm.cli.deploy.project_data.capture import DeploymentBackup

    if require_backup and no_backup:
        raise UsageError("--require-backup and --no-backup are incompatible")
    planner = StackPlanner(client, stack, files, **options)
    click.get_current_context().meta[STACK_KEY] = stack
    backup = DeploymentBackup.for_options(client, stack, require_backup=require_backup)
    with backup.checked_afterwards(), ExitStack() as locked:
        lock = locked.enter_context(project_lock(client, stack, "stack deploy", may_change_nothing=True))
        plan, recorder = planner.plan(), Recorder(client, lock)
        if not plan.is_empty or recorder.follows_half_done:
            backup_ids = () if no_backup else _back_up(client, backup, plan)
            recorder.begin(describe(stack, Path(files[0]).parent, plan, ()), backup_ids, from_files=True)
        with recorder.applying():
            ids = planner.apply()
        warn_last(planner.unresolved)
        if not planner.has_steps:
            limits = ["see the warnings"] if planner.unresolved else []
            emit(nothing_to_do(stack, plan.before, planner.unchanged_names, limits, noun="stack"))
        pending = (
            pending_promotions(client, plan.steps.services, plan.before.services.values())
            if detach is False
            else []
        )
        # As in Docker Swarm, the wait may never end, and must not hold up the deployment that repairs the stack.
        locked.close()
        if detach is False:
            services = {service_id: service_id for service_id in ids}
            promotions = partial(
                wait_for_project_promotions, client, stack, pending, recorder.way_back, quiet=quiet
            )
            unchanged = {name: plan.before.services[name]["ID"] for name in planner.unchanged_names}
            rest = partial(_wait_for_unchanged, client, stack, unchanged, promotions, quiet=quiet)
            with recorder.waiting():
                fail_with(wait_all_converged(client, services, quiet, afterwards=rest))


def _wait_for_unchanged(
    client: Client, stack: str, ids: dict[str, str], afterwards: Callable[[], None], *, quiet: bool
) -> None:
    """Waits for those of the services that are not up, and then calls ``afterwards``. ``ids`` has by name the IDs
    of the services that the deployment has not sent.
    """
    from pyswarm.cli.deploy.current.snapshot import poll_snapshot
    from pyswarm.cli.deploy.waiting.health import Phase, ProjectHealth
    from pyswarm.cli.specs.domains import warn_if_unavailable
    from pyswarm.cli.tasks.progress.unplaced import warn_of_unplaced

    snapshot = poll_snapshot(client, stack)
    health = ProjectHealth(ids, snapshot, snapshot.asked_at)
    health.observe(snapshot, snapshot.asked_at)
    awaited = {ids[name]: name for name, progress in health.statuses.items() if progress.phase is not Phase.UP}
    for service in (snapshot.services[name] for name in health.in_phase(Phase.UP)):
        warn_of_unplaced(snapshot.tasks_of(service))
        warn_if_unavailable(client, service)
    fail_with(wait_all_converged(client, awaited, quiet, afterwards, are_unchanged=True))


def _back_up(client: Client, backup: DeploymentBackup, plan: ProjectPlan) -> tuple[str, ...]:
    """Backs up the stack's data if the plan calls for that, and returns the IDs of the backups."""
    from pyswarm.cli.deploy.planning.data_changes import data_risk
    from pyswarm.cli.deploy.storage.placement.gather import complete_volumes

    changed = plan.changed_services({})
    volumes = complete_volumes(client) if any(service.has_new_image for service in changed) else []
    return backup.take(plan, data_risk(changed, volumes), has_renames=False)
