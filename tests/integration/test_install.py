"""``deploy/install.sh``: what it installs on a host, and that it removes all of it."""

import json
import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from lab import programs
from support.env import require_binary, require_root
from support.installing import InstallHost, library, wheel
from support.provision import engine_of
from support.repository import ROOT

pytestmark = [pytest.mark.integration_netns, pytest.mark.slow]

SCRIPT = "/run/deploy/install.sh"
NEXT = "pyswarm swarm init"
#: Runs a program in each unit that is named, deletes the program as an update does, and runs needrestart as
#: Ubuntu does. The host has no systemd, so a file stands in for each process's control group.
_UPDATE = """
ln -sf /lib/systemd/systemd /sbin/init
cp /bin/sleep /usr/bin/outdated
for unit; do
  pid=$(setsid outdated 600 >/dev/null 2>&1 & echo $!)
  until [ /proc/$pid/exe -ef /usr/bin/outdated ]; do :; done
  echo "0::/$unit" >/run/$unit
  mount --bind /run/$unit /proc/$pid/cgroup
done
rm /usr/bin/outdated
needrestart -l -r a
"""


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[InstallHost]:
    require_root()
    require_binary("unshare", "nsenter")
    machine = InstallHost(tmp_path)
    machine.take(Path(__file__).resolve().parents[2] / SCRIPT.removeprefix("/run/"))
    yield machine
    machine.close()


def test_install_sh_installs_upgrades_and_uninstalls_without_leaving_anything(
    machine: InstallHost, tmp_path: Path
) -> None:
    first, second, broken = (machine.take(wheel(tmp_path, release)) for release in ("1.0", "1.1", "1.2-broken"))
    before = machine.changed()

    done = machine.run(SCRIPT, first)
    assert done.returncode == 0, done.stderr
    assert "pyswarmd 1.0 is installed." in done.stderr
    assert NEXT in done.stderr
    assert machine.told() == [
        "systemctl enable -q pyswarmd",
        "systemctl enable -q pyswarm-backup.timer",
        "systemctl daemon-reload",
        "systemctl restart pyswarmd",
        "systemctl start pyswarm-backup.timer",
        "pyswarm doctor",
    ]
    assert machine.run("pyswarmd", "--version").stdout == "pyswarmd 1.0\n"
    assert machine.read("/etc/systemd/system/pyswarmd.service").endswith("Description=1.0\n")
    assert machine.read("/usr/local/share/zsh/site-functions/_pyswarm") == "zsh_source\n"
    assert "ManageForeignRoutingPolicyRules=no" in machine.read("/etc/systemd/networkd.conf.d/pyswarm.conf")
    assert "override_rc" in machine.read("/etc/needrestart/conf.d/pyswarm.conf")

    installed = machine.changed()
    for again in ((first,), ("--upgrade", first)):
        done = machine.run(SCRIPT, *again)
        assert (done.returncode, done.stderr) == (0, "pyswarmd 1.0 is installed already; nothing was changed.\n")
    done = machine.run(SCRIPT, second)
    assert (done.returncode, "add --upgrade" in done.stderr) == (1, True)
    assert (machine.changed(), machine.told()) == (installed, [])

    done = machine.run(SCRIPT, "--upgrade", second)
    assert done.returncode == 0, done.stderr
    assert NEXT not in done.stderr
    assert not any("pyswarm-backup.timer" in told for told in machine.told()), "it may be disabled"
    assert machine.run("pyswarmd", "--version").stdout == "pyswarmd 1.1\n"
    assert len(machine.changed()) == len(installed), "the earlier release stays"

    upgraded = machine.changed()
    done = machine.run(SCRIPT, "--upgrade", broken)
    assert (done.returncode, "the earlier one is back" in done.stderr) == (1, True)
    assert machine.run("pyswarmd", "--version").stdout == "pyswarmd 1.1\n"
    assert machine.read("/etc/systemd/system/pyswarmd.service").endswith("Description=1.1\n")
    assert machine.changed() == upgraded

    machine.told()
    machine.put("/run/state", "active\n")
    machine.put("/run/manager", "")
    done = machine.run(SCRIPT, "--uninstall")
    assert (done.returncode, "--force" in done.stderr) == (1, True)
    assert (machine.changed(), machine.told()) == (upgraded, ["pyswarm swarm leave"])

    machine.put("/run/state", "")
    done = machine.run(SCRIPT, "--uninstall")
    assert done.returncode == 1, "its daemon is stopped, and its state may be the only copy"
    assert (machine.changed(), machine.told()) == (
        upgraded,
        [
            "systemctl stop pyswarmd pyswarm-isolation pyswarm-ruleset pyswarm-shutdown pyswarm-backup.timer",
            "pyswarmd --clean",
        ],
    )

    machine.put("/run/state", "active\n")
    done = machine.run(SCRIPT, "--uninstall", "--force")
    assert done.returncode == 0, done.stderr
    assert machine.told() == [
        "pyswarm swarm leave --force",
        "systemctl stop pyswarmd pyswarm-isolation pyswarm-ruleset pyswarm-shutdown pyswarm-backup.timer",
        "pyswarmd --clean --force",
        "systemctl disable -q pyswarmd pyswarm-backup.timer",
        "systemctl daemon-reload",
    ]
    assert machine.changed() == before


