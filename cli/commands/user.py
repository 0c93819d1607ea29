"""``pyswarm user``: manages the users who may call the API over TCP, with their roles and certificates."""

from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from urllib.parse import quote

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.parsing.base import command, may_be_stale, pass_client
from pyswarm.cli.parsing.spellings import comma_separated
from pyswarm.cli.shared.errors import CliError, UsageError
from pyswarm.cli.shared.output import Row, each, emit, list_rows
from pyswarm.cli.shared.units import ago, human_bytes, parse_size, parse_time
from pyswarm.cli.specs.own_names import own_name
from pyswarm.common.command_lines import command_line, option
from pyswarm.common.system.durable import write_durably

_COLUMNS = {
    "Name": "NAME",
    "Role": "ROLE",
    "Stacks": "STACKS",
    "Allowed": "ALLOWED",
    "Domains": "DOMAINS",
    "Secrets": "SECRETS",
    "Configs": "CONFIGS",
    "VolumeAllowance": "VOLUME ALLOWANCE",
    "CreatedAt": "CREATED",
    "ExpiresAt": "CERTIFICATE EXPIRES",
}
#: The columns that are shown only if a user has such a grant.
_GRANTS = ("Domains", "Secrets", "Configs")
_ROLE = (
    "viewer: read-only; operator: also changes services, networks, secrets, configs; admin: everything, as root"
)
_STACK = "Limit the user to this stack (repeatable)"
_ALLOW = "Allow an operator's services a host feature, such as bind; 'exec' allows service exec"
_DOMAIN = "Allow a limited operator's services this NAME, or all below *.NAME (repeatable)"
_EXTERNAL = "Allow a limited operator's services this external"
_ALLOWANCE = click.option(
    "--volume-allowance", metavar="BYTES", help="Total size of the volumes of a limited user's stacks [10G]"
)
_FOLDER = click.option("-o", "--output", metavar="DIRECTORY", help="Where to write the files [./NAME]")


@command("create", "pyswarm user create ann --role operator --stack shop\npyswarm user create bob --role viewer")
@click.argument("name")
@click.option("--role", required=True, metavar="viewer|operator|admin", help=_ROLE)
@click.option("--stack", multiple=True, callback=comma_separated, metavar="STACK", help=_STACK)
@click.option("--allow", multiple=True, callback=comma_separated, metavar="NAME", help=_ALLOW)
@click.option("--domain", multiple=True, callback=comma_separated, metavar="PATTERN", help=_DOMAIN)
@click.option("--secret", multiple=True, callback=comma_separated, metavar="SECRET", help=f"{_EXTERNAL} secret")
@click.option("--config", multiple=True, callback=comma_separated, metavar="CONFIG", help=f"{_EXTERNAL} config")
@_ALLOWANCE
@_FOLDER
@pass_client
def create(
    client: Client,
    name: str,
    role: str,
    stack: tuple[str, ...],
    allow: tuple[str, ...],
    domain: tuple[str, ...],
    secret: tuple[str, ...],
    config: tuple[str, ...],
    volume_allowance: str | None,
    output: str | None,
) -> None:
    """Create a user, and write a client certificate to a directory.

    Anyone who has these files can act as the user, and the swarm keeps no copy. They are valid for a year.
    """
    folder = _create_directory(output or name)
    body = {"Name": name, "Role": role, "Stacks": stack, "Allowed": allow, **_allowance(volume_allowance)}
    body |= _lists(
        Domains=domain, Secrets=_own_names(client, "secret", secret), Configs=_own_names(client, "config", config)
    )
    _save(client, client.post("/pyswarm/users/create", body), folder)


@command("update", "pyswarm user update ann --stack shop --stack blog\npyswarm user update ann --renew")
@click.argument("name", metavar="USER")
@click.option("--role", metavar="viewer|operator|admin", help=_ROLE)
@click.option("--stack", multiple=True, callback=comma_separated, metavar="STACK", help=f"{_STACK}; '' for all")
@click.option("--allow", multiple=True, callback=comma_separated, metavar="NAME", help=f"{_ALLOW}; '' for none")
@click.option(
    "--domain", multiple=True, callback=comma_separated, metavar="PATTERN", help=f"{_DOMAIN}; '' for none"
)
@click.option(
    "--secret", multiple=True, callback=comma_separated, metavar="SECRET", help=f"{_EXTERNAL} secret; '' for none"
)
@click.option(
    "--config", multiple=True, callback=comma_separated, metavar="CONFIG", help=f"{_EXTERNAL} config; '' for none"
)
@_ALLOWANCE
@click.option("--renew", is_flag=True, help="Write a new certificate and revoke the old one")
@_FOLDER
@pass_client
def update(
    client: Client,
    name: str,
    role: str | None,
    stack: tuple[str, ...],
    allow: tuple[str, ...],
    domain: tuple[str, ...],
    secret: tuple[str, ...],
    config: tuple[str, ...],
    volume_allowance: str | None,
    renew: bool,
    output: str | None,
) -> None:
    """Change a user's permissions, or renew the certificate."""
    body: dict[str, Any] = {"Role": role} if role is not None else {}
    body |= _allowance(volume_allowance)
    body |= _lists(
        Stacks=stack,
        Allowed=allow,
        Domains=domain,
        Secrets=_own_names(client, "secret", secret),
        Configs=_own_names(client, "config", config),
    )
    path = f"/pyswarm/users/{quote(name, safe='')}/update"
    if renew:
        folder = _create_directory(output or name)
        _save(client, client.post(path, body, renew="1"), folder)
    else:
        client.post(path, body)
        emit(name)


