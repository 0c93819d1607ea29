"""The requester of a change, in a context variable that the store reads for authorization and audit."""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Protocol

from pyswarm.manager.consensus.state.transaction import Transaction


class Requester(Protocol):
    """Somebody who asked for a change."""

    #: Set once a change was stored with its note.
    noted: bool

    def admit(self, tx: Transaction) -> None:
        """Raises PermissionDenied if the transaction changes what they may not change."""
        ...

    def note(self, tx: Transaction) -> bytes:
        """What is kept about the change, as one MessagePack value."""
        ...


#: None for what managers change by themselves.
REQUESTER: ContextVar[Requester | None] = ContextVar("requester", default=None)


@contextmanager
def acting_for(requester: Requester) -> Iterator[None]:
    """Makes the changes within for ``requester``."""
    token = REQUESTER.set(requester)
    try:
        yield
    finally:
        REQUESTER.reset(token)
