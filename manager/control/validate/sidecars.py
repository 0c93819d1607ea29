"""Checks a service that uses the network of another one. Pure."""

from collections.abc import Callable, Iterator

from pyswarm.common.docker.labels import DOMAIN_LABEL, STACK_LABEL
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import abridged, excerpt
from pyswarm.common.types import ServiceSpec
from pyswarm.manager.access.users.isolation import is_named_for_stack, isolated_stacks
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.sidecars import owner_name, sharing_network, why_no_owner


def check_sidecar(spec: ServiceSpec, spec_of: Callable[[str], ServiceSpec | None]) -> None:
    """Raises InvalidArgument if its tasks could never join their owner's, which may still be created."""
    if not (name := owner_name(spec)):
        return
    owner = spec if name == spec.name else spec_of(name)
    if not is_named_for_stack(name, spec) or (owner and owner.labels.get(STACK_LABEL) != spec.labels[STACK_LABEL]):
        why = "only services of one stack can share a network"
    else:
        why = _conflict(spec) or (why_no_owner(owner, spec) if owner is not None else "")
    if why:
        raise InvalidArgument(f"{spec.name} cannot use the network of {excerpt(name)}: {why}")


def sidecar_warnings(view: View, spec: ServiceSpec) -> Iterator[str]:
    """Where a network of another stack also goes to sidecars that a limited operator may have made before."""
    stack = spec.labels.get(STACK_LABEL, "")
    sidecars = sharing_network(spec, view.services.values()) if stack in isolated_stacks(view) else []
    for attachment in spec.task_template.networks if sidecars else ():
        network = view.networks.get(attachment.target)
        if network is not None and network.spec.labels.get(STACK_LABEL, "") not in ("", stack):
            yield (
                f"the sidecars of {spec.name} reach network {network.spec.name} too, and an operator of {stack} "
                f"may have chosen what they run: {abridged(sorted(each.spec.name for each in sidecars))}"
            )


def _conflict(spec: ServiceSpec) -> str:
    template = spec.task_template
    container, bandwidth = template.container_spec, template.pyswarm.bandwidth
    # A release that ignores the owner then gives the task no network, instead of one that bypasses a VPN.
    if [attachment.target for attachment in template.networks] != ["none"]:
        return "its own network must be none"
    given = {
        "host name": container.hostname,
        "name servers": container.dns_config.nameservers,
        "extra hosts": container.hosts,
        "domains": spec.labels.get(DOMAIN_LABEL) or container.labels.get(DOMAIN_LABEL),
        "bandwidth limit": bandwidth.ingress_bps or bandwidth.egress_bps,
    }
    return next((f"give the {what} to that service" for what, value in given.items() if value), "")
