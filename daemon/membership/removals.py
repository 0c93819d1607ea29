"""Passes requests to remove this host's images and volumes to the agent, which knows what services need."""

from collections.abc import Mapping

from pyswarm.agent.images.removal import ImageRemoval
from pyswarm.agent.leader.volume_removal import LocalVolumeRemoval
from pyswarm.common.errors import FailedPrecondition, Unavailable
from pyswarm.common.types import VolumeInfo, VolumePrune
from pyswarm.common.types.image import ImageFilter, ImagesPruned, RemovalCheck
from pyswarm.daemon.membership.running import RunningMembership


class AgentRemovals:
    """Implements ``common.nodes.control.HostRemovals`` with the agent that runs at the time of each request."""

    def __init__(self, current: RunningMembership) -> None:
        self._current = current

    async def save_former_logs(self, stacks: Mapping[str, str]) -> list[str]:
        """Has the agent save the logs of containers of Docker Swarm's tasks, and returns the failures."""
        return await self._current.agent.log_saver.save_former(stacks)

    async def prune_images(self, wanted: ImageFilter) -> ImagesPruned | None:
        """Prunes this host's images, but spares the images that services need. Returns None and prunes nothing if
        services need none, if no agent runs, or if the node was removed from its swarm. The caller then leaves the
        pruning to the engine.
        """
        removal = self._image_removal()
        return await removal.prune_if_any_is_needed(wanted) if removal is not None else None

    async def check_image_removal(self, ref: str) -> RemovalCheck:
        """Checks whether the image ``ref`` may be removed from this host. The result names a service that needs
        this copy of the image. If there is no such service, the result says whether a service needs one of the
        image's untagged parents.
        """
        removal = self._image_removal()
        return await removal.check(ref) if removal is not None else RemovalCheck()

    def _image_removal(self) -> ImageRemoval | None:
        """Returns the agent's component that removes images, or None if no agent runs or the node was removed from
        its swarm.
        """
        try:
            return None if self._current.is_removed else self._current.agent.image_removal
        except FailedPrecondition:
            return None

    async def task_volumes(self) -> frozenset[str]:
        """Returns the names of this host's volumes that the swarm may need, whichever labels they have, or no
        names if the host is in no swarm.
        """
        removal = self._volume_removal()
        return await removal.needed_names() if removal is not None else frozenset()

    async def remove_volume(self, name: str, *, force: bool) -> bool:
        """Has the agent remove a volume of this host. Does nothing and returns False if the host is in no
        swarm.
        """
        removal = self._volume_removal()
        if removal is not None:
            await removal.remove(name, force=force)
        return removal is not None

    async def prune_volumes(self, order: VolumePrune) -> list[VolumeInfo] | None:
        """Has the agent prune this host's volumes, and returns the removed volumes. Does nothing and returns None
        if the host is in no swarm.
        """
        removal = self._volume_removal()
        return await removal.prune(order) if removal is not None else None

    def _volume_removal(self) -> LocalVolumeRemoval | None:
        """Returns the agent's component that removes volumes, or None if the host is in no swarm. Raises
        Unavailable if the host is in a swarm, but its agent does not run.
        """
        if self._current.membership is None:
            return None
        if not self._current.runs:
            raise Unavailable(
                "cannot tell which volumes services need, because this node is not running: 'docker info' says why"
            )
        return self._current.agent.volume_removal
