"""Vagrant accepts the Vagrant lab's file, and finds in it the machines that the variables ask for."""

import json
import os
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
from support.env import require_binary
from support.repository import ROOT

pytestmark = pytest.mark.e2e

SHOW = ("ruby", str(Path(__file__).with_name("vagrantfile.rb")), ".")
BOX_FILE = ".lab/box/virtualbox.box"


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """A copy of the lab's folder, in a clone that has the file of a box."""
    (tmp_path / BOX_FILE).parent.mkdir(parents=True)
    (tmp_path / BOX_FILE).touch()
    ignored = shutil.ignore_patterns("tokens", ".vagrant")
    return Path(shutil.copytree(ROOT / "vagrant", tmp_path / "vagrant", ignore=ignored))


def _run(folder: Path, *command: str, **variables: str) -> subprocess.CompletedProcess[str]:
    require_binary("vagrant")
    env = {name: value for name, value in os.environ.items() if not name.startswith(("PYSWARM_", "VAGRANT_"))}
    # Vagrant asks nobody whether there is a newer Vagrant.
    env |= {"VAGRANT_HOME": str(folder.parent / "home"), "VAGRANT_CHECKPOINT_DISABLE": "1", **variables}
    return subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True, timeout=300, check=False)


def _machines(folder: Path, **variables: str) -> dict[str, Any]:
    done = _run(folder, *SHOW, **variables)
    assert done.returncode == 0, done.stderr
    return dict(json.loads(done.stdout))


def _refusal(folder: Path, **variables: str) -> str:
    done = _run(folder, *SHOW, **variables)
    assert done.returncode == 1
    return done.stderr


def _record_machines(folder: Path, box: str, *names: str) -> None:
    """Writes the files by which Vagrant remembers machines that it has created."""
    for name in names:
        state = folder / ".vagrant/machines" / name / "virtualbox"
        state.mkdir(parents=True, exist_ok=True)
        (state / "id").write_text(f"id-of-{name}")
        (state / "box_meta").write_text(json.dumps({"name": box, "version": "0"}))


@pytest.mark.long
def test_vagrant_accepts_the_vagrantfile(folder: Path) -> None:
    done = _run(folder, "vagrant", "validate", "--ignore-provider")
    assert "validated successfully" in done.stdout, done.stderr


def test_the_vagrantfile_defines_three_managers_and_two_workers(folder: Path) -> None:
    for name in (".git/.inner", "examples/shop/.env", "examples/.env"):
        (folder.parent / name).parent.mkdir(parents=True, exist_ok=True)
        (folder.parent / name).touch()
    machines = _machines(folder)
    managers = ["192.168.56.11", "192.168.56.12", "192.168.56.13"]
    assert list(machines) == ["m1", "m2", "m3", "w1", "w2"]
    for name, address in zip(machines, [*managers, "192.168.56.21", "192.168.56.22"], strict=True):
        role = "manager" if address in managers else "worker"
        assert machines[name] == {
            "hostname": name,
            "address": [address],
            "provision": " ".join(["bash /pyswarm/vagrant/provision.sh", role, address, *managers]),
            "monitoring": "on",
            "memory_mb": 2048 if name == "m1" else 1024,
            "excluded": [".env", ".git", ".lab", ".vagrant"],
            "box": "pyswarm-debian13",
            "box_url": [str(folder.parent / BOX_FILE)],
        }
    for name in ("manager", "worker", "metrics", "grafana"):
        assert (folder / "tokens" / name).read_text() == f"content of /pyswarm/vagrant/tokens/{name}\n"
    assert (folder / "tokens").stat().st_mode & 0o777 == 0o700


def test_a_lab_keeps_its_settings_until_it_is_destroyed(folder: Path) -> None:
    small = _machines(folder, PYSWARM_MANAGERS="1", PYSWARM_WORKERS="1", PYSWARM_MONITORING="False")
    assert list(small) == ["m1", "w1"]
    assert (small["m1"]["monitoring"], small["m1"]["memory_mb"]) == ("off", 1024)
    _record_machines(folder, "pyswarm-debian13", "m1", "w1")
    assert _machines(folder) == small
    assert small["w1"]["address"] == ["192.168.56.21"]
    assert list(_machines(folder, PYSWARM_MANAGERS="2", PYSWARM_WORKERS="0")) == ["m1", "m2", "w1"]
    shutil.rmtree(folder / ".vagrant/machines")
    assert len(_machines(folder)) == 5


def test_a_lab_of_an_earlier_release_keeps_its_box_and_its_machines(folder: Path) -> None:
    (folder.parent / BOX_FILE).unlink()
    _record_machines(folder, "debian/bookworm64", "m1", "w1", "w3")
    machines = _machines(folder)
    assert list(machines) == ["m1", "m2", "m3", "w1", "w2", "w3"]
    assert {(machine["box"], machine["box_url"]) for machine in machines.values()} == {("debian/bookworm64", None)}
    assert _refusal(folder, PYSWARM_BOX="pyswarm-debian13").startswith("The lab has no box yet.")


def test_the_workers_of_an_earlier_release_keep_their_addresses(folder: Path) -> None:
    _record_machines(folder, "pyswarm-debian13", "m1", "w1")
    (folder / ".vagrant/pyswarm.json").write_text('{"PYSWARM_MANAGERS": "1", "PYSWARM_WORKERS": "1"}')
    assert _machines(folder)["w1"]["address"] == ["192.168.56.101"]
    assert _machines(folder, PYSWARM_WORKERS="2")["w2"]["address"] == ["192.168.56.102"]


def test_without_the_box_up_names_its_command_unless_another_box_is_chosen(folder: Path) -> None:
    (folder.parent / BOX_FILE).unlink()
    assert _refusal(folder).startswith("The lab has no box yet. Make it with 'sudo make -C .. box'")
    by_name = _machines(folder, PYSWARM_BOX="own/debian")["m1"]
    assert (by_name["box"], by_name["box_url"]) == ("own/debian", None)
    by_url = _machines(folder, PYSWARM_BOX="https://example.org/debian.box")["m1"]
    assert by_url["box_url"] == ["https://example.org/debian.box"]
    assert by_url["box"] != "pyswarm-debian13"


@pytest.mark.parametrize(
    ("variable", "value", "advice"),
    [
        ("PYSWARM_MANAGERS", "0", "a number from 1 to 9"),
        ("PYSWARM_WORKERS", "two", "a number from 0 to 79"),
        ("PYSWARM_MONITORING", "maybe", "on or off"),
    ],
)
def test_a_wrong_value_is_refused_in_one_line(folder: Path, variable: str, value: str, advice: str) -> None:
    assert _refusal(folder, **{variable: value}) == f'{variable} is "{value}": set it to {advice}\n'
