"""Runs the most important tests with the haproxy, restic and etcd of Debian unstable.

The programs are kept in ``.lab/``; delete that directory to get newer releases. Arguments replace ``TESTS``.
"""

import os
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "deploy"))

from lab import programs
from long.runner import call
from support.haproxy_releases import copy_on_path
from support.repository import ROOT

#: The main job, a move in, a backup with its restore, and the proxy's retries.
TESTS = (
    "tests/e2e/test_main_job.py",
    "tests/e2e/test_faults.py::test_when_the_leader_is_killed_commands_work_again_and_no_acknowledged_write_is_lost",
    "tests/e2e/test_faults.py::test_tasks_of_a_worker_that_is_cut_off_move_and_no_address_is_used_twice",
    "tests/e2e/test_compose_move_in.py::test_a_project_moves_in_from_a_copy_that_has_no_data",
    "tests/e2e/test_stateful_service.py::test_the_data_survives_a_restore_a_move_and_a_failover",
    "tests/integration/test_proxy_lost_tasks.py",
    "tests/integration/test_proxy_repeats.py",
    "tests/integration/test_proxy_direct.py",
)


def main() -> int:
    folders = [str(programs.newest(program) / "usr" / "bin") for program in (programs.ETCD, programs.RESTIC)]
    # The proxy's tests also run once for each release that they unpack themselves.
    only_own = " and ".join(f"not {release}" for release in programs.HAPROXY.suites)
    with copy_on_path(programs.newest(programs.HAPROXY)):
        os.environ["PATH"] = os.pathsep.join([*folders, os.environ["PATH"]])
        return call([sys.executable, "-m", "pytest", "-k", only_own, *(sys.argv[1:] or TESTS)], ROOT)


if __name__ == "__main__":
    sys.exit(main())
