"""What every kind of store can do."""

from typing import Protocol


class ObjectStore(Protocol):
    """Objects by keys such as ``volumes/ID/config``. All methods block.

    They raise NotFound for a missing object only, Unavailable for what may pass, and FailedPrecondition when the
    store is full or refuses the credentials. The messages name the store.
    """

    def put(self, key: str, data: bytes, *, use_reserve: bool = False) -> None:
        """Stores an object durably, in place of any that has the key. With ``use_reserve``, it may take the
        space that a node keeps free."""
        ...

    def get(self, key: str, offset: int = 0, length: int = 0) -> bytes:
        """Reads an object from ``offset`` on: ``length`` bytes, or with 0 all the rest."""
        ...

    def size(self, key: str) -> int:
        """The bytes of an object."""
        ...

    def sizes(self, directory: str) -> dict[str, int]:
        """The bytes of each object at any depth below ``directory``, by key."""
        ...

    def delete(self, key: str) -> None:
        """Deletes an object, if it exists."""
        ...
