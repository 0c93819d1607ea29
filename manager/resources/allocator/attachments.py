"""Attaches standalone containers to networks of the cluster. Pure.

Unlike a service's task, such a container gets its address in the transaction that stores it, because a user waits
for it. The search for a free address begins at an offset that depends on the task's ID, so that an address is
seldom used again at once.
"""

import zlib
from collections.abc import Iterator
from datetime import datetime
from ipaddress import IPv4Address, IPv4Network
from itertools import chain

import msgspec

from pyswarm.common.errors import AlreadyExists, FailedPrecondition, InvalidArgument, PermissionDenied
from pyswarm.common.types import (
    ContainerSpec,
    Network,
    NetworkAttachmentSpec,
    Task,
    TaskNetwork,
    TaskSpec,
    TaskState,
    TaskStatus,
)
from pyswarm.manager.consensus.state.view import View
from pyswarm.manager.resources.allocator.names import ContainerConflict, require_no_service
from pyswarm.manager.resources.allocator.pool import mac_of, overflow_numbers, reserved_numbers
from pyswarm.manager.resources.allocator.transports import require_capable

#: How many addresses at the end of a subnet are tried last. The engines keep them for what they allocate
#: themselves.
_ENGINE_SLICE = 4


class AttachmentRequest(msgspec.Struct, frozen=True, kw_only=True):
    """A user's request to attach a standalone container to a network. ``addr`` is the wanted address without a
    mask, or empty if any address will do.
    """

    network: str
    addr: str = ""
    spec: NetworkAttachmentSpec = NetworkAttachmentSpec()
    hostname: str = ""


def attachment(view: View, node_id: str, task_id: str, request: AttachmentRequest, now: datetime) -> Task:
    """Returns a new task that represents a standalone container on a network, with its node and an allocated
    address.

    Raises NotFound for an unknown network, PermissionDenied for a network that is not attachable, and
    AlreadyExists for an address that is taken or a name that a service has on the network. InvalidArgument means,
    for example, that the requested address cannot be used, and FailedPrecondition that no address is left or the
    node cannot run the network.
    """
    network = view.networks.find(request.network)
    if not network.spec.attachable:
        raise PermissionDenied(
            f"could not attach to network {network.spec.name}: rpc error: code = PermissionDenied desc = "
            f"network {network.spec.name} not manually attachable"
        )
    if (node := view.nodes.get(node_id)) is not None:
        require_capable(node, network)
    for name in request.spec.names:
        require_no_service(view, network, name)
    addr = (
        _requested_address(view, network, request.addr)
        if request.addr
        else _free_attachment_address(view, network, task_id)
    )
    status = TaskStatus(timestamp=now, state=TaskState.ASSIGNED, message="attached to a network")
    spec = TaskSpec(runtime="attachment", network_attachment_spec=request.spec)
    if request.hostname:
        spec = msgspec.structs.replace(spec, container_spec=ContainerSpec(hostname=request.hostname))
    return Task(
        id=task_id,
        node_id=node_id,
        spec=spec,
        status=status,
        networks=(TaskNetwork(network_id=network.id, addr=addr, mac=mac_of(addr)),),
    )


def _requested_address(view: View, network: Network, text: str) -> str:
    """Returns the address that a user has asked for, with its mask. Raises InvalidArgument if it cannot be used,
    and AlreadyExists if it is taken.
    """
    subnet = IPv4Network(network.subnet)
    try:
        wanted = IPv4Address(text)
    except ValueError as exc:
        raise InvalidArgument(f"invalid address {text}: expected an IPv4 address") from exc
    if wanted not in subnet:
        raise InvalidArgument(
            f"invalid address {text}: it does not belong to the subnet {subnet} of network {network.spec.name}"
        )
    if wanted in (subnet.network_address, subnet.broadcast_address) or int(wanted) in reserved_numbers(network):
        raise InvalidArgument(f"invalid address {text}: network {network.spec.name} keeps it for itself")
    addr = f"{wanted}/{subnet.prefixlen}"
    holder = view.tasks.by_address(network.id, addr) or view.services.by_address(network.id, addr)
    if holder is not None:
        name = holder.name if isinstance(holder, Task) else holder.spec.name
        error = ContainerConflict if isinstance(holder, Task) and holder.is_attachment else AlreadyExists
        raise error(f"Address already in use: {text} is that of {name}")
    return addr


def _free_attachment_address(view: View, network: Network, task_id: str) -> str:
    """Returns a free address of the network, with its mask. Raises FailedPrecondition if none is left."""
    prefix, reserved = IPv4Network(network.subnet).prefixlen, reserved_numbers(network)
    for number in chain(_candidates(network, task_id), overflow_numbers(network)):
        addr = f"{IPv4Address(number)}/{prefix}"
        if (
            number not in reserved
            and view.tasks.by_address(network.id, addr) is None
            and view.services.by_address(network.id, addr) is None
        ):
            return addr
    raise FailedPrecondition(f"no address left in network {network.spec.name} ({network.subnet})")


def _candidates(network: Network, task_id: str) -> Iterator[int]:
    """Yields each address of the network's range once, as an integer, in the order in which they are tried. The
    start depends on the task's ID.
    """
    subnet = IPv4Network(network.subnet)
    config = network.spec.ipam[0] if network.spec.ipam else None
    span = IPv4Network(config.ip_range) if config is not None and config.ip_range else subnet
    first = max(int(span.network_address), int(subnet.network_address) + 1)
    last = min(int(span.broadcast_address), int(subnet.broadcast_address) - 1)
    top = min(last, int(subnet.broadcast_address) - _ENGINE_SLICE)
    if top >= first:
        begin = first + zlib.crc32(task_id.encode()) % (top - first + 1)
        yield from range(begin, top + 1)
        yield from range(first, begin)
    yield from range(max(top + 1, first), last + 1)
