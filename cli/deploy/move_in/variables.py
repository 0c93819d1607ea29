"""Compares the values that variables give a service with those that its container has. Pure.

A copy of the project that lacks the server's ``.env`` would start the services with other passwords, or with none.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.composefile.syntax.value import Value
from pyswarm.common.docker.image import with_tag

_ANY_ADDRESS = "0.0.0.0"  # noqa: S104 - nothing is bound


def differing(project: Project, key: str, container: Mapping[str, Any], image: Mapping[str, Any]) -> Iterator[str]:
    """The names of the variables that differ, and the service's keys that differ and have variables in them.
    ``container`` and ``image`` are as an engine inspects them."""
    service, config = project.model["services"][key], container["Config"]
    given = {name: value for name, value in service.get("environment", {}).items() if value is not None}
    wanted, present = _pairs((image.get("Config") or {}).get("Env")) | given, _pairs(config.get("Env"))
    # A variable without a value also takes that of the image away.
    unset = {text for text in config.get("Env") or () if "=" not in text} - given.keys()
    yield from sorted(name for name in {*wanted, *present} - unset if wanted.get(name) != present.get(name))
    labels = config.get("Labels") or {}
    is_same = {
        "image": with_tag(project.image_of(key)) == with_tag(config["Image"]),
        "command": (service.get("command") or []) == (config.get("Cmd") or []),
        "entrypoint": (service.get("entrypoint") or []) == (config.get("Entrypoint") or []),
        "user": service.get("user", "") == config.get("User", ""),
        "labels": all(labels.get(name) == value for name, value in service.get("labels", {}).items()),
        "ports": _bindings(service.get("ports", ())) == _bindings_of(container),
    }
    for field in is_same:
        written = project.source.get("services", key, field)
        if not is_same[field] and written is not None and _has_variables(written):
            yield f"those in its {field}"


def published_ports(container: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """The protocol and the host's port, or range of ports, of each binding that names one."""
    for port, bindings in (container["HostConfig"].get("PortBindings") or {}).items():
        yield from ((port.partition("/")[2], each["HostPort"]) for each in bindings or () if each.get("HostPort"))


def _bindings(ports: Iterable[Mapping[str, Any]]) -> set[tuple[str, str]]:
    return {(port.get("host_ip") or _ANY_ADDRESS, str(port.get("published") or 0)) for port in ports}


def _bindings_of(container: Mapping[str, Any]) -> set[tuple[str, str]]:
    bound = (each for ones in (container["HostConfig"].get("PortBindings") or {}).values() for each in ones or ())
    return _bindings({"host_ip": each.get("HostIp"), "published": each.get("HostPort")} for each in bound)


def _pairs(env: Iterable[str] | None) -> dict[str, str]:
    return {name: value for name, is_set, value in (text.partition("=") for text in env or ()) if is_set}


def _has_variables(value: Value) -> bool:
    members = value.data if isinstance(value.data, list) else [member for _, member in value.items()]
    return value.substituted or any(map(_has_variables, members))
