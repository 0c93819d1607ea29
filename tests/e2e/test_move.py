"""Volumes move between real hosts while their tasks write, also when daemons and leaders die on the way."""

import json
import re
from collections.abc import Iterator

import pytest
from support.bystanders import NOT_BYSTANDERS, is_bystander_volume
from support.cluster import Cluster
from support.env import wait_until
from support.steps import step

from pyswarm.common.causes import Stage
from pyswarm.manager.volume_data.operations.stages import words_of

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.usefixtures("without_default_backups")]

#: Counts in each volume, and says at its end how far it has come. A signal must not end it between two volumes.
WRITER = """
trap stop=1 TERM
for d in /v/*; do [ -e $d/bulk ] || { head -c 20000000 /dev/urandom > $d/bulk; md5sum $d/bulk > $d/sum; }; done
n=$(cat $d/last 2>/dev/null || echo 0)
until [ "$stop" ]; do n=$((n+1)); for d in /v/*; do echo $n >> $d/count; done; sleep 0.2 & wait; done
for d in /v/*; do echo $n > $d/last; done
"""
CHECK = (
    "for d in /v/*; do md5sum -c $d/sum && awk '$1 != NR {exit 1}' $d/count && wc -l < $d/count || exit 1; done"
)
KINDS = {"plain": "", "xfs": ",volume-opt=size=320M,volume-opt=fs=xfs", "btrfs": ",volume-opt=size=256M"}
#: Whose daemon is killed at each step.
VICTIMS = {
    words_of(Stage.MEASURING): "leader",
    words_of(Stage.PREPARING_TARGET): "target",
    words_of(Stage.COPYING): "source",
    words_of(Stage.FINISHING): "target",
    words_of(Stage.SWITCHING_TO_COPY): "leader",
    words_of(Stage.STARTING_ON_TARGET): "target",
    words_of(Stage.REMOVING_SOURCE): "source",
}
STEPS = tuple(VICTIMS)


class Mover:
    """The service ``db`` on the shared cluster."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self._count = 0

    def pyswarm(self, *argv: str, check: bool = True) -> str:
        said = self.cluster.lab.sh(self.cluster.ask, "pyswarm", *argv, check=check, timeout_s=300)
        return said.stdout + said.stderr

    def create(self, *kinds: str) -> str:
        """Starts the service with a volume of each kind, and returns its host."""
        mounts = [f"--mount=source={kind},target=/v/{kind}{KINDS[kind]}" for kind in kinds]
        self.pyswarm("service", "create", "-d", "--name=db", *mounts, "busybox:latest", "sh", "-c", WRITER)
        return self.checked_host()

    def checked_host(self) -> str:
        """The task's host, once it has counted on there without a gap."""
        (task,) = self.cluster.wait_running("db", 1)

        def counts_on() -> bool:
            said = self.cluster.lab.docker(task.node, "exec", task.container, "sh", "-c", CHECK, check=False)
            count = 0 if said.returncode else int(said.stdout.split()[-1])
            self._count, before = max(count, self._count), self._count
            return count > before

        wait_until(counts_on, 30, "the data is whole")
        return task.node

    def volumes(self) -> list[str]:
        listed = self.pyswarm("volume", "ls", "-q").split()
        return sorted(ref for ref in listed if not is_bystander_volume(ref))

    def move_with_kill(self, source: str, at: str, victim: str) -> None:
        """Kills a daemon as soon as the move has reached a step."""
        cluster = self.cluster
        target = next(host for host in reversed(cluster.hosts) if host != source)
        host = {"source": source, "target": target}.get(victim) or cluster.leader()
        _, begun = cluster.request("POST", f"/pyswarm/volumes/plain/move?to={target}")
        while (now := cluster.get(f"/pyswarm/operations/{begun['ID']}"))["Step"] in STEPS[: STEPS.index(at)]:
            assert now["State"] == "running", now
        with step(f"{host} is killed at: {now['Step']}"):
            cluster.lab.kill(host, "daemon")
            cluster.lab.start(host, "daemon")
            cluster.wait_ready()
            said = self.pyswarm("operation", "wait", "--quiet", begun["ID"])
        # A host that is down keeps its old copy, and the warning has the command that removes it.
        for command in re.findall("remove it with 'pyswarm (.*)'", said):
            self.pyswarm("volume", "rm", "--force", *command.split()[2:])
        assert (self.checked_host(), self.volumes()) == (target, sorted(f"{target}/{kind}" for kind in KINDS))


@pytest.fixture
def db(cluster: Cluster) -> Iterator[Mover]:
    mover = Mover(cluster)
    yield mover
    cluster.lab.mend(cluster.hosts)
    mover.pyswarm("service", "rm", "db", check=False)
    wait_until(lambda: not any(cluster.containers(host) for host in cluster.hosts), 40, "no containers are left")
    mover.pyswarm("volume", "prune", "-a", "-f", "--filter", NOT_BYSTANDERS)


def test_a_slot_moves_with_volumes_of_every_kind(db: Mover) -> None:
    source = db.create(*KINDS)
    target = next(host for host in reversed(db.cluster.hosts) if host != source)
    with step("a name that the target has is refused"):
        db.cluster.lab.docker(target, "volume", "create", "xfs")
        assert f"{target}: a volume xfs exists already" in db.pyswarm(
            "volume", "move", "plain", target, check=False
        )
        db.pyswarm("volume", "rm", f"{target}/xfs")
    with step("move"):
        assert db.pyswarm("volume", "move", "plain", target).endswith(f"completed\n{target}/plain\n")
    assert (db.checked_host(), db.volumes()) == (target, sorted(f"{target}/{kind}" for kind in KINDS))
    listed = [json.loads(line) for line in db.pyswarm("operation", "ls", "--format", "json").splitlines()]
    assert [row["State"] for row in listed[:2]] == ["completed", "failed"]


@pytest.mark.parametrize(("at", "victim"), VICTIMS.items())
def test_a_move_completes_although_a_daemon_is_killed(db: Mover, at: str, victim: str) -> None:
    db.move_with_kill(db.create(*KINDS), at, victim)
