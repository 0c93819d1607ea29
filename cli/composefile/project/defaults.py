"""Adds to a loaded Compose project what its files only imply, such as the names of objects, the default network,
and dependencies. Pure.
"""

import posixpath
from collections.abc import Iterator
from typing import Any

from pyswarm.cli.composefile.project.long_forms import DEFAULT_DEPENDENCY
from pyswarm.cli.composefile.project.model import OBJECT_KINDS, Project

#: Keys whose value ``service:NAME`` shares a namespace with that service.
_NAMESPACES = ("network_mode", "ipc", "pid", "uts")


def add_defaults(project: Project) -> None:
    """Adds to the project's merged content (``project.model``) what the Compose files only imply, in place, such
    as the names of objects, the default network and Dockerfile, and implied dependencies. Raises ComposeError.
    """
    model = project.model
    for name, service in model["services"].items():
        _complete_service(service)
        written = project.source.get("services", name, "build", "dockerfile") is not None
        if "build" in service and "dockerfile_inline" not in service["build"] and not written:
            service["build"]["dockerfile"] = "Dockerfile"
        if "default" in service.get("networks", ()):
            model.setdefault("networks", {}).setdefault("default", {})
    for kind in OBJECT_KINDS:
        for key in model.get(kind, ()):
            _name_object(project, kind, key)
    for network in model.get("networks", {}).values():
        network.setdefault("ipam", {})


def _complete_service(service: dict[str, Any]) -> None:
    """Adds a service's default values and implied dependencies, and normalizes its mounts' targets, in place."""
    if not service.keys() & {"networks", "network_mode", "provider"}:
        service["networks"] = {"default": None}
    for secret in service.get("secrets", ()):
        secret.setdefault("target", f"/run/secrets/{secret.get('source', '')}")
    for mount in service.get("volumes", ()):
        mount["target"] = posixpath.normpath(mount.get("target", "")).replace("//", "/")
    for hook in service.get("pre_start", ()):
        if "image" in service:
            hook.setdefault("image", service["image"])
    if "scale" in service and "deploy" in service:
        service["deploy"].setdefault("replicas", service["scale"])
    for name, options in _implied_dependencies(service):
        service.setdefault("depends_on", {}).setdefault(name, DEFAULT_DEPENDENCY | options)


def _implied_dependencies(service: dict[str, Any]) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yields the services on which the service depends through ``links``, a shared namespace or ``volumes_from``,
    each with the options of that dependency.
    """
    for link in service.get("links", ()):
        yield link.partition(":")[0], {"restart": True}
    for key in _NAMESPACES:
        if service.get(key, "").startswith("service:"):
            yield service[key].removeprefix("service:"), {"restart": True}
    for source in service.get("volumes_from", ()):
        if not source.startswith("container:"):
            yield source.partition(":")[0], {}


def _name_object(project: Project, kind: str, key: str) -> None:
    """Gives a network, volume, secret or config its default ``name`` unless it has one, in place: ``PROJECT_KEY``,
    or the key alone if it is external. Raises ComposeError if ``name`` and ``external.name`` differ.
    """
    definition = project.model[kind][key]
    external = definition.get("external")
    if isinstance(external, dict):
        if definition.setdefault("name", external["name"]) != external["name"]:
            raise project.error(kind, key, "external", message="name and external.name conflict; only use name")
        definition["external"] = True
    project.model[kind][key] = {"name": key if external else f"{project.name}_{key}", **definition}
