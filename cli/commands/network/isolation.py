"""``pyswarm network update`` and ``network refused``: isolate a network, and list what that refuses."""

from __future__ import annotations

from typing import TYPE_CHECKING
from urllib.parse import quote

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.refusals import list_cut_connections, list_refusals
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.errors import UsageError
from pyswarm.cli.shared.output import emit, warn

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import NetworkUpdate


@command(
    "update",
    "pyswarm network update proxy --isolate report --shared-add edge_traefik\n"
    "pyswarm network update proxy --isolate on",
    help="Update the isolation of an overlay network. On an isolated network, a container reaches only its own "
    "project and the shared services. No container is restarted.",
)
@click.argument("network")
@click.option(
    "--isolate",
    type=click.Choice(["off", "report", "on"]),
    help="Keep the projects apart, or only report what that would refuse",
)
@click.option(
    "--shared-add",
    multiple=True,
    metavar="SERVICE",
    help="Add a service that all projects reach, and that reaches all",
)
@click.option("--shared-rm", multiple=True, metavar="SERVICE", help="Remove a shared service")
@pass_client
def update(
    client: Client, network: str, isolate: str | None, shared_add: tuple[str, ...], shared_rm: tuple[str, ...]
) -> None:
    """Update the isolation of a network."""
    if not (isolate or shared_add or shared_rm):
        raise UsageError("nothing to update: give --isolate, --shared-add or --shared-rm")
    body: NetworkUpdate = {"Isolate": isolate or "", "SharedAdd": list(shared_add), "SharedRm": list(shared_rm)}
    warn(client.post(f"/pyswarm/networks/{quote(network, safe='')}/update", body))
    emit(network)
    if isolate == "on":
        list_cut_connections(client, network)


@command(
    "refused",
    "pyswarm network refused proxy\npyswarm network refused proxy --format json",
    help="List the packets between projects that an isolated network has refused. In mode 'report', list those "
    "that it would refuse.",
)
@click.argument("network")
@click.option("--format", "form", help="'json', 'table TEMPLATE' or a Go template")
@pass_client
def refused(client: Client, network: str, form: str | None) -> None:
    """List what an isolated network refuses."""
    list_refusals(client, network, form)
