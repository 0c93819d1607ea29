"""Escapes double braces in a service's spec that the swarm would read as a Go template. Docker Compose has no
templates, so such text is meant literally. Pure.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from pyswarm.cli.composefile.cluster.notices import Notices
from pyswarm.common.docker.escaped_braces import escaped, escaped_before_action

if TYPE_CHECKING:
    from pyswarm.cli.api.types.specs import Mount, ServiceSpec

#: Matches a template action that can only be meant for the swarm, such as ``{{.Task.Slot}}``. Other text in braces
#: is for the program in the container.
_SWARM_ACTION = re.compile(
    r"(\{\{-?\s*(?:index\s+)?\.(?:Service\.(?:ID|Name|Labels)|Node\.(?:ID|Hostname|Platform)|Task\.(?:ID|Name|Slot))\b"
    r".*?(?:\}\}|\Z))",
    re.DOTALL,
)
_SWARM_FIELD = re.compile(r"\.(?:Service|Node|Task)\b")


def escape_braces(name: str, spec: ServiceSpec, notices: Notices) -> None:
    """Escapes the double braces in the hostname, environment variables and mounts of a service's API spec, in
    place, so that the swarm keeps them as text instead of reading them as Go templates.

    Template actions that begin with one of the swarm's fields, such as ``{{.Task.Slot}}``, stay. A valid template
    stays as a whole if it has such an action, or is in a mount. ``name`` is the service's name in the Compose
    file, for the notices to the user.
    """

    def is_valid(text: str) -> bool:
        return _is_valid(text, spec["Name"], spec["Labels"])

    def in_variable(text: str) -> str:
        if not _SWARM_ACTION.search(text):
            return _escaped(text)
        notices.declare("template", name)
        return text if text == _escaped(text) or is_valid(text) else _escaped(text)

    def in_mount(text: str) -> str:
        if text == _escaped(text) or not is_valid(text):
            return _escaped(text)
        # Release 0.3 has filled in any valid template here, and there may be data under the result.
        if not _SWARM_FIELD.search(text):
            notices.declare("mount-template", name, text=text)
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
    """Returns whether this text in a mount counts as a Go template: it contains ``{{``, and it mentions
    ``.Service``, ``.Node`` or ``.Task`` or is a valid template.
    """
    return "{{" in text and (bool(_SWARM_FIELD.search(text)) or _is_valid(text, "", {}))


def _escaped(text: str) -> str:
    """Returns the text with its double braces escaped, so that a Go template prints them literally. Template
    actions that begin with one of the swarm's fields, such as ``{{.Task.Slot}}``, stay as they are.
    """
    parts = _SWARM_ACTION.split(text)
    parts[:-1:2] = map(escaped_before_action, parts[:-1:2])
    return "".join(parts[:-1]) + escaped(parts[-1])


def _is_valid(text: str, service_name: str, labels: Mapping[str, str]) -> bool:
    """Returns whether the text is a valid Go template for this service, by filling it in with sample values as the
    managers do.
    """
    # Imported here, as few projects have such text, and commands start faster.
    from pyswarm.common.docker.templates import sample_values, try_expand
    from pyswarm.common.gotemplate import StepBudget

    return try_expand(text, sample_values(service_name, dict(labels)), StepBudget()) is not None


def _change_mount(mount: Mount, change: Callable[[str], str]) -> None:
    """Applies ``change`` to the texts of a mount that can be templates, in place: its source, its target, and the
    values of its volume's labels and driver options.
    """
    for field in ("Source", "Target"):
        if field in mount:
            mount[field] = change(mount[field])
    options = mount.get("VolumeOptions", {})
    driver = options.get("DriverConfig", {})
    # These have to be new dicts, because all services that mount a volume share the old dicts.
    if "Labels" in options:
        options["Labels"] = {key: change(value) for key, value in options["Labels"].items()}
    if "Options" in driver:
        driver["Options"] = {key: change(value) for key, value in driver["Options"].items()}
