"""Damaged data, unusable folders and full disks: each gets a clear error, and stops one manager only."""

import contextlib
import shutil
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from support.cluster import Cluster
from support.deadline import Deadline
from support.env import wait_until
from support.lab import Lab, LabFailure
from support.raft_damage import damage_log

from pyswarm.common.nodes.ballast import remove_ballast

pytestmark = [pytest.mark.e2e, pytest.mark.long]

#: The end of every message about a damaged file; the tests follow this advice.
REMEDY = "'pyswarm node demote' and then 'pyswarm node promote'"


def run(*argv: str) -> None:
    """A command of this machine."""
    subprocess.run(argv, check=True, timeout=20, stdin=subprocess.DEVNULL)


def raft_folder(cluster: Cluster, host: str) -> Path:
    """Where a host's manager keeps its log."""
    return cluster.lab.datadir / host / "pyswarm" / "manager" / "raft"


def error_of(cluster: Cluster, host: str) -> str:
    """Returns the error that the daemon reports."""
    try:
        return str(cluster.get("/info", host=host)["Swarm"]["Error"])
    except OSError:
        return ""


def is_manager(cluster: Cluster, host: str) -> bool:
    """Whether the host's own manager answers, and is a member of the group, which it is a moment later."""
    try:
        nodes = cluster.get("/nodes", host=host)
        return any(n["Description"]["Hostname"] == host and "ManagerStatus" in n for n in nodes)
    except (AssertionError, OSError):
        return False


def store(cluster: Cluster, host: str, name: str) -> subprocess.CompletedProcess[str]:
    """Stores something through a host."""
    return cluster.lab.sh(host, "pyswarm", "config", "create", name, "/etc/hostname", check=False)


def damage_journal(lab: Lab, _folder: Path) -> None:
    damage_log(lab, "h3")


def read_only(lab: Lab, folder: Path) -> None:
    run("mount", "--bind", str(folder.parent), str(folder.parent))
    lab.sh("h3", "mount", "-o", "remount,bind,ro", str(folder.parent))  # a mount's flags do not propagate


@contextlib.contextmanager
def kept(folder: Path) -> Iterator[None]:
    """Restores the folder afterwards."""
    before = {path: path.read_bytes() for path in folder.iterdir() if path.is_file()}
    try:
        yield
    finally:
        subprocess.run(["umount", str(folder.parent)], check=False, capture_output=True, timeout=20)
        for path in folder.iterdir():
            if path.is_file() and path not in before:
                path.unlink()
        for path, content in before.items():
            path.write_bytes(content)


def test_a_full_disk_refuses_writes_in_time_and_goes_on_when_there_is_space(three: Cluster) -> None:
    lab = three.lab
    three.ask = "h1"
    three.have_lead("h1")
    folder = raft_folder(three, "h1")
    # A file in its place keeps the ballast from being filled again.
    remove_ballast(folder.parent)
    (folder.parent / ".ballast").touch()
    filler = folder.parent / "filler"
    with contextlib.suppress(OSError), filler.open("wb", buffering=0) as file:
        while True:
            file.write(b"x" * 4096)
    try:
        # The last page of the journal may still have room for a few writes.
        refused = None
        for number in range(40):
            deadline = Deadline(10)
            done = store(three, "h1", f"full-{number}")
            assert not deadline.is_over
            if done.returncode != 0:
                refused = done
                break
        assert refused is not None
        assert "no space left on this manager for the raft log in" in refused.stderr
        assert "\n" not in refused.stderr.strip()
        assert "no space left" in error_of(three, "h1")
        status = lab.sh("h1", "pyswarm", "status", check=False)
        assert (status.returncode, "Manager h1 cannot store changes" in status.stdout) == (1, True)
        three.ask = "h2"
        wait_until(lambda: three.leader() in ("h2", "h3"), 20, "another leader")
        assert store(three, "h2", "meanwhile").returncode == 0
    finally:
        filler.unlink()
    wait_until(lambda: store(three, "h1", "space-again").returncode == 0, 20, "h1 takes changes again")
    assert "Traceback" not in (lab.datadir / "h1" / "pyswarmd.log").read_text()


