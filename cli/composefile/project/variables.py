"""Completes services' variables, build arguments and labels from their files and from the environment."""

from collections import ChainMap
from collections.abc import Mapping
from typing import Any

from pyswarm.cli.composefile.project.discovery import shown
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.composefile.syntax.budget import SizeBudget
from pyswarm.cli.composefile.syntax.dotenv import EnvFiles
from pyswarm.cli.shared.input_files import is_visible


def resolve_variables(project: Project, name: str, budget: SizeBudget) -> set[str]:
    """Completes the service's variables, labels and build arguments in place, from its ``env_file`` and
    ``label_file`` and from the project's environment.

    Returns the names of the undefined variables that these files refer to. Raises CliError.
    """
    service = project.model["services"][name]
    own = _inherited(project, name, service.get("environment", {}), budget)
    # A file's values may refer to the service's own variables, too. Nothing writes to the ChainMap.
    variables = EnvFiles(ChainMap(project.environment, _with_value(own)), budget)  # type: ignore[arg-type]
    for index, file in enumerate(service.pop("env_file", ())):
        path = file.get("path", "")
        if is_visible(path):
            variables.read(shown(path), raw="format" in file)
        elif file["required"]:
            advice = "create it, or mark it with required: false"
            raise project.error("services", name, "env_file", index, message=f"{shown(path)} not found; {advice}")
    _store(service, "environment", variables.variables | own)
    labels = EnvFiles({}, budget)
    for index, path in enumerate(service.get("label_file", ())):
        if not is_visible(path):
            raise project.error("services", name, "label_file", index, message=f"{shown(path)} not found")
        labels.read(shown(path))
    _store(service, "labels", labels.variables | service.get("labels", {}))
    if "build" in service:
        arguments = _inherited(project, name, service["build"].get("args", {}), budget)
        _store(service["build"], "args", _with_value(arguments))
    return variables.missing | labels.missing


def _inherited(
    project: Project, service: str, variables: Mapping[str, str | None], budget: SizeBudget
) -> dict[str, str | None]:
    """Returns the ``variables``, in which each name without a value has its value from the project's environment,
    if it is set there.
    """
    found = {name: project.environment.get(name) for name, value in variables.items() if value is None}
    chars = sum(len(value or "") for value in found.values())
    budget.spend(project.position("services", service), f"services.{service}", chars=chars)
    return {**variables, **found}


def _with_value(variables: Mapping[str, str | None]) -> dict[str, str]:
    return {name: value for name, value in variables.items() if value is not None}


def _store(owner: dict[str, Any], key: str, values: Mapping[str, str | None]) -> None:
    """Sets ``owner[key]`` to the values sorted by name, or removes the key if there are no values."""
    if values:
        owner[key] = dict(sorted(values.items()))
    else:
        owner.pop(key, None)
