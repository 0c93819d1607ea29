"""``pyswarm service ls``, ``ps``, ``inspect``, ``rm`` and ``scale``."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any
from urllib.parse import quote

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.commands.service.pretty import pretty_service
from pyswarm.cli.commands.service.table import list_services, print_services
from pyswarm.cli.parsing.base import command, may_be_stale, pass_client
from pyswarm.cli.shared.errors import CliError, DaemonError, NotPyswarm, UsageError
from pyswarm.cli.shared.output import each, emit, emit_lines, fail_with, parse_filters, warn
from pyswarm.cli.shared.output import inspect as print_inspected
from pyswarm.cli.shared.units import parse_uint
from pyswarm.cli.specs.mode import scaled
from pyswarm.cli.tasks.progress.convergence import wait_all_converged
from pyswarm.cli.tasks.table import print_tasks, task_options

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service
    from pyswarm.cli.api.types.specs import ServiceSpec


@command("ls", "pyswarm service ls\npyswarm service ls --format '{{.Name}}: {{.Replicas}}'")
@click.option("-f", "--filter", "filters", multiple=True, help='Filter output ("name=web", "label=tier")')
@click.option("--format", "form", help="'json', 'table TEMPLATE' or a Go template")
@click.option("-q", "--quiet", is_flag=True, help="Only display IDs")
@pass_client
@may_be_stale
def ls(client: Client, filters: tuple[str, ...], form: str | None, quiet: bool) -> None:
    """List services."""
    print_services(list_services(client, parse_filters(filters), quiet), quiet, form)


@command("ps", "pyswarm service ps web\npyswarm service ps --no-trunc --filter desired-state=running web")
@click.argument("services", metavar="SERVICE [SERVICE...]", nargs=-1, required=True)
@task_options
@pass_client
def ps(
    client: Client,
    services: tuple[str, ...],
    filters: tuple[str, ...],
    **shown: Any,
) -> None:
    """List the tasks of one or more services."""
    ids, errors = [], []
    for ref in services:
        try:
            ids.append(client.one("services", ref)["ID"])
        except DaemonError as exc:
            if exc.status != 404:
                raise
            errors.append(f"no such service: {ref}")
    if ids:
        tasks = client.listed("tasks", {**parse_filters(filters), "service": ids})
        print_tasks(client, tasks, **shown)
    fail_with(errors)


@command("inspect", "pyswarm service inspect web\npyswarm service inspect --format '{{json .Spec.Mode}}' web")
@click.argument("services", metavar="SERVICE [SERVICE...]", nargs=-1, required=True)
@click.option("-f", "--format", "form", help="'json' or a Go template")
@click.option("--pretty", is_flag=True, help="Print the information in a human friendly format")
@pass_client
def inspect(client: Client, services: tuple[str, ...], form: str | None, pretty: bool) -> None:
    """Display detailed information on one or more services."""
    if pretty:
        names = {n["Id"]: n["Name"] for n in client.listed("networks")}
        for ref in services:
            emit_lines(pretty_service(client.one("services", ref, insertDefaults="true"), names))
        return
    print_inspected(services, lambda ref: client.one("services", ref, insertDefaults="true"), form, "service")


@command("rm", "pyswarm service rm web db")
@click.argument("services", metavar="SERVICE [SERVICE...]", nargs=-1, required=True)
@pass_client
def rm(client: Client, services: tuple[str, ...]) -> None:
    """Remove one or more services."""
    each(services, lambda ref: warn(client.delete(f"/services/{quote(ref, safe='')}")))


@command(
    "scale",
    "pyswarm service scale web=12 db=2\npyswarm service scale --detach nightly=8    # a job: runs it again",
)
@click.argument("scales", metavar="SERVICE=REPLICAS [SERVICE=REPLICAS...]", nargs=-1, required=True)
@click.option("-d", "--detach", is_flag=True, help="Exit immediately instead of waiting for convergence")
@pass_client
def scale(client: Client, scales: tuple[str, ...], detach: bool) -> None:
    """Scale one or multiple replicated services; a replicated job runs again."""
    wanted: list[tuple[str, int]] = []
    for text in scales:
        ref, separator, number = text.partition("=")
        if not separator or not ref:
            raise UsageError(f"invalid scale specifier '{text}': write SERVICE=REPLICAS")
        try:
            wanted.append((ref, parse_uint(number)))
        except ValueError as exc:
            raise UsageError(f"{ref}: invalid replicas value {number}: {exc}") from None
    scaled: dict[str, str] = {}
    errors: list[str] = []
    for ref, replicas in wanted:
        try:
            service = client.one("services", ref)
            warn(scale_service(client, service, replicas))
        except NotPyswarm:
            raise
        except CliError as exc:
            errors.append(f"{ref}: {exc}")
        else:
            scaled[service["ID"]] = ref
            emit(f"{ref} scaled to {replicas}")
    if not detach:
        errors += wait_all_converged(client, scaled)
    fail_with(errors)


def scale_service(client: Client, service: Service, replicas: int) -> Any:
    """Updates a service's number of replicas, and returns the daemon's answer. The request is the one that
    ``docker service scale`` sends, so the image's tag is not resolved again and the registry credentials stay.
    """
    spec: ServiceSpec = {**service["Spec"], "Mode": scaled(service["Spec"], replicas)}
    return client.post(f"/services/{service['ID']}/update", spec, version=str(service["Version"]["Index"]))
