"""``pyswarm service update``, ``pyswarm service promote`` and ``pyswarm service rollback``."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.parsing.base import command, pass_client, refused
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.key_values import changed_environment, changed_labels, pairs
from pyswarm.cli.shared.output import emit, warn
from pyswarm.cli.specs.digests import ImageResolver, unless_spread
from pyswarm.cli.specs.domains import (
    DOMAIN,
    address_lines,
    apply_domains,
    domains_in,
    without_port,
)
from pyswarm.cli.specs.flags import REFUSED, SHELL_WORDS, shared_options
from pyswarm.cli.specs.help_groups import SERVICE_OPTION_GROUPS
from pyswarm.cli.specs.lists import apply_updated, update_options
from pyswarm.cli.specs.mode import updated_mode
from pyswarm.cli.specs.networks import changed_attachments
from pyswarm.cli.specs.own_names import with_own_names
from pyswarm.cli.specs.ports import changed_ports, ports_to_publish, ports_to_remove, unpublished
from pyswarm.cli.specs.registry_auth import registry_auth
from pyswarm.cli.specs.schedule import apply_schedule
from pyswarm.cli.specs.secrets_configs import CONFIG, SECRET, change
from pyswarm.cli.specs.spec import apply_shared
from pyswarm.cli.specs.values import LABEL
from pyswarm.cli.tasks.progress.convergence import wait_converged
from pyswarm.cli.tasks.progress.promotion import pending_promotions, wait_for_promotions
from pyswarm.cli.tasks.states import is_stopped
from pyswarm.common.docker.labels import PORTS_ALLOW_LABEL, PROTECTION_LABELS
from pyswarm.common.text import escaped

if TYPE_CHECKING:
    from pyswarm.cli.api.types.specs import ServiceSpec


@refused(*REFUSED)
@command(
    "update",
    "pyswarm service update --env-add A=1 --publish-add 8443:443 web\n"
    "pyswarm service update --image busybox:1.36 --update-parallelism 2 --update-delay 5s web\n"
    "pyswarm service update --mount-add source=cache,target=/cache --constraint-rm node.role==worker web",
    option_groups=SERVICE_OPTION_GROUPS,
)
@click.argument("service", metavar="SERVICE")
@click.option("--args", type=SHELL_WORDS, help="Service command args")
@click.option("--config-add", multiple=True, type=CONFIG, help="Add or update a config file on a service")
@click.option("--config-rm", multiple=True, metavar="CONFIG", help="Remove a configuration file")
@click.option(
    "--container-label-add", multiple=True, type=LABEL, metavar="KEY=VALUE", help="Add or update a container label"
)
@click.option("--container-label-rm", multiple=True, metavar="KEY", help="Remove a container label by its key")
@click.option(
    "--domain-add",
    multiple=True,
    type=DOMAIN,
    metavar="NAME[:PORT][/PATH]",
    help="Add a domain, or change its port",
)
@click.option("--domain-rm", multiple=True, type=DOMAIN, metavar="NAME[/PATH]", help="Remove a domain")
@click.option("--env-add", multiple=True, metavar="NAME=VALUE", help="Add or update an environment variable")
@click.option("--env-rm", multiple=True, metavar="NAME", help="Remove an environment variable")
@click.option("--force", is_flag=True, help="Force update even if no changes require it")
@click.option("--group-add", multiple=True, help="Add a supplementary user group to the container")
@click.option("--group-rm", multiple=True, help="Remove a supplementary user group from the container")
@click.option("--image", help="Service image tag")
@click.option("--label-add", multiple=True, type=LABEL, metavar="KEY=VALUE", help="Add or update a service label")
@click.option("--label-rm", multiple=True, metavar="KEY", help="Remove a label by its key")
@click.option("--network-add", multiple=True, metavar="NETWORK", help="Add a network")
@click.option("--network-rm", multiple=True, metavar="NETWORK", help="Remove a network")
@click.option(
    "--publish-add",
    callback=ports_to_publish,
    multiple=True,
    metavar="PORT",
    help="Add or update a published port",
)
@click.option(
    "--publish-rm",
    callback=ports_to_remove,
    multiple=True,
    metavar="PORT",
    help="Remove a published port by its target port",
)
@click.option("--rollback", is_flag=True, help="Rollback to previous specification")
@click.option("--secret-add", multiple=True, type=SECRET, help="Add or update a secret on a service")
@click.option("--secret-rm", multiple=True, metavar="SECRET", help="Remove a secret")
@update_options
@shared_options
@pass_client
def update(client: Client, service: str, **given: Any) -> None:
    """Update a service."""
    found = client.one("services", service)
    spec = found["Spec"].copy()
    template = spec["TaskTemplate"]
    query = {"version": str(found["Version"]["Index"])}
    unresolved: list[str] = []
    if given["rollback"]:
        if given["schedule"] == "" or any(v for k, v in given.items() if k not in ("rollback", "detach", "quiet")):
            raise CliError("other flags may not be combined with --rollback")
        query["rollback"] = "previous"
    else:
        given = with_own_names(client, given, spec)
        for what in not_there(spec, given):
            warn(None, [f"{service} has no {escaped(what)}, so it was not removed"])
        apply_shared(spec, given)
        spec["Mode"] = updated_mode(spec, given)
        apply_updated(spec, given)
        _apply(client, spec, given)
    auth = ""
    if given["with_registry_auth"]:
        auth = registry_auth(given["image"] or template["ContainerSpec"]["Image"])
    else:
        query["registryAuthFrom"] = "previous-spec" if given["rollback"] else "spec"
    if given["image"] is not None:
        unresolved = ImageResolver(client).put(template, given["image"], auth, ask=not given["no_resolve_image"])
    query["resolveImage"] = "0" if given["image"] is None else "1"
    answer = client.post(f"/services/{found['ID']}/update", spec, registry_auth=auth, **query)
    warn(answer, unless_spread(answer, unresolved))
    emit(service)
    addresses = address_lines(client, found["ID"], given["domain_add"])
    if not given["detach"]:
        pending = pending_promotions(client, [spec], [found])
        has_converged = wait_converged(
            client,
            found["ID"],
            quiet=given["quiet"],
            asked_back=given["rollback"],
            is_forced=given["force"],
            last_lines=addresses,
        )
        if has_converged:
            wait_for_promotions(client, pending, quiet=given["quiet"])


@command("promote", "pyswarm service promote web")
@click.argument("service", metavar="SERVICE")
@click.option("-d", "--detach", is_flag=True, help="Exit immediately instead of waiting for convergence")
@click.option("--force", is_flag=True, help="Promote canaries that have failed more requests than the others")
@click.option("-q", "--quiet", is_flag=True, help="Suppress progress output")
@pass_client
def promote(client: Client, service: str, detach: bool, force: bool, quiet: bool) -> None:
    """Give the version of the canaries to all replicas."""
    found = client.one("services", service)
    client.post(f"/pyswarm/services/{found['ID']}/promote", force=str(int(force)))
    emit(service)
    if not (detach or is_stopped(found)):
        wait_converged(client, found["ID"], quiet=quiet)


@command("rollback", "pyswarm service rollback web")
@click.argument("service", metavar="SERVICE")
@click.option("-d", "--detach", is_flag=True, help="Exit immediately instead of waiting for convergence")
@click.option("-q", "--quiet", is_flag=True, help="Suppress progress output")
@pass_client
def rollback(client: Client, service: str, detach: bool, quiet: bool) -> None:
    """Revert changes to a service's configuration."""
    found = client.one("services", service)
    version = str(found["Version"]["Index"])
    warn(client.post(f"/services/{found['ID']}/update", found["Spec"], version=version, rollback="previous"))
    emit(service)
    if not detach:
        wait_converged(client, found["ID"], quiet=quiet, asked_back=True)


