"""The section ``services`` of a swarm file. Pure.

A service has the fields of its spec in the API, under the names that a diff shows: without levels such as
``TaskTemplate``, and with its variables as a mapping. The keys are derived from the spec's type, so that a new
field needs no code here.
"""

from __future__ import annotations

import base64
from collections.abc import Iterator, Mapping
from copy import deepcopy
from typing import TYPE_CHECKING, Any, cast

import msgspec
from msgspec import inspect

from pyswarm.cli.commands.swarmfile import values
from pyswarm.cli.commands.swarmfile.values import TEXT, WHOLE, Amount, Bytes, Entry, FileMode, Nanoseconds
from pyswarm.cli.composefile.syntax.shapes import Either, Items, MappingOf, Shape
from pyswarm.cli.composefile.syntax.shared import NOTHING, or_nothing
from pyswarm.cli.shared.json_objects import object_at
from pyswarm.cli.specs.mode import mode_with
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.types import ServiceSpec

if TYPE_CHECKING:
    from pyswarm.cli.api.types.specs import ServiceSpec as ServiceSpecJson

#: The objects in a spec whose fields are keys of the service itself.
_LEVELS = ("TaskTemplate", "ContainerSpec", "EndpointSpec", "Pyswarm")
_RENAMED = {("ContainerSpec", "Labels"): "ContainerLabels", ("EndpointSpec", "Mode"): "EndpointMode"}
#: The fields that the swarm or the client fills in.
_FILLED_IN = frozenset(
    {"ForceUpdate", "Runtime", "NetworkAttachmentSpec", "Platforms", "SecretID", "ConfigID"}
    | {"ImageKey", "ImageRebuilt", "BuildArchitecture"}
)
_AMOUNTS: dict[type[Amount], Shape] = {
    Nanoseconds: values.DURATION,
    Bytes: values.SIZE,
    FileMode: values.scalar(
        "string", "integer", convert=lambda mode: FileMode(int(mode, 8) if isinstance(mode, str) else mode)
    ),
}


def _fields(struct: Any) -> list[inspect.Field]:
    return [field for field in struct.fields if field.encode_name not in _FILLED_IN]


def _keys(struct: Any, parents: tuple[str, ...]) -> Iterator[tuple[str, tuple[tuple[str, ...], inspect.Field]]]:
    """Yields each key of a service in the file, with its path in the spec and its field."""
    for field in _fields(struct):
        path = (*parents, field.encode_name)
        if field.encode_name in _LEVELS:
            yield from _keys(_without_none(field.type), path)
        elif path not in (("Name",), ("Mode",)):
            yield _RENAMED.get(cast("tuple[str, str]", path[-2:]), field.encode_name), (path, field)


def _without_none(kind: inspect.Type) -> inspect.Type:
    return kind.types[0] if isinstance(kind, inspect.UnionType) else kind


def _amount_of(field: inspect.Field) -> type[Amount] | None:
    """Returns the unit of a field, which its name has, or None for a field without a unit."""
    if field.name == "mode" and isinstance(field.type, inspect.IntType):
        return FileMode
    return {"ns": Nanoseconds, "bytes": Bytes}.get(field.name.rpartition("_")[2])


def _field_shape(field: inspect.Field) -> Shape:
    amount = _amount_of(field)
    return _shape(field.type) if amount is None else _AMOUNTS[amount]


def _shape(kind: inspect.Type) -> Shape:
    match _without_none(kind):
        case inspect.StructType() as struct:
            return values.entry(**{field.encode_name: _field_shape(field) for field in _fields(struct)})
        case inspect.VarTupleType(item_type=item):
            return Items(_shape(item))
        case inspect.DictType():
            return values.TEXT_MAP
        case inspect.BoolType():
            return values.SWITCH
        case inspect.IntType():
            return WHOLE
        case inspect.FloatType():
            return values.scalar("number")
    return TEXT


