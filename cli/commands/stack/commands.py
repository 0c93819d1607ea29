"""The subcommands of ``pyswarm stack`` that change nothing: ``ls``, ``ps``, ``services`` and ``config``."""

import os
import sys
from collections import Counter
from typing import Any

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.stack_objects import check_stack_name_not_empty, filters_of
from pyswarm.cli.commands.service.table import list_services, print_services
from pyswarm.cli.parsing.base import command, may_be_stale, pass_client
from pyswarm.cli.shared.errors import CliError, UsageError
from pyswarm.cli.shared.output import Row, list_rows, natural, parse_filters
from pyswarm.cli.tasks.table import print_tasks, task_options
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.text import escaped

_COLUMNS = {"Name": "NAME", "Services": "SERVICES"}


@command("ls", "pyswarm stack ls\npyswarm stack ls --format '{{.Name}}: {{.Services}}'")
@click.option("--format", "form", help="'json', 'table TEMPLATE' or a Go template")
@pass_client
@may_be_stale
def ls(client: Client, form: str | None) -> None:
    """List stacks."""
    services = client.listed("services", {"label": [STACK_LABEL]})
    counts = Counter(service["Spec"]["Labels"][STACK_LABEL] for service in services)
    rows: list[Row] = [{"Name": name, "Services": str(counts[name])} for name in sorted(counts, key=natural)]
    list_rows(rows, _COLUMNS, form, list(_COLUMNS))


@command("ps", "pyswarm stack ps app\npyswarm stack ps --filter desired-state=running --no-trunc app")
@click.argument("stack", metavar="STACK")
@task_options
@pass_client
def ps(
    client: Client,
    stack: str,
    filters: tuple[str, ...],
    **shown: Any,
) -> None:
    """List the tasks in the stack."""
    check_stack_name_not_empty(stack)
    tasks = client.listed("tasks", filters_of(stack, parse_filters(filters)))
    if not tasks:
        raise CliError(f"nothing found in stack: {stack}")
    print_tasks(client, tasks, **shown)


@command("services", "pyswarm stack services app\npyswarm stack services --filter name=app_web -q app")
@click.argument("stack", metavar="STACK")
@click.option("-f", "--filter", "filters", multiple=True, help='Filter output ("name=app_web", "label=tier")')
@click.option("--format", "form", help="'json', 'table TEMPLATE' or a Go template")
@click.option("-q", "--quiet", is_flag=True, help="Only display IDs")
@pass_client
def services(client: Client, stack: str, filters: tuple[str, ...], form: str | None, quiet: bool) -> None:
    """List the services in the stack."""
    check_stack_name_not_empty(stack)
    found = list_services(client, filters_of(stack, parse_filters(filters)), quiet)
    if not found:
        click.echo(escaped(f"Nothing found in stack: {stack}"), err=True)
        return
    print_services(found, quiet, form)


@command("config", "pyswarm stack config -c stack.yml\npyswarm stack config -c stack.yml -c production.yml")
@click.option("-c", "--compose-file", "files", multiple=True, help='Path to a Compose file, or "-" for stdin')
@click.option("--check", is_flag=True, help="Only check that 'stack deploy' supports all of it; needs no swarm")
@click.option("--skip-interpolation", is_flag=True, help="Output only the merged config, with its variables")
def config(files: tuple[str, ...], check: bool, skip_interpolation: bool) -> None:
    """Output the final config file, after doing merges and interpolations."""
    # Imported here, as the other commands do not need PyYAML.
    from pyswarm.cli.composefile.convert import references
    from pyswarm.cli.composefile.stack.dump import dump
    from pyswarm.cli.composefile.stack.load import load
    from pyswarm.cli.composefile.syntax.interpolation import with_dollars_escaped
    from pyswarm.cli.deploy.stack.files import read_stack

    if check:
        if skip_interpolation:
            raise UsageError("--check and --skip-interpolation are incompatible")
        read_stack("stack", files)
        return
    loaded = load(files, os.environ, interpolate=not skip_interpolation)
    if not skip_interpolation:
        # Checked only after interpolation, as a name may contain variables.
        references.check(loaded.files)
    for warning in loaded.warnings:
        click.echo(escaped(warning, keep="\n"), err=True)
    sys.stdout.write(dump(loaded.config if skip_interpolation else with_dollars_escaped(loaded.config)))
