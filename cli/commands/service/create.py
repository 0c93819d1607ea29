"""The command ``pyswarm service create``, which builds a service's spec from the options and creates the
service.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.parsing.base import command, pass_client, refused
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.key_values import environment, environment_files, pairs, without_doubles
from pyswarm.cli.shared.output import emit, warn
from pyswarm.cli.specs.digests import ImageResolver, unless_spread
from pyswarm.cli.specs.domains import (
    DOMAIN,
    address_lines,
    apply_domains,
    refuse_empty_protection,
)
from pyswarm.cli.specs.flags import REFUSED, shared_options
from pyswarm.cli.specs.help_groups import SERVICE_OPTION_GROUPS
from pyswarm.cli.specs.lists import apply_created, create_options
from pyswarm.cli.specs.mode import is_job, mode_of, new_mode
from pyswarm.cli.specs.networks import attachments
from pyswarm.cli.specs.own_names import with_own_names
from pyswarm.cli.specs.ports import ports_to_publish
from pyswarm.cli.specs.registry_auth import registry_auth
from pyswarm.cli.specs.schedule import apply_schedule
from pyswarm.cli.specs.secrets_configs import CONFIG, SECRET, change
from pyswarm.cli.specs.spec import apply_shared
from pyswarm.cli.specs.values import LABEL
from pyswarm.cli.tasks.progress.convergence import wait_converged

if TYPE_CHECKING:
    from pyswarm.cli.api.types.specs import ContainerSpec, ServiceSpec


@refused(*REFUSED)
@command(
    "create",
    "pyswarm service create --name web --replicas 6 -p 8080:80 busybox:latest httpd -f -p 80\n"
    "pyswarm service create --name shop --domain shop.example.org --domain-port 8000 shop:1\n"
    "pyswarm service create --name db --mount source=data,target=/data --depends-on init:completed postgres:15\n"
    "pyswarm service create --name probe --mode global --constraint node.labels.disk==ssd busybox:latest top\n"
    "pyswarm service create --name report --mode replicated-job --schedule '0 3 * * *' shop:1 ./report\n"
    "pyswarm service create --name init --mode replicated-job --replicas 8 --max-concurrent 2 busybox:latest true",
    option_groups=SERVICE_OPTION_GROUPS,
    # All that follows the image belongs to the service's own command line, options included.
    context_settings={"allow_interspersed_args": False},
)
@click.argument("image", metavar="IMAGE")
@click.argument("args", metavar="[COMMAND] [ARG...]", nargs=-1, type=click.UNPROCESSED)
@click.option("--config", multiple=True, type=CONFIG, help="Configurations to expose to the service")
@click.option("--container-label", multiple=True, type=LABEL, metavar="KEY=VALUE", help="Container labels")
@click.option(
    "--domain", multiple=True, type=DOMAIN, metavar="NAME[:PORT][/PATH]", help="Serve a domain on every node"
)
@click.option("-e", "--env", multiple=True, metavar="NAME=VALUE", help="Set environment variables")
@click.option("--env-file", multiple=True, metavar="FILE", help="Read in a file of environment variables")
@click.option("--group", multiple=True, help="Supplementary user groups for the container")
@click.option("-l", "--label", multiple=True, type=LABEL, metavar="KEY=VALUE", help="Service labels")
@click.option(
    "--mode",
    multiple=True,
    metavar="MODE",
    help="replicated, global, replicated-job or global-job [replicated]",
)
@click.option("--name", default="", help="Service name")
@click.option(
    "--network",
    multiple=True,
    metavar="NETWORK",
    help="Attach to a network: NAME, or name=NAME,ip=ADDRESS; host, none and bridge exclude others",
)
@click.option(
    "-p",
    "--publish",
    callback=ports_to_publish,
    multiple=True,
    metavar="PORT",
    help="Publish a port on every node through the routing mesh",
)
@click.option("--secret", multiple=True, type=SECRET, help="Secrets to expose to the service")
@create_options
@shared_options
@pass_client
def create(client: Client, image: str, args: tuple[str, ...], **given: Any) -> None:
    """Create a new service."""
    given = with_own_names(client, given)
    spec = _spec(image, args, given)
    container = spec["TaskTemplate"]["ContainerSpec"]
    change(client, container, "secret", (), given["secret"])
    change(client, container, "config", (), given["config"])
    if attached := attachments(client, given["network"]):
        spec["TaskTemplate"]["Networks"] = attached
    auth = registry_auth(image) if given["with_registry_auth"] else ""
    unresolved = ImageResolver(client).put(spec["TaskTemplate"], image, auth, ask=not given["no_resolve_image"])
    answer = client.post("/services/create", spec, registry_auth=auth)
    warn(answer, unless_spread(answer, unresolved))
    service_id = answer["ID"]
    emit(service_id)
    addresses = address_lines(client, service_id, given["domain"])
    if not given["detach"]:
        wait_converged(client, service_id, quiet=given["quiet"], last_lines=addresses)


def _spec(image: str, args: tuple[str, ...], given: dict[str, Any]) -> ServiceSpec:
    """Returns the new service's spec from the command line, without the secrets, configs and networks, which need
    the daemon.
    """
    # Init is set, as docker sets it, so that the engine's own default does not apply.
    container: ContainerSpec = {"Image": image, "Init": False}
    if args:
        container["Args"] = list(args)
    env = without_doubles(environment_files(given["env_file"]) + environment(given["env"]))
    if env:
        container["Env"] = env
    if given["container_label"]:
        container["Labels"] = pairs(given["container_label"])
    if given["group"]:
        container["Groups"] = list(given["group"])
    spec: ServiceSpec = {
        "Name": given["name"],
        "Labels": pairs(given["label"]),
        "TaskTemplate": {"ContainerSpec": container},
        "Mode": new_mode(given),
        "EndpointSpec": {"Mode": "vip"},
    }
    apply_shared(spec, given)
    apply_created(spec, given)
    refuse_empty_protection(given)
    apply_domains(spec, given, given["domain"])
    apply_schedule(spec, given, is_new=True)
    if is_job(mode_of(spec)) and ("UpdateConfig" in spec or "RollbackConfig" in spec):
        raise CliError("update and rollback configuration is not supported for jobs")
    if given["publish"]:
        spec["EndpointSpec"]["Ports"] = [port for ports in given["publish"] for port in ports]
    return spec
