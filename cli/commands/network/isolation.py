"""``pyswarm network update`` and ``network refused``: isolate a network, and list what that refuses."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TYPE_CHECKING
from urllib.parse import quote

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.errors import UsageError
from pyswarm.cli.shared.output import Row, emit, list_rows, warn
from pyswarm.cli.shared.units import ago

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import NetworkUpdate, Refusal

_COLUMNS = {"Source": "SOURCE", "Target": "TARGET", "Port": "PORT", "Count": "COUNT", "Last": "LAST"}
#: Stands for a service that the user may not see.
_HIDDEN = "(another project)"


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
    if isolate == "on" and (rows := _refused_rows(client, network)):
        emit("These recorded connections are now refused:")
        list_rows(rows, _COLUMNS, None, list(_COLUMNS))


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
    list_rows(_refused_rows(client, network), _COLUMNS, form, list(_COLUMNS))


def _refused_rows(client: Client, network: str) -> list[Row]:
    """Returns a network's refusals as rows, and warns if the list may be incomplete."""
    report = client.get("/pyswarm/networks/refused", network=network)
    warn(report)
    now = datetime.now(UTC)
    return [_row(refusal, now) for refusal in report["Refusals"]]


def _row(refusal: Refusal, now: datetime) -> Row:
    return {
        "Source": refusal["Source"] or _HIDDEN,
        "Target": refusal["Target"] or _HIDDEN,
        "Port": f"{refusal['Port']}/{refusal['Protocol']}" if refusal["Port"] else refusal["Protocol"],
        "Count": str(refusal["Count"]),
        "Last": ago(refusal["Last"], now),
    }
