"""Compares the specs of deployed services with the specs that their Compose files describe. Pure."""

from __future__ import annotations

import json
import shlex
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec
from msgspec.structs import astuple

from pyswarm.cli.shared.credentials import FREE_FORM_KEYS, HIDDEN, may_be_secret
from pyswarm.cli.shared.json_objects import JsonObject, object_at
from pyswarm.cli.specs.file_references import REFERENCE_KEYS
from pyswarm.cli.specs.mode import mode_of
from pyswarm.common.docker.labels import IMAGE_LABEL, PROJECT_LABEL, STACK_LABEL
from pyswarm.common.types import ServiceSpec

if TYPE_CHECKING:
    from pyswarm.cli.api.types.specs import PortConfig
    from pyswarm.cli.api.types.specs import ServiceSpec as ServiceSpecJson

#: The fields that hold lists of objects which are compared one by one, in any order. Each has the field whose
#: value tells its items apart. A secret or config has that field in its ``File``.
_KEYED = {
    "Mounts": "Target", "Secrets": "Name", "Configs": "Name", "Ulimits": "Name", "Networks": "Target",
    "DependsOn": "Service",
}  # fmt: skip
_UNORDERED = ("CapabilityAdd", "CapabilityDrop", "Groups")
#: The parts of a field's path in Docker's API that tell users nothing, and are not shown.
_LEFT_OUT = ("TaskTemplate", "ContainerSpec", "EndpointSpec", "Pyswarm")
#: The values that follow from a service's name and image, and are not shown for a new service.
_IMPLIED = (STACK_LABEL, PROJECT_LABEL, "Platforms")


class Difference(NamedTuple):
    """One value in which two specs differ: its dotted path, and its present and wanted text. None means that the
    spec lacks the value.
    """

    path: str
    present: str | None
    wanted: str | None


def differences(
    present: ServiceSpecJson, wanted: ServiceSpecJson, network_names: Mapping[str, str]
) -> list[Difference]:
    """Returns the values that change if a service with the spec ``present`` gets ``wanted``, sorted by their full
    paths in the spec.

    ``network_names`` are the names of networks by id.
    """
    before, after = _canonical(present, network_names), _canonical(wanted, network_names)
    if before == after:
        return []
    old, new = dict(_values((), before)), dict(_values((), after))
    return [
        Difference(".".join(_shown(path)), old.get(path), new.get(path))
        for path in sorted(old.keys() | new.keys())
        if old.get(path) != new.get(path)
    ]


def added_values(spec: ServiceSpecJson) -> list[Difference]:
    """Returns the values that a new service gets, apart from defaults and ``_IMPLIED``. The image comes first."""
    added = [
        Difference(".".join(_shown(path)), None, HIDDEN if _may_be_credential(path, text) else text)
        for path, text in _values((), _canonical(spec, {}))
        if path != ("Name",) and path[-1] not in _IMPLIED
    ]
    return sorted(added, key=lambda difference: (difference.path != "Image", difference.path))


def _may_be_credential(path: tuple[str, ...], text: str) -> bool:
    """Returns whether a new service's value must stay out of a diff, which the log of a CI job may keep."""
    is_free_form = not FREE_FORM_KEYS.isdisjoint(path)
    return "Env" in path or (is_free_form and (may_be_secret(text) or may_be_secret(f"{path[-1]}={text}")))


def difference_lines(found: Sequence[Difference]) -> list[str]:
    """Returns the lines that show one object's differences in a diff. The label in which a stack repeats a
    service's image gets no line if the image has one.
    """
    has_image = any(difference.path == "Image" for difference in found)
    return [_line(each) for each in found if not (has_image and each.path == f"Labels.{IMAGE_LABEL}")]


def _line(difference: Difference) -> str:
    """Returns the indented line that shows a difference in a diff: ``+`` for an added, ``-`` for a removed and
    ``~`` for a changed value.
    """
    path, present, wanted = difference
    if present is None or wanted is None:
        return f"    + {path}: {wanted}" if present is None else f"    - {path}: {present}"
    return f"    ~ {path}: {present} -> {wanted}"


