"""What goes where: the top-level folders are imported as ``pyswarm.<folder>``."""

import shutil
from glob import glob

from setuptools import find_packages, setup
from setuptools.command.build_py import build_py

COMPONENTS = ("cli", "gateway", "manager", "agent", "overlay", "daemon", "proto", "common")


class FreshBuild(build_py):
    """setuptools packs whatever is in its folder, also modules that were deleted since an earlier build."""

    def run(self) -> None:
        """Builds in an empty folder."""
        shutil.rmtree(self.build_lib, ignore_errors=True)
        super().run()


setup(
    packages=[f"pyswarm.{name}" for c in COMPONENTS for name in (c, *(f"{c}.{sub}" for sub in find_packages(c)))],
    package_dir={f"pyswarm.{c}": c for c in COMPONENTS},
    # pyswarm is a namespace package, so each component has its own py.typed (PEP 561).
    package_data={
        "": ["py.typed"],
        "pyswarm.proto.v1": ["*.proto", "*.pyi"],
        "pyswarm.cli.dashboard": ["static/**/*"],
    },
    # Units stay below the folder of the Python environment; deploy/install.sh gives them to systemd.
    # cli/provision/release.py sends the same files to hosts.
    data_files=[
        ("lib/systemd/system", [*glob("deploy/*.service"), *glob("deploy/*.timer")]),
        ("share/pyswarm", ["deploy/constraints.txt", "deploy/install.sh"]),
    ],
    cmdclass={"build_py": FreshBuild},
)
