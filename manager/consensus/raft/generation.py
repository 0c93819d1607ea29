"""Which Raft group a data directory belongs to: the swarm's first, or one that ``--force-new-cluster`` made of it.

A rescue makes one manager the only member, on the word of a person. The other managers have not agreed to it, and
their logs and votes do not include it. If they exchanged messages with the new group, two histories of one log
would be mixed. Hence every group has a generation, kept beside the log and compared before the first message of a
stream. Managers of two generations never exchange messages; the one with the lower number learns that it was left
behind.
"""

import msgspec


class RaftGeneration(msgspec.Struct, frozen=True):
    """``number`` counts the rescues; ``id`` tells two rescues apart that knew nothing of each other."""

    number: int = 0
    id: str = ""

    def __str__(self) -> str:
        return f"{self.number}.{self.id}"

    @property
    def encoded(self) -> str:
        """The text that travels between managers; empty for a swarm that was never rescued."""
        return str(self) if self.number else ""


def parse_raft_generation(text: str) -> RaftGeneration:
    """Reads what ``encoded`` returned. Raises ValueError."""
    if not text:
        return RaftGeneration()
    number, _, group_id = text.partition(".")
    return RaftGeneration(int(number), group_id)


class ForcedMembership(msgspec.Struct, frozen=True):
    """A rescue: the entry that makes one node the only member. Everything before it counts as committed."""

    index: int
    term: int
