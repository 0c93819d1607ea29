"""The Vagrant lab's provisioning, as far as it goes without machines: each machine finds the cluster.

``make test-vagrant`` runs it on real ones.
"""

import os
import shlex
import shutil
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import pytest
from support.env import require_binary, require_root

LAB = Path(__file__).resolve().parents[2] / "vagrant"
MANAGERS = ("127.1.0.1", "127.1.0.2", "127.1.0.3")
# Stands for install.sh, systemctl and pyswarm. If there is a file `record.slow`, the first `info` fails.
_NOTES_CALLS = """\
#!/bin/sh
case "$*" in
  info*) ! rm "$RECORD.slow" 2>/dev/null && echo "$STATE" ;;
  *join-token*) echo "token of a $4" ;;
  compose*) echo "pyswarm $* on $MONITORING_HOST $GRAFANA_ADDRESS" >>"$RECORD" ;;
  *) echo "$(basename "$0") $*" >>"$RECORD" ;;
esac
"""


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """A copy of the lab's folder in an otherwise empty clone."""
    return Path(shutil.copytree(LAB, tmp_path / "vagrant", ignore=shutil.ignore_patterns("tokens", ".vagrant")))


@dataclass
class Machine:
    """Where the provisioning runs: the lab's folder, its own /etc, and programs that only note their calls."""

    folder: Path
    programs: Path
    etc: Path

    def provision(self, role: str, address: str, *, state: str = "inactive", up: Sequence[str] = ()) -> list[str]:
        """Returns the commands that were called, and the errors. Managers answer at the addresses in ``up``."""
        record = self.folder / "record"
        listen = [f"busybox httpd -p {manager}:2377" for manager in up]
        private = ["set -e", f"mount --bind {shlex.quote(str(self.etc))} /etc", "busybox hostname m1"]
        script = [*private, "ip link set lo up", *listen, './provision.sh "$@"']
        space = ["unshare", "--mount", "--uts", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
        path = f"{self.programs}:{os.environ['PATH']}"
        done = subprocess.run(
            [*space, "bash", "-c", "\n".join(script), "provision", role, address, *MANAGERS],
            cwd=self.folder,
            env={**os.environ, "PATH": path, "STATE": state, "RECORD": str(record)},
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        calls = record.read_text().splitlines()
        record.unlink()
        return [*calls, *done.stderr.splitlines()]


@pytest.fixture
def machine(folder: Path, tmp_path: Path) -> Machine:
    require_root()
    require_binary("unshare", "busybox")
    for name in ("deploy/install.sh", "bin/pyswarm", "bin/systemctl"):
        program = tmp_path / name
        program.parent.mkdir(exist_ok=True)
        program.write_text(_NOTES_CALLS)
        program.chmod(0o755)
    (tmp_path / "etc").mkdir()
    return Machine(folder, tmp_path / "bin", tmp_path / "etc")


def _keep_tokens(folder: Path) -> None:
    (folder / "tokens").mkdir()
    for role in ("manager", "worker"):
        (folder / "tokens" / role).write_text(f"{role}s-token\n")
    (folder / "tokens" / "metrics").write_text("metrics-token")


INSTALL = "install.sh --with-packages --upgrade"
RESTART = "systemctl restart pyswarmd"
DEPLOY = (
    "pyswarm stack deploy --compose-file stack.yml sample",
    f"pyswarm compose --file ../deploy/monitoring/compose.yaml up --detach on m1 {MANAGERS[0]}",
)


def test_the_first_machine_founds_the_cluster_and_keeps_its_tokens(machine: Machine) -> None:
    bootstrapped = machine.provision("manager", MANAGERS[0])
    assert bootstrapped == [INSTALL, RESTART, f"pyswarm swarm init --advertise-addr {MANAGERS[0]}", *DEPLOY]
    assert (machine.folder / "tokens" / "worker").read_text() == "token of a worker\n"
    token = machine.etc / "pyswarm" / "metrics-token"
    assert token.read_text() == (machine.folder / "tokens" / "metrics").read_text()
    assert (token.stat().st_size, token.stat().st_mode & 0o777) == (64, 0o600)


def test_other_machines_join_through_a_manager_that_answers(machine: Machine) -> None:
    _keep_tokens(machine.folder)
    joined = machine.provision("worker", "127.1.0.9", up=MANAGERS[1:])
    join = "pyswarm swarm join --advertise-addr 127.1.0.9 --token workers-token 127.1.0.2:2377"
    assert joined == [INSTALL, RESTART, join]


def test_a_recreated_first_machine_joins_the_others(machine: Machine) -> None:
    _keep_tokens(machine.folder)
    joined = machine.provision("manager", MANAGERS[0], up=MANAGERS[2:])
    join = f"pyswarm swarm join --advertise-addr {MANAGERS[0]} --token managers-token 127.1.0.3:2377"
    assert joined == [INSTALL, RESTART, join, *DEPLOY]
    assert (machine.etc / "pyswarm" / "metrics-token").read_text() == "metrics-token"


def test_provisioning_a_member_again_only_installs_pyswarm(machine: Machine) -> None:
    _keep_tokens(machine.folder)
    machine.provision("worker", "127.1.0.9", up=MANAGERS)
    assert machine.provision("worker", "127.1.0.9", state="active") == [INSTALL]
    config = (machine.etc / "pyswarm" / "pyswarmd.toml").read_text()
    assert config == 'metrics-token-file = "/etc/pyswarm/metrics-token"\n'


def test_without_a_manager_provisioning_says_which_machine_to_start(machine: Machine) -> None:
    _keep_tokens(machine.folder)
    assert machine.provision("manager", MANAGERS[1]) == [
        INSTALL,
        RESTART,
        f"no manager could be joined: start {MANAGERS[0]}, the first machine, before this one",
    ]


def test_provisioning_waits_for_a_daemon_that_does_not_answer_yet(machine: Machine) -> None:
    _keep_tokens(machine.folder)
    (machine.folder / "record.slow").touch()
    assert machine.provision("worker", "127.1.0.9", up=MANAGERS)[-1].startswith("pyswarm swarm join")


def test_the_monitoring_can_be_left_out(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYSWARM_MONITORING", "off")
    assert machine.provision("manager", MANAGERS[0])[-1] == DEPLOY[0]


def test_a_checkout_with_the_settings_of_git_for_windows_keeps_the_line_ends(tmp_path: Path) -> None:
    names = ["vagrant/provision.sh", "deploy/install.sh", "deploy/lab/lab", "deploy/pyswarmd.service", "Makefile"]
    checkout = ["git", "-c", "core.autocrlf=true", "checkout-index", f"--prefix={tmp_path}/", *names]
    subprocess.run(checkout, cwd=LAB.parent, check=True)
    assert [name for name in names if b"\r" in (tmp_path / name).read_bytes()] == []
