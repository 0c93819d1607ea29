"""Writes a loaded Compose project as JSON or YAML, as ``docker compose config`` does. The text has only the
selected services, with their variables replaced and with paths such as the sources of bind mounts made absolute.
"""

import json
from collections.abc import Callable
from typing import Any

from pyswarm.cli.composefile.project.long_forms import COMMANDS, located
from pyswarm.cli.composefile.project.merge import settled
from pyswarm.cli.composefile.project.model import OBJECT_KINDS, Project
from pyswarm.cli.composefile.project.patterns import RESET, Patterns, Rewrite, rewritten
from pyswarm.cli.composefile.project.schema import SERVICE
from pyswarm.cli.composefile.stack.dump import as_yaml
from pyswarm.cli.composefile.syntax.shapes import plain
from pyswarm.cli.composefile.syntax.value import Value


def as_json_text(project: Project) -> str:
    """Returns the project's merged content as JSON, with ``$`` escaped as ``$$`` and a final newline."""
    return _escaped(json.dumps(project.model, indent=2, sort_keys=True)) + "\n"


def as_yaml_text(project: Project) -> str:
    """Returns the project's merged content as the YAML text of one Compose file, with ``$`` escaped as ``$$``.
    Unlike the JSON output, it has the extensions (``x-...``) of services, networks, volumes, secrets and configs.
    """
    model = plain(settled(rewritten(located(project.model, project.source), _FOR_YAML)))
    for name, service in model["services"].items():
        model["services"][name] = {key: service[key] for key in SERVICE.keys if key in service}
    for kind in ("services", *OBJECT_KINDS):
        for name, definition in model.get(kind, {}).items():
            if (written := project.source.get(kind, name)) is not None:
                definition |= {key: plain(value) for key, value in written.items() if key.startswith("x-")}
    return _escaped(as_yaml({"name": project.name, "services": model["services"], **model}))


def _escaped(text: str) -> str:
    return text.replace("$", "$$")


def _omitted_if(nothing: Any) -> Rewrite:
    """Returns a function that tags a parsed YAML value with ``!reset`` if it equals ``nothing``, so that it is
    removed before printing.
    """
    return lambda value, _path: value._replace(tag=RESET) if plain(value) == nothing else value


def _changed(change: Callable[[Any], Any]) -> Rewrite:
    """Returns a function that replaces a parsed YAML value with ``change(data)``, where ``data`` is the value as
    plain dicts, lists and scalars.
    """
    return lambda value, _path: located(change(plain(value)), value)


def _ulimit(limit: int | dict[str, int]) -> int | dict[str, int]:
    if not limit:
        return 0
    return {"soft": 0, "hard": 0, **limit} if isinstance(limit, dict) else limit


def _lowercase(device: Value, _path: str) -> Value:
    return device._replace(data={key.lower(): value for key, value in device.items()})


#: The rules for the places where Compose's JSON has values that are not valid or not usual in a file.
_FOR_YAML: Patterns[Rewrite] = Patterns(
    {
        **dict.fromkeys(COMMANDS, _omitted_if(None)),
        **dict.fromkeys(("services.*.deploy.resources", "services.*.deploy.placement"), _omitted_if({})),
        **dict.fromkeys(("services.*.ulimits.*", "services.*.build.ulimits.*"), _changed(_ulimit)),
        "services.*.blkio_config.*.*": _lowercase,
        "services.*.develop.watch.*.exec": _omitted_if({"command": None}),
        "networks.*.ipam": _omitted_if({}),
    }
)