def test_an_older_host_is_refused_unchanged_also_if_its_daemon_no_longer_starts(
    machine: InstallHost, tmp_path: Path
) -> None:
    older, new = (machine.take(wheel(tmp_path, release)) for release in ("0.9.0", "0.11.0"))
    assert machine.run(SCRIPT, older).returncode == 0
    machine.run("rm", "/usr/bin/restic")
    machine.told()
    before = machine.changed()
    for _ in range(2):
        done = machine.run(SCRIPT, "--with-packages", "--upgrade", new)
        assert (done.returncode, "runs pyswarm 0.9: upgrade the swarm to 0.10 first" in done.stderr) == (1, True)
        assert "git checkout a8691a2c && deploy/install.sh --upgrade" in done.stderr
        assert "5542d402" not in done.stderr
        assert (machine.changed(), machine.told()) == (before, [])
        machine.run("sh", "-c", "echo exit 1 >/opt/pyswarm/current/bin/pyswarmd")  # as after an upgrade of Debian


def test_a_host_of_the_previous_release_is_upgraded_unless_it_has_an_older_node(
    machine: InstallHost, tmp_path: Path
) -> None:
    previous, new = (machine.take(wheel(tmp_path, release)) for release in ("0.10.0", "0.11.0"))
    assert machine.run(SCRIPT, previous).returncode == 0

    def report(*numbers: int) -> None:
        lines = [f"h{number}|26.1.5|{json.dumps(engine_of(number))}\n" for number in numbers]
        machine.put("/run/nodes", "".join(lines) + 'never-connected||{"EngineVersion":""}\n')

    def refusal() -> str:
        machine.told()
        before = machine.changed()
        done = machine.run(SCRIPT, "--upgrade", new)
        assert (done.returncode, machine.changed(), machine.told()) == (1, before, [])
        return done.stderr

    machine.put("/run/state", "active\n")
    report(1, 5, 10, 11)
    said = refusal()
    assert "because h1 runs pyswarm 0.1, h5 runs pyswarm 0.5: upgrade the swarm to 0.9 and then to 0.10 " in said
    assert re.findall(r"older than (\S+), .*\n  git checkout (\w+)", said) == [
        ("0.9", "5542d402"),
        ("0.10", "a8691a2c"),
    ]
    report(10, 11)
    for says in ("pyswarmd 0.11.0 is installed.", "pyswarmd 0.11.0 is installed already"):
        done = machine.run(SCRIPT, "--upgrade", new)
        assert (done.returncode, says in done.stderr) == (0, True), done.stderr


@pytest.mark.parametrize(("managers", "stays"), [((), False), ((10, 10, 11), False), ((10, 11, 11), True)])
def test_each_host_but_the_last_manager_goes_back_to_the_previous_release(
    machine: InstallHost, tmp_path: Path, managers: tuple[int, ...], stays: bool
) -> None:
    previous, broken = (machine.take(wheel(tmp_path, release)) for release in ("0.10.0", "0.11.0-broken"))
    assert machine.run(SCRIPT, previous).returncode == 0
    machine.put("/run/state", "active\n")
    if managers:
        machine.put("/run/nodes", "".join(f"h|26.1.5|{json.dumps(engine_of(number))}\n" for number in managers))
    done = machine.run(SCRIPT, "--upgrade", broken)
    says = "Release 0.10 was not put back" if stays else "the earlier one is back"
    assert (done.returncode, says in done.stderr) == (1, True), done.stderr
    assert ("0.11.0" in machine.run("pyswarmd", "--version").stdout) == stays
    assert ("cannot check the releases" in done.stderr) == (not managers)


