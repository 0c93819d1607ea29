"""The lifecycle that all parts of the overlay share."""

from abc import ABC, abstractmethod


class OverlayPart(ABC):
    """A part of this host's data plane, such as forwarding or DNS. `overlay.parts` lists the parts, and calls
    these methods on each of them.
    """

    @abstractmethod
    async def start(self) -> None:
        """Starts the part's loops and threads."""

    @abstractmethod
    async def stop(self) -> None:
        """Stops the part's loops and threads. What it has made stays, so containers keep their connections."""

    def resync(self) -> None:  # noqa: B027 - a part may have nothing to compare
        """Schedules a comparison of the kernel with the desired state. By default, it does nothing."""

    async def leave(self) -> None:  # noqa: B027 - a part may have nothing to remove
        """Removes what the part has made, as this host leaves the swarm. By default, it does nothing."""
