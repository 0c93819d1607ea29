"""Kills, freezes and cuts off managers, and fills a manager's disk, while clients write without a pause.

After each fault, writes must succeed again and all managers must come back. No acknowledged write may be lost,
whichever manager leads.
"""

import random
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from endurance.project import Books
from endurance.writers import Writer
from support.cluster import Cluster
from support.env import wait_until
from support.lab import Lab, LabFailure

_WRITERS = 8
#: Fewer writes would leave most faults without a write in flight.
_MIN_WRITES = 500
_RECOVERY_TIMEOUT_S = 60.0
#: The disk is large enough for the store of a run, and small enough to be filled at once.
_SMALL_DISK_HOST, _SMALL_DISK_BYTES = "h3", 192 << 20
_DROP = (
    "add table inet chaos; add chain inet chaos in {{ type filter hook input priority -300; }}; "
    "add rule inet chaos in ip saddr {addr} drop"
)


def run_chaos(project: Books, seed: int, seconds: float) -> None:
    """Causes each fault once, in the seed's order, and repeats that until the time is over."""
    cluster, chance = project.cluster, random.Random(seed)
    faults = _Faults(cluster, chance).by_name()
    end_s = time.monotonic() + seconds
    with project.ledger.writing(_WRITERS, pause_s=0) as writers:
        while time.monotonic() < end_s:
            for name in chance.sample(list(faults), len(faults)):
                print(f"{time.strftime('%T')} {name}", flush=True)
                faults[name]()
                _wait_recovered(cluster, writers)
    writes = sum(len(writer.acknowledged_at) for writer in writers)
    assert writes > _MIN_WRITES, f"only {writes} writes have succeeded: {writers[0].answers}"
    for host in cluster.managers:
        cluster.have_lead(host)
        _wait_reachable(cluster)
        project.ledger.check_configs()


def _wait_recovered(cluster: Cluster, writers: list[Writer]) -> None:
    ended_s = time.monotonic()

    def has_written() -> bool:
        return any(writer.acknowledged_at[-1:] > [ended_s] for writer in writers)

    wait_until(has_written, _RECOVERY_TIMEOUT_S, "a write succeeds")
    _wait_reachable(cluster)


def _wait_reachable(cluster: Cluster) -> None:
    def all_are_reachable() -> bool:
        with suppress(AssertionError, OSError):
            return all(node["ManagerStatus"]["Reachability"] == "reachable" for node in cluster.nodes())
        return False

    wait_until(all_are_reachable, _RECOVERY_TIMEOUT_S, "all managers are back")


@contextmanager
def small_disk(lab: Lab) -> Iterator[None]:
    """Gives one host a small disk for its manager's data. The host must not have joined yet."""
    path = _small_disk_path(lab)
    path.mkdir(parents=True, exist_ok=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={_SMALL_DISK_BYTES}", "chaos", path], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", path], check=True)


def _small_disk_path(lab: Lab) -> Path:
    return lab.datadir / _SMALL_DISK_HOST / "pyswarm" / "manager"


class _Faults:
    """The faults of a swarm whose hosts are all managers. Each fault is undone after some seconds."""

    def __init__(self, cluster: Cluster, chance: random.Random) -> None:
        self._cluster, self._lab, self._chance = cluster, cluster.lab, chance

    def by_name(self) -> dict[str, Callable[[], None]]:
        return {
            "kill -9 of the leader": lambda: self._kill_manager(self._leader()),
            "kill -9 of a follower": lambda: self._kill_manager(self._follower()),
            "kill -9 of a daemon": lambda: self._kill_daemons(1),
            "kill -9 of two daemons": lambda: self._kill_daemons(2),
            "leader cut off": lambda: self._cut(self._leader()),
            "follower cut off": lambda: self._cut(self._follower()),
            "one direction cut": self._cut_one_direction,
            "leader frozen": self._freeze_leader,
            "disk full": self._fill_disk,
        }

    def _leader(self) -> str:
        return wait_until(self._cluster.leader, _RECOVERY_TIMEOUT_S, "there is a leader")

    def _follower(self) -> str:
        return self._chance.choice(sorted(set(self._cluster.hosts) - {self._leader()}))

    def _hold(self, min_s: float, max_s: float) -> None:
        time.sleep(self._chance.uniform(min_s, max_s))

    def _kill_manager(self, host: str) -> None:
        self._lab.kill(host, "manager")  # Its daemon starts it again at once.
        self._hold(0.5, 2)

    def _kill_daemons(self, count: int) -> None:
        hosts = self._chance.sample(self._cluster.hosts, count)
        for host in hosts:
            self._lab.kill(host, "daemon")
        self._hold(1.5, 5)
        for host in hosts:
            self._lab.start(host, "daemon")

    def _cut(self, host: str) -> None:
        self._lab.cut(host)
        self._hold(2, 6)
        self._lab.heal(host)

    def _cut_one_direction(self) -> None:
        receiver, sender = self._chance.sample(self._cluster.hosts, 2)
        self._lab.sh(receiver, "nft", _DROP.format(addr=self._lab.ip(sender)))
        self._hold(2, 6)
        self._lab.sh(receiver, "nft", "delete table inet chaos")

    def _freeze_leader(self) -> None:
        host = self._leader()
        self._lab.kill(host, "manager", "STOP")
        self._hold(1, 4)
        with suppress(LabFailure):
            self._lab.kill(host, "manager", "CONT")

    def _fill_disk(self) -> None:
        filling = _small_disk_path(self._lab) / "filling"
        with filling.open("wb", buffering=0) as file, suppress(OSError):
            while file.write(b"\0" * 65536):
                pass
        self._hold(2, 5)
        filling.unlink()
