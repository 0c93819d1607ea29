"""The event that watchers of the store receive for each changed object. Pure."""

from typing import Literal

import msgspec

from pyswarm.manager.consensus.state.entry import Stored


class Event(msgspec.Struct, frozen=True):
    """The creation, update or removal of one stored object. ``old`` is None for a creation, and ``new`` is None
    for a removal.
    """

    action: Literal["create", "update", "remove"]
    old: Stored | None
    new: Stored | None

    @property
    def obj(self) -> Stored:
        """The object after the change, or its last state if it was removed."""
        found = self.new if self.new is not None else self.old
        assert found is not None  # noqa: S101 - one of them is always set
        return found