@pytest.mark.long
def test_an_installation_that_was_not_completed_is_completed_by_the_next_run(
    machine: InstallHost, tmp_path: Path
) -> None:
    first, second = (machine.take(wheel(tmp_path, release)) for release in ("1.0", "1.1"))
    works = machine.read("/run/stand-ins/systemctl")
    interrupted = "#!/bin/sh\n[ $1 != daemon-reload ] || kill -TERM $PPID\n"
    completes = ["systemctl restart pyswarmd", "systemctl start pyswarm-backup.timer", "pyswarm doctor"]

    for fails in ("#!/bin/sh\n[ $1 != restart ]\n", interrupted):
        machine.put("/run/stand-ins/systemctl", fails)
        assert machine.run(SCRIPT, first).returncode != 0
    machine.put("/run/stand-ins/systemctl", works)
    done = machine.run(SCRIPT, first)
    assert (done.returncode, NEXT in done.stderr) == (0, True), done.stderr
    assert machine.told()[-3:] == completes

    machine.put("/run/stand-ins/systemctl", interrupted)
    assert machine.run(SCRIPT, "--upgrade", second).returncode != 0
    machine.put("/run/stand-ins/systemctl", works)
    done = machine.run(SCRIPT, "--upgrade", second)
    assert (done.returncode, NEXT in done.stderr) == (0, False), done.stderr
    assert machine.told()[-2:] == ["systemctl restart pyswarmd", "pyswarm doctor"], "an upgrade leaves the timer"

    machine.run("sh", "-c", "echo exit 1 >/opt/pyswarm/current/bin/pyswarmd")  # as after an upgrade of Debian
    done = machine.run(SCRIPT, "--upgrade", second)
    assert (done.returncode, "pyswarmd 1.1 is installed." in done.stderr) == (0, True), done.stderr


@pytest.mark.long
def test_an_upgrade_says_so_if_the_earlier_release_does_not_start_either(
    machine: InstallHost, tmp_path: Path
) -> None:
    first, second = (machine.take(wheel(tmp_path, release)) for release in ("1.0", "1.1"))
    assert machine.run(SCRIPT, first).returncode == 0
    machine.put("/run/stand-ins/systemctl", "#!/bin/sh\n[ $1 != restart ]\n")
    done = machine.run(SCRIPT, "--upgrade", second)
    assert (done.returncode, "neither the new pyswarmd starts nor the earlier one" in done.stderr) == (1, True)
    assert machine.run("pyswarmd", "--version").stdout == "pyswarmd 1.0\n"


def test_a_folder_of_commands_that_is_read_only_is_named_before_anything_is_installed(
    machine: InstallHost, tmp_path: Path
) -> None:
    release = machine.take(wheel(tmp_path, "1.0"))
    before = machine.changed()
    machine.run("mount", "--bind", "/usr/local", "/usr/local")
    machine.run("mount", "-o", "remount,ro,bind", "/usr/local")
    done = machine.run(SCRIPT, release)
    assert (done.returncode, "/usr/local/bin, where pyswarm's commands belong" in done.stderr) == (1, True)
    assert (machine.changed(), machine.told()) == (before, [])


@pytest.mark.long
def test_missing_programs_are_named_and_installed_if_asked(machine: InstallHost, tmp_path: Path) -> None:
    release = machine.take(wheel(tmp_path, "1.0"))
    machine.run("rm", "/usr/bin/etcd")
    before = machine.changed()
    done = machine.run(SCRIPT, release)
    assert done.returncode == 1
    assert done.stderr.endswith("apt-get install --no-install-recommends etcd-server\n")
    assert (machine.changed(), machine.told()) == (before, [])
    works = machine.read("/run/stand-ins/apt-get")
    machine.put("/run/stand-ins/apt-get", "#!/bin/sh\nkill -TERM $PPID\n")
    assert machine.run(SCRIPT, "--with-packages", release).returncode != 0
    assert machine.changed() == before, "services may be started again"
    machine.put("/run/stand-ins/apt-get", works)
    done = machine.run(SCRIPT, "--with-packages", release)
    assert done.returncode == 0, done.stderr
    assert machine.told()[:3] == [
        "apt-get update -qq",
        "apt-get install -y -qq -o DPkg::Lock::Timeout=600 --no-remove --no-install-recommends etcd-server",
        "systemctl disable -q etcd",
    ]
    done = machine.run(SCRIPT, "--uninstall")
    assert "apt-get purge --autoremove etcd-server" in done.stderr
    assert machine.changed() == before


