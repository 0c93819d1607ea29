"""``pyswarm compose promote`` and ``pyswarm stack promote``, which give the canaries' version to all replicas."""

import click

from pyswarm.cli.api.causes import update_facts
from pyswarm.cli.api.client import Client
from pyswarm.cli.commands.compose.targets import services_argument, targets
from pyswarm.cli.deploy.current.dependencies import in_groups
from pyswarm.cli.deploy.current.snapshot import poll_snapshot
from pyswarm.cli.deploy.history.lock import project_lock
from pyswarm.cli.deploy.waiting.watch import wait_until_up
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.parsing.typed_command import project_noun, typed_group
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.messages import conclude
from pyswarm.cli.shared.output import emit
from pyswarm.cli.tasks.canaries import awaits_promotion, has_canaries, has_worse_canaries
from pyswarm.common.command_lines import quoted_command
from pyswarm.common.text import abridged


@command("promote", "pyswarm compose promote\npyswarm compose -p shop promote web")
@services_argument
@click.option("-d", "--detach", is_flag=True, help="Exit immediately instead of waiting for the services")
@click.option("--force", is_flag=True, help="Promote canaries that have failed more requests than the others")
@pass_client
def promote(client: Client, services: tuple[str, ...], detach: bool, force: bool) -> None:
    """Give the version of the canaries to all replicas."""
    found, noun = targets(client, services, orphans=True), project_noun()
    with project_lock(client, found.project, f"{typed_group()} promote"):
        before = poll_snapshot(client, found.project)
        names = [name for name in found.names if name in before.services and has_canaries(before.services[name])]
        if not names:
            which = abridged(services) if services else f"{noun} {found.project}"
            raise CliError(f"there are no canaries to promote in {which}")
        # The services of one release are promoted together or not at all.
        for name in names:
            service = before.services[name]
            if has_worse_canaries(service) and not force:
                raise CliError(
                    f"nothing was promoted, because in {name} {update_facts(service['UpdateStatus']).reason}: "
                    "add --force to promote them anyway"
                )
            if not (awaits_promotion(service) or has_worse_canaries(service)):
                raise CliError(
                    f"the canaries of {name} are not healthy, so nothing was promoted: see "
                    f"{quoted_command('pyswarm service ps', name)}"
                )
        for group in in_groups(names, before.services):
            for name in group:
                emit(f"Promoting service {name}")
                client.post(f"/pyswarm/services/{before.services[name]['ID']}/promote", force=str(int(force)))
        if not detach:
            wait_until_up(client, found.project, names, before, is_changed=True)
    conclude(
        f"{noun.capitalize()} {found.project} is {'deployed' if detach else 'up'}: promoted {abridged(names)}"
    )
