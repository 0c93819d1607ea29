"""Wheels for pip on machines that reach no index."""

import sys
import tomllib
from pathlib import Path
from subprocess import run
from tempfile import TemporaryDirectory

from support.dependencies import FOR_CAPTURE, dependencies, pinned, without_markers
from support.repository import ROOT


def requirements(**environment: str) -> list[str]:
    """What pip installs with pyswarm, where these variables of markers differ from this machine's."""
    return [name + specifier for name, specifier in dependencies(**environment).items()]


def fetch_wheels(folder: Path, python_version: str, source: Path = ROOT, **environment: str) -> None:
    """Adds to the folder what builds and runs the release in the directory ``source`` on a Python like ``3.13``.

    ``environment`` has the other variables of markers that differ from this machine's.
    """
    environment |= {"python_version": python_version, "python_full_version": f"{python_version}.0"}
    settings = tomllib.loads((source / "pyproject.toml").read_text())
    needed = [*settings["build-system"]["requires"], *settings["project"]["dependencies"], *FOR_CAPTURE]
    constraints = source / "deploy/constraints.txt"
    pip = (sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check")
    with TemporaryDirectory() as built:
        # pip fetches only wheels for another Python, so libraries that are published as source are built first.
        run([*pip, "wheel", "--wheel-dir", built, f"--constraint={constraints}", *needed], check=True)
        # pip would evaluate all markers for this machine.
        pins = Path(built, "constraints.txt")
        pins.write_text("\n".join(pinned(constraints, **environment)))
        other = ("--python-version", python_version, "--only-binary", ":all:", "--find-links", built)
        wanted = without_markers(needed, **environment)
        run([*pip, "download", "--dest", folder, *other, f"--constraint={pins}", *wanted], check=True)
