"""The requester of a change, in a context variable that the store reads for authorization and audit."""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Protocol

from pyswarm.manager.consensus.state.transaction import Transaction


class Requester(Protocol):
    """The caller on whose behalf the store is changed. It authorizes each transaction and supplies its audit
    entry.
    """

    #: Whether a change was stored together with its audit entry. The store sets it.
    noted: bool

    def admit(self, tx: Transaction) -> None:
        """Raises PermissionDenied if the transaction changes something that this requester may not change."""
        ...

    def note(self, tx: Transaction) -> bytes | None:
        """Returns the audit entry for the transaction as one MessagePack value, or None if it needs no entry."""
        ...


#: The current requester; None outside ``acting_for``, as for changes that managers make on their own.
REQUESTER: ContextVar[Requester | None] = ContextVar("requester", default=None)


@contextmanager
def acting_for(requester: Requester | None) -> Iterator[None]:
    """Attributes the store changes within the ``with`` block to ``requester``, for authorization and audit.
    None stands for the managers themselves.
    """
    token = REQUESTER.set(requester)
    try:
        yield
    finally:
        REQUESTER.reset(token)
