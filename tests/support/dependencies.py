"""What pyproject.toml makes pip install."""

import tomllib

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
    return {
        canonicalize_name(each.name): str(each.specifier)
        for each in map(Requirement, _PROJECT["project"]["dependencies"])
        if each.marker is None or each.marker.evaluate(environment)
    }


def all_requirements() -> list[Requirement]:
    """Returns the project's requirements for every platform and extra."""
    lists = (_PROJECT["project"]["dependencies"], *_PROJECT["project"]["optional-dependencies"].values())
    return [Requirement(text) for each in lists for text in each]


def pinned(**environment: str) -> list[str]:
    """Returns the pins of the constraints file that apply, without their markers. ``environment`` overrides this
    machine's values in environment markers.
    """
    lines = filter(None, (line.partition("#")[0].strip() for line in CONSTRAINTS.read_text().splitlines()))
    pins = (each for each in map(Requirement, lines) if each.marker is None or each.marker.evaluate(environment))
    return [f"{each.name}{each.specifier}" for each in pins]
