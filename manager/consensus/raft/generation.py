"""Generations of the Raft group, which keep managers from before a ``--force-new-cluster`` out of the new group.

A rescue (``swarm init --force-new-cluster``) makes one manager the only member, because an operator says so. The
other managers have not agreed to it, and their logs and votes do not include it. If they exchanged messages with
the new group, two histories of one log would be mixed. Therefore:

- Every group has a generation, which is stored beside the log. Each rescue starts a new generation.
- Generations are compared before the first message of a stream. Managers of two generations never exchange
  messages.
- The manager with the lower number learns that it was left behind.
"""

import msgspec


class RaftGeneration(msgspec.Struct, frozen=True):
    """Identifies one history of the Raft group. Each ``--force-new-cluster`` or ``swarm restore``, which makes one
    manager the only member, starts a new generation.

    ``number`` counts how often that has happened in this history. ``id`` tells apart two groups with the same
    number that different managers have started.
    """

    number: int = 0
    id: str = ""

    def __str__(self) -> str:
        return f"{self.number}.{self.id}"

    @property
    def encoded(self) -> str:
        """This ID of the Raft group's history as the text ``NUMBER.ID``, as managers send it to each other. It is
        empty for a swarm that never went through ``--force-new-cluster`` or ``swarm restore``.
        """
        return str(self) if self.number else ""


def parse_raft_generation(text: str) -> RaftGeneration:
    """Parses the text ``NUMBER.ID``, which identifies one history of the Raft group. Each ``--force-new-cluster``
    starts a new such generation, and empty text means the first.

    Raises ValueError if the number is invalid.
    """
    if not text:
        return RaftGeneration()
    number, _, group_id = text.partition(".")
    return RaftGeneration(int(number), group_id)


class ForcedMembership(msgspec.Struct, frozen=True):
    """The position of the log entry with which ``--force-new-cluster`` makes one node the only member. All earlier
    entries count as committed.
    """

    index: int
    term: int