# The unit tests cover all kinds of damage. This test is about what happens to the manager.
@pytest.mark.parametrize(
    ("spoil", "said"),
    [
        (damage_journal, ("journal-0000000001.log is corrupt at offset ", REMEDY)),
        (read_only, ("cannot use the directory", "Read-only file system")),
    ],
)
def test_a_manager_with_damaged_data_stops_with_an_error_and_the_others_go_on(
    three: Cluster, spoil: Callable[[Lab, Path], None], said: tuple[str, ...]
) -> None:
    lab, folder = three.lab, raft_folder(three, "h3")
    three.ask = "h2"
    with contextlib.suppress(LabFailure):  # the previous case left the daemon stopped
        lab.kill("h3", "daemon")
    with kept(folder), lab.causing_incidents("h3"):
        spoil(lab, folder)
        lab.start("h3", "daemon")
        wait_until(lambda: all(text in error_of(three, "h3") for text in said), 20, f"it says {said}")
        assert (Path(lab.socket("h3")).parent / "gateway.pid").exists()

        # On a read-only disk, the manager is started again after each pause.
        def refusal() -> str:
            refused = lab.sh("h3", "pyswarm", "node", "ls", check=False)
            assert refused.returncode == 1
            return refused.stderr if said[0] in refused.stderr and "manager" not in three.processes("h3") else ""

        assert "\n" not in wait_until(refusal, 60, "a command prints the error").strip()
        log = (lab.datadir / "h3" / "pyswarmd.log").read_text().rpartition('"daemon started"')[2]
        assert log.count("child cannot run") <= 1, "it is not started again and again"
        assert "Traceback" not in log
        done = store(three, "h2", f"without-h3-{spoil.__name__.replace('_', '-')}")
        assert done.returncode == 0, done.stderr
        lab.kill("h3", "daemon", "KILL")


def test_a_manager_works_again_once_its_data_is_put_back(three: Cluster) -> None:
    three.lab.start("h3", "daemon")
    wait_until(lambda: is_manager(three, "h3"), 20, "h3 is back with its data")
    assert error_of(three, "h3") == ""


def empty(_lab: Lab, folder: Path) -> None:
    for path in folder.parent.iterdir():
        shutil.rmtree(path) if path.is_dir() else path.unlink()


@pytest.mark.parametrize(
    ("spoil", "said"), [(damage_journal, "is corrupt at offset "), (empty, "its data directory is empty")]
)
def test_a_manager_with_damaged_data_is_repaired_by_the_remedy_in_its_error(
    three: Cluster, spoil: Callable[[Lab, Path], None], said: str
) -> None:
    lab = three.lab
    three.ask = "h2"
    lab.kill("h3", "daemon")
    spoil(lab, raft_folder(three, "h3"))
    with lab.causing_incidents("h3") as incidents:
        lab.start("h3", "daemon")
        wait_until(lambda: said in error_of(three, "h3"), 40, f"it says {said}")
        if spoil is damage_journal:
            # A rescue that cannot begin does not affect a working swarm.
            refused = lab.sh("h3", "pyswarm", "swarm", "init", "--force-new-cluster", check=False)
            assert refused.returncode == 1
            assert said in refused.stderr
            wait_until(lambda: three.node_state("h3") == "ready", 20, "h3 is a node of the swarm as before")
            assert not (lab.datadir / "h3" / "pyswarm" / "manager" / "force-new-cluster").exists()
        lab.sh("h2", "pyswarm", "node", "demote", "h3")
        # The manager of h3 keeps starting and exiting until h3 has learned of the demotion.
        lab.sh("h2", "pyswarm", "node", "promote", "h3")
        wait_until(lambda: is_manager(three, "h3"), 40, "h3 is a manager again")
    assert [str(incident) for incident in incidents if said not in incident.text] == []
    assert error_of(three, "h3") == ""
    assert store(three, "h3", f"after-{spoil.__name__.replace('_', '-')}").returncode == 0


def test_a_second_daemon_on_the_same_data_is_refused(three: Cluster, tmp_path: Path) -> None:
    lab = three.lab
    data = str(lab.datadir / "h2" / "pyswarm")
    second = lab.sh("h2", "pyswarmd", "--data-dir", data, "--run-dir", str(tmp_path), check=False, timeout_s=120)
    assert second.returncode == 1
    assert second.stderr.splitlines()[-1] == f"pyswarmd: another pyswarmd is using {data}"
    assert is_manager(three, "h2")
