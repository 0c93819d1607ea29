"""One Raft engine, whose messages the test sends and takes, on a clock of the test's own."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from pyswarm.manager.consensus.raft import Member, RaftConfig
from pyswarm.manager.consensus.raft.disk import Disk
from pyswarm.manager.consensus.raft.engine import RaftEngine
from pyswarm.manager.consensus.raft.entries import REGULAR
from pyswarm.manager.consensus.raft.messages import (
    Append,
    AppendAck,
    LastSeenReply,
    LastSeenRequest,
    Message,
    Vote,
    VoteReply,
)
from pyswarm.manager.consensus.raft.stock import CANDIDATE, LEADER
from pyswarm.manager.consensus.raft.storage import open_storage


def members(*names: str) -> tuple[Member, ...]:
    return tuple(Member(n, f"{n}:2377") for n in names)


class RaftBench:
    """One Raft engine named ``me``, which the test drives by hand: the test delivers its messages, reads its
    outbox and moves its clock.
    """

    def __init__(self, folder: Path, *names: str) -> None:
        self.now = 1000.0
        self.sent: list[tuple[str, Message]] = []
        config = RaftConfig(str(folder), "me", "me:2377", heartbeat_s=0.1, append_batch_bytes=200)
        self.storage = open_storage(config, members(*names), Disk())
        self.journal = self.storage.journal
        self.engine = RaftEngine(
            config,
            self.storage,
            lambda node_id, message: self.sent.append((node_id, message)),
            lambda: self.now,
        )

    def tick(self, after_s: float = 0.0) -> None:
        """Lets time pass in small steps, as the driver does."""
        end = self.now + after_s
        while self.now + 0.05 < end:
            self.now += 0.05
            self.engine.tick(self.now)
        self.now = end
        self.engine.tick(self.now)

    def take(self, kind: type, to: str | None = None) -> list[Message]:
        """Returns the messages of that kind that were sent since the last call."""
        found = [m for n, m in self.sent if isinstance(m, kind) and (to is None or n == to)]
        self.sent = [(n, m) for n, m in self.sent if not (isinstance(m, kind) and (to is None or n == to))]
        return found

    def receive(self, sender: str, message: Message) -> None:
        self.engine.receive(sender, message)

    def campaign(self) -> None:
        """Advances the clock and grants every pre-vote, until the engine is a candidate."""
        for _ in range(40):
            self.tick(0.1)
            for node_id, message in list(self.sent):
                if isinstance(message, Vote) and message.pre:
                    self.receive(node_id, VoteReply(message.term, True, True))
            self.take(Vote)
            self.tick()
            if self.engine.state == CANDIDATE:
                return
        raise AssertionError("never campaigned")

    def lead(self, *voters: str) -> None:
        """Makes the engine the leader, with the votes of ``voters``."""
        self.campaign()
        for voter in voters:
            self.receive(voter, VoteReply(self.engine.term, True, False))
        assert self.engine.state == LEADER

    def acknowledge(self, node_id: str) -> None:
        """Acknowledges, as the member ``node_id``, every Append that the engine has sent to that member."""
        for message in self.take(Append, node_id):
            assert isinstance(message, Append)
            match = message.prev_index + len(message.entries)
            self.receive(node_id, AppendAck(message.term, message.seq, True, match, 0))


Maker = Callable[..., RaftBench]


@contextmanager
def benches(tmp_path: Path) -> Iterator[Maker]:
    """Yields a function that makes a `RaftBench` for the named members, and closes the storage of all benches
    afterwards.
    """
    made: list[RaftBench] = []

    def make(*names: str) -> RaftBench:
        made.append(RaftBench(tmp_path / str(len(made)), *names))
        return made[-1]

    yield make
    for one in made:
        one.storage.close()


def entries(term: int, count: int) -> list[tuple[int, bytes]]:
    return [(term, REGULAR + b"%d" % n) for n in range(count)]


def append(
    term: int, prev: int, prev_term: int, new: list[tuple[int, bytes]], commit: int = 0, seq: int = 1
) -> Append:
    return Append("a:2377", term, seq, prev, prev_term, commit, new)


def confirm(
    engine: RaftEngine,
    sent: list[Message],
    by: str,
    now: float,
    term: int = 0,
    index: int = 0,
    entry_term: int = 0,
) -> None:
    """Answers a restarted engine's LastSeenRequest as the member ``by``, with the term and log position that this
    member last saw of it.
    """
    engine.tick(now)
    request = next(m for m in sent if isinstance(m, LastSeenRequest))
    sent.clear()
    engine.receive(by, LastSeenReply(term, request.run, term, index, entry_term))
