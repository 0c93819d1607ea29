"""The commands of ``pyswarm domain``, for the DNS names under which services are served over HTTPS, and for their
certificates.
"""

from datetime import UTC, datetime
from typing import Any

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.polling import poll_until
from pyswarm.cli.parsing.base import command, may_be_stale, pass_client
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.output import Row, each, emit, list_rows, warn
from pyswarm.cli.shared.units import ago, human_duration, parse_time

_POLL_INTERVAL_S = 0.5
_COLUMNS = {
    "Name": "NAME",
    "Service": "SERVICE",
    "Port": "PORT",
    "Issuer": "ISSUER",
    "Expires": "EXPIRES",
    "State": "STATE",
    "Reason": "REASON",
}


@command("ls", "pyswarm domain ls")
@click.option("--format", "form", help="'json', 'table TEMPLATE' or a Go template")
@click.option("-q", "--quiet", is_flag=True, help="Only display names")
@pass_client
@may_be_stale
def ls(client: Client, form: str | None, quiet: bool) -> None:
    """List the domains of services, with their certificates and state. 'service why' says more about a problem."""
    now = datetime.now(UTC)
    rows = [_row(domain, now) for domain in client.get("/pyswarm/domains")]
    if quiet:
        for row in rows:
            emit(row["Name"])
    else:
        list_rows(rows, _COLUMNS, form, tuple(_COLUMNS))


def _row(domain: Any, now: datetime) -> Row:
    return {
        "Name": domain["Name"] + domain["Path"],
        "Service": domain["ServiceName"],
        "Port": "redirect" if domain.get("Redirect") else ",".join(map(str, domain["Ports"])),
        "Issuer": domain["IssuerName"] + (" (secret)" if domain["Issuer"] == "secret" else ""),
        "Expires": _expires(domain["NotAfter"], now) if domain["NotAfter"] else "",
        "State": domain["State"],
        "Reason": domain["Problems"][0]["Text"] if domain["Problems"] else "",
    }


def _expires(not_after: str, now: datetime) -> str:
    left = parse_time(not_after) - now
    if left.days > 1:
        return f"in {left.days} days"  # weeks and months are too rough for a certificate
    return f"in {human_duration(left.total_seconds()).lower()}" if left.days >= 0 else ago(not_after, now)


@command("ca", "pyswarm domain ca > swarm-ca.crt")
@pass_client
def ca(client: Client) -> None:
    """Print the root certificate of the swarm's own CA for domains, for browsers and other clients to trust."""
    emit(client.get("/pyswarm/domains/ca")["Certificate"].rstrip())


@command("renew", "pyswarm domain renew shop.example.org")
@click.argument("names", metavar="NAME [NAME...]", nargs=-1, required=True)
@pass_client
def renew(client: Client, names: tuple[str, ...]) -> None:
    """Get a new certificate now, or retry after a failure. 'domain ls' shows the result. CAs limit how often a
    name can be renewed."""
    each(names, lambda name: warn(client.post("/pyswarm/domains/renew", name=name)))


@command("revoke", "pyswarm domain revoke shop.example.org")
@click.argument("names", metavar="NAME [NAME...]", nargs=-1, required=True)
@pass_client
def revoke(client: Client, names: tuple[str, ...]) -> None:
    """Replace a certificate whose key was stolen, and revoke it at its ACME CA.

    The swarm replaces the key of its ACME account, orders a new certificate, waits until the hosts serve it, and
    then revokes the name's earlier certificates. If a step fails, the command fails, and the swarm keeps trying.
    """

    def revoke_one(name: str) -> None:
        client.post("/pyswarm/domains/revoke", name=name)
        state = poll_until(
            lambda: client.get("/pyswarm/domains/revoke", name=name),
            lambda state: not state["Pending"] or state["Obstacle"],
            _POLL_INTERVAL_S,
        )
        if state["Pending"]:
            raise CliError(f"{name}: {state['Obstacle']}. The swarm keeps trying.")

    each(names, revoke_one)


@command("release", "pyswarm domain release shop.example.org/admin")
@click.argument("paths", metavar="NAME/PATH [NAME/PATH...]", nargs=-1, required=True)
@pass_client
def release(client: Client, paths: tuple[str, ...]) -> None:
    """Open protected paths that have lost their service. 'domain ls' shows them as closed. Afterwards the service
    of a shorter path gets their requests, with only its own protection."""

    def release_one(path: str) -> None:
        client.post("/pyswarm/domains/release", name=path)

    each(paths, release_one)
