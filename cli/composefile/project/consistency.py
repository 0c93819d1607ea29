"""Refuses projects in which each key is valid by itself, but which refer to undefined names, lack a needed key, or
have keys that contradict each other. Pure.
"""

from collections.abc import Iterator
from graphlib import CycleError, TopologicalSorter
from typing import Any

from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.composefile.project.selection import references
from pyswarm.cli.composefile.syntax.value import Value

#: The keys that lead to a value, and the message that says what is wrong with it.
_Problem = tuple[tuple[str | int, ...], str]

#: For each of these keys of a service, the keys under ``deploy`` that have the same setting.
_SAME_SETTING = {
    "scale": ("replicas",),
    "cpus": ("resources", "limits", "cpus"),
    "mem_limit": ("resources", "limits", "memory"),
    "pids_limit": ("resources", "limits", "pids"),
    "mem_reservation": ("resources", "reservations", "memory"),
}
_SOURCES = {"secrets": ("file", "environment"), "configs": ("file", "environment", "content")}


def check_consistency(project: Project) -> None:
    """Raises ComposeError for the first problem that it finds in the project, such as an undefined name, a
    contradiction between keys, or a dependency cycle. The services in ``project.disabled`` are not checked.
    """
    if (problem := next(_problems(project), None)) is not None:
        keys, message = problem
        raise project.error(*keys, message=message)


def _problems(project: Project) -> Iterator[_Problem]:
    yield from _object_problems(project)
    containers: dict[str, str] = {}
    for name, service in project.model["services"].items():
        for keys, message in (
            *_reference_problems(project, service),
            *_setting_problems(service),
            *_mount_problems(service),
        ):
            yield ("services", name, *keys), message
        if "container_name" in service and containers.setdefault(service["container_name"], name) != name:
            yield (
                ("services", name, "container_name"),
                f"{containers[service['container_name']]} has this name too",
            )
    graph = {name: service.get("depends_on", ()) for name, service in project.model["services"].items()}
    try:
        TopologicalSorter(graph).prepare()
    except CycleError as exc:
        cycle = exc.args[1][::-1]
        yield ("services", cycle[0], "depends_on", cycle[1]), f"dependency cycle detected: {' -> '.join(cycle)}"


def _object_problems(project: Project) -> Iterator[_Problem]:
    """Yields the errors in the project's top-level volumes, secrets and configs, each as the keys that lead to the
    wrong value, and a message.
    """
    for name, volume in project.model.get("volumes", {}).items():
        for key in ("driver", "driver_opts", "labels"):
            if "external" in volume and key in volume:
                yield ("volumes", name, key), "an external volume can only have a name"
    for kind, sources in _SOURCES.items():
        for name, definition in project.model.get(kind, {}).items():
            # An empty content is written, but not in the model.
            given = [key for key in sources if project.source.get(kind, name, key) is not None]
            if len(given) > 1:
                yield (kind, name), f"{' and '.join(given)} exclude each other"
            if not given and not definition.keys() & {"external", "driver"}:
                yield (kind, name), f"must have {', '.join(sources)} or external"


def _is_empty(value: Value | None) -> bool:
    return value is not None and value.data == ""


def _reference_problems(project: Project, service: dict[str, Any]) -> Iterator[_Problem]:
    """Yields an error for each wrong reference of the service, as the keys that lead to the reference within the
    service, and a message.

    Examples are a network, volume, secret or config that is undefined or has an empty name, and a required
    dependency whose profile is not active.
    """
    services = project.model["services"]
    for kind, name, keys in references(service):
        if name not in project.model.get(kind, ()):
            yield keys, f'undefined {kind[:-1]} "{name}"; add it to the top-level {kind}'
        elif _is_empty(project.source.get(kind, name, "name")):
            # The cause is mostly an unset variable. The default name would mean another object than the user
            # intended.
            yield keys, f'the name of the {kind[:-1]} "{name}" is empty; set its variable, or leave name out'
    for name, dependency in service.get("depends_on", {}).items():
        if name not in services and name not in project.disabled:
            yield ("depends_on", name), f'undefined service "{name}"'
        elif name not in services and dependency["required"]:
            profile = project.disabled[name]["profiles"][0]
            yield ("depends_on", name), f'the service "{name}" is not enabled; add --profile {profile}'
    for key, context in service.get("build", {}).get("additional_contexts", {}).items():
        if context.startswith("service:") and "build" not in services.get(context.removeprefix("service:"), ()):
            yield ("build", "additional_contexts", key), f"{context} is not a service with a build"


def _setting_problems(service: dict[str, Any]) -> Iterator[_Problem]:
    """Yields the errors that it finds among a service's own settings, such as a missing image, or two keys that
    exclude each other. An error is the keys that lead to the setting within the service, and a message.
    """
    build = service.get("build", {})
    if not service.keys() & {"image", "build", "provider"}:
        yield (), "has neither an image nor a build context"
    if "dockerfile" in build and "dockerfile_inline" in build:
        yield ("build",), "dockerfile and dockerfile_inline exclude each other"
    if "platform" in service and "platforms" in build and service["platform"] not in build["platforms"]:
        yield ("build", "platforms"), f"must include the service's platform, {service['platform']}"
    if "network_mode" in service and "networks" in service:
        yield ("network_mode",), "network_mode and networks exclude each other"
    if service.get("healthcheck", {}).get("test", ["NONE"])[0] not in ("CMD", "CMD-SHELL", "NONE"):
        yield ("healthcheck", "test"), "must start with CMD, CMD-SHELL or NONE"
    for key, keys in _SAME_SETTING.items():
        other = service.get("deploy", {})
        for step in keys[:-1]:
            other = other.get(step, {})
        if key in service and other.get(keys[-1], service[key]) != service[key]:
            yield (key,), f"differs from deploy.{'.'.join(keys)}; set only one of them"
    if "container_name" in service and service.get("scale", service.get("deploy", {}).get("replicas", 1)) > 1:
        yield ("container_name",), "a service with several replicas cannot have a container name"


def _mount_problems(service: dict[str, Any]) -> Iterator[_Problem]:
    """Yields an error for each bind mount without a source, and for each target that is mounted twice. An error is
    the keys that lead to the mount within the service, and a message.
    """
    targets = [(("tmpfs", index), text.partition(":")[0]) for index, text in enumerate(service.get("tmpfs", ()))]
    for index, mount in enumerate(service.get("volumes", ())):
        targets.append((("volumes", index), mount["target"]))
        if mount.get("type") == "bind" and "source" not in mount:
            yield ("volumes", index), "a bind mount must have a source"
    seen = set()
    for keys, target in targets:
        if target in seen:
            yield keys, f"{target} is mounted twice"
        seen.add(target)
