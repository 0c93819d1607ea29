"""Wheels for pip on machines that reach no index."""

import sys
from pathlib import Path
from subprocess import run
from tempfile import TemporaryDirectory

from support.dependencies import FOR_BUILD, FOR_CAPTURE, dependencies, pinned


def requirements(**environment: str) -> list[str]:
    """What pip installs with pyswarm, where these variables of markers differ from this machine's."""
    return [name + specifier for name, specifier in dependencies(**environment).items()]


def fetch_wheels(folder: Path, python_version: str, **environment: str) -> None:
    """Fills the folder with what builds and runs pyswarm on that Python, such as ``3.13``."""
    pip = (sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check")
    environment |= {"python_version": python_version, "python_full_version": f"{python_version}.0"}
    with TemporaryDirectory() as built:
        # pip would evaluate the file's markers for this machine.
        constraints = Path(built, "constraints.txt")
        constraints.write_text("\n".join(pinned(**environment)))
        needed = [f"--constraint={constraints}", *FOR_BUILD, *FOR_CAPTURE, *requirements(**environment)]
        # pip fetches only wheels for another Python, so those that are published as source are built first.
        run([*pip, "wheel", "--wheel-dir", built, *needed], check=True)
        other = ("--python-version", python_version, "--only-binary", ":all:", "--find-links", built)
        run([*pip, "download", "--dest", folder, *other, *needed], check=True)
