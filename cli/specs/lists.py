"""Declares and applies a table of repeatable service options, such as ``--mount`` and ``--dns``: ``--X`` of
``service create``, and ``--X-add`` and ``--X-rm`` of ``service update``.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar

import click

from pyswarm.cli.parsing.base import ParsedType, together
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.json_objects import object_at
from pyswarm.cli.specs.mounts import MOUNT, changed_mounts
from pyswarm.cli.specs.values import (
    ADDRESS,
    BYTE_RATE,
    DEPENDENCY,
    DEVICE,
    GENERIC_RESOURCE,
    HOST,
    OPERATION_RATE,
    PREFERENCE,
    SEARCH_DOMAIN,
    SECURITY_OPTION,
    SYSCTL,
    ULIMIT,
)

if TYPE_CHECKING:
    from pyswarm.cli.api.types.specs import (
        Dependency,
        DeviceMapping,
        DeviceRate,
        GenericResource,
        PlacementPreference,
        ServiceSpec,
        Ulimit,
    )

T = TypeVar("T")
Function = Callable[..., Any]
#: A function that returns an option's new values, from its present values, the added values and the removed
#: values.
Merge = Callable[[Any, tuple[Any, ...], tuple[Any, ...]], Any]

_CONTAINER = ("TaskTemplate", "ContainerSpec")
_HOST = ("TaskTemplate", "Pyswarm")


class ListOption(NamedTuple):
    """A service option that may be repeated, such as ``--mount``: how its values are parsed, stored and merged.

    ``path`` is the place of the values in a service's spec, and ``what`` describes one value for the help.
    ``removed`` and ``removed_type`` are the metavar and the type of ``--NAME-rm``.
    """

    name: str
    metavar: str
    what: str
    path: tuple[str, ...]
    merge: Merge
    type: ParsedType | None = None
    removed: str = ""
    #: Converts the values given to ``create``.
    made: Callable[[tuple[Any, ...]], Any] = list
    removed_type: ParsedType | None = None

    @property
    def key(self) -> str:
        """The name of the click parameter that has the option's values."""
        return self.name.replace("-", "_")


def _sorted_texts(present: list[str] | None, add: tuple[str, ...], remove: tuple[str, ...]) -> list[str]:
    return sorted({*(present or ()), *add} - set(remove))


def _sorted_constraints(present: list[str] | None, add: tuple[str, ...], remove: tuple[str, ...]) -> list[str]:
    return sorted(text for text in (*(present or ()), *add) if text not in remove)


def _preferences(
    present: list[PlacementPreference] | None,
    add: tuple[PlacementPreference, ...],
    remove: tuple[PlacementPreference, ...],
) -> list[PlacementPreference]:
    return [preference for preference in present or () if preference not in remove] + [*add]


def _hosts(present: list[str] | None, add: tuple[str, ...], remove: tuple[str, ...]) -> list[str]:
    """Returns a service's lines for its hosts file after ``--host-rm`` and ``--host-add``.

    The lines stay in the order in which they were added, as the order counts. A name is removed from all lines, or
    only from the lines of the address that is given with it.
    """
    kept: list[str] = []
    for line in present or ():
        ip, *names = line.split()
        for text in remove:
            name, _, of_ip = text.partition(":")
            if of_ip in ("", ip):
                names = [other for other in names if other != name]
        if names:
            kept.append(" ".join((ip, *names)))
    return list(dict.fromkeys([*kept, *add]))


def _merge_by(
    key: Callable[[T], str], *, in_order: bool = False
) -> Callable[[list[T] | None, tuple[T, ...], tuple[str, ...]], list[T]]:
    """Returns a merge function for values that have a key. An added value replaces the value with the same key.

    Values are removed by their keys. The result is sorted by key, unless ``in_order`` keeps the order in which
    they were added.
    """

    def merge(present: list[T] | None, add: tuple[T, ...], remove: tuple[str, ...]) -> list[T]:
        found = {key(value): value for value in (*(present or ()), *add)}
        kept = [name for name in (found if in_order else sorted(found)) if name not in remove]
        return [found[name] for name in kept]

    return merge


def _ulimit_name(limit: Ulimit) -> str:
    return limit["Name"]


def _dependency_service(dependency: Dependency) -> str:
    return dependency["Service"]


def _device_path(device: DeviceMapping) -> str:
    return device["PathOnHost"]


def _rate_path(rate: DeviceRate) -> str:
    return rate["Path"]


def _kind(resource: GenericResource) -> str:
    return (resource.get("DiscreteResourceSpec") or {}).get("Kind", "")


def _ulimits(given: tuple[Ulimit, ...]) -> list[Ulimit]:
    return _merge_by(_ulimit_name)(None, given, ())


def _resources(
    present: list[GenericResource] | None, add: tuple[GenericResource, ...], remove: tuple[str, ...]
) -> list[GenericResource]:
    known = {_kind(resource) for resource in (*(present or ()), *add)}
    for kind in remove:
        if kind not in known:
            raise CliError(f"could not find generic-resource `{kind}` to remove it")
    return _merge_by(_kind)(present, add, remove)


def _sysctls(
    present: dict[str, str] | None, add: tuple[tuple[str, str], ...], remove: tuple[str, ...]
) -> dict[str, str]:
    gone = {text.partition("=")[0] for text in remove}
    return {**{key: value for key, value in (present or {}).items() if key not in gone}, **dict(add)}


