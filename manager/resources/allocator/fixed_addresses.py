"""Gives a service the fixed addresses that its spec asks for, and decides when its task may have them. Pure.

- Only a service that runs one task at a time can have a fixed address. A service that is scaled up gives up the
  addresses that its Compose project does not need.
- The service owns the address from the transaction that stores its spec, also while it has no task.
- A new task waits while a task of another service or slot still has the address, unless that task was told to stop
  and its node is down. Within a slot, the orchestrator starts one task after the other.
"""

from msgspec.structs import replace

from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.docker.labels import STACK_LABEL, UNNEEDED_ADDRESSES_LABEL
from pyswarm.common.errors import AlreadyExists, InvalidArgument
from pyswarm.common.services.fixed_addresses import ONE_REPLICA_REASON, RESERVATION_PREFIX, why_unusable
from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.text import excerpt
from pyswarm.common.types import Network, NodeState, Service, ServiceSpec, Task
from pyswarm.common.types.network import network_of
from pyswarm.manager.consensus.state.addresses import rival_for
from pyswarm.manager.consensus.state.view import View


def allocate_fixed_addresses(view: View, service: Service, visible: View) -> dict[str, str]:
    """Returns the service's fixed addresses, with masks, by network ID. Raises PyswarmError if the service cannot
    have one of them. The error names only what is in ``visible``, the part of the store that the caller may see.
    """
    found, spec = {}, versions_of(service).newest.spec
    for target, text in spec.task_template.fixed_addresses.items():
        network = view.networks.get(target)
        if network is None or not network.subnet:
            raise InvalidArgument(f"network {target} has no fixed addresses: use an overlay network")
        what = f"the fixed address {excerpt(text)} on network {network.spec.name}"
        if why := why_unusable(text, network.subnet, network.gateway) or _why_reserved(network, text, spec):
            raise InvalidArgument(f"{what} {why}")
        if not _runs_one_task(spec):
            raise InvalidArgument(f"{what} needs a service with one replica")
        found[target] = _with_mask(text, network)
        if (rival := rival_for(view, service.id, (target, found[target]))) is not None:
            holder = rival.spec.name if isinstance(rival, Service) and rival.id in visible.services else ""
            raise AlreadyExists(f"{what} is in use {_user_in_words(rival, visible)}").held_by(holder)
    return found


def without_ignored_addresses(spec: ServiceSpec) -> ServiceSpec:
    """Returns the spec without its unneeded fixed addresses if it has several replicas."""
    if not (ignored := _ignored_addresses(spec)):
        return spec
    networks = tuple(
        replace(attached, ipv4_address="") if attached.ipv4_address in ignored else attached
        for attached in spec.task_template.networks
    )
    return replace(spec, task_template=replace(spec.task_template, networks=networks))


def ignored_address_warnings(spec: ServiceSpec, before: ServiceSpec) -> list[str]:
    """Returns a warning for each fixed address that a service gives up as it is scaled from ``before``."""
    return [
        f"{spec.name}: ipv4_address {text} is ignored: {ONE_REPLICA_REASON}"
        for text in before.task_template.fixed_addresses.values()
        if text in _ignored_addresses(spec)
    ]


def _ignored_addresses(spec: ServiceSpec) -> list[str]:
    unneeded = spec.labels.get(UNNEEDED_ADDRESSES_LABEL)
    return unneeded.split(",") if unneeded and not _runs_one_task(spec) else []


def _with_mask(text: str, network: Network) -> str:
    return f"{text}/{network_of(network.subnet).prefixlen}"


def _runs_one_task(spec: ServiceSpec) -> bool:
    if spec.mode.kind == "replicated-job":
        return spec.max_concurrent <= 1
    return spec.mode.kind == "replicated" and spec.replicas <= 1


def _why_reserved(network: Network, text: str, spec: ServiceSpec) -> str:
    """Returns why the network's auxiliary addresses keep the service from the address ``text``, or ""."""
    is_own = network.spec.labels.get(STACK_LABEL) == spec.labels.get(STACK_LABEL)
    for config in network.spec.ipam:
        for name, address in config.auxiliary_addresses.items():
            if address == text and not (is_own and name.startswith(RESERVATION_PREFIX)):
                return f"is reserved as the auxiliary address {excerpt(name)}"
    return ""


def _user_in_words(rival: Service | Task, visible: View) -> str:
    """Returns the words that follow "is in use" in the error about an address that ``rival`` has."""
    if rival.id not in visible.services and rival.id not in visible.tasks:
        return "outside your stacks"
    if isinstance(rival, Service):
        return f"by service '{rival.spec.name}'"
    if rival.is_attachment:
        return f"by container {rival.name}"
    update = quoted_command("pyswarm service update", option("--force"), rival.service_name)
    return f"by a task of {rival.service_name}: {update} gives that task another address"


def why_address_is_busy(view: View, task: Task) -> str:
    """Returns why a new task has to wait for one of its fixed addresses, or "" if it can have them now."""
    for target, text in task.spec.fixed_addresses.items():
        network = view.networks.get(target)
        if network is None:
            continue
        key = target, _with_mask(text, network)
        owner = view.services.by_address(*key)
        if owner is not None and owner.id != task.service_id:
            return f"address {text} belongs to another service by now"
        for holder in view.tasks.sharing_address(*key):
            node = view.nodes.get(holder.node_id)
            is_given_up = not holder.is_wanted and (node is None or node.status.state is NodeState.DOWN)
            if (holder.service_id, holder.slot) != (task.service_id, task.slot) and not is_given_up:
                return f"address {text} is still in use by task {holder.id}"
    return ""