@pytest.mark.long
@pytest.mark.parametrize(
    ("version", "is_new", "settings", "is_turned_on"),
    [
        ("26.1.5", True, "", True),
        ("20.10.24", True, "", False),
        ("28.5.2", True, "{}", False),
        ("26.1.5", False, "", False),
    ],
)
def test_live_restore_is_turned_on_only_for_a_new_recent_engine_without_settings(
    machine: InstallHost, tmp_path: Path, version: str, is_new: bool, settings: str, is_turned_on: bool
) -> None:
    path = "/etc/docker/daemon.json"
    machine.run("sh", "-c", f"rm {path} /usr/sbin/haproxy; while p=$(command -v dockerd); do rm $p; hash -r; done")
    machine.put("/run/dockerd", f"#!/bin/sh\necho 'Docker version {version}+dfsg1, build 411e817'\n")
    machine.put("/run/stand-ins/apt-get", "#!/bin/sh\ncp /run/dockerd /usr/sbin/\n")
    if not is_new:
        machine.run("apt-get")
    if settings:
        machine.put(path, settings)

    done = machine.run(SCRIPT, "--with-packages", machine.take(wheel(tmp_path, "1.0")))

    assert done.returncode == 0, done.stderr
    assert machine.run("cat", path).stdout == ('{"live-restore": true}\n' if is_turned_on else settings)
    assert ("turning on live-restore" in done.stderr) == is_turned_on
    assert ("systemctl try-reload-or-restart docker" in machine.told()) == is_turned_on


@pytest.mark.long
def test_haproxy_is_optional_and_is_installed_without_its_service(machine: InstallHost, tmp_path: Path) -> None:
    release = machine.take(wheel(tmp_path, "1.0"))
    machine.run("rm", "/usr/sbin/haproxy", "/usr/sbin/policy-rc.d")
    assert machine.run(SCRIPT, release).returncode == 0
    machine.told()
    asks = 'for unit in haproxy.service docker; do policy-rc.d $unit start; echo "$unit $?"; done >>/run/told'
    machine.put("/run/stand-ins/apt-get", f'#!/bin/sh\n[ "$1" = install ] || exit 0\n{asks}\n')

    done = machine.run(SCRIPT, "--with-packages", release)

    assert "installing Debian packages: haproxy\n" in done.stderr
    assert machine.told() == ["haproxy.service 101", "docker 0", "systemctl disable -q haproxy"]


@pytest.mark.long
def test_an_engine_without_a_client_gets_one_once_apts_lists_are_unlocked(
    machine: InstallHost, tmp_path: Path
) -> None:
    release = machine.take(wheel(tmp_path, "1.0"))
    machine.run("sh", "-c", "while path=$(command -v docker); do rm $path; hash -r; done")
    locked = "touch /run/tried; echo 'E: Could not get lock /var/lib/apt/lists/lock' >&2; exit 100"
    machine.put(
        "/run/stand-ins/apt-get", f'#!/bin/sh\necho "$*" >>/run/told\n[ -e /run/tried ] || {{ {locked}; }}\n'
    )

    done = machine.run(SCRIPT, "--with-packages", release)

    assert done.returncode == 0, done.stderr
    assert [told.split()[-1] for told in machine.told()[:3]] == ["-qq", "-qq", "docker-cli"]


@pytest.mark.long
def test_drbd_is_asked_for_without_a_kernel_and_may_be_missing(machine: InstallHost, tmp_path: Path) -> None:
    release = machine.take(wheel(tmp_path, "1.0"))
    machine.run("sh", "-c", "while path=$(command -v drbdsetup); do rm $path; hash -r; done")
    machine.run("sh", "-c", "rm /etc/os-release; echo ID=ubuntu >/etc/os-release")
    for name, script in {"modprobe": '[ "$2" != drbd ]', "apt-get": "exit 100"}.items():
        machine.put(f"/run/stand-ins/{name}", f"#!/bin/sh\n{script}\n")

    done = machine.run(SCRIPT, "--with-packages", release)

    assert done.returncode == 0, done.stderr
    assert "going on without drbd-utils, which only" in done.stderr
    assert "pyswarmd 1.0 is installed." in done.stderr


