"""Records each member's last-seen state, to detect a disk that was rolled back.

Raft rests on every voter remembering its votes and the entries it acknowledged. A disk restored from an old backup
has forgotten some of both, and nothing on it says so. The others can: each notes how far every other member has
been seen (``Witness``). A member that starts asks them, and neither votes nor campaigns before they have answered
(``VotingEligibility``). If one of them knows of more than the disk holds, or of another entry at that index, the
member stops.

A member counts by the data directory it runs on: one that rejoins with an empty directory has nothing to remember.
What is known of a directory stays true for ever, and is kept also when the member is removed, since a removal that
is not committed may be undone. How much is kept is limited, because the leader sends all of it every second.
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
#: What is known of the others changes with every entry; the file may be this much older.
_SAVE_EVERY_S = 10.0
_ASK_EVERY_S = 0.2
#: After this time a majority of answers is enough: whoever runs has answered by then.
_REPLY_TIMEOUT_S = 0.5
#: How often members are asked that had not answered by then: they still have to learn of this folder.
_REMIND_EVERY_S = 1.0

#: How many folders of each member are remembered: those with the newest marks, and the one it runs on.
MAX_FOLDERS = 4
#: How many nodes are remembered that are no members: those with the newest marks, and as many that asked last.
MAX_STRANGERS = 32


class Mark(msgspec.Struct):
    """How far a member was seen to be: its term, and the committed entry it is known to have had on its disk.

    An index alone does not name an entry: a log may be long enough with entries that never became committed. Where
    the entry's own term is not known it is 0.
    """

    term: int = 0
    index: int = 0
    entry_term: int = 0

    @property
    def rank(self) -> tuple[int, int]:
        """Orders marks by how new they are, in the same way on every member."""
        return self.term, self.index

    def rise(self, term: int, index: int, entry_term: int) -> bool:
        """Takes over what is newer; returns whether anything was."""
        newer = term > self.term
        self.term = max(self.term, term)
        # A committed entry has one term for ever, so of one index there is only "not known" and the term.
        if (index, entry_term) > (self.index, self.entry_term):
            self.index, self.entry_term = index, entry_term
            newer = True
        return newer


class _PeersFile(msgspec.Struct, array_like=True):
    running: dict[str, str]
    known: list[MemberMark]


class Witness:
    """This node's memory of the others. ``save`` may lag behind, because Raft does not rely on it."""

    def __init__(self, folder: Path, disk: Disk) -> None:
        self._path = folder / "peers"
        self._disk = disk
        self._running: dict[str, str] = {}
        self._marks: dict[tuple[str, str], Mark] = {}
        self._current: dict[str, Mark] = {}
        self._dirty = False
        self._save_at = 0.0

    def load(self) -> None:
        """Reads the file, if there is one. Raises RaftStorageError for a damaged one."""
        if not self._disk.exists(self._path):
            return
        read = msgspec.msgpack.decode(unseal(_MAGIC, self._disk.read(self._path), self._path), type=_PeersFile)
        self._marks = {(k.node_id, k.folder_id): Mark(k.term, k.index, k.entry_term) for k in read.known}
        for node_id, folder_id in read.running.items():
            self._run_on(node_id, folder_id)

    def _run_on(self, node_id: str, folder_id: str) -> None:
        # The order of the dictionary is the order in which members asked.
        self._running.pop(node_id, None)
        self._running[node_id] = folder_id
        self._current[node_id] = self._marks.setdefault((node_id, folder_id), Mark())

    def runs_on(self, node_id: str, folder_id: str) -> None:
        """Notes that what is seen of that member from now on belongs to that data folder."""
        if self._running.get(node_id) != folder_id:
            self._run_on(node_id, folder_id)
            self._dirty = True
            self._save_at = 0.0

    def note(self, node_id: str, term: int, index: int = 0, entry_term: int = 0) -> None:
        """Notes that a member's disk holds this term, and this committed entry. Unknown members are not noted."""
        mark = self._current.get(node_id)
        if mark is not None and mark.rise(term, index, entry_term):
            self._dirty = True

    def recall(self, node_id: str, folder_id: str) -> Mark:
        """Returns how far that member was seen with that folder."""
        return self._marks.get((node_id, folder_id), Mark())

    def known(self) -> list[MemberMark]:
        """Returns everything, to be told to others."""
        return [
            MemberMark(node_id, folder_id, mark.term, mark.index, mark.entry_term)
            for (node_id, folder_id), mark in self._marks.items()
        ]

    def learn(self, known: list[MemberMark]) -> None:
        """Takes over what another member has seen."""
        for one in known:
            mark = self._marks.setdefault((one.node_id, one.folder_id), Mark())
            if mark.rise(one.term, one.index, one.entry_term):
                self._dirty = True

    def save_is_due(self, now: float) -> bool:
        """Whether ``save`` would write."""
        return self._dirty and now >= self._save_at

    def trim(self, members: set[str]) -> None:
        """Forgets the oldest of what there is too much of. ``members`` are those of a committed membership."""
        folders: dict[str, list[str]] = {}
        for node_id, folder_id in self._marks:
            folders.setdefault(node_id, []).append(folder_id)
        for node_id in self._too_many(members, folders):
            for folder_id in folders.pop(node_id):
                del self._marks[node_id, folder_id]
            self._running.pop(node_id, None)
            self._current.pop(node_id, None)
        for node_id, known in folders.items():
            for folder_id in sorted(known, key=lambda f: self._marks[node_id, f].rank)[:-MAX_FOLDERS]:
                if self._running.get(node_id) != folder_id:
                    del self._marks[node_id, folder_id]

    def _too_many(self, members: set[str], folders: dict[str, list[str]]) -> set[str]:
        strangers = set(folders) - members
        if len(strangers) <= MAX_STRANGERS:
            return set()
        asked = [node_id for node_id in self._running if node_id in strangers]
        newest = sorted(strangers, key=lambda n: max(self._marks[n, f].rank for f in folders[n]))
        return strangers - set(asked[-MAX_STRANGERS:]) - set(newest[-MAX_STRANGERS:])

    def save(self, now: float) -> None:
        """Writes what changed: now and then, and at once when a member shows up with another folder."""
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
        """Writes what is not written yet, if that works: the disk may be why the node stops."""
        try:
            self.save(float("inf"))
        except RaftStorageError as exc:
            log.warning("cannot save the last-seen state of the other managers", reason=str(exc))


