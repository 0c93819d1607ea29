"""A daemon that was started from a shell, as on hosts without systemd."""

import subprocess
import sys
from pathlib import Path

_START = "import os; os.geteuid = lambda: 0; from pyswarm.daemon.main import main; main()"


def test_others_can_reach_the_api_whatever_the_umask_of_the_shell(tmp_path: Path) -> None:
    data, run = tmp_path / "data", tmp_path / "run"
    (data / "lock").mkdir(parents=True)  # so that the daemon ends once it has made its folders
    options = ("--data-dir", str(data), "--run-dir", str(run))
    done = subprocess.run(
        [sys.executable, "-c", _START, *options], capture_output=True, text=True, umask=0o077, check=False
    )
    assert (done.returncode, "cannot use the directory" in done.stderr) == (1, True), done.stderr
    assert run.stat().st_mode & 0o777 == 0o755
