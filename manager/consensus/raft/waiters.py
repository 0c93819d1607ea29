"""Requests that local callers submit to Raft, each with a future for its result."""

import asyncio
from typing import Any

from pyswarm.manager.consensus.raft.types import Member


class Waiter:
    """A request to Raft, with the future on which its caller waits. Only the event loop may resolve the future."""

    __slots__ = ("_token", "future")

    def __init__(self, future: "asyncio.Future[Any]") -> None:
        self.future = future
        self._token = [None]

    def claim(self) -> bool:
        """Claims the request, and returns True for the first claim only. Thread-safe.

        Raft claims a request before it acts on it, and the caller claims it on a timeout. If Raft was first, the
        outcome of a call that times out is unknown. If the caller was first, nothing has happened and nothing
        will.
        """
        try:
            self._token.pop()  # atomic
        except IndexError:
            return False
        return True


class Proposal(Waiter):
    """A request to append a command to the log and commit it."""

    __slots__ = ("command",)

    def __init__(self, future: "asyncio.Future[Any]", command: bytes) -> None:
        super().__init__(future)
        self.command = command


class Barrier(Waiter):
    """A request to wait until all entries committed before the request are applied, for an up-to-date read."""

    __slots__ = ("index", "seq")

    def __init__(self, future: "asyncio.Future[Any]") -> None:
        super().__init__(future)
        #: The last sequence number used before the request. A majority's answers to later messages prove that this
        #: node still led after the request.
        self.seq = 0
        self.index = 0


class MemberChange(Waiter):
    """A request to change the membership. With ``add`` it adds ``member`` or updates its address, and otherwise
    removes it.
    """

    __slots__ = ("add", "catch_up_to", "deadline", "learning", "member")

    def __init__(self, future: "asyncio.Future[Any]", member: Member, add: bool, deadline: float) -> None:
        super().__init__(future)
        self.member = member
        self.add = add
        self.deadline = deadline
        self.learning = False
        self.catch_up_to = 0


class HandOver(Waiter):
    """A request that the leader transfer its leadership to another member before ``deadline``."""

    __slots__ = ("asked_at", "deadline")

    def __init__(self, future: "asyncio.Future[Any]", deadline: float) -> None:
        super().__init__(future)
        self.deadline = deadline
        self.asked_at = float("-inf")
