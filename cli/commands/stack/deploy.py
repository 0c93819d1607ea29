"""The command ``pyswarm stack deploy``, which creates or updates a stack from Compose files."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.deploy.stack.deployment import StackDeployer, StackFile, allowed_by_policy
from pyswarm.cli.deploy.stack.service_request import ServiceRequest, image_of, service_request
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.parsing.typed_command import STACK_KEY
from pyswarm.cli.shared.errors import UsageError
from pyswarm.cli.shared.output import fail_with
from pyswarm.cli.specs.digests import ImageResolver
from pyswarm.cli.specs.registry_auth import registry_auth
from pyswarm.cli.tasks.progress.convergence import wait_all_converged

if TYPE_CHECKING:
    from pyswarm.cli.api.types.specs import ServiceSpec
    from pyswarm.cli.deploy.planning.plan import ProjectPlan
    from pyswarm.cli.deploy.project_data.capture import DeploymentBackup


@command(
    "deploy",
    "pyswarm stack deploy -c stack.yml app\n"
    "pyswarm stack deploy -c stack.yml -c production.yml --prune --detach=false app\n"
    "cat stack.yml | pyswarm stack deploy -c - app",
)
@click.argument("stack", metavar="STACK")
@click.option("-c", "--compose-file", "files", multiple=True, help='Path to a Compose file, or "-" for stdin')
@click.option("-d", "--detach", is_flag=True, default=None, help="Do not wait for the services to converge [true]")
@click.option("--no-backup", is_flag=True, help="Do not back up the data before an image changes or a job runs")
@click.option("--prune", is_flag=True, help="Remove services that are no longer referenced")
@click.option("-q", "--quiet", is_flag=True, help="Suppress progress output")
@click.option("--require-backup", is_flag=True, help="Change nothing unless the data is backed up first")
@click.option(
    "--resolve-image",
    type=click.Choice(["always", "changed", "never"]),
    default="always",
    help="When to resolve image tags to digests [always]",
)
@click.option("--with-registry-auth", is_flag=True, help="Send your registry credentials to the nodes")
@pass_client
def deploy(
    client: Client,
    stack: str,
    files: tuple[str, ...],
    detach: bool | None,
    no_backup: bool,
    prune: bool,
    quiet: bool,
    require_backup: bool,
    resolve_image: str,
    with_registry_auth: bool,
) -> None:
    """Deploy a new stack or update an existing stack."""
    # Imported here, so that `--help` does not need PyYAML.
    from pyswarm.cli.composefile.convert.contents import read_contents
    from pyswarm.cli.composefile.convert.host import check_policy, needs
    from pyswarm.cli.deploy.current.snapshot import take_snapshot
    from pyswarm.cli.deploy.history.lock import project_lock
    from pyswarm.cli.deploy.history.notes import describe
    from pyswarm.cli.deploy.history.record import Recorder
    from pyswarm.cli.deploy.planning.databases import require_no_orphan_in_stack
    from pyswarm.cli.deploy.planning.stack_plan import plan_stack
    from pyswarm.cli.deploy.project_data.capture import DeploymentBackup
    from pyswarm.cli.deploy.stack.files import read_stack
    from pyswarm.cli.deploy.stack.port_addresses import require_no_open_port

    if require_backup and no_backup:
        raise UsageError("--require-backup and --no-backup are incompatible")
    loaded, wanted = read_stack(stack, files)
    contents = [StackFile.of(*content) for content in read_contents(wanted, loaded.files)]
    images = {image_of(spec) for spec in wanted.services}
    auths = {image: registry_auth(image) for image in images} if with_registry_auth else {}
    click.get_current_context().meta[STACK_KEY] = stack
    resolver = ImageResolver(client)
    backup = DeploymentBackup.for_options(client, stack, require_backup=require_backup)
    unresolved: dict[str, list[str]] = {}

    def request_of(spec: ServiceSpec, present: ServiceSpec | None) -> ServiceRequest:
        request = service_request(spec, present, resolver, resolve_image, auths.get(image_of(spec), ""))
        # The resolver gives its warnings only once, and the plan asks first.
        return request._replace(unresolved=unresolved.setdefault(spec["Name"], request.unresolved))

    with backup.checked_afterwards(), ExitStack() as locked:
        lock = locked.enter_context(project_lock(client, stack, "stack deploy", may_change_nothing=True))
        deployment, recorder = StackDeployer(client, stack), Recorder(client, lock)
        require_no_open_port(stack, loaded.config, loaded.files, deployment.services)
        if (needed := needs(loaded.config)) and (allowed := allowed_by_policy(client)) is not None:
            check_policy(needed, loaded.files, allowed)
        specs = {spec["Name"]: spec for spec in wanted.services}
        orphans = [service for name, service in deployment.services.items() if name not in specs]
        steps = deployment.check(wanted, contents, orphans if prune else [])
        if not prune:
            require_no_orphan_in_stack(wanted.services, orphans, lambda: take_snapshot(client, stack))
        present = {name: service["Spec"] for name, service in deployment.services.items()}
        plan = plan_stack(client, stack, steps, {n: request_of(spec, present.get(n)) for n, spec in specs.items()})
        if not plan.is_empty or recorder.follows_half_done:
            backup_ids = () if no_backup else _back_up(client, backup, plan)
            recorder.begin(describe(stack, Path(files[0]).parent, plan, ()), backup_ids)
        with recorder.applying():
            ids = deployment.apply(steps, request_of)
        # As in Docker Swarm, the wait may never end, and must not hold up the deployment that repairs the stack.
        locked.close()
        if detach is False:
            with recorder.waiting():
                fail_with(wait_all_converged(client, {service_id: service_id for service_id in ids}, quiet))


def _back_up(client: Client, backup: DeploymentBackup, plan: ProjectPlan) -> tuple[str, ...]:
    """Backs up the stack's data if the plan calls for that, and returns the IDs of the backups."""
    from pyswarm.cli.deploy.planning.data_changes import ChangedService, may_change_data
    from pyswarm.cli.deploy.storage.placement.gather import complete_volumes

    changed = [ChangedService(change.request.spec, change.has_new_image) for change in plan.services.values()]
    volumes = complete_volumes(client) if any(service.has_new_image for service in changed) else []
    return backup.take(plan, may_change_data=may_change_data(changed, volumes), has_renames=False)
