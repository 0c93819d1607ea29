"""Runs the most important tests with the newest Python, haproxy, restic and etcd that can be had.

Python comes from conda-forge. The other programs come from Debian unstable, as conda-forge has older releases of
them, or none. All are kept in ``.lab/``; delete that directory to get newer ones. Arguments replace ``TESTS``.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "deploy"))

from lab import programs
from long.runner import call
from support import conda_forge
from support.haproxy_releases import copy_on_path
from support.repository import ROOT

#: The main job, a move in, a backup with its restore, the proxy's retries, and what newer Pythons have changed.
TESTS = (
    "tests/component/common/test_private_cas.py",
    "tests/unit/common/test_strict_path.py",
    "tests/integration/test_volume_trash.py::test_a_disk_error_at_any_step_loses_nothing",
    "tests/e2e/test_main_job.py",
    "tests/e2e/test_faults.py::test_when_the_leader_is_killed_commands_work_again_and_no_acknowledged_write_is_lost",
    "tests/e2e/test_faults.py::test_tasks_of_a_worker_that_is_cut_off_move_and_no_address_is_used_twice",
    "tests/e2e/test_compose_move_in.py::test_a_project_moves_in_from_a_copy_that_has_no_data",
    "tests/e2e/test_stateful_service.py::test_the_data_survives_a_restore_a_move_and_a_failover",
    "tests/integration/test_proxy_lost_tasks.py",
    "tests/integration/test_proxy_repeats.py",
    "tests/integration/test_proxy_direct.py",
)
_VENV = ROOT / ".lab" / "newest-venv"


def install_pyswarm() -> Path:
    """Installs this checkout and its pinned libraries for the newest Python, and returns that interpreter."""
    python = _VENV / "bin" / "python"
    if not python.exists():
        subprocess.run([conda_forge.program("python"), "-m", "venv", "--clear", _VENV], check=True)
    (libraries,) = _VENV.glob("lib/python3.*/site-packages")
    shutil.copy(Path(__file__).with_name("missing_calls.py"), libraries / "sitecustomize.py")
    options = ("--quiet", "--disable-pip-version-check", "--constraint", "deploy/constraints.txt")
    # The extra "e2e" has Playwright, with which a test of the proxy's retries drives a browser.
    subprocess.run([python, "-m", "pip", "install", *options, "--editable", ".[dev,e2e]"], cwd=ROOT, check=True)
    subprocess.run([python, "--version"], check=True)
    return python


def main() -> int:
    python = install_pyswarm()
    folders = [str(programs.newest(program) / "usr" / "bin") for program in (programs.ETCD, programs.RESTIC)]
    # The proxy's tests also run once for each release that they unpack themselves.
    only_own = " and ".join(f"not {release}" for release in programs.HAPROXY.suites)
    with copy_on_path(programs.newest(programs.HAPROXY)):
        path = os.pathsep.join([*folders, os.environ["PATH"]])
        # With CI, a test that lacks something fails, and is not skipped.
        os.environ.update(PATH=path, PYSWARM_LAB_VENV=str(_VENV), CI="true")
        return call([str(python), "-m", "pytest", "-k", only_own, *(sys.argv[1:] or TESTS)], ROOT)


if __name__ == "__main__":
    sys.exit(main())
