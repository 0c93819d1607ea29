"""What the commands print for a project of 13 services, from its first ``up`` to ``down -v``."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.cluster import Cluster
from support.env import require_binary, require_root, wait_until
from support.lab import Lab
from support.library import COLUMNS, HOME, Library

pytestmark = [pytest.mark.e2e, pytest.mark.long]

UP = "pyswarm compose up --pull never"
ROLLBACK = "pyswarm compose -p library rollback"
#: The most lines for an update of one service, and for the status after a failover.
MAX_LINES = 15
#: Matches the subject of a line of progress.
PROGRESS = re.compile(r"(?:Waiting for )?(backup|library_\w+): |(Waiting for the) ")


@pytest.fixture
def swarm() -> Iterator[Cluster]:
    require_root()
    require_binary("docker", "dockerd", "etcd", "nft", "restic", "script")
    with Lab("lib") as lab:
        lab.down()
        lab.up(3)
        cluster = Cluster(lab, hosts=3, managers=1)
        cluster.create()
        lab.sh("h1", "pyswarm", "backup", "key")  # as 'swarm init' does in a terminal
        yield cluster


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("output", ["pipe", "terminal"])
def test_each_command_ends_with_what_matters(swarm: Cluster, tmp_path: Path, output: str) -> None:
    library = Library(swarm, tmp_path, on_terminal=output == "terminal")
    library.prepare()
    set_other_hosts(library, "pause")
    first_up = library.run(UP, saved_as="1-first-up")
    set_other_hosts(library, "active")
    library.run("pyswarm compose backup")

    library.release("2")
    update = library.run(UP, saved_as="2-update")

    library.release("broken")
    failed_update = library.run(UP, saved_as="3-failed-update", code=1)
    library.run(ROLLBACK)

    drill = library.run("pyswarm compose drill", saved_as="4-drill")

    swarm.lab.off(HOME)
    wait_until(lambda: swarm.node_state(HOME) == "down", 60, f"{HOME} is down")
    failover = library.run(f"pyswarm node failover --force {HOME}", saved_as="5-failover")

    swarm.lab.up(3)
    wait_until(lambda: has_only_unsent_data(swarm), 120, f"{HOME} has set its data aside", interval_s=2)
    status = library.run("pyswarm status", saved_as="6-status")

    down = library.run("pyswarm compose down -v", saved_as="7-down")

    # The checks come last, so that one wrong line does not cost the later transcripts.
    for cause, count in (("SELinux", 0), ("sent as a secret", 1), ("VOLUME of its image", 1), ("everybody", 1)):
        assert sum(cause in line for line in first_up) == count, cause
    assert_ends_with(first_up, "Project library is up: created 13 services")
    assert_ends_with(update, "earlier notices still apply", "Project library is up: updated catalog")
    assert count_lines(update) <= MAX_LINES
    assert_ends_with(failed_update, "library_catalog failed", "12 of 13 services are up", ROLLBACK)
    assert_ends_with(drill, "The drill passed. Restored 10 of 10 volumes, started 13 of 13 services")
    assert_ends_with(failover, f"The services of {HOME} run on other nodes", "pyswarm status")
    assert sum("restore-unsent" in line for line in status) == 1
    assert len(status) <= MAX_LINES
    assert_ends_with(down, "Project library is removed", "pyswarm volume undelete library@")


def count_lines(lines: list[str]) -> int:
    """Counts the lines. All progress of one subject counts as one, as a busy machine prints more of it."""
    matches = [PROGRESS.match(line) for line in lines]
    return matches.count(None) + len({found.groups() for found in matches if found})


def assert_ends_with(lines: list[str], *texts: str) -> None:
    """Asserts that the texts are in the last five rows of a terminal that wraps the lines."""
    rows = [line[start : start + COLUMNS] for line in lines for start in range(0, len(line) or 1, COLUMNS)]
    for text in texts:
        assert text in "".join(rows[-5:]), rows[-5:]


def set_other_hosts(library: Library, availability: str) -> None:
    for host in ("h1", "h3"):
        library.run(f"pyswarm node update --availability {availability} {host}")


def has_only_unsent_data(swarm: Cluster) -> bool:
    """Returns whether the returned host has renamed all four of its volumes, and that is the only warning."""
    names = [volume["Name"] for volume in swarm.get("/pyswarm/volumes")["Volumes"]]
    if sum(name.endswith("-unsent") for name in names) < 4:
        return False
    status = swarm.lab.sh("h1", "pyswarm", "status", check=False)
    return "healthy: 1 warning." in status.stdout and "restore-unsent" in status.stdout
