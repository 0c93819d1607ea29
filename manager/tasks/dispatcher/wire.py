"""Encodes the tasks and other objects that the leader sends to the nodes' agents, and decodes what agents send,
such as node descriptions and task statuses. Input from an agent is validated and limited in size.
"""

import re
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime, timedelta
from ipaddress import IPv4Network, ip_address
from typing import TypeVar

import msgspec
from msgspec.structs import replace

from pyswarm.common.docker.image import is_digest
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import is_hostname, one_line
from pyswarm.common.types import (
    ContainerStatus,
    HostRoute,
    NetworkAttachmentSpec,
    NodeDescription,
    Object,
    Platform,
    PortConfig,
    TaskState,
    TaskStatus,
)
from pyswarm.common.types.failures import MAX_FAILURES, Failure
from pyswarm.common.types.node import (
    MAX_LISTENING,
    MAX_LISTENING_ADDRS,
    MAX_REPORTED_VOLUMES,
    MAX_ROUTES,
    MAX_TRASH_LOSSES,
    GenericResource,
    PluginDescription,
    VolumeSpace,
)
from pyswarm.common.types.task import MAX_IMAGE_DIGESTS
from pyswarm.common.volumes.settings import FILE_SYSTEM_PACKAGES, VOLUME_NAME
from pyswarm.manager.resources.allocator.attachments import AttachmentRequest
from pyswarm.manager.resources.allocator.subnets import MAX_MTU, MIN_MTU, SHORTEST_PREFIX
from pyswarm.manager.tasks.dispatcher.changes import AssignmentChange
from pyswarm.manager.tasks.dispatcher.statuses import StatusReport
from pyswarm.manager.tasks.dispatcher.wireguard_keys import checked_key
from pyswarm.proto.v1 import dispatcher_pb2 as pb

MAX_DESCRIPTION_BYTES = 64 * 1024
#: The limit of an encoded task status. It is more than the texts below can take up, whatever their characters.
MAX_STATUS_BYTES = 64 * 1024
#: The length to which an agent's messages and errors are cut, so that a worker cannot fill the store with them.
MAX_TEXT_CHARS = 1024
MAX_WORD_CHARS = 128
MAX_LABELS = 256
MAX_LABEL_CHARS = 1024
MAX_PLUGINS = 256
MAX_GENERIC_RESOURCES = 1024
#: The size above which a message of assignments takes no more changes. The largest object, a config, is smaller,
#: and agents accept far more.
MAX_MESSAGE_BYTES = 2 * 1024 * 1024
#: What a change takes up beside the object: kind, id, and the message's own fields.
_CHANGE_OVERHEAD_BYTES = 64
MAX_PORT_STATUS = 1024
#: The most names of one container on one network.
MAX_NAMES = 64
MAX_PORT = 65_535
#: How far a status's time may be ahead of or behind the leader's clock. Clocks differ a little, and a node may
#: have been cut off for months. Any other time is wrong.
MAX_AHEAD = timedelta(minutes=1)
MAX_BEHIND = timedelta(days=366)
_LISTENING = re.compile(r"(tcp|udp)/([1-9][0-9]{0,4})", re.ASCII)
_CONTAINER_ID = re.compile(r"[A-Za-z0-9_.-]{0,128}")
_MAC = re.compile(r"(?!00(:00){5})[0-9a-f]{2}(:[0-9a-f]{2}){5}", re.ASCII)
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,252}")
_MAX_INT32 = 2**32

T = TypeVar("T", bound=Object)


def _decode(data: bytes, kind: type[T], what: str, max_bytes: int) -> T:
    if len(data) > max_bytes:
        raise InvalidArgument(f"{what} is too large: {len(data)} bytes, at most {max_bytes} are allowed")
    try:
        return msgspec.msgpack.decode(data, type=kind)
    except (ValueError, OverflowError, RecursionError) as exc:
        raise InvalidArgument(f"{what} cannot be read: {one_line(str(exc), 200)}") from exc


def attachment_request(request: pb.AttachRequest) -> AttachmentRequest:
    """Decodes a node's request to attach a standalone container to a network.

    Raises InvalidArgument for too many or invalid names or name servers.
    """
    names = tuple(request.names)
    if len(names) > MAX_NAMES or len(request.nameservers) > MAX_NAMES:
        raise InvalidArgument(f"a container has at most {MAX_NAMES} names and name servers on a network")
    for at, name in enumerate(names):
        if not _NAME.fullmatch(name) and (at or name):
            raise InvalidArgument(f'invalid name of a container on a network: "{one_line(name, 64)}"')
    for server in request.nameservers:
        try:
            ip_address(server)
        except ValueError as exc:
            raise InvalidArgument(f"{one_line(server, 64)} is no address of a name server") from exc
    return AttachmentRequest(
        network=request.network[:MAX_TEXT_CHARS],
        addr=request.addr[:MAX_WORD_CHARS],
        spec=NetworkAttachmentSpec(names=names, nameservers=tuple(request.nameservers)),
        # The engine accepts hostnames that are no names in the DNS.
        hostname=request.hostname if _NAME.fullmatch(request.hostname) else "",
    )


