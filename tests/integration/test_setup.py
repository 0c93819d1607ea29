"""``deploy/setup.sh`` leaves a contributor's machine as it is, apart from what is missing."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.env import require_binary, require_root
from support.installing import InstallHost
from support.repository import ROOT

pytestmark = pytest.mark.integration_netns

SCRIPT = "/run/src/deploy/setup.sh"
INSTALL = "apt-get -qq install -y --no-remove --no-install-recommends"
_PYTHON = """#!/bin/sh
case "$1 $2" in
  '-m venv') rm -rf .venv; mkdir -p .venv/bin; cp "$0" .venv/bin/python ;;
  '-m pip') shift 5; echo "pip $*" >>/run/told ;;
esac
"""


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[InstallHost]:
    """Has the programs of this machine, though dpkg knows only Python, as if all others came from elsewhere."""
    require_root()
    require_binary("unshare", "nsenter", "dockerd", "haproxy", "restic")
    machine = InstallHost(tmp_path)
    for name in ("deploy/setup.sh", "deploy/constraints.txt", "pyproject.toml", "setup.py", "common/version.py"):
        machine.put(f"/run/src/{name}", (ROOT / name).read_text())
    machine.put("/run/src/.python-version", "3.99\n")  # As on a fresh Debian, that release is missing.
    machine.run("rm", "/usr/bin/python3")
    machine.put("/usr/bin/python3", _PYTHON)
    machine.put("/run/stand-ins/dpkg-query", '#!/bin/sh\n[ "$3" = python3-venv ] && echo installed\n')
    machine.put("/run/stand-ins/update-rc.d", '#!/bin/sh\necho "update-rc.d $*" >>/run/told\n')
    yield machine
    machine.close()


def remove(machine: InstallHost, *programs: str) -> None:
    machine.run("sh", "-c", 'for each; do rm -f $(which -a "$each"); done', "-", *programs)


def set_up(machine: InstallHost, *arguments: str) -> list[str]:
    done = machine.run(SCRIPT, *arguments)
    assert done.returncode == 0, done.stderr
    return machine.told()


def test_the_demo_gets_only_what_it_needs_and_keeps_the_engine(machine: InstallHost) -> None:
    remove(machine, "haproxy", "restic")
    before = machine.changed()
    assert set_up(machine, "demo") == [
        "apt-get -qq update",
        f"{INSTALL} haproxy",
        "update-rc.d haproxy disable",
        "pip --constraint deploy/constraints.txt -e .",
    ]
    assert machine.changed() == before, "services may be started again"


def test_an_engine_that_was_installed_for_the_lab_does_not_start_at_boot(machine: InstallHost) -> None:
    remove(machine, "dockerd")
    assert set_up(machine, "demo")[1:3] == [f"{INSTALL} docker.io", "update-rc.d docker disable"]


def test_checks_need_no_apt_and_follow_the_constraints(machine: InstallHost) -> None:
    remove(machine, "dockerd", "haproxy")
    pip = ["pip --constraint deploy/constraints.txt -e .[dev]"]
    assert set_up(machine, "python") == pip
    assert set_up(machine, "python") == []
    machine.put("/run/src/deploy/constraints.txt", "click==9\n")
    assert set_up(machine, "python") == pip


def test_only_the_groups_that_are_named_add_to_what_make_test_needs(machine: InstallHost) -> None:
    set_up(machine, "python")
    remove(machine, "restic", "chromium", "vagrant", "qemu-system-x86_64", "mmdebstrap")
    assert set_up(machine, "tests") == ["apt-get -qq update", f"{INSTALL} restic"]
    pip = "pip --constraint deploy/constraints.txt -e .[dev,site,e2e]"
    assert set_up(machine, "browser", "vagrant")[1:] == [f"{INSTALL} restic chromium vagrant", pip]
    assert set_up(machine, "site") == []
    assert set_up(machine, "python") == []


def test_the_site_gets_the_package_without_which_python_makes_no_environment(machine: InstallHost) -> None:
    for python in ("/usr/bin/python3", "/run/stand-ins/python3"):
        machine.put(python, f"{_PYTHON}grep -qs python3-venv /run/told\n")
    machine.put("/run/stand-ins/dpkg-query", "#!/bin/sh\n")
    pip = "pip --constraint deploy/constraints.txt -e .[dev,site]"
    assert set_up(machine, "site") == ["apt-get -qq update", f"{INSTALL} python3-venv", pip]


def test_a_command_cannot_use_what_only_another_group_has_installed(machine: InstallHost) -> None:
    machine.put("/usr/local/bin/vagrant", "#!/bin/sh\n")
    assert machine.run(SCRIPT, "vagrant", "--", "vagrant").returncode == 0
    refused = machine.run(SCRIPT, "tests", "--", "vagrant")
    assert refused.returncode == 127
    assert refused.stderr.endswith("this make target does not install vagrant\n")
    module = machine.run(SCRIPT, "tests", "--", "sh", "-c", 'cat "$PYTHONPATH/playwright.py"')
    assert module.stdout.startswith("raise ImportError")


def test_the_box_needs_neither_docker_nor_the_libraries(machine: InstallHost) -> None:
    remove(machine, "docker", "dockerd", "genimage")
    _update, install = set_up(machine, "box")
    assert "genimage" in install.split()
    assert "docker" not in install
