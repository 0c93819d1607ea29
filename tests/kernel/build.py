"""Builds the test kernel: User-Mode Linux from the source in Debian unstable, with the options in ``config``.

Unstable's source is needed because User-Mode Linux is several times faster at system calls from 6.16 on. The
kernel is built once for each content of ``config``, which takes some minutes.
"""

import hashlib
import os
import subprocess
import tempfile
from pathlib import Path

from lab import programs
from lab.names import REPOSITORY
from support.steps import step

_CONFIG = Path(__file__).with_name("config")
_KERNELS = REPOSITORY / ".lab" / "kernels"


def kernel() -> Path:
    """Returns the kernel, which is a program. Builds the kernel first if ``config`` has changed."""
    built = _KERNELS / f"linux-{hashlib.sha256(_CONFIG.read_bytes()).hexdigest()[:12]}"
    if not built.exists():
        _KERNELS.mkdir(parents=True, exist_ok=True)
        with step("the test kernel is built, once"), tempfile.TemporaryDirectory(dir=_KERNELS) as folder:
            _build(Path(folder)).rename(built)
    return built


def _build(folder: Path) -> Path:
    subprocess.run(["tar", "-xf", _source_archive(), "--strip-components=1"], cwd=folder, check=True)
    make = ["make", "--silent", "ARCH=um", f"--jobs={os.cpu_count()}"]
    subprocess.run([*make, f"KCONFIG_ALLCONFIG={_CONFIG}", "alldefconfig"], cwd=folder, check=True)
    # The kernel's build drops an option silently if the option was renamed or has got a new dependency.
    wanted = {line for line in _CONFIG.read_text().splitlines() if line.endswith("=y")}
    if dropped := wanted - set((folder / ".config").read_text().splitlines()):
        raise SystemExit(f"this kernel lacks {', '.join(sorted(dropped))}: correct {_CONFIG}")
    subprocess.run([*make, "vmlinux"], cwd=folder, check=True)
    return folder / "vmlinux"


def _source_archive() -> Path:
    """Returns the kernel's source. The version of ``linux-source`` tells the name of the package with it."""
    pointer = programs.newest(programs.Program("linux", "", ("linux-source",), {}))
    major, minor, *_ = (pointer / "version").read_text().split(".")
    source = programs.newest(programs.Program("linux-source", "", (f"linux-source-{major}.{minor}",), {}))
    (archive,) = source.glob("usr/src/linux-source-*.tar.xz")
    return archive
