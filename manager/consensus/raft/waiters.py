"""Callers that wait for Raft."""

import asyncio
from typing import Any

from pyswarm.manager.consensus.raft.types import Member


class Waiter:
    """One caller. The future belongs to the loop; only the loop resolves it."""

    __slots__ = ("_token", "future")

    def __init__(self, future: "asyncio.Future[Any]") -> None:
        self.future = future
        self._token = [None]

    def claim(self) -> bool:
        """Decides who acts first: Raft claims before it acts, the caller when its time is up. One of them gets
        True.

        After Raft has claimed, the outcome of a call that runs out of time is unknown; before, nothing happened
        and nothing will.
        """
        try:
            self._token.pop()  # atomic
        except IndexError:
            return False
        return True


class Proposal(Waiter):
    """A command to commit."""

    __slots__ = ("command",)

    def __init__(self, future: "asyncio.Future[Any]", command: bytes) -> None:
        super().__init__(future)
        self.command = command


class Barrier(Waiter):
    """A reader that must see everything committed before it asked."""

    __slots__ = ("index", "seq")

    def __init__(self, future: "asyncio.Future[Any]") -> None:
        super().__init__(future)
        #: Answers to later messages prove that this node still leads.
        self.seq = 0
        self.index = 0


class MemberChange(Waiter):
    """A change of membership: adds ``member`` or changes its address if ``add``, else removes it."""

    __slots__ = ("add", "catch_up_to", "deadline", "learning", "member")

    def __init__(self, future: "asyncio.Future[Any]", member: Member, add: bool, deadline: float) -> None:
        super().__init__(future)
        self.member = member
        self.add = add
        self.deadline = deadline
        self.learning = False
        self.catch_up_to = 0


class HandOver(Waiter):
    """The leader wants another member to lead."""

    __slots__ = ("asked_at", "deadline")

    def __init__(self, future: "asyncio.Future[Any]", deadline: float) -> None:
        super().__init__(future)
        self.deadline = deadline
        self.asked_at = float("-inf")
