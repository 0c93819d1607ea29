"""``pyswarm context``: manages named connections to swarms, which the Docker client shares."""

import csv
from pathlib import Path
from typing import Any

import click

from pyswarm.cli.api.choice import chosen_context, default_endpoint
from pyswarm.cli.api.client import Client
from pyswarm.cli.api.context_store import (
    StoredContext,
    all_contexts,
    create_context,
    dockers_current_context,
    load_context,
    remove_context,
)
from pyswarm.cli.api.endpoint import (
    DEFAULT_CONTEXT,
    DaemonEndpoint,
    KnownManager,
    KnownSwarm,
    TlsFiles,
    used_context,
    used_context_path,
)
from pyswarm.cli.api.host import DaemonHost
from pyswarm.cli.api.remote.address import parse_address
from pyswarm.cli.api.remote.managers import managers_of
from pyswarm.cli.parsing.base import ParsedType, command
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.json_objects import JsonObject
from pyswarm.cli.shared.output import each, emit, inspect, list_rows, warn
from pyswarm.common.system.durable import write_durably

_COLUMNS = {
    "Name": "NAME",
    "Current": "CURRENT",
    "Description": "DESCRIPTION",
    "DockerEndpoint": "DOCKER ENDPOINT",
    "Managers": "MANAGERS",
}
_KEYS = ("host", "ca", "cert", "key", "skip-tls-verify")


def _parse_endpoint(text: str) -> DaemonEndpoint:
    """Parses the value of ``--docker``, such as ``host=URL,ca=FILE``, into an endpoint. Raises ValueError."""
    given = {}
    for field in next(csv.reader(text.splitlines()[:1]), []):
        key, separator, value = field.partition("=")
        if not separator or key not in _KEYS:
            raise ValueError(f'"{field}" is not KEY=VALUE with one of the keys {", ".join(_KEYS)}')
        given[key] = value
    if not given.get("host"):
        raise ValueError("host is required")
    skip = given.get("skip-tls-verify", "false").lower()
    if skip not in ("true", "false", "1", "0"):
        raise ValueError("skip-tls-verify must be true or false")
    ca, cert, key = (str(Path(given[name]).expanduser()) if given.get(name) else "" for name in _KEYS[1:4])
    tls = TlsFiles(ca, cert, key, verify=skip in ("false", "0"))
    return DaemonEndpoint(given["host"], None if tls == TlsFiles() else tls)


@command(
    "create",
    "pyswarm context create production --docker host=ssh://root@manager1/run/pyswarm/docker.sock\n"
    "pyswarm context create shop --docker host=tcp://manager1:2376,ca=ann/ca.pem,cert=ann/cert.pem,key=ann/key.pem",
)
@click.argument("name", metavar="CONTEXT")
@click.option("--description", default="", help="Description of the context")
@click.option(
    "--docker",
    "endpoint",
    required=True,
    type=ParsedType("endpoint", _parse_endpoint),
    metavar="host=URL[,ca=FILE,cert=FILE,key=FILE]",
    help="A manager's address, and TLS files to copy",
)
def create(name: str, description: str, endpoint: DaemonEndpoint) -> None:
    """Create a context, which docker can use as well."""
    DaemonHost(endpoint)  # checks the address and the files, and does not connect
    create_context(StoredContext(endpoint._replace(context=name), description))
    emit(name)
    click.echo(f'Successfully created context "{name}"', err=True)


@command("ls", "pyswarm context ls")
@click.option("--format", "form", help="'json', 'table TEMPLATE' or a Go template")
@click.option("-q", "--quiet", is_flag=True, help="Only show context names")
def ls(form: str | None, quiet: bool) -> None:
    """List contexts. A star marks the one that pyswarm uses."""
    current = chosen_context(_flags())
    stored, errors = all_contexts()
    rows = [_row(context, current, with_star=not (form or quiet)) for context in (_default(), *stored)]
    shown = ("Name", "Description", "DockerEndpoint", "Managers")
    list_rows(rows, _COLUMNS, "{{.Name}}" if quiet else form, shown)
    warn(None, errors)


def _row(context: StoredContext, current: str, *, with_star: bool) -> JsonObject:
    """Returns a context's row for ``context ls``. ``with_star`` marks its name if that is ``current``."""
    name = context.endpoint.context
    # A manager has an entry for each of its URLs.
    hostnames = {manager.node_id: manager.hostname for manager in context.swarm.managers}
    return {
        "Name": f"{name} *" if with_star and name == current else name,
        "Current": name == current,
        "Description": context.description,
        "DockerEndpoint": context.endpoint.url,
        "Managers": ", ".join(hostnames.values()),
    }


