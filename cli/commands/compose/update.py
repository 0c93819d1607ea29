"""The command ``pyswarm compose update``, which deploys the images that ``compose drill --pull`` has rehearsed."""

from __future__ import annotations

from copy import deepcopy
from typing import TYPE_CHECKING, Any

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.commands.compose.project import project_name
from pyswarm.cli.deploy.history.lock import project_lock
from pyswarm.cli.deploy.history.record import Recorder
from pyswarm.cli.deploy.history.rehearsal import change_lines, rehearsed_changes
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.parsing.typed_command import project_noun, typed_group
from pyswarm.cli.shared.errors import CliError, DaemonError
from pyswarm.cli.shared.messages import advise, conclude
from pyswarm.cli.shared.output import emit, emit_lines, warn
from pyswarm.cli.specs.digests import ImageResolver
from pyswarm.cli.tasks.canaries import project_advice

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service
    from pyswarm.cli.api.types.specs import ServiceSpec


@command("update", "pyswarm compose update 3f9a1c07b2de\npyswarm compose -p shop update 3f9a1c07b2de")
@click.argument("update_id", metavar="ID")
@click.option("--no-backup", is_flag=True, help="Do not back up the data first")
@pass_client
def update(client: Client, update_id: str, no_backup: bool) -> None:
    """Deploy exactly the images that 'drill --pull' has rehearsed, and wait until the services are healthy.

    A rehearsal that has passed prints this command. It needs no files, and backs up all data first. It refuses if
    that fails, or if the project has changed since the rehearsal. 'rollback --data' undoes it.
    """
    from pyswarm.cli.deploy.current.snapshot import take_snapshot
    from pyswarm.cli.deploy.history.notes import describe_update
    from pyswarm.cli.deploy.project_data.capture import DeploymentBackup
    from pyswarm.cli.deploy.stack.order import in_order
    from pyswarm.cli.deploy.waiting.watch import wait_until_up
    from pyswarm.cli.tasks.progress.promotion import pending_promotions, wait_for_project_promotions

    project = project_name()
    with project_lock(client, project, f"{typed_group()} update") as lock:
        emit_lines(change_lines(rehearsed_changes(client, project, update_id)))
        backup_ids = () if no_backup else DeploymentBackup(client, project, is_required=True).take_all()
        # Commands such as 'service update' do not wait for the lock. The rehearsal is asked about again for their
        # changes up to the snapshot, and the services' versions reveal later changes.
        before, resolver = take_snapshot(client, project), ImageResolver(client)
        changes = rehearsed_changes(client, project, update_id)
        specs = [_with_new_image(before.services[change["Service"]], change, resolver) for change in changes]
        recorder = Recorder(client, lock)
        recorder.begin(describe_update(project, specs, before), backup_ids)
        with recorder.applying():
            for spec in in_order(specs, before.services):
                _send(client, before.services[spec["Name"]], spec)
        pending = pending_promotions(client, specs, before.services.values())
        with recorder.waiting():
            names = [spec["Name"] for spec in specs]
            after = wait_until_up(client, project, names, before, is_changed=True, way_back=recorder.way_back)
    advice = project_advice(project, after.services.values())
    noun = project_noun().capitalize()
    conclude(f"{noun} {project} runs the rehearsed images{' on its canaries' if advice else ''}")
    advise(*advice)
    wait_for_project_promotions(client, project, pending, recorder.way_back)


def _with_new_image(service: Service, change: Any, resolver: ImageResolver) -> ServiceSpec:
    """Returns the service's spec with the rehearsed digest, and with its platforms if the registry names them."""
    spec = deepcopy(service["Spec"])
    template = spec["TaskTemplate"]
    template["ContainerSpec"]["Image"] = change["New"]
    if platforms := resolver.platforms(change["New"], ""):
        template["Placement"] = {**(template.get("Placement") or {}), "Platforms": platforms}
    return spec


def _send(client: Client, service: Service, spec: ServiceSpec) -> None:
    emit(f"Updating service {spec['Name']} (id: {service['ID']})")
    try:
        warn(client.post(f"/services/{service['ID']}/update", spec, version=str(service["Version"]["Index"])))
    except DaemonError as exc:
        raise CliError(f"failed to update service {spec['Name']}: {exc}") from exc
