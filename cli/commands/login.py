"""``pyswarm login`` and ``pyswarm logout``: the swarm's own credentials for registries."""

import sys
from datetime import UTC, datetime
from urllib.parse import quote

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.errors import CliError, UsageError
from pyswarm.cli.shared.input_files import MAX_CREDENTIAL_BYTES, read_input
from pyswarm.cli.shared.output import emit, list_rows
from pyswarm.cli.shared.units import ago
from pyswarm.common.docker.image import HUB
from pyswarm.common.system.text_files import text_of

_COLUMNS = {"Registry": "REGISTRY", "Username": "USERNAME", "UpdatedAt": "LAST LOGIN"}


@command(
    "login",
    "pyswarm login registry.example.org\n"
    "pyswarm login -u robot --password-stdin registry.example.org < password.txt\n"
    "pyswarm login --ls",
)
@click.argument("registry", metavar="[SERVER]", default="")
@click.option("-u", "--username", help="Username")
@click.option("-p", "--password", help="Password or access token; prefer --password-stdin")
@click.option("--password-stdin", is_flag=True, help="Take the password from stdin")
@click.option("--ls", "lists", is_flag=True, help="List the registries that the swarm is logged in to")
@click.option("--format", "form", help="With --ls: 'json', 'table TEMPLATE' or a Go template")
@pass_client
def login(
    client: Client,
    registry: str,
    username: str | None,
    password: str | None,
    password_stdin: bool,
    lists: bool,
    form: str | None,
) -> None:
    """Log the swarm in to a registry.

    All hosts then pull images from there with these credentials, unless the registry accepts a service's own
    credentials (--with-registry-auth). Tasks that start later use those of the last login. SERVER defaults to
    Docker Hub.
    """
    if lists:
        if registry or username is not None or password is not None or password_stdin:
            raise UsageError("--ls takes no registry and no credentials")
        _list(client, form)
        return
    if form is not None:
        raise UsageError("--format needs --ls")
    username, password = _credentials(registry or HUB, username, password, from_stdin=password_stdin)
    body = {"Registry": registry, "Username": username, "Password": password}
    emit(client.post("/pyswarm/registries/login", body)["Status"])


@command("logout", "pyswarm logout registry.example.org")
@click.argument("registry", metavar="[SERVER]", default="")
@pass_client
def logout(client: Client, registry: str) -> None:
    """Log the swarm out of a registry.

    Running tasks are not affected. SERVER defaults to Docker Hub.
    """
    client.delete(f"/pyswarm/registries/{quote(registry or HUB, safe='')}")
    emit(f"Removed the swarm's credentials for {registry or HUB}")


def _list(client: Client, form: str | None) -> None:
    now = datetime.now(UTC)
    rows = [{**login, "UpdatedAt": ago(login["UpdatedAt"], now)} for login in client.listed("pyswarm/registries")]
    list_rows(rows, _COLUMNS, form, list(_COLUMNS))


def _credentials(
    registry: str, username: str | None, password: str | None, *, from_stdin: bool
) -> tuple[str, str]:
    """Returns the user name and password for a registry, from the options, from standard input or by prompting, as
    ``docker login`` does.
    """
    if from_stdin:
        if password is not None:
            raise UsageError("--password and --password-stdin are mutually exclusive")
        if not username:
            raise UsageError("Must provide --username with --password-stdin")
        try:
            password = text_of(read_input("-", MAX_CREDENTIAL_BYTES))
        except (OSError, UnicodeDecodeError) as exc:
            cause = getattr(exc, "strerror", "it is not UTF-8")
            raise CliError(f"cannot read the password from STDIN: {cause}") from None
        # Spaces may be part of the password, as with docker.
        return username, password.rstrip("\r\n")
    if password is not None:
        click.echo("WARNING! Using --password via the CLI is insecure. Use --password-stdin.", err=True)
    if username and password:
        return username, password
    if not sys.stdin.isatty():
        raise CliError("Cannot perform an interactive login from a non TTY device")
    username = username or click.prompt(f"Username for {registry}", err=True)
    return username, password or click.prompt("Password", hide_input=True, err=True)
