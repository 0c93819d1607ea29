"""Keeps the options of a service that the client of an update does not know. Pure.

Docker's clients read a spec into their own types, change it and send it back whole. Every field that their release
does not have is missing then, although the user has not removed it. The rules:

- A field that the update names is taken as it is, even if it is null, zero or empty.
- A missing field is removed if the client knows it, as in Docker. Otherwise it keeps its stored value.
- An option goes with what it belongs to: its mount, the health check, or for swap the memory limit.
- Docker's clients do not know a port's ``HostIP``. A port that is sent without that field gets the address of the
  stored port that it matches or replaces. The update is refused if the replaced ports have several addresses or
  another publish mode, or if it removes a port on one address and adds a port on all addresses.
- Nor do they know a network's ``IPv4Address``. A network that is sent without it keeps its fixed address.
- A missing label that limits ports to one IP version is kept if those ports would otherwise open for both
  versions, as ``docker stack deploy`` cannot know the label.

``specs.py`` keeps what is under the key ``Pyswarm``. Why: docs/adr/0006-extensions-under-one-key.md.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from copy import deepcopy
from typing import Any, NamedTuple

from msgspec.structs import replace

from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.services.port_families import kept_families
from pyswarm.common.services.published_ports import is_on_all_addresses
from pyswarm.common.types import Network, PortConfig, ServiceSpec
from pyswarm.gateway.docker_json import service_views
from pyswarm.gateway.docker_json.fields import Body
from pyswarm.gateway.docker_json.specs import ServiceRequest, service_spec, to_service_spec
from pyswarm.gateway.docker_json.views import Json
from pyswarm.gateway.versions import Api

#: The first version of Docker's API with each field of a task template. Client 20.10 knows all other fields.
_TEMPLATE_FIELDS: Mapping[str, Api] = {
    "ContainerSpec.OomScoreAdj": (1, 46),
    "ContainerSpec.Privileges.AppArmor": (1, 44),
    "ContainerSpec.Privileges.NoNewPrivileges": (1, 44),
    "ContainerSpec.Privileges.Seccomp": (1, 44),
    "Resources.MemorySwappiness": (1, 52),
}
#: The first API versions for the fields that belong to a memory limit, a health check, any mount, and a read-only
#: mount.
_MEMORY_LIMIT_FIELDS: Mapping[str, Api] = {"SwapBytes": (1, 52)}
_HEALTH_CHECK_FIELDS: Mapping[str, Api] = {"StartInterval": (1, 44)}
_MOUNT_FIELDS: Mapping[str, Api] = {
    "BindOptions.CreateMountpoint": (1, 42),
    "TmpfsOptions.Options": (1, 46),
    "VolumeOptions.Subpath": (1, 45),
}
_READ_ONLY_MOUNT_FIELDS: Mapping[str, Api] = {
    "BindOptions.ReadOnlyForceRecursive": (1, 44),
    "BindOptions.ReadOnlyNonRecursive": (1, 44),
}
#: The version of the API whose fields each release of Docker's client has, newest first.
_CLIENT_APIS: Mapping[int, Api] = {29: (1, 52), 27: (1, 46), 26: (1, 45), 25: (1, 44), 23: (1, 42), 0: (1, 41)}
_DOCKER_CLIENT = re.compile(r"Docker-Client/([0-9]{1,4})\.")


class CompletedSpec(NamedTuple):
    """The spec of a service update, completed with the stored options that the client does not know, and warnings
    for the user.
    """

    spec: ServiceSpec
    warnings: list[str]


def known_api(user_agent: str, asked: Api) -> Api:
    """Returns the version of Docker's API whose fields a client knows.

    Docker's client uses the engine's API version if that is older than its own, but still sends all of its fields.
    So for Docker's client, the client's release in ``user_agent`` decides. For other clients, the result is
    ``asked``, the request's API version.
    """
    found = _DOCKER_CLIENT.match(user_agent)
    if found is None:
        return asked
    return next(api for release, api in _CLIENT_APIS.items() if int(found[1]) >= release)


def completed_spec(sent: Body[ServiceRequest], present: ServiceSpec, client_api: Api) -> CompletedSpec:
    """Takes the spec of a service update from a client that knows the fields of the API version ``client_api``,
    and adds the options of ``present``, the stored spec, that this client does not know. Returns the spec and
    warnings for the user. Raises InvalidArgument.
    """
    spec, raw = to_service_spec(sent, present), deepcopy(sent.json)
    _complete_template(
        raw.get("TaskTemplate"), service_views.service_spec(present)["TaskTemplate"], spec, client_api
    )
    if raw != sent.json:
        spec = service_spec(raw, present)
    return _with_port_families(_with_port_addresses(spec, sent, present), present)


def with_fixed_addresses(
    spec: ServiceSpec, sent: Body[ServiceRequest], present: ServiceSpec, networks: Iterable[Network]
) -> ServiceSpec:
    """Returns the spec in which each network that was ``sent`` without ``IPv4Address`` has the fixed
    address that it has in ``present``, the stored spec. The update may give the swarm's ``networks`` by name.
    """
    stored = present.task_template.fixed_addresses
    stored |= {network.spec.name: stored[network.id] for network in networks if network.id in stored}
    in_template = sent.value.task_template.networks
    given = sent.json["TaskTemplate"]["Networks"] if in_template else sent.json.get("Networks") or ()
    explicit = {attached.get("Target") for attached in given if "IPv4Address" in attached}
    kept = tuple(
        attached
        if attached.target in explicit
        else replace(attached, ipv4_address=stored.get(attached.target, ""))
        for attached in spec.task_template.networks
    )
    return replace(spec, task_template=replace(spec.task_template, networks=kept))


def _complete_template(sent: Json | None, stored: Json, given: ServiceSpec, client_api: Api) -> None:
    """Copies the fields that the client does not know from the ``stored`` task template into the ``sent``
    template.
    """
    if sent is None:
        return
    _copy_unknown(_TEMPLATE_FIELDS, stored, sent, client_api)
    if given.task_template.resources.limits.memory_bytes:
        _copy_unknown(_MEMORY_LIMIT_FIELDS, stored["Resources"], sent["Resources"], client_api)

    sent_container, stored_container = sent.get("ContainerSpec") or {}, stored["ContainerSpec"]
    container = given.task_template.container_spec
    if container.healthcheck is not None and container.healthcheck.test != ("NONE",):
        sent_check = sent_container["Healthcheck"]
        _copy_unknown(_HEALTH_CHECK_FIELDS, stored_container.get("Healthcheck", {}), sent_check, client_api)

    stored_mounts = {_mount_identity(mount): mount for mount in stored_container.get("Mounts", ())}
    for sent_mount in sent_container.get("Mounts") or ():
        stored_mount = stored_mounts.get(_mount_identity(sent_mount), {})
        _copy_unknown(_MOUNT_FIELDS, stored_mount, sent_mount, client_api)
        if sent_mount.get("ReadOnly"):
            _copy_unknown(_READ_ONLY_MOUNT_FIELDS, stored_mount, sent_mount, client_api)


def _mount_identity(mount: Json) -> tuple[str, ...]:
    return tuple(mount.get(name) or "" for name in ("Type", "Source", "Target"))


def _copy_unknown(fields: Mapping[str, Api], stored: Json, sent: Json, client_api: Api) -> None:
    """Copies from ``stored`` to ``sent`` each of the ``fields`` that is newer than ``client_api`` and missing in
    ``sent``.
    """
    for path, since in fields.items():
        if client_api < since:
            _copy_missing(path.split("."), stored, sent)


def _copy_missing(path: Sequence[str], stored: Json, sent: Json) -> None:
    """Copies the value at ``path`` from ``stored`` to ``sent``, unless ``sent`` already has that key. Creates
    missing parent objects.
    """
    value: Any = stored
    for name in path:
        value = (value or {}).get(name)
    if value is None:
        return
    *parents, field = path
    for name in parents:
        if sent.get(name) is None:
            sent[name] = {}
        sent = sent[name]
    sent.setdefault(field, value)


def _with_port_addresses(spec: ServiceSpec, sent: Body[ServiceRequest], present: ServiceSpec) -> CompletedSpec:
    """Returns the spec in which each port that was sent without ``HostIP`` has the host address of the port in
    ``present``, the stored spec, that it matches or replaces. The result has a warning for each changed port that
    has inherited an address.
    """
    if spec.endpoint_spec is None or present.endpoint_spec is None:
        return CompletedSpec(spec, [])
    ports = list(spec.endpoint_spec.ports)
    sent_ports = sent.json["EndpointSpec"].get("Ports") or ()
    names_address = ["HostIP" in port for port in sent_ports]

    # If two ports look the same to the client and it sends only one, the port with an address is the one to stay.
    unmatched = sorted(present.endpoint_spec.ports, key=lambda port: not port.host_ip)
    for port, is_explicit in zip(ports, names_address, strict=True):
        if is_explicit and port in unmatched:
            unmatched.remove(port)
    changed_indexes = []
    for index, port in enumerate(ports):
        if names_address[index]:
            continue
        same = next((old for old in unmatched if replace(old, host_ip="", name=port.name) == port), None)
        if same is None:
            changed_indexes.append(index)
        else:
            unmatched.remove(same)
            ports[index] = replace(port, host_ip=same.host_ip)

    warnings = []
    for index in changed_indexes:
        if address := _inherited_address(ports[index], unmatched, present.name):
            ports[index] = replace(ports[index], host_ip=address)
            warnings.append(
                f"port {_port_name(ports[index])} is published only on {address}, like the port that it replaces"
            )
    return CompletedSpec(replace(spec, endpoint_spec=replace(spec.endpoint_spec, ports=tuple(ports))), warnings)


def _with_port_families(completed: CompletedSpec, present: ServiceSpec) -> CompletedSpec:
    """Returns the spec of a service update with those labels of ``present``, the stored spec, that limit ports to
    IPv4 or IPv6, where the update lacks such a label and a port would otherwise open for both versions. Adds a
    warning for each kept label.
    """
    labels, warnings = dict(completed.spec.labels), list(completed.warnings)
    for label, ports in kept_families(present, completed.spec).items():
        if label not in labels:
            labels[label] = ports
            removal = quoted_command("pyswarm service update", option("--label-rm", label), present.name)
            warnings.append(f"the label {label} is kept, so that no port opens further: {removal} removes it")
    return CompletedSpec(replace(completed.spec, labels=labels), warnings)


def _inherited_address(port: PortConfig, removed: Iterable[PortConfig], service_name: str) -> str:
    """Returns the host address to which the ``removed`` port that ``port`` replaces was bound, or an empty text if
    it replaces no such port. A port replaces those with the same target port or published port.

    Raises InvalidArgument if their publish mode differs from that of ``port``, or if they have several addresses.
    It is also raised if ``port`` would be open on all addresses while a port on one address is removed, because
    that may be the same port with two other numbers.
    """
    bound = [old for old in removed if old.host_ip]
    replaced = [old for old in bound if _share_a_number(old, port)]
    limited = [old for old in bound if not is_on_all_addresses(old)]
    if limited and all(map(is_on_all_addresses, replaced)):
        raise _opening_refusal(limited[0], service_name)
    if not replaced:
        return ""
    first = replaced[0]
    if any((old.host_ip, old.publish_mode) != (first.host_ip, port.publish_mode) for old in replaced):
        raise _opening_refusal(first, service_name)
    return first.host_ip


def _opening_refusal(port: PortConfig, service_name: str) -> InvalidArgument:
    """Returns the error for an update that could open the stored ``port`` on other addresses."""
    removal = option(
        "--publish-rm", f"mode={port.publish_mode},target={port.target_port},protocol={port.protocol}"
    )
    command = quoted_command("docker service update", removal, service_name)
    return InvalidArgument(
        f"port {_port_name(port)} is published only on {port.host_ip}, and this update could open it on other "
        f"addresses: make the update with pyswarm, which can send an address, or run {command} first"
    )


def _share_a_number(port: PortConfig, other: PortConfig) -> bool:
    """Returns whether two ports have the same target port, or the same published port."""
    return port.target_port == other.target_port or 0 != port.published_port == other.published_port


def _port_name(port: PortConfig) -> str:
    return f"{port.published_port or port.target_port}/{port.protocol}"
