"""Records the newest term and log entry that each Raft member was seen with, to detect a disk that was rolled
back.

Raft relies on every voter remembering its votes and the entries that it acknowledged. A disk that was restored
from an old backup has lost some of both, and nothing on the disk shows that. The other members can tell:

- Each member records the newest term and committed entry that it has seen every other member with (``Witness``).
- A member that restarts asks the others for these records. It neither votes nor campaigns until all have answered,
  or a majority has after a short wait (``VotingEligibility``).
- If an answer names a newer term or entry than the disk holds, or another entry at that index, the member stops,
  and refuses to start again.
- Records are kept per data folder, so a member that rejoins with an empty folder has nothing to remember.
- A record stays true for ever. It is kept when the member is removed, because a removal that is not committed may
  be undone.
- The number of records is limited, because the leader sends all of them every second.
"""

import contextlib
import random
from pathlib import Path

import msgspec

from pyswarm.common.runtime.log import get_logger
from pyswarm.manager.consensus.raft.disk import REJOIN_HINT, Disk, seal, unseal
from pyswarm.manager.consensus.raft.journal import RaftJournal
from pyswarm.manager.consensus.raft.messages import LastSeenReply, LastSeenRequest, MemberMark
from pyswarm.manager.consensus.raft.types import RaftStorageError, StorageFullError

log = get_logger("raft")

_MAGIC = b"PSWPEER2"
#: The file that says why this data folder may not be used any more.
REFUSAL = "refused"
#: The time between writes of the file. The records change with every entry, so the file may lag this much behind.
_SAVE_EVERY_S = 10.0
_ASK_EVERY_S = 0.2
#: The time after which answers from a majority, counting this node, are enough. A member that runs and can be
#: reached has usually answered by then.
_REPLY_TIMEOUT_S = 0.5
#: How often a node that may already vote asks the remaining members, which still have to learn its folder's ID.
_REMIND_EVERY_S = 1.0

#: How many data folders with the newest marks are remembered for each member. Its current folder is always
#: remembered.
MAX_FOLDERS = 4
#: How many non-members with the newest marks are remembered. Just as many of those that most recently reported a
#: new data folder are remembered too.
MAX_STRANGERS = 32


class Mark(msgspec.Struct):
    """The newest term, and the newest committed entry, that a member is known to have had on its disk.

    An index alone does not identify an entry, because a log may reach that index with entries that were never
    committed. So ``entry_term`` holds the entry's term, or 0 if that is unknown.
    """

    term: int = 0
    index: int = 0
    entry_term: int = 0

    @property
    def rank(self) -> tuple[int, int]:
        """(term, index): a sort key that orders these records of a member's progress from old to new, in the same
        way on every member.
        """
        return self.term, self.index

    def rise(self, term: int, index: int, entry_term: int) -> bool:
        """Advances the term and the log entry that a member is known to have had to the given values, where those
        are newer. Returns whether anything changed.
        """
        newer = term > self.term
        self.term = max(self.term, term)
        # The term of a committed entry never changes, so for one index ``entry_term`` is either 0 or that term.
        if (index, entry_term) > (self.index, self.entry_term):
            self.index, self.entry_term = index, entry_term
            newer = True
        return newer


class _PeersFile(msgspec.Struct, array_like=True):
    running: dict[str, str]
    known: list[MemberMark]


