"""Converts the keys of a service that go beyond Docker's swarm services: its start order, and its access to the
host. Pure.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar

from pyswarm.cli.composefile.convert.names import scoped
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.cli.composefile.syntax.value import ComposeError, InvalidValue, Value, position_of
from pyswarm.cli.shared.json_objects import object_at, without_empty
from pyswarm.cli.shared.units import parse_size
from pyswarm.cli.specs.values import parse_device
from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.values.plain_options import PLAIN_OPTIONS

if TYPE_CHECKING:
    from pyswarm.cli.api.types.specs import Dependency, HostOptions, TaskSpec

T = TypeVar("T")

#: The engine's own networks that ``network_mode`` can name. A service on such a network has no other networks.
MODES = ("host", "none", "bridge")
_CONDITIONS = {
    "service_started": "started", "service_healthy": "healthy", "service_completed_successfully": "completed",
}  # fmt: skip
CONDITIONS = tuple(_CONDITIONS)
#: The plain options (see ``PLAIN_OPTIONS``) that stack files have, by their key in a service.
PLAIN_KEYS = {option.compose.name: option for option in PLAIN_OPTIONS if option.compose is not None}


def host_options(key: str, service: Config) -> HostOptions:
    """Returns the value for ``TaskTemplate.Pyswarm``, pyswarm's extension of Docker's API, for the service called
    ``key``. It has container options that Docker's services lack, such as devices and CPU shares. Raises
    InvalidValue.
    """

    def parsed(given: str, parse: Callable[[Any], T], absent: T) -> T:
        try:
            return parse(service[given]) if given in service else absent
        except ValueError as exc:
            raise InvalidValue(str(exc), "services", key, given) from exc

    found: HostOptions = {
        "Devices": parsed("devices", lambda texts: [parse_device(text) for text in texts], []),
        "SecurityOpt": list(service.get("security_opt", ())),
        "DiskLimitBytes": parsed("storage_opt", lambda options: parse_size(options.get("size", "0")), 0),
        # Only Compose projects have these.
        "BlkioWeight": parsed("blkio_weight", int, 0),
        "CpuShares": parsed("cpu_shares", int, 0),
        "CpusetCpus": str(service.get("cpuset", "")),
        "DeviceReadBps": list(service.get("device_read_bps", ())),
        "DeviceReadIops": list(service.get("device_read_iops", ())),
        "DeviceWriteBps": list(service.get("device_write_bps", ())),
        "DeviceWriteIops": list(service.get("device_write_iops", ())),
        "MemoryReservationBytes": parsed("mem_reservation", int, 0),
        "NetworkService": str(service.get("network_service", "")),
        "SecretArchives": list(service.get("secret_archives", ())),
    }
    return without_empty(found)


def apply_plain_options(template: TaskSpec, key: str, service: Config) -> None:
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
            object_at(template, [part])[field] = value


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


def dependencies(stack: str, service: Config, services: dict[str, Config]) -> list[Dependency]:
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
