"""``pyswarm domain zone``: the DNS zones in which the swarm keeps the records of its domains."""

from typing import Any
from urllib.parse import quote

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.polling import polls
from pyswarm.cli.parsing.base import LazyCommand, LazyGroup, command, may_be_stale, pass_client
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.output import Row, each, emit, emit_lines, list_rows, warn
from pyswarm.cli.specs.own_names import own_name
from pyswarm.common.domains.dns_providers import DNS_PROVIDERS
from pyswarm.common.text import abridged

_PATH = "/pyswarm/zones"
_DEFAULT = {"Name": "NAME", "Provider": "PROVIDER", "Domains": "DOMAINS", "Hosts": "HOSTS", "Status": "STATUS"}
_COLUMNS = {**_DEFAULT, "Secret": "SECRET", "Server": "SERVER"}
#: How long ``zone add`` waits for the first check. It is longer than the leader waits for one call to a provider.
_WAIT_S = 180.0
_POLL_S = 0.25

zone = LazyGroup(
    "zone",
    entries={
        "add": LazyCommand("commands.zone", "add", "Have the swarm keep the records of its domains in a zone"),
        "ls": LazyCommand("commands.zone", "ls", "List DNS zones", "list"),
        "rm": LazyCommand("commands.zone", "rm", "Stop keeping the records of one or more zones", "remove"),
    },
    help="Manage the DNS zones of domains",
    epilog="\b\nExample:\n  pyswarm domain zone ls",
    no_args_is_help=True,
)


@command("add", "pyswarm domain zone add example.org --provider cloudflare --secret dns-token")
@click.argument("name", metavar="ZONE")
@click.option(
    "--provider",
    required=True,
    type=click.Choice(tuple(DNS_PROVIDERS)),
    help="Who serves the zone",
)
@click.option("--secret", required=True, metavar="SECRET", help="Secret with the API token or the TSIG key")
@click.option(
    "--server", default="", help="Primary server for rfc2136, as HOST[:PORT]; for others, another API URL"
)
@pass_client
def add(client: Client, name: str, provider: str, secret: str, server: str) -> None:
    """Have the swarm keep an A record of each healthy host for all its domains in a zone. Adding a zone again
    changes its settings."""
    from pyswarm.common.domains.labels import parse_name  # the stored types make each command start slower

    secret = own_name(client, "secret", secret)
    client.post(_PATH, {"Name": name, "Provider": provider, "Secret": secret, "Server": server})
    added = _wait_until_checked(client, parse_name(name))
    if added["Error"]:
        raise CliError(
            f"zone {name} was added, but not all of its records can be updated: {added['Error']}; "
            "check that the credentials may change them, and that the provider's quota has room"
        )
    warn(added)
    emit(added["Name"])


def _wait_until_checked(client: Client, name: str) -> Any:
    """Waits until the leader has tried to update the records of the DNS zone ``name`` at its provider, and returns
    the zone, whose ``Error`` tells of a failure. Raises CliError, for example after a timeout or if the zone was
    removed.
    """
    for zones in polls(lambda: client.get(_PATH), _POLL_S, _WAIT_S):
        found = next((listed for listed in zones if listed["Name"] == name), None)
        if found is None:
            raise CliError(f"zone {name} was removed meanwhile")
        if found["CheckedAt"]:
            return found
    raise CliError(f"zone {name} was added, but its records are not updated yet: see 'pyswarm domain zone ls'")


@command("ls", "pyswarm domain zone ls")
@click.option("--format", "form", help="'json', 'table TEMPLATE' or a Go template")
@click.option("-q", "--quiet", is_flag=True, help="Only display names")
@pass_client
@may_be_stale
def ls(client: Client, form: str | None, quiet: bool) -> None:
    """List DNS zones, with the hosts that their records name."""
    zones = client.get(_PATH)
    if quiet:
        emit_lines([listed["Name"] for listed in zones])
    else:
        list_rows([_row(listed) for listed in zones], _COLUMNS, form, tuple(_DEFAULT))


def _row(found: Any) -> Row:
    problems = [found["Error"]] if found["Error"] else [text.partition(": ")[0] for text in found["Warnings"]]
    status = abridged(problems, 1) or ("up to date" if found["CheckedAt"] else "updating")
    if ends := found.get("WildcardEnds"):
        status += f"; your wildcard does not answer below {abridged(ends)}"
    return {
        "Name": found["Name"],
        "Provider": found["Provider"],
        "Domains": str(len(found["Names"])),
        "Hosts": abridged([host["Hostname"] for host in found["Hosts"] if host["Published"]]),
        "Status": status,
        "Secret": found["SecretName"],
        "Server": found["Server"],
    }


@command("rm", "pyswarm domain zone rm example.org")
@click.argument("names", metavar="ZONE [ZONE...]", nargs=-1, required=True)
@pass_client
def rm(client: Client, names: tuple[str, ...]) -> None:
    """Stop keeping the records of zones. The records stay as they are."""
    each(names, lambda name: client.delete(f"{_PATH}/{quote(name, safe='')}"))