class Witness:
    """Remembers the newest term and committed entry that each other member was seen with, per data folder. With
    that, a member can learn that its disk was rolled back, for example restored from an old backup.

    The records are saved in the file ``peers``. The file may lag behind, because Raft does not rely on it.
    """

    def __init__(self, folder: Path, disk: Disk) -> None:
        self._path = folder / "peers"
        self._disk = disk
        self._running: dict[str, str] = {}
        self._marks: dict[tuple[str, str], Mark] = {}
        self._current: dict[str, Mark] = {}
        self._dirty = False
        self._save_at = 0.0

    def load(self) -> None:
        """Reads from the file ``peers``, if it exists, the newest term and log entry that each other member was
        seen with. Raises RaftStorageError if the file is damaged.
        """
        if not self._disk.exists(self._path):
            return
        read = msgspec.msgpack.decode(unseal(_MAGIC, self._disk.read(self._path), self._path), type=_PeersFile)
        self._marks = {(k.node_id, k.folder_id): Mark(k.term, k.index, k.entry_term) for k in read.known}
        for node_id, folder_id in read.running.items():
            self._run_on(node_id, folder_id)

    def _run_on(self, node_id: str, folder_id: str) -> None:
        # The order of the dictionary is the order in which nodes reported their current data folders.
        self._running.pop(node_id, None)
        self._running[node_id] = folder_id
        self._current[node_id] = self._marks.setdefault((node_id, folder_id), Mark())

    def runs_on(self, node_id: str, folder_id: str) -> None:
        """Records the random ID of the Raft data folder that a member uses. Terms and entries that the member is
        seen with from now on (``note``) are remembered for that folder.
        """
        if self._running.get(node_id) != folder_id:
            self._run_on(node_id, folder_id)
            self._dirty = True
            self._save_at = 0.0

    def note(self, node_id: str, term: int, index: int = 0, entry_term: int = 0) -> None:
        """Records that a member's disk holds this term and this committed entry. Does nothing if the member's data
        folder is unknown.
        """
        mark = self._current.get(node_id)
        if mark is not None and mark.rise(term, index, entry_term):
            self._dirty = True

    def recall(self, node_id: str, folder_id: str) -> Mark:
        """Returns the newest term and entry that the member was seen with while it used that data folder; zeros if
        it was never seen.
        """
        return self._marks.get((node_id, folder_id), Mark())

    def known(self) -> list[MemberMark]:
        """Returns, for each member and each of its data folders, the newest term and committed entry that the
        member was seen with. The list is sent to other members, and saved.
        """
        return [
            MemberMark(node_id, folder_id, mark.term, mark.index, mark.entry_term)
            for (node_id, folder_id), mark in self._marks.items()
        ]

    def learn(self, known: list[MemberMark]) -> None:
        """Merges another member's list of the newest term and committed entry that each member was seen with into
        this node's own list, keeping the newer values.
        """
        for record in known:
            mark = self._marks.setdefault((record.node_id, record.folder_id), Mark())
            if mark.rise(record.term, record.index, record.entry_term):
                self._dirty = True

    def save_is_due(self, now: float) -> bool:
        """Returns whether there are unsaved changes and it is time to write them."""
        return self._dirty and now >= self._save_at

    def trim(self, members: set[str]) -> None:
        """Limits the memory of which term and entry each node was last seen with. It forgets a node's oldest data
        folders beyond ``MAX_FOLDERS``, except for the current folder, and forgets nodes outside ``members`` if
        there are too many.

        ``members`` must be a committed membership.
        """
        folders: dict[str, list[str]] = {}
        for node_id, folder_id in self._marks:
            folders.setdefault(node_id, []).append(folder_id)
        for node_id in self._non_members_to_drop(members, folders):
            for folder_id in folders.pop(node_id):
                del self._marks[node_id, folder_id]
            self._running.pop(node_id, None)
            self._current.pop(node_id, None)
        for node_id, known in folders.items():
            for folder_id in sorted(known, key=lambda f: self._marks[node_id, f].rank)[:-MAX_FOLDERS]:
                if self._running.get(node_id) != folder_id:
                    del self._marks[node_id, folder_id]

    def _non_members_to_drop(self, members: set[str], folders: dict[str, list[str]]) -> set[str]:
        """Returns the IDs of the nodes outside ``members`` whose last-seen term and entry should be forgotten.

        Kept are the ``MAX_STRANGERS`` non-members that were seen with the newest term and entry, and the
        ``MAX_STRANGERS`` that most recently reported a new data folder. ``folders`` has the known data folder IDs
        by node ID.
        """
        strangers = set(folders) - members
        if len(strangers) <= MAX_STRANGERS:
            return set()
        asked = [node_id for node_id in self._running if node_id in strangers]
        newest = sorted(strangers, key=lambda n: max(self._marks[n, f].rank for f in folders[n]))
        return strangers - set(asked[-MAX_STRANGERS:]) - set(newest[-MAX_STRANGERS:])

    def save(self, now: float) -> None:
        """Writes the newest term and entry that each member was seen with to disk, if they have changed. It writes
        at most every ``_SAVE_EVERY_S``, but at once after a member has reported a new data folder.

        A full disk only postpones the write.
        """
        if not self.save_is_due(now):
            return
        self._save_at = now + _SAVE_EVERY_S
        body = msgspec.msgpack.encode(_PeersFile(self._running, self.known()))
        try:
            self._disk.write_beside(self._path, seal(_MAGIC, body))
        except StorageFullError:
            return
        self._dirty = False

    def close(self) -> None:
        """Saves the newest term and entry that each member was seen with, if they have changed since the last
        write. A failure is not raised, because the disk may be the reason why the node stops.
        """
        try:
            self.save(float("inf"))
        except RaftStorageError as exc:
            log.warning("cannot save the last-seen state of the other managers", reason=str(exc))


