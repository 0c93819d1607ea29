"""Keeps double braces as text where a swarm would read them as a template, as Compose has none. Pure."""

import re
from collections.abc import Callable, Mapping
from typing import Any

from pyswarm.cli.composefile.cluster.notices import Notices
from pyswarm.common.docker.escaped_braces import escaped, escaped_before_action

#: An action that can only be meant for the swarm. Other text is for the program in the container.
_SWARM_ACTION = re.compile(
    r"(\{\{-?\s*(?:index\s+)?\.(?:Service\.(?:ID|Name|Labels)|Node\.(?:ID|Hostname|Platform)|Task\.(?:ID|Name|Slot))\b"
    r".*?(?:\}\}|\Z))",
    re.DOTALL,
)
_SWARM_FIELD = re.compile(r"\.(?:Service|Node|Task)\b")


def escape_braces(name: str, spec: dict[str, Any], notices: Notices) -> None:
    """Changes the spec of the service called ``name`` in place."""

    def is_valid(text: str) -> bool:
        return _is_valid(text, spec["Name"], spec["Labels"])

    def in_variable(text: str) -> str:
        if not _SWARM_ACTION.search(text):
            return _escaped(text)
        notices.add("templates such as {{.Task.Slot}} are filled in for each task", name)
        return text if text == _escaped(text) or is_valid(text) else _escaped(text)

    def in_mount(text: str) -> str:
        if text == _escaped(text) or not is_valid(text):
            return _escaped(text)
        # Release 0.3 has filled in any valid template here, and there may be data under the result.
        if not _SWARM_FIELD.search(text):
            notices.add(f"{text} in a mount is filled in as a Go template", name)
        return text

    container = spec["TaskTemplate"]["ContainerSpec"]
    if "Hostname" in container:
        container["Hostname"] = in_variable(container["Hostname"])
    if "Env" in container:
        variables = (line.partition("=") for line in container["Env"])
        container["Env"] = [variable + equals + in_variable(value) for variable, equals, value in variables]
    for mount in container.get("Mounts", ()):
        _change_mount(mount, in_mount)


def is_template(text: str) -> bool:
    """Whether the swarm fills something in where a mount has this text."""
    return "{{" in text and (bool(_SWARM_FIELD.search(text)) or _is_valid(text, "", {}))


def _escaped(text: str) -> str:
    """Leaves the swarm's actions, which are every second part."""
    parts = _SWARM_ACTION.split(text)
    parts[:-1:2] = map(escaped_before_action, parts[:-1:2])
    return "".join(parts[:-1]) + escaped(parts[-1])


def _is_valid(text: str, service_name: str, labels: Mapping[str, str]) -> bool:
    """Tries it as the managers do."""
    # Imported here, as few projects have such text, and commands start faster.
    from pyswarm.common.docker.templates import sample_values, try_expand
    from pyswarm.common.gotemplate import StepBudget

    return try_expand(text, sample_values(service_name, dict(labels)), StepBudget()) is not None


def _change_mount(mount: dict[str, Any], change: Callable[[str], str]) -> None:
    mount |= {field: change(mount[field]) for field in ("Source", "Target") if field in mount}
    options = mount.get("VolumeOptions", {})
    for holder, field in ((options, "Labels"), (options.get("DriverConfig", {}), "Options")):
        if field in holder:
            # A new dict, as services share that of a volume.
            holder[field] = {key: change(value) for key, value in holder[field].items()}