def _rate_option(name: str, unit: str, type: ParsedType) -> ListOption:
    words = [part.capitalize() for part in name.split("-")]
    if name.endswith("iops"):
        words[-1] = "Iops"
    path = (*_HOST, "".join(words))
    what = f"a limit on the {unit} per second of a block device"
    return ListOption(name, "PATH:RATE", what, path, _merge_by(_rate_path), type, "PATH")


OPTIONS: tuple[ListOption, ...] = (
    ListOption(
        "constraint", "CONSTRAINT", "a placement constraint", ("TaskTemplate", "Placement", "Constraints"),
        _sorted_constraints,
    ),
    ListOption(
        "depends-on", "SERVICE[:CONDITION]", "a dependency: started, healthy or completed",
        ("Pyswarm", "DependsOn"), _merge_by(_dependency_service, in_order=True), DEPENDENCY,
        "SERVICE",
    ),
    ListOption(
        "device", "HOST[:CONTAINER][:PERMISSIONS]", "a host device", (*_HOST, "Devices"),
        _merge_by(_device_path, in_order=True), DEVICE, "HOST",
    ),
    _rate_option("device-read-bps", "bytes read", BYTE_RATE),
    _rate_option("device-read-iops", "reads", OPERATION_RATE),
    _rate_option("device-write-bps", "bytes written", BYTE_RATE),
    _rate_option("device-write-iops", "writes", OPERATION_RATE),
    ListOption(
        "dns", "IP", "a DNS server", (*_CONTAINER, "DNSConfig", "Nameservers"), _sorted_texts, ADDRESS,
        removed_type=ADDRESS,
    ),
    ListOption("dns-option", "OPTION", "a DNS option", (*_CONTAINER, "DNSConfig", "Options"), _sorted_texts),
    ListOption(
        "dns-search", "DOMAIN", "a DNS search domain", (*_CONTAINER, "DNSConfig", "Search"), _sorted_texts,
        SEARCH_DOMAIN,
    ),
    ListOption(
        "generic-resource", "KIND=NUMBER", "a reservation of a user-defined resource",
        ("TaskTemplate", "Resources", "Reservations", "GenericResources"), _resources, GENERIC_RESOURCE, "KIND",
    ),
    ListOption(
        "host", "HOST:IP", "a host-to-IP mapping", (*_CONTAINER, "Hosts"), _hosts, HOST, "HOST[:IP]",
    ),
    ListOption("mount", "MOUNT", "a mount", (*_CONTAINER, "Mounts"), changed_mounts, MOUNT, "TARGET"),
    ListOption(
        "placement-pref", "spread=LABEL", "a placement preference", ("TaskTemplate", "Placement", "Preferences"),
        _preferences, PREFERENCE, removed_type=PREFERENCE,
    ),
    ListOption(
        "security-opt", "OPTION", "a security option", (*_HOST, "SecurityOpt"), _merge_by(str, in_order=True),
        SECURITY_OPTION,
    ),
    ListOption(
        "sysctl", "KEY=VALUE", "a kernel parameter (sysctl)", (*_CONTAINER, "Sysctls"), _sysctls, SYSCTL,
        "KEY", dict,
    ),
    ListOption(
        "ulimit", "NAME=SOFT[:HARD]", "a ulimit", (*_CONTAINER, "Ulimits"), _merge_by(_ulimit_name), ULIMIT,
        "NAME", _ulimits,
    ),
)  # fmt: skip


def _declared(options: Iterable[tuple[str, str, ParsedType | None, str]]) -> Callable[[Function], Function]:
    return together(
        *(
            click.option(f"--{name}", multiple=True, metavar=metavar, type=kind, help=text)
            for name, metavar, kind, text in options
        )
    )


def create_options(function: Function) -> Function:
    """Decorates ``service create`` with the repeatable options in the table ``OPTIONS``, such as ``--mount`` and
    ``--dns``.
    """
    rows = [(option.name, option.metavar, option.type, f"Add {option.what}") for option in OPTIONS]
    return _declared(rows)(function)


def update_options(function: Function) -> Function:
    """Decorates ``service update`` with ``--X-add`` and ``--X-rm`` for each repeatable option in the table
    ``OPTIONS``, such as ``--mount-add`` and ``--mount-rm``.
    """
    rows = []
    for option in OPTIONS:
        rows.append((f"{option.name}-add", option.metavar, option.type, f"Add or update {option.what}"))
        rows.append(
            (f"{option.name}-rm", option.removed or option.metavar, option.removed_type, f"Remove {option.what}")
        )
    return _declared(rows)(function)


def apply_created(spec: ServiceSpec, given: Mapping[str, Any]) -> None:
    """Puts the values that ``service create`` was given for the repeatable options in the table ``OPTIONS``, such
    as ``--mount`` and ``--dns``, into a new service spec, in place.
    """
    for option in OPTIONS:
        if values := given[option.key]:
            object_at(spec, option.path[:-1])[option.path[-1]] = option.made(values)


def apply_updated(spec: ServiceSpec, given: Mapping[str, Any]) -> None:
    """Applies ``--X-add`` and ``--X-rm`` of ``service update`` to a service's spec, in place, for the repeatable
    options in the table ``OPTIONS``, such as ``--mount`` and ``--dns``.
    """
    for option in OPTIONS:
        add, remove = given[f"{option.key}_add"], given[f"{option.key}_rm"]
        if add or remove:
            holder, name = object_at(spec, option.path[:-1]), option.path[-1]
            holder[name] = option.merge(holder.get(name), add, remove)
