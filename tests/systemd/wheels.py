"""Wheels for pip on machines that reach no index."""

import sys
import tomllib
from pathlib import Path
from subprocess import run
from tempfile import TemporaryDirectory

from support.dependencies import FOR_BUILD, FOR_CAPTURE, dependencies, pinned


def requirements(**environment: str) -> list[str]:
    """What pip installs with pyswarm, where these variables of markers differ from this machine's."""
    return [name + specifier for name, specifier in dependencies(**environment).items()]


def fetch_wheels(folder: Path, python_version: str, **environment: str) -> None:
    """Fills the folder with what builds and runs pyswarm on that Python, such as ``3.13``."""
    environment |= {"python_version": python_version, "python_full_version": f"{python_version}.0"}
    with TemporaryDirectory() as scratch:
        # pip would evaluate the file's markers for this machine.
        constraints = Path(scratch, "constraints.txt")
        constraints.write_text("\n".join(pinned(**environment)))
        _fetch(folder, python_version, constraints, [*FOR_BUILD, *FOR_CAPTURE, *requirements(**environment)])


def fetch_wheels_of_release(folder: Path, python_version: str, source: Path) -> None:
    """Adds to the folder what builds and runs the release in the directory ``source`` on Linux."""
    settings = tomllib.loads((source / "pyproject.toml").read_text())
    needed = [*settings["build-system"]["requires"], *settings["project"]["dependencies"], *FOR_CAPTURE]
    _fetch(folder, python_version, source / "deploy/constraints.txt", needed)


def _fetch(folder: Path, python_version: str, constraints: Path, needed: list[str]) -> None:
    pip = (sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check")
    arguments = [f"--constraint={constraints}", *needed]
    with TemporaryDirectory() as built:
        # pip fetches only wheels for another Python, so those that are published as source are built first.
        run([*pip, "wheel", "--wheel-dir", built, *arguments], check=True)
        other = ("--python-version", python_version, "--only-binary", ":all:", "--find-links", built)
        run([*pip, "download", "--dest", folder, *other, *arguments], check=True)