def decode_description(data: bytes) -> NodeDescription:
    """Decodes the description that a node sends of itself, and cuts its texts to their limits.

    Raises InvalidArgument if the data is malformed, too large, or has impossible values.
    """
    given = _decode(data, NodeDescription, "the node's description", MAX_DESCRIPTION_BYTES)
    if not is_hostname(given.hostname):
        raise InvalidArgument(f'the node\'s description has no valid host name: "{one_line(given.hostname, 64)}"')
    resources = given.resources
    if not (0 <= resources.nano_cpus < 2**63 and 0 <= resources.memory_bytes < 2**63):
        raise InvalidArgument("the node's description has impossible resources")
    return replace(
        given,
        resources=replace(resources, generic_resources=_generic_resources(resources.generic_resources)),
        platform=Platform(
            architecture=one_line(given.platform.architecture, MAX_WORD_CHARS),
            os=one_line(given.platform.os, MAX_WORD_CHARS),
        ),
        engine=replace(
            given.engine,
            engine_version=one_line(given.engine.engine_version, MAX_WORD_CHARS),
            labels=_labels(given.engine.labels),
            plugins=_plugins(given.engine.plugins),
            api_version=one_line(given.engine.api_version, MAX_WORD_CHARS),
        ),
        engine_error=one_line(given.engine_error, MAX_TEXT_CHARS),
        engine_cause=given.engine_cause if given.engine_error else None,
        refused_key="",  # only the leader refuses a key
        listening=_listening(given.listening),
        listening_addrs=_listening_addrs(given),
        role_error=one_line(given.role_error, MAX_TEXT_CHARS),
        routes=_routes(given.routes),
        mtu=given.mtu if MIN_MTU <= given.mtu <= MAX_MTU else 0,
        wireguard_key=checked_key(given.wireguard_key),
        wireguard_error=one_line(given.wireguard_error, MAX_TEXT_CHARS),
        proxy_error=one_line(given.proxy_error, MAX_TEXT_CHARS),
        volume_space=_volume_space(given.volume_space) if given.volume_space is not None else None,
        shares={
            one_line(path, MAX_TEXT_CHARS): one_line(source, MAX_TEXT_CHARS)
            for path, source in sorted(given.shares.items())[:MAX_REPORTED_VOLUMES]
        },
        failures=tuple(map(_failure, given.failures[:MAX_FAILURES])),
    )


def _failure(given: Failure) -> Failure:
    """Returns a failure that a node has reported, with short texts of one line. The names become part of a
    problem's ID, in which a slash has a meaning.
    """
    return replace(
        given,
        process=one_line(given.process, MAX_WORD_CHARS).replace("/", "-"),
        part=one_line(given.part, MAX_WORD_CHARS).replace("/", "-"),
        object_kind=one_line(given.object_kind, MAX_WORD_CHARS),
        object_id=one_line(given.object_id, MAX_TEXT_CHARS),
        error=one_line(given.error, MAX_TEXT_CHARS),
        detail=one_line(given.detail, MAX_TEXT_CHARS),
    )


def _volume_space(space: VolumeSpace) -> VolumeSpace:
    names = (*space.sizes, *space.nearly_full)
    sizes_bytes = (space.free_bytes, space.disk_bytes, space.reserve_bytes, *space.sizes.values())
    trash_bytes = (abs(space.trash_margin_bytes or 0), *(loss.disk_bytes for loss in space.trash_losses))
    if (
        max(len(space.sizes), len(space.nearly_full)) > MAX_REPORTED_VOLUMES
        or not all(0 <= size < 2**63 for size in (*sizes_bytes, *trash_bytes))
        or not all(map(VOLUME_NAME.fullmatch, names))
    ):
        raise InvalidArgument("the node's description has impossible volumes")
    losses = tuple(
        replace(loss, entry_id=one_line(loss.entry_id, 64), names=one_line(loss.names, 400))
        for loss in space.trash_losses[-MAX_TRASH_LOSSES:]
    )
    file_systems = tuple(name for name in FILE_SYSTEM_PACKAGES if name in space.file_systems)
    return replace(space, file_systems=file_systems, trash_losses=losses)


