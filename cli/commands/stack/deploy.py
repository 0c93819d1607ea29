"""The command ``pyswarm stack deploy``, which creates or updates a stack from Compose files."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.deploy.stack.deployment import StackDeployer, StackFile, allowed_by_policy
from pyswarm.cli.deploy.stack.service_request import ServiceRequest, image_of, service_request
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.output import fail_with
from pyswarm.cli.specs.digests import ImageResolver
from pyswarm.cli.specs.registry_auth import registry_auth
from pyswarm.cli.tasks.progress.convergence import wait_all_converged

if TYPE_CHECKING:
    from pyswarm.cli.api.types.specs import ServiceSpec


@command(
    "deploy",
    "pyswarm stack deploy -c stack.yml app\n"
    "pyswarm stack deploy -c stack.yml -c production.yml --prune --detach=false app\n"
    "cat stack.yml | pyswarm stack deploy -c - app",
)
@click.argument("stack", metavar="STACK")
@click.option("-c", "--compose-file", "files", multiple=True, help='Path to a Compose file, or "-" for stdin')
@click.option("-d", "--detach", is_flag=True, default=None, help="Do not wait for the services to converge [true]")
@click.option("--prune", is_flag=True, help="Remove services that are no longer referenced")
@click.option("-q", "--quiet", is_flag=True, help="Suppress progress output")
@click.option(
    "--resolve-image",
    type=click.Choice(["always", "changed", "never"]),
    default="always",
    help="When to resolve image tags to digests [always]",
)
@click.option("--with-registry-auth", is_flag=True, help="Send your registry credentials to the nodes")
@pass_client
def deploy(
    client: Client,
    stack: str,
    files: tuple[str, ...],
    detach: bool | None,
    prune: bool,
    quiet: bool,
    resolve_image: str,
    with_registry_auth: bool,
) -> None:
    """Deploy a new stack or update an existing stack."""
    # Imported here, so that `--help` does not need PyYAML.
    from pyswarm.cli.composefile.convert.contents import read_contents
    from pyswarm.cli.composefile.convert.host import check_policy, needs
    from pyswarm.cli.deploy.current.snapshot import take_snapshot
    from pyswarm.cli.deploy.elections.checks import outlast_elections
    from pyswarm.cli.deploy.planning.databases import require_no_orphan_in_stack
    from pyswarm.cli.deploy.stack.files import read_stack
    from pyswarm.cli.deploy.stack.port_addresses import require_no_open_port

    loaded, wanted = read_stack(stack, files)
    contents = [StackFile.of(*content) for content in read_contents(wanted, loaded.files)]
    images = {image_of(spec) for spec in wanted.services}
    auths = {image: registry_auth(image) for image in images} if with_registry_auth else {}
    outlast_elections(client)
    deployment = StackDeployer(client, stack)
    require_no_open_port(stack, loaded.config, loaded.files, deployment.services)
    if (needed := needs(loaded.config)) and (allowed := allowed_by_policy(client)) is not None:
        check_policy(needed, loaded.files, allowed)
    names = {spec["Name"] for spec in wanted.services}
    orphans = [service for name, service in deployment.services.items() if name not in names]
    resolver = ImageResolver(client)

    def request_of(spec: ServiceSpec, present: ServiceSpec | None) -> ServiceRequest:
        return service_request(spec, present, resolver, resolve_image, auths.get(image_of(spec), ""))

    steps = deployment.check(wanted, contents, orphans if prune else [])
    if not prune:
        require_no_orphan_in_stack(wanted.services, orphans, lambda: take_snapshot(client, stack))
    ids = deployment.apply(steps, request_of)
    if detach is False:
        fail_with(wait_all_converged(client, {service_id: service_id for service_id in ids}, quiet))