def _own_names(client: Client, kind: str, refs: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(own_name(client, kind, ref) for ref in refs)


def _lists(**options: tuple[str, ...]) -> dict[str, list[str]]:
    """Returns the values of the repeatable options that were given, by their fields. ``''`` empties a list."""
    return {field: [text for text in given if text] for field, given in options.items() if given}


def _allowance(text: str | None) -> dict[str, int]:
    try:
        return {"VolumeAllowanceBytes": parse_size(text)} if text is not None else {}
    except ValueError as exc:
        raise UsageError(f'invalid argument for "--volume-allowance" flag: {exc}') from exc


@command("ls", "pyswarm user ls\npyswarm user ls --format '{{.Name}} {{.VolumeAllowance}}'")
@click.option("--format", "form", help="'json', 'table TEMPLATE' or a Go template")
@pass_client
@may_be_stale
def ls(client: Client, form: str | None) -> None:
    """List users."""
    print_users(client.listed("pyswarm/users"), form)


def print_users(users: Sequence[Any], form: str | None = None) -> None:
    """Prints the table of ``user ls``."""
    now = datetime.now(UTC)
    rows: list[Row] = [
        {
            "Name": user["Name"],
            "Role": user["Role"],
            "Stacks": ",".join(user["Stacks"]),
            "Allowed": ",".join(user["Allowed"]),
            **{field: ",".join(user.get(field) or ()) for field in _GRANTS},
            "VolumeAllowance": human_bytes(user["VolumeAllowanceBytes"]) if "VolumeAllowanceBytes" in user else "",
            "CreatedAt": ago(user["CreatedAt"], now),
            "ExpiresAt": "revoked" if user.get("Revoked") else f"{parse_time(user['ExpiresAt']):%Y-%m-%d}",
        }
        for user in users
    ]
    hidden = {"VolumeAllowance", *(field for field in _GRANTS if not any(row[field] for row in rows))}
    list_rows(rows, _COLUMNS, form, [column for column in _COLUMNS if column not in hidden])


@command("rm", "pyswarm user rm ann")
@click.argument("refs", metavar="USER [USER...]", nargs=-1, required=True)
@pass_client
def rm(client: Client, refs: tuple[str, ...]) -> None:
    """Remove one or more users, whose certificates are refused from then on."""
    each(refs, lambda name: client.delete(f"/pyswarm/users/{quote(name, safe='')}"))


@command("ca", "pyswarm user ca\npyswarm user ca --rotate")
@click.option("--rotate", is_flag=True, help="Replace the CA, and revoke the certificates of all users")
@pass_client
def ca(client: Client, rotate: bool) -> None:
    """Display or rotate the CA of the users' certificates."""
    if not rotate:
        emit(client.get("/pyswarm/users/ca")["Certificate"].rstrip())
        return
    client.post("/pyswarm/users/ca/rotate")
    emit("The users' CA was replaced, and their certificates are revoked.")
    if users := client.listed("pyswarm/users"):
        emit("To write new ones:\n")
        for user in users:
            emit(f"    {command_line('pyswarm user update', user['Name'], option('--renew'))}")


def _create_directory(path: str) -> Path:
    """Creates the directory for a user's certificate files, and returns it. Call it before the certificate is
    issued, because the files cannot be fetched again.
    """
    folder = Path(path)
    try:
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    except OSError as exc:
        raise CliError(f"cannot create the directory {folder}: {exc.strerror}") from exc
    return folder


def _save(client: Client, made: dict[str, Any], folder: Path) -> None:
    """Writes a user's new certificate files into ``folder``, and prints how to use them."""
    try:
        for name, content in made["Files"].items():
            write_durably(folder / name, content.encode())
    except OSError as exc:
        raise CliError(f"cannot write into {folder}: {exc.strerror}") from exc
    emit(f"The certificate is in {folder}. To use it with pyswarm or docker:")
    addr = client.get("/info")["Swarm"]["NodeAddr"]
    host = f"tcp://{addr}:{made['Port'] or 2376}"
    emit(f"  export DOCKER_HOST={host} DOCKER_TLS_VERIFY=1 DOCKER_CERT_PATH={folder.resolve()}")
    if not made["Port"]:
        emit("This host does not serve users yet: set api-addr in its configuration, and restart pyswarmd.")
