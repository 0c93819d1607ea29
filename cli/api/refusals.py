"""Prints what an isolated network has refused."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TYPE_CHECKING

from pyswarm.cli.api.client import Client
from pyswarm.cli.shared.output import Row, emit, list_rows, warn
from pyswarm.cli.shared.units import ago

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Refusal

_COLUMNS = {"Source": "SOURCE", "Target": "TARGET", "Port": "PORT", "Count": "COUNT", "Last": "LAST"}
#: Stands for a service that the user may not see.
_HIDDEN = "(another project)"


def list_refusals(client: Client, network: str, form: str | None) -> None:
    """Prints a network's refusals as a table, or as ``form``, the value of ``--format``, asks."""
    list_rows(_refused_rows(client, network), _COLUMNS, form, list(_COLUMNS))


def list_cut_connections(client: Client, network: str) -> None:
    """Prints the recorded connections, if there are any, of a network whose isolation was just turned on."""
    if rows := _refused_rows(client, network):
        emit("These recorded connections are now refused:")
        list_rows(rows, _COLUMNS, None, list(_COLUMNS))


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