def _shown(path: tuple[str, ...]) -> list[str]:
    """Returns the parts of a field's path in a service's spec that are shown to users, without levels such as
    ``TaskTemplate``. The container's labels are shown as ``ContainerLabels``.
    """
    if path[:3] == ("TaskTemplate", "ContainerSpec", "Labels"):
        return ["ContainerLabels", *path[3:]]
    return [part for part in path[:-1] if part not in _LEFT_OUT] + [path[-1]]


def _canonical(spec: ServiceSpecJson, network_names: Mapping[str, str]) -> JsonObject:
    """Returns the spec in a form that can be compared: without defaults and without what the swarm fills in, and
    with network names instead of ids.
    """
    typed = msgspec.convert(spec, ServiceSpec)
    plain: ServiceSpecJson = _without_defaults(typed)
    endpoint = plain.get("EndpointSpec", {})
    if endpoint.get("Mode") == "vip":
        del endpoint["Mode"]
    template = plain["TaskTemplate"]
    template.pop("Runtime", None)
    for attachment in template.get("Networks", ()):
        attachment["Target"] = network_names.get(attachment["Target"], attachment["Target"])
    for keys in REFERENCE_KEYS.values():
        for reference in template["ContainerSpec"].get(keys.references, ()):
            reference.pop(keys.id, None)

    # The mode, the ports and the variables are compared in other forms than the API has for them.
    numbers = {
        "replicated": {"Replicas": typed.replicas},
        "replicated-job": {"MaxConcurrent": typed.max_concurrent, "TotalCompletions": typed.completions},
    }
    found: JsonObject = {**plain, "Mode": mode_of(spec), **numbers.get(mode_of(spec), {})}
    if "Ports" in endpoint:
        object_at(found, ["EndpointSpec"])["Ports"] = sorted(map(_port, endpoint["Ports"]))
    variables = (text.partition("=") for text in template["ContainerSpec"].get("Env", ()))
    environment = {name: value if has_value else "(no value)" for name, has_value, value in variables}
    object_at(found, ["TaskTemplate", "ContainerSpec"])["Env"] = environment
    return found


def _without_defaults(value: Any) -> Any:
    """Converts structs to dicts, recursively, and leaves out the fields that equal their defaults.

    msgspec's own encoders leave out only values that are the very object of their default.
    """
    if isinstance(value, msgspec.Struct):
        members = zip(value.__struct_encode_fields__, astuple(value), astuple(type(value)()), strict=True)
        return {name: _without_defaults(member) for name, member, default in members if member != default}
    if isinstance(value, bytes):
        return value.decode(errors="replace")
    return [_without_defaults(item) for item in value] if isinstance(value, tuple) else value


def _port(port: PortConfig) -> str:
    """Returns a published port as one text that can be compared, such as ``8080:80/udp``."""
    published = [str(port.get(field)) for field in ("HostIP", "PublishedPort") if field in port]
    others = [str(port.get(field)) for field in ("Protocol", "PublishMode", "Name") if field in port]
    return "/".join([":".join([*published, str(port["TargetPort"])]), *others])


def _values(path: tuple[str, ...], value: object) -> Iterator[tuple[tuple[str, ...], str]]:
    """Yields the path (a tuple of field names) and the text of every single value in ``value``, a part of a
    service's spec whose own path is ``path``. A list counts as one value, except lists such as ``Mounts``, whose
    items are told apart by a field such as ``Target``.
    """
    if isinstance(value, dict):
        for name, member in value.items():
            yield from _values((*path, name), member)
    elif not isinstance(value, list):
        yield path, value if isinstance(value, str) else json.dumps(value)
    elif path[-1] in _KEYED:
        # In an invalid spec, a key may be missing or repeated. Such a spec must differ from every stored spec.
        counts = Counter[str]()
        for item in value:
            key = item.get("File", item).get(_KEYED[path[-1]], "")
            counts[key] += 1
            yield from _values((*path, key if counts[key] == 1 else f"{key} ({counts[key]})"), item)
    elif all(isinstance(item, str) for item in value):
        yield path, shlex.join(sorted(value) if path[-1] in _UNORDERED else value)
    else:
        yield path, json.dumps(value, sort_keys=True)