_KEYS = dict(_keys(inspect.type_info(ServiceSpec), ()))
#: The keys with a number of tasks, and the mode that has each.
_NUMBERS = {"Replicas": "replicated", "MaxConcurrent": "replicated-job", "TotalCompletions": "replicated-job"}
SERVICE = values.entry(
    **{key: _field_shape(field) for key, (_, field) in _KEYS.items() if key != "Env"},
    **dict.fromkeys(_NUMBERS, WHOLE),
    Mode=values.choice("replicated", "global", "replicated-job", "global-job"),
    Env=or_nothing(MappingOf(Either(TEXT, NOTHING))),
)


def check_numbers(service: Entry, mode: str) -> None:
    """Raises InvalidArgument if a service has a number of tasks that its mode would ignore."""
    for key, needed in _NUMBERS.items():
        if key in service and mode != needed:
            raise InvalidArgument(f"{key} needs the mode {needed}")


def _written(value: Any, amount: type[Amount] | None = None) -> Any:
    """Returns a part of a spec as plain data, without the fields that have their defaults."""
    if isinstance(value, msgspec.Struct):
        default = type(value)()
        return {
            field.encode_name: _written(getattr(value, field.name), _amount_of(field))
            for field in _fields(inspect.type_info(type(value)))
            if getattr(value, field.name) != getattr(default, field.name)
        }
    if isinstance(value, tuple):
        return [_written(item) for item in value]
    if isinstance(value, bytes):
        return base64.b64encode(value).decode()
    return value if amount is None else amount(value)


def service_entry(spec: ServiceSpecJson, network_names: Mapping[str, str]) -> Entry:
    """Returns a service as the file has it. ``network_names`` are the names of the networks by ID."""
    typed = msgspec.convert(spec, ServiceSpec)
    written = _written(typed)
    found: Entry = {"Image": typed.image, "Mode": typed.mode.kind}
    if typed.mode.kind == "replicated":
        found["Replicas"] = typed.replicas
    elif typed.mode.kind == "replicated-job":
        found |= {"MaxConcurrent": typed.max_concurrent, "TotalCompletions": typed.completions}
    for key, (path, _) in _KEYS.items():
        value = object_at(written, path[:-1]).get(path[-1])
        if value not in (None, {}) and (key, value) != ("EndpointMode", "vip"):
            found[key] = value
    if "Env" in found:
        variables = (text.partition("=") for text in found["Env"])
        found["Env"] = {name: value if has_value else None for name, has_value, value in variables}
    for attachment in found.get("Networks", ()):
        attachment["Target"] = network_names.get(attachment["Target"], attachment["Target"])
    return found


def service_spec(name: str, service: Entry) -> ServiceSpecJson:
    """Returns the spec of a service in the file. It refers to networks, secrets and configs only by name."""
    service = deepcopy(service)
    service["Env"] = [key if value is None else f"{key}={value}" for key, value in service.get("Env", {}).items()]
    for references, name_key in (("Secrets", "SecretName"), ("Configs", "ConfigName")):
        for reference in service.get(references, ()):
            reference.setdefault("File", {}).setdefault("Name", reference.setdefault(name_key, ""))
    for mount in service.get("Mounts", ()):
        mount.setdefault("Type", "volume")
    mode = mode_with(service.get("Mode", "replicated"), service.get("Replicas"))
    if "ReplicatedJob" in mode:
        mode["ReplicatedJob"].update(cast("Any", {key: service[key] for key in _NUMBERS if key in service}))
    # The swarm would keep the options under ``Pyswarm`` if a spec lacked that key.
    spec: ServiceSpecJson = {"Name": name, "Mode": mode, "Pyswarm": {}, "TaskTemplate": {"Pyswarm": {}}}
    for key, (path, _) in _KEYS.items():
        if key in service:
            object_at(spec, path[:-1])[path[-1]] = service[key]
    return spec
