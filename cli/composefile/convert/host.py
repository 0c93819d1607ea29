"""Converts the keys of a service that go beyond Docker's swarm services: its start order, and its access to the
host. Pure.
"""

from collections.abc import Callable, Collection
from typing import Any, NamedTuple

from pyswarm.cli.composefile.convert.names import scoped
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.cli.composefile.syntax.value import ComposeError, InvalidValue, Value, position_of
from pyswarm.cli.shared.units import parse_size
from pyswarm.cli.specs.values import parse_device
from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.values.plain_options import PLAIN_OPTIONS

Spec = dict[str, Any]

#: The engine's own networks that ``network_mode`` can name. A service on such a network has no other networks.
MODES = ("host", "none", "bridge")
_CONDITIONS = {
    "service_started": "started", "service_healthy": "healthy", "service_completed_successfully": "completed",
}  # fmt: skip
CONDITIONS = tuple(_CONDITIONS)
#: The plain options (see ``PLAIN_OPTIONS``) that stack files have, by their key in a service.
PLAIN_KEYS = {option.compose.name: option for option in PLAIN_OPTIONS if option.compose is not None}

#: For each of these keys of a service, its field in the task template's ``Pyswarm`` and the function that converts
#: its value.
_OPTIONS: dict[str, tuple[str, Callable[[Any], Any]]] = {
    "devices": ("Devices", lambda given: [parse_device(text) for text in given]),
    "security_opt": ("SecurityOpt", list),
    "storage_opt": ("DiskLimitBytes", lambda given: parse_size(given.get("size", "0"))),
    # Only Compose projects have these.
    "blkio_weight": ("BlkioWeight", int),
    "cpu_shares": ("CpuShares", int),
    "cpuset": ("CpusetCpus", str),
    "device_read_bps": ("DeviceReadBps", list),
    "device_read_iops": ("DeviceReadIops", list),
    "device_write_bps": ("DeviceWriteBps", list),
    "device_write_iops": ("DeviceWriteIops", list),
    "mem_reservation": ("MemoryReservationBytes", int),
    "network_service": ("NetworkService", str),
    "secret_archives": ("SecretArchives", list),
}


def host_options(key: str, service: Config) -> Spec:
    """Returns the value for ``TaskTemplate.Pyswarm``, pyswarm's extension of Docker's API, for the service called
    ``key``. It has container options that Docker's services lack, such as devices and CPU shares. Raises
    InvalidValue.
    """
    found: Spec = {}
    for given, (field, read) in _OPTIONS.items():
        if given in service:
            try:
                found[field] = read(service[given])
            except ValueError as exc:
                raise InvalidValue(str(exc), "services", key, given) from exc
    return {name: value for name, value in found.items() if value}


def apply_plain_options(template: Spec, key: str, service: Config) -> None:
    """Writes those keys of the service that each set a single field of the API, such as ``privileged`` and
    ``shm_size``, into its ``TaskTemplate``, in place. ``PLAIN_KEYS`` lists them. Raises InvalidValue.
    """
    for given, plain_option in PLAIN_KEYS.items():
        if given not in service:
            continue
        try:
            value = parse_size(service[given]) if plain_option.kind == "bytes" else service[given]
            plain_option.check(value)
        except ValueError as exc:
            raise InvalidValue(str(exc), "services", key, given) from exc
        if value:
            part, field = plain_option.api_path
            template.setdefault(part, {})[field] = value


def engine_network(key: str, service: Config) -> str:
    """Returns the engine's own network that the service's ``network_mode`` names, or an empty text without that
    key. Raises InvalidValue for an unknown mode, or if the service also has ``networks``.
    """
    mode = str(service.get("network_mode", ""))
    if not mode:
        return ""
    where = ("services", key, "network_mode")
    if mode not in MODES:
        raise InvalidValue(
            f'invalid network mode "{mode}": it must be {", ".join(MODES[:-1])} or {MODES[-1]}', *where
        )
    if service.get("networks"):
        raise InvalidValue("network_mode and networks cannot be combined", *where)
    return mode


def dependencies(stack: str, service: Config, services: dict[str, Config]) -> list[Spec]:
    """Converts the service's ``depends_on`` to the API's list of conditions, with the services' names in the
    swarm.
    """
    given = service.get("depends_on", {})
    conditions: dict[str, Any] = dict.fromkeys(given) if isinstance(given, list) else given
    return [
        {
            "Service": scoped(stack, name, services.get(name)),
            "Condition": _CONDITIONS[(long or {}).get("condition", CONDITIONS[0])],
        }
        for name, long in conditions.items()
    ]


class NeededPermission(NamedTuple):
    """A permission, such as ``cap-add``, that the swarm must allow (``swarm update --allow``) because a service
    has a key, such as ``cap_add``.
    """

    service: str
    key: str
    permission: str


def needs(config: Config) -> list[NeededPermission]:
    """Returns permissions, such as ``bind`` or ``cap-add``, that the swarm must allow (``swarm update --allow``)
    for the services of a loaded stack, each with the service and key that need it.

    The managers may ask for more, such as ``blkio``, or ``bind`` for a volume whose options mount a directory of
    the host.
    """
    return [
        NeededPermission(name, *pair)
        for name, service in config["services"].items()
        for pair in _permissions(service)
    ]


def check_policy(found: Collection[NeededPermission], files: list[Value], allowed: Collection[str]) -> None:
    """Raises ComposeError for the first needed permission in ``found``, such as ``bind`` for a bind mount, that is
    not among those that the swarm has ``allowed`` for services. Call it before anything is created.
    """
    for need in found:
        if need.permission not in allowed:
            raise ComposeError(
                position_of(files, "services", need.service, need.key),
                f"services.{need.service}.{need.key}",
                "not allowed by this swarm's policy; "
                f"{quoted_command('pyswarm swarm update', option('--allow', need.permission))} allows it",
            )


def _permissions(service: Config) -> list[tuple[str, str]]:
    """Returns keys of a service that the swarm accepts only with a permission (``swarm update --allow``), each
    with that permission, such as ``("cap_add", "cap-add")``. Some needs, such as ``blkio``, are left for the
    managers to find.
    """
    found = [("devices", "device")] if service.get("devices") else []
    found += [
        (key, option.permission) for key, option in PLAIN_KEYS.items() if option.needs_permission(service.get(key))
    ]
    if service.get("cap_add"):
        found.append(("cap_add", "cap-add"))
    if any(not option.startswith("no-new-privileges") for option in service.get("security_opt", [])):
        found.append(("security_opt", "security-opt"))
    if service.get("network_mode"):
        found.append(("network_mode", f"network-{service['network_mode']}"))
    if any(volume.get("type") == "bind" for volume in service.get("volumes", [])):
        found.append(("volumes", "bind"))
    return found
