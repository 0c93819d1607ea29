"""The command ``pyswarm volume move``, which moves a volume and its tasks to another node."""

from urllib.parse import quote

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.errors import UsageError
from pyswarm.cli.shared.output import emit
from pyswarm.cli.tasks.progress.operation import follow
from pyswarm.common.volumes.names import split_ref


@command("move", "pyswarm volume move data h2\npyswarm volume move --detach h1:/srv/app/data h2")
@click.argument("ref", metavar="[NODE/]VOLUME")
@click.argument("target", metavar="NODE")
@click.option("-d", "--detach", is_flag=True, help="Print the operation's ID instead of waiting for its end")
@click.option("-q", "--quiet", is_flag=True, help="Suppress progress output")
@pass_client
def move(client: Client, ref: str, target: str, detach: bool, quiet: bool) -> None:
    """Move a volume and its tasks to another node.

    The data is copied while the tasks run. They are stopped for the last changes, and start on the other node.
    Their other volumes move too. The old copy is removed after the new one is verified, unless it is a path.
    """
    node, name = split_ref(ref)
    if not name or not target:
        raise UsageError("a volume and a node are needed, as in 'pyswarm volume move data h2'")
    begun = client.post(f"/pyswarm/volumes/{quote(name, safe='')}/move", None, node=node, to=target)
    if (ended := follow(client, begun, detach=detach, quiet=quiet)) is not None:
        emit(ended["Result"])
