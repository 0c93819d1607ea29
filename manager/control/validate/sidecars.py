"""Checks sidecars: services whose tasks run in the network namespace of another service, their owner. Pure."""

from collections.abc import Callable

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.docker.labels import DOMAIN_LABEL, STACK_LABEL
from pyswarm.common.errors import FailedPrecondition, InvalidArgument
from pyswarm.common.services.sidecars import owner_name, same_stack, why_no_owner
from pyswarm.common.text import excerpt
from pyswarm.common.types import ServiceSpec
from pyswarm.manager.access.users.confined_stacks import confined_stacks, is_named_for_stack
from pyswarm.manager.access.users.rights import possible_specs
from pyswarm.manager.consensus.state import View


def check_sidecar(spec: ServiceSpec, spec_of: Callable[[str], ServiceSpec | None]) -> None:
    """Raises InvalidArgument if the spec's tasks are to run in the network namespace of another service's tasks,
    and never could. That other service need not exist, as it may still be created.

    ``spec_of`` returns the spec of the service with a name, or None.
    """
    if not (name := owner_name(spec)):
        return
    owner = spec if name == spec.name else spec_of(name)
    if not is_named_for_stack(name, spec) or (owner and owner.labels.get(STACK_LABEL) != spec.labels[STACK_LABEL]):
        why = "only services of one stack can share a network"
    else:
        why = _conflict(spec)
        if not why and owner is not None:
            why = why_no_owner(owner, spec)
    if why:
        raise InvalidArgument(f"{spec.name} cannot use the network of {excerpt(name)}: {why}")


def require_no_sidecar_gains_network(view: View, spec: ServiceSpec, before: ServiceSpec | None) -> None:
    """Raises FailedPrecondition if ``spec`` adds another stack's network to a service with sidecars, and a user
    with the role operator is or was limited to the service's stack.

    That user may have chosen what the sidecars run, and whoever adds the network does not name them. A sidecar
    that is created afterwards is checked against its own creator's rights.
    """
    stack = spec.labels.get(STACK_LABEL, "")
    if stack not in confined_stacks(view):
        return
    present = set()
    if before is not None and before.labels.get(STACK_LABEL) == stack:
        present = {attachment.target for attachment in before.task_template.networks}
    for attachment in spec.task_template.networks:
        network = view.networks.get(attachment.target)
        if network is None or network.id in present or network.spec.labels.get(STACK_LABEL, "") in ("", stack):
            continue
        if sidecars := _possible_sidecars(view, spec):
            raise FailedPrecondition(
                f"{spec.name} cannot join network {network.spec.name} of another stack, as its sidecars would "
                f"reach that network too, and an operator of {stack} may have chosen what they run: remove them "
                f"with {quoted_command('pyswarm service rm', *sidecars)}, and create those that you trust again "
                "after this change"
            )


def _possible_sidecars(view: View, owner: ServiceSpec) -> list[str]:
    """Returns the names of the services whose tasks run in the network namespace of the service ``owner``, or
    would after an automatic rollback.
    """
    names = []
    for service in view.services.values():
        if not same_stack(owner.labels, service):
            continue
        if any(template.pyswarm.network_service == owner.name for template in possible_specs(service, view)):
            names.append(service.spec.name)
    return sorted(names)


def _conflict(spec: ServiceSpec) -> str:
    """Returns why the spec's own network settings keep its tasks from running in another service's network
    namespace, or an empty string if they do not.
    """
    template = spec.task_template
    container, bandwidth = template.container_spec, template.pyswarm.bandwidth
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
