"""The disk of the Arm host. This machine's pip installs on it, because the installer would take an emulated
processor a quarter of an hour.
"""

import inspect
import shutil
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from failover.guests import GUEST_SCRIPT, compile_for_guests
from support.dependencies import pinned
from systemd.hosts import HERE, NOT_CLONED, ROOT, make_once, run
from systemd.wheels import requirements

FOLDER = Path("/var/tmp/arm-machine")
_ROOT_SCRIPT = Path(__file__).with_name("root.sh")
#: The versions of Python and glibc in Debian 12.
_PYTHON, _GLIBC_MINOR = "3.11", 36
_ENVIRONMENT = "opt/pyswarm/current"
_LIBRARIES = f"{_ENVIRONMENT}/lib/python{_PYTHON}/site-packages"
_PIP = (sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check")


def make_disk() -> Path:
    """Returns a new root disk, on which this clone is installed."""
    scripts = (Path(__file__), _ROOT_SCRIPT, GUEST_SCRIPT, HERE / "units.sh")
    sources = (*(script.read_text() for script in scripts), inspect.getsource(compile_for_guests))
    make_once(FOLDER, _make_root, *sources)
    disk = FOLDER / "installed"
    disk.unlink(missing_ok=True)
    with TemporaryDirectory(dir=FOLDER) as scratch:
        root = Path(scratch, "root")
        run("cp", "--archive", "--link", str(FOLDER / "root"), str(root))
        _install_clone(root)
        run("mke2fs", "-q", "-t", "ext4", "-E", "assume_storage_prezeroed=1", "-d", str(root), str(disk), "16G")
    return disk


def _make_root() -> None:
    """Makes the root folder, with Debian's packages and the wheels for Arm of pyswarm's dependencies."""
    run(str(_ROOT_SCRIPT), str(FOLDER))
    root = FOLDER / "root"
    compile_for_guests(root / f"usr/lib/python{_PYTHON}")
    markers = {"python_version": _PYTHON, "python_full_version": f"{_PYTHON}.0", "platform_machine": "aarch64"}
    standards = ["manylinux2014", *(f"manylinux_2_{minor}" for minor in range(17, _GLIBC_MINOR + 1))]
    with TemporaryDirectory() as built:
        constraints = Path(built, "constraints.txt")
        constraints.write_text("\n".join(pinned(**markers)))
        # pip takes only wheels for another processor, and this library is published as source.
        run(*_PIP, "wheel", f"--constraint={constraints}", f"--wheel-dir={built}", "pysyncobj")
        options = [f"--platform={standard}_aarch64" for standard in standards]
        options += [f"--python-version={_PYTHON}", "--only-binary=:all:", f"--find-links={built}"]
        options += [f"--constraint={constraints}", f"--target={root / _LIBRARIES}"]
        run(*_PIP, "install", "--no-compile", *options, *requirements(**markers))
    compile_for_guests(root / _LIBRARIES)


def _install_clone(root: Path) -> None:
    """Puts this clone's package, commands and units into the root folder."""
    with TemporaryDirectory() as scratch:
        clone, installed = shutil.copytree(ROOT, f"{scratch}/clone", ignore=NOT_CLONED), Path(scratch, "installed")
        run(*_PIP, "install", "--no-deps", "--no-build-isolation", "--no-compile", f"--target={installed}", clone)
        compile_for_guests(installed)
        for script in (installed / "bin").iterdir():
            script.write_text(script.read_text().replace(sys.executable, f"/{_ENVIRONMENT}/bin/python"))
            shutil.move(script, root / "usr/local/bin")
        for unit in Path(clone).glob("deploy/*.service"):
            shutil.move(unit, root / "etc/systemd/system")
        for package in installed.glob("pyswarm*"):
            shutil.move(package, root / _LIBRARIES)
