"""What pyproject.toml makes pip install."""

import tomllib
from collections.abc import Iterable
from pathlib import Path

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from support.repository import ROOT

INTEL_MAC = {"sys_platform": "darwin", "platform_machine": "x86_64"}
CONSTRAINTS = ROOT / "deploy/constraints.txt"
_PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())
FOR_BUILD: list[str] = _PROJECT["build-system"]["requires"]
FOR_CAPTURE: list[str] = _PROJECT["project"]["optional-dependencies"]["capture"]


def dependencies(**environment: str) -> dict[str, str]:
    """Returns the version specifiers of the project's dependencies, by name. ``environment`` overrides this
    machine's values in environment markers.
    """
    found = map(Requirement, without_markers(_PROJECT["project"]["dependencies"], **environment))
    return {canonicalize_name(requirement.name): str(requirement.specifier) for requirement in found}


def all_requirements() -> list[Requirement]:
    """Returns the project's requirements for every platform and extra."""
    lists = (_PROJECT["project"]["dependencies"], *_PROJECT["project"]["optional-dependencies"].values())
    return [Requirement(text) for each in lists for text in each]


def pinned(constraints: Path = CONSTRAINTS, **environment: str) -> list[str]:
    """Returns the pins of a constraints file that apply, without their markers. ``environment`` overrides this
    machine's values in environment markers.
    """
    lines = (line.partition("#")[0].strip() for line in constraints.read_text().splitlines())
    return without_markers(filter(None, lines), **environment)


def without_markers(requirements: Iterable[str], **environment: str) -> list[str]:
    """Returns the requirements that apply, without their markers. ``environment`` overrides this machine's values
    in environment markers.
    """
    return [
        f"{requirement.name}{requirement.specifier}"
        for requirement in map(Requirement, requirements)
        if requirement.marker is None or requirement.marker.evaluate(environment)
    ]