class VotingEligibility:
    """Whether this node may vote and stand for election: not before the others said that it forgot nothing."""

    def __init__(self, folder: Path, folder_id: str, disk: Disk, *, fresh: bool) -> None:
        self._folder = folder
        self._disk = disk
        self._folder_id = folder_id
        self._run = random.getrandbits(63)
        self._answered: set[str] = set()
        #: Members that know on which folder this node runs: they answered, and were not started again since.
        self._informed: set[str] = set()
        self._runs: dict[str, int] = {}
        self._asked_at: float | None = None
        self.ask_at = 0.0
        #: A folder made in this process has nothing to forget; the others only have to learn of it.
        self.confirmed = fresh
        self._no_vote_up_to = -1

    def may_vote(self, term: int) -> bool:
        """Whether this node cannot have voted in that term before.

        If its disk was put back, only the others know how it voted before. While it waits for their answers it
        takes over newer terms, and then the answers no longer show that it forgot one of them. So it does not vote
        in any term up to the one that it was in when they had answered.
        """
        return self.confirmed and term > self._no_vote_up_to

    def requests(self, now: float, addr: str, term: int, others: list[str]) -> dict[str, LastSeenRequest]:
        """Returns the members to ask now, each with its question; ``ask_at`` says when to call this again."""
        if self._asked_at is None:
            self._asked_at = now
        self._count(now, term, others)
        missing = [node_id for node_id in others if node_id not in self._informed]
        self.ask_at = now + (_REMIND_EVERY_S if self.confirmed else _ASK_EVERY_S)
        return {node_id: LastSeenRequest(addr, term, self._run, self._folder_id) for node_id in missing}

    def met(self, sender: str, run: int) -> None:
        """Notes that a member asked in turn. After a restart it may not know this folder, so it is told again."""
        if self._runs.get(sender) != run:
            self._runs[sender] = run
            self._informed.discard(sender)

    def answer(
        self, now: float, sender: str, reply: LastSeenReply, term: int, journal: RaftJournal, others: list[str]
    ) -> None:
        """Takes one answer. Raises RaftStorageError if it knows of more than this node's disk holds."""
        if reply.run != self._run or sender in self._informed:
            return
        what = _forgotten(reply, term, journal)
        if what:
            problem = (
                f"the raft data in {self._folder} was rolled back to an earlier state: {what} "
                f"(known by {sender}). It must not vote with an incomplete log: {REJOIN_HINT}"
            )
            # Stored, because at the next start perhaps only members answer that do not know this.
            with contextlib.suppress(StorageFullError):
                self._disk.write_beside(self._folder / REFUSAL, problem.encode())
            raise RaftStorageError(problem)
        self._answered.add(sender)
        self._informed.add(sender)
        self._count(now, term, others)

    def _count(self, now: float, term: int, others: list[str]) -> None:
        """Confirms this node once all have answered, or a majority has and the rest had the time to."""
        if self.confirmed:
            return
        answers = len(self._answered & set(others))
        waited = self._asked_at is not None and now - self._asked_at >= _REPLY_TIMEOUT_S
        if answers == len(others) or (waited and (1 + answers) * 2 > len(others) + 1):
            self.confirmed = True
            self._no_vote_up_to = term


def _forgotten(reply: LastSeenReply, term: int, journal: RaftJournal) -> str:
    """Says what the answer knows that this node's disk does not hold; empty when there is nothing."""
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