def _listening(ports: tuple[str, ...]) -> tuple[str, ...]:
    """Returns the ports on which a node says it listens, such as ``tcp/22``, without duplicates.

    Raises InvalidArgument for too many ports or an invalid port. The list is checked because it keeps services
    from publishing these ports.
    """
    if len(ports) > MAX_LISTENING:
        raise InvalidArgument(f"the node listens on {len(ports)} ports, at most {MAX_LISTENING} are reported")
    for text in ports:
        match = _LISTENING.fullmatch(text)
        if match is None or not 1 <= int(match[2]) <= MAX_PORT:
            raise InvalidArgument(f'the node listens on "{one_line(text, 32)}", which is no port')
    return tuple(dict.fromkeys(ports))


def _listening_addrs(given: NodeDescription) -> dict[str, tuple[str, ...]]:
    """Returns the addresses of the ports on which a node says it listens, in their canonical form. Raises
    InvalidArgument for too many addresses, or an invalid address.
    """
    listening = set(given.listening)
    by_port = {port: addrs for port, addrs in given.listening_addrs.items() if addrs and port in listening}
    if sum(map(len, by_port.values())) > MAX_LISTENING_ADDRS:
        raise InvalidArgument(f"the node reports more than {MAX_LISTENING_ADDRS} addresses of listening ports")
    try:
        # The bytes have no zone, which could be any text.
        return {
            port: tuple(str(ip_address(ip_address(addr).packed)) for addr in addrs)
            for port, addrs in by_port.items()
        }
    except ValueError as exc:
        raise InvalidArgument("the node reports an invalid address of a listening port") from exc


def _routes(routes: tuple[HostRoute, ...]) -> tuple[HostRoute, ...]:
    """Returns a node's reported routes, with their device names cut to one short line.

    Raises InvalidArgument for too many routes, or a destination that is not a subnet or is too wide. New networks
    avoid these destinations, so no route may cover everything.
    """
    if len(routes) > MAX_ROUTES:
        raise InvalidArgument(f"the node has {len(routes)} routes, at most {MAX_ROUTES} are reported")
    for route in routes:
        try:
            valid = IPv4Network(route.subnet).prefixlen >= SHORTEST_PREFIX
        except ValueError:
            valid = False
        if not valid:
            raise InvalidArgument(f'the node has a route to "{one_line(route.subnet, 32)}", which is no subnet')
    return tuple(replace(route, device=one_line(route.device, MAX_WORD_CHARS)) for route in routes)


def _labels(labels: dict[str, str]) -> dict[str, str]:
    if len(labels) > MAX_LABELS:
        raise InvalidArgument(f"the node's engine has {len(labels)} labels, at most {MAX_LABELS} are allowed")
    return {one_line(k, MAX_WORD_CHARS): one_line(v, MAX_LABEL_CHARS) for k, v in labels.items()}


def _plugins(plugins: tuple[PluginDescription, ...]) -> tuple[PluginDescription, ...]:
    if len(plugins) > MAX_PLUGINS:
        raise InvalidArgument(f"the node's engine has {len(plugins)} plugins, at most {MAX_PLUGINS} are allowed")
    return tuple(
        PluginDescription(type=one_line(p.type, MAX_WORD_CHARS), name=one_line(p.name, MAX_LABEL_CHARS))
        for p in plugins
    )


def _generic_resources(resources: tuple[GenericResource, ...]) -> tuple[GenericResource, ...]:
    """Returns a node's reported generic resources, without duplicates.

    Raises InvalidArgument if there are too many, or unless each is either a valid named resource or a valid count.
    Tasks are given these resources by name or by number.
    """
    if len(resources) > MAX_GENERIC_RESOURCES:
        raise InvalidArgument(
            f"the node has {len(resources)} generic resources, at most {MAX_GENERIC_RESOURCES} are allowed"
        )
    if not all(map(_is_valid_resource, resources)):
        raise InvalidArgument("the node's description has an impossible generic resource")
    return tuple(dict.fromkeys(resources))


def _is_valid_resource(resource: GenericResource) -> bool:
    """Returns whether a generic resource is either named or counted, but not both, and has valid values."""
    named, counted = resource.named_resource_spec, resource.discrete_resource_spec
    if named is not None:
        return counted is None and _is_word(named.kind) and _is_word(named.value)
    return counted is not None and _is_word(counted.kind) and 0 <= counted.value < 2**63


def _is_word(text: str) -> bool:
    """Returns whether the text is a single short line, and not empty."""
    return bool(text) and one_line(text, MAX_WORD_CHARS) == text