class VotingEligibility:
    """Decides whether this node may vote and campaign.

    After a restart it may not, until enough of the other members have confirmed that its disk was not rolled back.
    """

    def __init__(self, folder: Path, folder_id: str, disk: Disk, *, fresh: bool) -> None:
        self._folder = folder
        self._disk = disk
        self._folder_id = folder_id
        self._run = random.getrandbits(63)
        self._answered: set[str] = set()
        #: The members that know this node's data folder: they have answered, and have not restarted since.
        self._informed: set[str] = set()
        self._runs: dict[str, int] = {}
        self._asked_at: float | None = None
        self.ask_at = 0.0
        #: Whether this node may vote. A folder that this process has created cannot have lost anything, so it
        #: needs no confirmation; the other members only have to learn its ID.
        self.confirmed = fresh
        self._no_vote_up_to = -1

    def may_vote(self, term: int) -> bool:
        """Returns whether this node may vote in ``term``, which requires that it cannot have a forgotten vote in
        that term.

        If its disk was rolled back to an older state, only the other members know which terms it took part in.
        While it waits for their answers it adopts newer terms, and then the answers no longer show that it had
        forgotten one of those terms. So it does not vote in any term up to the term that it had when their answers
        confirmed that its disk is up to date.
        """
        return self.confirmed and term > self._no_vote_up_to

    def requests(self, now: float, addr: str, term: int, others: list[str]) -> dict[str, LastSeenRequest]:
        """Returns, by node ID, a request for each of ``others`` that has not answered this process yet, or has
        restarted since. The request tells the member the ID of this node's data folder, and asks for the newest
        term and entry that this node was seen with.

        Also allows this node to vote if enough members have answered, and sets ``ask_at`` to the time for the next
        call.
        """
        if self._asked_at is None:
            self._asked_at = now
        self._confirm_if_answered(now, term, others)
        missing = [node_id for node_id in others if node_id not in self._informed]
        self.ask_at = now + (_REMIND_EVERY_S if self.confirmed else _ASK_EVERY_S)
        return {node_id: LastSeenRequest(addr, term, self._run, self._folder_id) for node_id in missing}

    def met(self, sender: str, run: int) -> None:
        """Records ``run``, the random number that identifies the current process of the member ``sender``.

        If the number has changed, the member has restarted and may not know the ID of this node's data folder. So
        this node will send the member that ID again, with a new request for the term and entry that it was last
        seen with.
        """
        if self._runs.get(sender) != run:
            self._runs[sender] = run
            self._informed.discard(sender)

    def answer(
        self, now: float, sender: str, reply: LastSeenReply, term: int, journal: RaftJournal, others: list[str]
    ) -> None:
        """Compares a member's reply, which names the newest term and entry that it has seen this node with, with
        this node's own term and log. Enough consistent replies allow this node to vote. A reply to an earlier
        process, or from a member whose answer is not awaited any more, is ignored.

        If the reply shows that this node's disk was rolled back to an older state, it raises RaftStorageError.
        Before that it writes a file that prevents later starts, unless the disk is full.
        """
        if reply.run != self._run or sender in self._informed:
            return
        what = _describe_rollback(reply, term, journal)
        if what:
            problem = (
                f"the raft data in {self._folder} was rolled back to an earlier state: {what} "
                f"(known by {sender}). It must not vote with an incomplete log: {REJOIN_HINT}"
            )
            # The refusal is stored, because at the next start only members that do not know of the rollback may
            # answer.
            with contextlib.suppress(StorageFullError):
                self._disk.write_beside(self._folder / REFUSAL, problem.encode())
            raise RaftStorageError(problem)
        self._answered.add(sender)
        self._informed.add(sender)
        self._confirm_if_answered(now, term, others)

    def _confirm_if_answered(self, now: float, term: int, others: list[str]) -> None:
        """Allows this node to vote once enough members have confirmed that its disk was not rolled back: all other
        members, or, after ``_REPLY_TIMEOUT_S``, enough to form a majority with this node.
        """
        if self.confirmed:
            return
        answers = len(self._answered & set(others))
        waited = self._asked_at is not None and now - self._asked_at >= _REPLY_TIMEOUT_S
        if answers == len(others) or (waited and (1 + answers) * 2 > len(others) + 1):
            self.confirmed = True
            self._no_vote_up_to = term


def _describe_rollback(reply: LastSeenReply, term: int, journal: RaftJournal) -> str:
    """Returns a description of the term or entry that ``reply`` knows of and this node's disk lacks, or an empty
    string if nothing is lacking.
    """
    index, entry_term = reply.known_index, reply.known_entry_term
    if index > journal.last_index:
        return f"it ends at entry {journal.last_index}, and this manager had acknowledged {index}"
    # What is below the log's start is in a snapshot, and so was committed here, too.
    if entry_term and index >= journal.base_index and journal.term_at(index) != entry_term:
        found = journal.term_at(index)
        return f"its entry {index} is of term {found}, and this manager had acknowledged one of term {entry_term}"
    if reply.known_term > term:
        return f"it is at term {term}, and this manager had taken part in term {reply.known_term}"
    return ""