def not_there(spec: ServiceSpec, given: dict[str, Any]) -> list[str]:
    """Returns the items that removal options name but that the service's ``spec`` does not have, such as ``"secret
    token"`` for ``--secret-rm token``. As with Docker, such an item is not an error, so that scripts can remove a
    thing twice.

    Only secrets, configs, variables, mounts, groups, labels, domains and published ports are checked.
    """
    container = spec["TaskTemplate"]["ContainerSpec"]
    present = {
        "secret": [reference["SecretName"] for reference in container.get("Secrets") or ()],
        "config": [reference["ConfigName"] for reference in container.get("Configs") or ()],
        "env": [text.partition("=")[0] for text in container.get("Env") or ()],
        "mount": [mount.get("Target", "") for mount in container.get("Mounts") or ()],
        "group": container.get("Groups") or (),
        "container-label": container.get("Labels") or (),
        "label": spec.get("Labels") or (),
    }
    missing = [
        f"{option} {name}"
        for option, names in present.items()
        for name in given[f"{option.replace('-', '_')}_rm"]
        if name not in names
    ]
    domains = set(map(without_port, domains_in(spec))) if given["domain_rm"] else set()
    missing += [f"domain {domain}" for domain in given["domain_rm"] if without_port(domain) not in domains]
    published = (spec.get("EndpointSpec") or {}).get("Ports") or []
    return missing + unpublished(published, given["publish_rm"])