def decode_status(data: bytes, now: datetime) -> TaskStatus:
    """Decodes the status that an agent reports of a task, cuts its texts, and replaces an implausible time with
    ``now``.

    Raises InvalidArgument if the data is malformed, has impossible values, or has a state that only managers may
    set.
    """
    given = _decode(data, TaskStatus, "the status", MAX_STATUS_BYTES)
    if not TaskState.ASSIGNED.rank <= given.state.rank < TaskState.REMOVE.rank:
        raise InvalidArgument(f"an agent cannot observe the state {given.state.value}")
    if given.container_status is not None:
        _check_container(given.container_status)
    _check_port_status(given.port_status)
    if not 0 <= given.image_port < 2**16:
        raise InvalidArgument("the status has an impossible port of the image")
    if not 0 <= given.memory_kills < _MAX_INT32:
        raise InvalidArgument("the status has an impossible number of kills")
    return replace(
        given,
        timestamp=_plausible(given.timestamp, now),
        message=one_line(given.message, MAX_TEXT_CHARS),
        err=one_line(given.err, MAX_TEXT_CHARS),
        causes=tuple(dict.fromkeys(given.causes)),
        image_digests=tuple(filter(is_digest, given.image_digests[:MAX_IMAGE_DIGESTS])),
    )


def decode_report(update: pb.TaskStatusUpdate, now: datetime) -> StatusReport:
    """Decodes an agent's report of a task into its status and MAC addresses. Raises InvalidArgument if either is
    invalid.
    """
    macs = dict(update.macs)
    for mac in macs.values():
        if not _MAC.fullmatch(mac) or int(mac[:2], 16) & 1:
            raise InvalidArgument(f'the report has an impossible MAC address: "{one_line(mac, 32)}"')
    return StatusReport(decode_status(update.status, now), macs)


def _check_container(status: ContainerStatus) -> None:
    if not _CONTAINER_ID.fullmatch(status.container_id):
        raise InvalidArgument("the status names no valid container")
    if status.name and not _NAME.fullmatch(status.name):
        raise InvalidArgument("the status has no valid name of a container")
    if not (0 <= status.pid < _MAX_INT32 and -_MAX_INT32 < status.exit_code < _MAX_INT32):
        raise InvalidArgument("the status has an impossible process id or exit code")


def _check_port_status(ports: tuple[PortConfig, ...]) -> None:
    if len(ports) > MAX_PORT_STATUS:
        raise InvalidArgument(f"the status has {len(ports)} ports, at most {MAX_PORT_STATUS} are allowed")
    for port in ports:
        words = port.protocol in ("tcp", "udp") and port.publish_mode == "host" and not port.name
        words = words and len(port.host_ip) <= MAX_WORD_CHARS
        if not (words and 1 <= port.target_port <= MAX_PORT and 1 <= port.published_port <= MAX_PORT):
            raise InvalidArgument("the status has an impossible port")


def _plausible(given: datetime, now: datetime) -> datetime:
    """Returns the reported time ``given`` in UTC. Returns ``now`` instead if ``given`` has no time zone, or is so
    far from ``now`` that it can only come from a wrong clock.
    """
    if given.tzinfo is None or not -MAX_BEHIND <= given - now <= MAX_AHEAD:
        return now
    return given.astimezone(UTC)


def in_parts(changes: Sequence[AssignmentChange]) -> Iterator[tuple[list[pb.AssignmentChange], bool]]:
    """Encodes ``changes``, and yields them in order in parts that each fit into one message.

    Each part comes with a flag that says whether more parts follow. There is always at least one part. One part is
    encoded at a time, because a node's secrets and configs can be large in total.
    """
    part: list[pb.AssignmentChange] = []
    size = 0
    for change in changes:
        encoded = encode_change(change)
        size += len(encoded.object) + _CHANGE_OVERHEAD_BYTES
        if part and size > MAX_MESSAGE_BYTES:
            yield part, True
            part, size = [], len(encoded.object) + _CHANGE_OVERHEAD_BYTES
        part.append(encoded)
    yield part, False


def encode_change(change: AssignmentChange) -> pb.AssignmentChange:
    """Returns the protobuf message that tells an agent to add or update one object, such as a task or a network,
    or to remove it if ``change.new`` is None.
    """
    if change.new is None:
        return pb.AssignmentChange(action=pb.AssignmentChange.REMOVE, kind=change.kind, id=change.id)
    return pb.AssignmentChange(
        action=pb.AssignmentChange.UPDATE,
        kind=change.kind,
        id=change.id,
        object=msgspec.msgpack.encode(change.new),
    )
