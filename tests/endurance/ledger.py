"""The record of all writes that a swarm has acknowledged, and the check that the swarm still has them."""

import io
import itertools
import tarfile
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

from endurance.writers import Writer, counts_of_configs
from support.cluster import Cluster
from support.env import wait_until
from support.visitors import Clients, Visit
from support.volume_commands import pyswarm

#: The service that stores the IDs.
LEDGER = "books_ledger"
#: All managers have applied the last write within this time.
_EQUAL_WITHIN_S = 20.0


class Ledger:
    """The IDs that the project has stored for ``clients``, the configs of the writers, and the backups."""

    def __init__(self, cluster: Cluster, clients: Clients) -> None:
        self._cluster, self._clients = cluster, clients
        self._writers: list[Writer] = []
        #: When each backup that has succeeded began, by its ID.
        self.backups: dict[str, float] = {}

    @contextmanager
    def writing(self, count: int, pause_s: float) -> Iterator[list[Writer]]:
        """Has ``count`` writers, which are spread over the managers, store configs during the block."""
        stop, sockets = threading.Event(), itertools.cycle(map(self._cluster.socket, self._cluster.managers))
        writers = [Writer(len(self._writers) + number, next(sockets), stop, pause_s) for number in range(count)]
        self._writers += writers
        for writer in writers:
            writer.thread.start()
        try:
            yield writers
        finally:
            stop.set()
            for writer in writers:
                writer.thread.join()

    def check(self) -> None:
        """Checks that both volumes have all IDs, that each manager has all configs, and that no backup is gone."""
        cluster, confirmed = self._cluster, self._ids_before(time.monotonic())
        (task,) = cluster.wait_running(LEDGER, 1)
        for directory in ("plain", "sized"):
            stored = cluster.inside(task.node, task.container, "cat", f"/{directory}/ids").stdout.split()
            assert not confirmed - set(stored), f"the volume {directory} has lost IDs"
        self.check_configs()
        assert not self.backups.keys() - pyswarm(cluster, "backup", "ls", "--quiet").split(), "backups are gone"

    def check_configs(self) -> None:
        """Checks the configs that the leader shows, and those that each manager has by itself."""
        cluster = self._cluster
        shown = counts_of_configs(cluster.get("/configs"))
        wrong = [problem for writer in self._writers for problem in writer.check(shown)]
        assert not wrong, "\n".join(wrong)

        def has_the_same(host: str) -> bool:
            with suppress(AssertionError, OSError):
                return counts_of_configs(cluster.get("/configs?stale=1", host)) == shown
            return False

        for host in cluster.managers:
            wait_until(partial(has_the_same, host), _EQUAL_WITHIN_S, f"{host} by itself has the leader's configs")

    def check_backups(self, count: int) -> None:
        """Checks that each of the last ``count`` backups has the IDs that were confirmed before it began."""
        for backup, began_s in list(self.backups.items())[-count:]:
            lacking = self._ids_before(began_s) - self._ids_in(backup)
            assert not lacking, f"the backup {backup} lacks {len(lacking)} IDs"

    def _ids_before(self, moment_s: float) -> set[str]:
        return {stored_id(visit) for visit in self._clients.since(0) if visit.ended_s < moment_s} - {""}

    def _ids_in(self, backup: str) -> set[str]:
        with tempfile.TemporaryDirectory() as directory:
            pyswarm(self._cluster, "backup", "download", backup, "--output", f"{directory}/backup.tar")
            with tarfile.open(f"{directory}/backup.tar") as archive:
                (member,) = (member for member in archive if Path(member.name).name == "ids")
                return set((archive.extractfile(member) or io.BytesIO()).read().decode().split())


def stored_id(visit: Visit) -> str:
    """Returns the ID that a request has stored, or an empty text if it has failed."""
    return visit.page.removeprefix("stored ") if visit.page.startswith("stored ") else ""