def _refuse_hidden_restrictions(spec: ServiceSpec, container_labels: dict[str, str]) -> None:
    """Raises CliError if one of the new ``container_labels`` restricts access, but would have no effect because
    the service has another value for that label. A rollback adds such labels to a service.
    """
    for label in (*PROTECTION_LABELS, PORTS_ALLOW_LABEL):
        value = container_labels.get(label)
        if value is not None and spec["Labels"].get(label, value) != value:
            raise CliError(
                f"the container label {label} would have no effect, because service {spec['Name']} has that label "
                f"too: add --label-rm {label} to the command, and leave out any other option that sets the label"
            )


def _apply(client: Client, spec: ServiceSpec, given: dict[str, Any]) -> None:
    """Applies options of ``service update`` to the service's spec in place: ``--args``, ``--force``, and those for
    labels, variables, groups, secrets, configs, networks, published ports, domains and cron schedules.
    """
    template = spec["TaskTemplate"]
    container = template["ContainerSpec"]
    if given["args"] is not None:
        container["Args"] = given["args"]
    if given["force"]:
        template["ForceUpdate"] = template.get("ForceUpdate", 0) + 1
    spec["Labels"] = changed_labels(spec.get("Labels"), given["label_add"], given["label_rm"])
    own = changed_labels(container.get("Labels"), given["container_label_add"], given["container_label_rm"])
    if own or container.get("Labels"):
        container["Labels"] = own
    apply_domains(spec, given, given["domain_add"], given["domain_rm"])
    _refuse_hidden_restrictions(spec, pairs(given["container_label_add"]))
    apply_schedule(spec, given, is_new=False)
    if given["env_add"] or given["env_rm"]:
        container["Env"] = changed_environment(container.get("Env") or [], given["env_add"], given["env_rm"])
    if given["group_add"] or given["group_rm"]:
        groups = [*(container.get("Groups") or []), *given["group_add"]]
        container["Groups"] = sorted(group for group in groups if group not in given["group_rm"])
    for kind in ("secret", "config"):
        change(client, container, kind, given[f"{kind}_rm"], given[f"{kind}_add"])
    if given["network_add"] or given["network_rm"]:
        present = template.get("Networks") or []
        template["Networks"] = changed_attachments(client, present, given["network_add"], given["network_rm"])
    if given["publish_add"] or given["publish_rm"]:
        endpoint = spec.get("EndpointSpec") or {}
        ports = changed_ports(endpoint.get("Ports") or [], given["publish_add"], given["publish_rm"])
        spec["EndpointSpec"] = {**endpoint, "Ports": ports}
