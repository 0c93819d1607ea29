"""Decides which data formats may be stored while managers of two releases of pyswarm work side by side. A format
is a version number of stored data, and each release can read the formats up to its own.

- A new format is stored only after every manager has said that it can read that format.
- Once a format is in the store, the managers are not asked again. A manager that was offline either can read it,
  or stops before that entry.
- A manager may join only if it can read every format in the log.

The leader checks both the storing and the joining on its event loop, so that a manager cannot join unnoticed while
a new format is being stored.
"""

from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager

from msgspec.structs import replace

from pyswarm.common.causes import ErrorCause
from pyswarm.common.compatibility import previous_release
from pyswarm.common.compatibility.formats import NEWEST_FORMAT
from pyswarm.common.errors import FailedPrecondition, PyswarmError, Unavailable
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.manager.consensus.leading.leadership import not_leader
from pyswarm.manager.consensus.raft import RaftNode
from pyswarm.manager.consensus.state import Store, Transaction

log = get_logger("formats")

#: How long a leader waits for managers to report which format they read. A new leader may not have heard from them
#: yet.
REPORT_TIMEOUT_S = 3.0
_POLL_S = 0.1
#: How often a leader checks whether all managers are upgraded, until they are.
UPGRADE_CHECK_S = 10.0


class Formats:
    """Keeps the leader from storing data that some manager cannot read, and keeps managers out that cannot read
    the Raft log. ``reads`` returns the newest format that a manager can read, or 0 while it is not connected.
    ``hostname`` returns a manager's name for errors.
    """

    def __init__(
        self,
        store: Store,
        raft: RaftNode,
        clock: Clock,
        reads: Callable[[str], int],
        hostname: Callable[[str], str],
    ) -> None:
        self._store = store
        self._raft = raft
        self._clock = clock
        self._reads = reads
        self._hostname = hostname
        self._joining: dict[str, int] = {}
        self._being_stored: list[int] = []

    @asynccontextmanager
    async def admit(self, newest: int) -> AsyncIterator[None]:
        """Checks that all managers can read data of the format version ``newest``. While the ``with`` block stores
        such data, managers whose release of pyswarm cannot read it are kept from joining.

        Raises NotLeader, and FailedPrecondition with the names of the managers that cannot read the format or do
        not answer.
        """
        deadline_s = self._clock.monotonic() + REPORT_TIMEOUT_S
        while self._raft.is_leader and 0 in self._others().values():
            if self._clock.monotonic() >= deadline_s:
                break
            await self._clock.sleep(_POLL_S)
        if not self._raft.is_leader:
            raise not_leader(self._raft)
        others = self._others()
        old = sorted(self._hostname(node_id) for node_id, reads in others.items() if 0 < reads < newest)
        silent = sorted(self._hostname(node_id) for node_id, reads in others.items() if not reads)
        if old or silent:
            raise FailedPrecondition(_refusal(old, silent), ErrorCause.RELEASE_TOO_OLD)
        self._being_stored.append(newest)
        try:
            yield
        finally:
            self._being_stored.remove(newest)

    @contextmanager
    def joining(self, node_id: str, reads: int) -> Iterator[None]:
        """Checks that a joining manager can read the Raft log, and counts it among the managers while the ``with``
        block adds it.

        ``reads`` is the newest format that the manager's release of pyswarm can read. Raises FailedPrecondition if
        that is too old.
        """
        require_reader(reads, self._store.log_format, *self._being_stored)
        self._joining[node_id] = reads
        try:
            yield
        finally:
            self._joining.pop(node_id, None)

    def common_format(self) -> int:
        """Returns the newest version of the stored data's format that all managers are known to be able to read,
        or 0 while a manager is not connected.
        """
        return min([NEWEST_FORMAT, *self._others().values()])

    def require_supported_managers(self) -> None:
        """Raises Unavailable, with the advice to upgrade, while a connected manager is older than the previous
        release. Such a manager would stop at this leader's first entry, which can cost the quorum.
        """
        for node_id, reads in self._others().items():
            if 0 < reads < previous_release.FORMAT:
                raise Unavailable(previous_release.host_advice(self._hostname(node_id), reads))

    async def record_upgrade(self) -> None:
        """Waits until all managers read this release's format, and records that format while this manager leads.
        Returns once the format is recorded, by this manager or by another.
        """
        while (cluster := self._store.view.cluster) is None or cluster.manager_format < NEWEST_FORMAT:
            if self._raft.is_leader and self.common_format() >= NEWEST_FORMAT:
                try:
                    await record_format(self._store, NEWEST_FORMAT)
                except PyswarmError as exc:
                    log.debug("cannot record the managers' upgrade yet", reason=str(exc))
            await self._clock.sleep(UPGRADE_CHECK_S)

    def _others(self) -> Mapping[str, int]:
        """Returns, by node ID, the newest format that each other manager can read. Managers that are joining are
        included. 0 means that the manager is not connected.
        """
        ids = {member.node_id for member in self._raft.members} - {self._raft.node_id}
        return {**{node_id: self._reads(node_id) for node_id in ids}, **self._joining}


async def record_format(store: Store, number: int) -> None:
    """Records in the cluster object that all managers read the format ``number``, unless a higher format is
    recorded already. Must run on the leader.
    """

    def build(tx: Transaction) -> None:
        cluster = tx.view.cluster
        if cluster is not None and cluster.manager_format < number:
            tx.update(replace(cluster, manager_format=number))

    await store.update(build, reason="all managers are upgraded")


def require_reader(reads: int, *formats: int) -> None:
    """Raises FailedPrecondition if a host that is to become a manager runs a release of pyswarm that is too old
    for the swarm's data.

    ``reads`` is the newest format that the host can read, and ``formats`` are the formats that it has to read.
    """
    if reads < max(formats):
        raise FailedPrecondition(
            "the release of pyswarm on this host cannot read what the managers of this swarm store: "
            "upgrade it here, then this node can become a manager"
        )


def _refusal(old: list[str], silent: list[str]) -> str:
    """Returns the error message that names the managers to upgrade (``old``) and the managers that do not answer
    (``silent``).
    """
    text = "this needs a newer release of pyswarm on every manager"
    if old:
        text += f": upgrade {', '.join(old)}"
    if silent:
        what = "does not answer" if len(silent) == 1 else "do not answer"
        text += f"{';' if old else ', and'} {', '.join(silent)} {what}, so it is unknown which one runs there"
    return text
