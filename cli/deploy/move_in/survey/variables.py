"""Compares a service's environment variables, and its keys ``image``, ``command``, ``entrypoint``, ``user``,
``labels`` and ``ports``, in the Compose files with those of its container of Docker Compose. Pure.

A checkout of the project that lacks the server's ``.env`` would start the services with other passwords, or with
none. So ``compose up --move-in`` stops if the environment variables differ, or if one of these keys differs and is
written with ``${...}``. Any other difference in these keys is an edit, which that command lists in its plan and
applies. Only an edited ``image`` waits for the next ``up``.
"""

from collections.abc import Iterable, Mapping
from typing import Any

from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.composefile.syntax.value import Value
from pyswarm.cli.deploy.move_in.kept_settings import PROXY_VARIABLES
from pyswarm.cli.deploy.move_in.old_container import ServiceContainer, environment_of
from pyswarm.common.docker.image import with_tag

_ANY_ADDRESS = "0.0.0.0"  # noqa: S104 - nothing is bound
#: The variable that Docker Compose 1 adds when it recreates a container that has an anonymous volume. Only the
#: first Docker Swarm read it.
_AFFINITY_VARIABLE = "affinity:container"


def differing_variables(project: Project, container: ServiceContainer) -> list[str]:
    """Returns the names of the environment variables that differ between the Compose files and a container of
    Docker Compose.

    It adds a phrase such as "those in its command" for each other compared key, such as ``command``, that differs
    and is written with ``${...}``. If the container's image was deleted and the service gets another image, the
    variables that this other image sets and the files do not are left out.
    """
    in_files = project.model["services"][container.service].get("environment", {})
    in_image = environment_of(container.image.get("Config"))
    differing = []
    for name in _changing_variables(project, container):
        is_of_new_image = container.has_lost_image and name in in_image and name not in in_files
        if not is_of_new_image:
            differing.append(name)
    for key in _differing_keys(project, container):
        if _has_variables(project.position("services", container.service, key)):
            differing.append(f"those in its {key}")
    return differing


def edited_keys(project: Project, container: ServiceContainer, port_address: str = "") -> list[str]:
    """Returns those of the keys ``image``, ``command``, ``entrypoint``, ``user``, ``labels`` and ``ports`` that
    count as edited since the container was made: the Compose files have the key without any ``${...}``, and its
    value differs from the container's. ``port_address`` is the address that the move has given to the project's
    ports without one.
    """
    keys = _differing_keys(project, container, port_address)
    return [key for key in keys if not _has_variables(project.position("services", container.service, key))]


def variables_of_new_image(project: Project, container: ServiceContainer) -> list[str]:
    """Returns the names of the environment variables that change if the container's image was deleted, so that its
    service starts with another image. The list is empty if the image still exists.
    """
    return _changing_variables(project, container) if container.has_lost_image else []


def _changing_variables(project: Project, container: ServiceContainer) -> list[str]:
    """Returns the names of the environment variables that would have another value in the service's tasks than in
    its container of Docker Compose. Variables that Docker Compose adds by itself, such as ``HTTP_PROXY``, and
    those that the container has explicitly unset, count only if the Compose files set them.
    """
    config = container.inspected["Config"]
    in_files = project.model["services"][container.service].get("environment", {})
    with_value = {name: value for name, value in in_files.items() if value is not None}
    wanted = environment_of(container.image.get("Config")) | with_value
    present = environment_of(config)
    # A variable without a value also takes the image's value away.
    unset = {text for text in config.get("Env") or () if "=" not in text} - with_value.keys()
    added_by_compose = {_AFFINITY_VARIABLE, *PROXY_VARIABLES} - in_files.keys()
    compared = {*wanted, *present} - unset - added_by_compose
    return sorted(name for name in compared if wanted.get(name) != present.get(name))


def _differing_keys(project: Project, container: ServiceContainer, port_address: str = "") -> list[str]:
    """Returns those of the keys ``image``, ``command``, ``entrypoint``, ``user``, ``labels`` and ``ports`` that
    the Compose files give the service, and whose values differ from the container's.

    Labels that only the container has do not count. Of the ports, only the addresses and numbers on the host are
    compared.
    """
    service, config = project.model["services"][container.service], container.inspected["Config"]
    labels = config.get("Labels") or {}
    # A container that a failed move had to create again may name its image by the ID.
    is_image_named = config["Image"] != container.inspected["Image"]
    is_same = {
        "image": not is_image_named or with_tag(project.image_of(container.service)) == with_tag(config["Image"]),
        "command": (service.get("command") or []) == (config.get("Cmd") or []),
        "entrypoint": (service.get("entrypoint") or []) == (config.get("Entrypoint") or []),
        "user": service.get("user", "") == config.get("User", ""),
        "labels": all(labels.get(name) == value for name, value in service.get("labels", {}).items()),
        "ports": _bindings(service.get("ports", ())) == _bindings_of(container.inspected, port_address),
    }
    written = [key for key in is_same if project.source.get("services", container.service, key) is not None]
    return [key for key in written if not is_same[key]]


def _bindings(ports: Iterable[Mapping[str, Any]]) -> set[tuple[str, str]]:
    """Returns the host's address and port for each entry of a service's ``ports``. The defaults are ``0.0.0.0``
    and ``0``.
    """
    return {(port.get("host_ip") or _ANY_ADDRESS, str(port.get("published") or 0)) for port in ports}


def _bindings_of(inspected: Mapping[str, Any], default_address: str) -> set[tuple[str, str]]:
    """Returns the host's address and port for each port binding of an inspected container."""
    ports = []
    for bindings in (inspected["HostConfig"].get("PortBindings") or {}).values():
        for binding in bindings or ():
            ports.append(
                {"host_ip": binding.get("HostIp") or default_address, "published": binding.get("HostPort")}
            )
    return _bindings(ports)


def _has_variables(value: Value) -> bool:
    """Returns whether a variable was substituted anywhere in this value of the Compose file."""
    members = value.data if isinstance(value.data, list) else [member for _, member in value.items()]
    return value.substituted or any(map(_has_variables, members))