@command("inspect", "pyswarm context inspect")
@click.argument("names", metavar="[CONTEXT...]", nargs=-1)
@click.option("-f", "--format", "form", help="'json' or a Go template")
def inspect_contexts(names: tuple[str, ...], form: str | None) -> None:
    """Display detailed information on one or more contexts."""
    inspect(names or [chosen_context(_flags())], _details, form, None)


def _details(name: str) -> dict[str, Any]:
    """Returns the object that ``context inspect`` prints for a context."""
    context = _default() if name == DEFAULT_CONTEXT else load_context(name)
    tls = context.endpoint.tls or TlsFiles()
    files = [Path(path).name for path in (tls.ca, tls.cert, tls.key) if path]
    return {
        "Name": name,
        "Metadata": context.metadata(),
        "Endpoints": {"docker": {"Host": context.endpoint.url, "SkipTLSVerify": not tls.verify}},
        "TLSMaterial": {"docker": files} if files else {},
    }


@command("show", "pyswarm context show")
def show() -> None:
    """Print the name of the context that pyswarm uses."""
    emit(chosen_context(_flags()))


@command("use", "pyswarm context use production\npyswarm context use default")
@click.argument("name", metavar="CONTEXT")
def use(name: str) -> None:
    """Set the context of pyswarm. Docker's current context is not changed.

    The name "default" resets it.
    """
    if name != DEFAULT_CONTEXT:
        load_context(name)
    switch_to(name)
    emit(name)


def known_swarm(client: Client) -> KnownSwarm:
    """Asks the client's manager for the swarm's id and managers, and returns them in the form in which a Docker
    context for this manager stores them.
    """
    swarm_id, url = client.get("/swarm")["ID"], client.host.endpoint.url
    own = KnownManager(url, client.get("/info")["Swarm"]["NodeID"])
    managers = managers_of(client.listed("nodes", {"role": ["manager"]}), own, parse_address(url), own)
    return KnownSwarm(swarm_id, own.node_id, url, managers)


def switch_to(name: str) -> None:
    """Selects the Docker context ``name`` for later ``pyswarm`` commands, and prints a confirmation. Warns instead
    if an environment variable or Docker's own current context overrides the selection.
    """
    _choose(name)
    current = chosen_context({})
    if current == name:
        click.echo(f'Current context is now "{name}"', err=True)
    else:
        causes = "PYSWARM_HOST, DOCKER_HOST or DOCKER_CONTEXT"
        cause = "DOCKER_CONTEXT or Docker's current context" if name == DEFAULT_CONTEXT else causes
        warn(None, [f'pyswarm uses the context "{current}", because of {cause}'])


@command("rm", "pyswarm context rm production")
@click.argument("names", metavar="CONTEXT [CONTEXT...]", nargs=-1, required=True)
@click.option("-f", "--force", is_flag=True, help="Remove the context that pyswarm uses")
def rm(names: tuple[str, ...], force: bool) -> None:
    """Remove one or more contexts, also for docker."""

    def remove(name: str) -> None:
        if name == DEFAULT_CONTEXT:
            raise CliError(f'context "{name}" cannot be removed')
        if name == dockers_current_context():
            raise CliError(
                f"context \"{name}\" is Docker's current context: run 'docker context use default' first"
            )
        is_used = name == used_context()
        if is_used and not force:
            raise CliError(f'context "{name}" is in use, set -f flag to force remove')
        remove_context(name)
        if is_used:
            _choose(DEFAULT_CONTEXT)

    each(names, remove)


def _choose(name: str) -> None:
    """Stores the name of the selected context, or removes the stored name for ``default``."""
    path = Path(used_context_path())
    try:
        if name == DEFAULT_CONTEXT:
            path.unlink(missing_ok=True)
        else:
            write_durably(path, f"{name}\n".encode(), 0o644)
    except OSError as exc:
        raise CliError(f"cannot write {path}: {exc.strerror}") from exc


def _default() -> StoredContext:
    return StoredContext(default_endpoint(_flags()), "PYSWARM_HOST, DOCKER_HOST or this host's socket")


def _flags() -> dict[str, Any]:
    """Returns the global options of the running ``pyswarm`` command."""
    return click.get_current_context().find_root().params