@pytest.mark.parametrize(
    ("arguments", "says"),
    [
        (["--fast"], "there is no option --fast; see --help"),
        (["one", "two"], "there can be one SOURCE only; see --help"),
        (["/etc"], "/etc is neither a clone of pyswarm, nor a wheel, nor the URL of a git repository"),
    ],
)
def test_invalid_arguments_are_refused_before_anything_is_installed(
    machine: InstallHost, arguments: list[str], says: str
) -> None:
    before = machine.changed()
    done = machine.run(SCRIPT, *arguments)
    assert (done.returncode, done.stderr) == (1, f"install.sh: {says}\n")
    assert machine.changed() == before


def test_install_refuses_an_old_python_and_another_program_named_pyswarm(
    machine: InstallHost, tmp_path: Path
) -> None:
    release = machine.take(wheel(tmp_path, "1.0"))
    machine.put("/usr/local/bin/pyswarm", "#!/bin/sh\n")
    before = machine.changed()
    done = machine.run(SCRIPT, release)
    assert (done.returncode, "/usr/local/bin/pyswarm was not put there by this script" in done.stderr) == (1, True)
    machine.run("rm", "/usr/local/bin/pyswarm")
    machine.put("/run/stand-ins/python3", "#!/bin/sh\n[ $1 = -V ] && echo Python 3.9.2\n")
    done = machine.run(SCRIPT, release)
    assert (done.returncode, "needs Python 3.11 or later, and this host has Python 3.9.2" in done.stderr) == (
        1,
        True,
    )
    assert machine.changed() == before - {"/usr/local/bin/pyswarm"}


def test_the_libraries_are_those_that_the_wheel_was_tested_with(machine: InstallHost, tmp_path: Path) -> None:
    for version in ("1.0", "2.0"):
        machine.take(library(tmp_path / "index", version))
    release = machine.take(wheel(tmp_path, "1.0", tested_with="library==1.0"))
    done = machine.run("env", "PIP_FIND_LINKS=/run/index", SCRIPT, release)
    assert done.returncode == 0, done.stderr
    assert "library==1.0\n" in machine.run("/opt/pyswarm/current/bin/python", "-m", "pip", "freeze").stdout


@pytest.mark.long
def test_scapy_is_installed_unless_the_host_has_opted_out(machine: InstallHost, tmp_path: Path) -> None:
    machine.take(library(tmp_path / "index", "1.0"))
    first, second = (machine.take(wheel(tmp_path, release, has_extra=True)) for release in ("1.0", "1.1"))

    def has_extra_after(*arguments: str) -> bool:
        done = machine.run("env", "PIP_FIND_LINKS=/run/index", SCRIPT, "--upgrade", *arguments)
        assert done.returncode == 0, done.stderr
        return "library==" in machine.run("/opt/pyswarm/current/bin/python", "-m", "pip", "freeze").stdout

    assert has_extra_after(first)
    assert not has_extra_after("--no-capture", first)
    assert not has_extra_after(second)
    assert has_extra_after("--capture", second)


@pytest.mark.long
def test_needrestart_restarts_none_of_our_units_after_an_upgrade(machine: InstallHost, tmp_path: Path) -> None:
    first, second = (machine.take(wheel(tmp_path, release)) for release in ("1.0", "1.1"))
    shutil.copytree(programs.native(programs.NEEDRESTART), machine.root / "run/needrestart", symlinks=True)
    assert machine.run("cp", "-a", "/run/needrestart/etc", "/run/needrestart/usr", "/").returncode == 0
    ours = {path.name for path in ROOT.glob("deploy/*.service")}
    units = {*ours, "docker.service", "other.service"}

    def restarted() -> set[str]:
        machine.told()
        done = machine.run("sh", "-ec", _UPDATE, "-", *units)
        assert done.returncode == 0, done.stderr
        return units & {word for told in machine.told() if " restart " in told for word in told.split()}

    assert machine.run(SCRIPT, first).returncode == 0
    assert restarted() == {"other.service"}
    assert machine.run(SCRIPT, "--upgrade", second).returncode == 0
    assert restarted() == {"other.service"}
    assert machine.run(SCRIPT, "--uninstall").returncode == 0
    assert restarted() == {*ours, "other.service"}
