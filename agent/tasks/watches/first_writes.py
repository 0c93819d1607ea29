"""Notices a task's first write to a volume for a ``VOLUME`` line of its image, so that the managers keep it."""

from pyswarm.agent.engine import ContainerInfo
from pyswarm.agent.tasks.image_volumes import ImageVolumes
from pyswarm.agent.tasks.watches.interface import Wait, WatchedTask


class FirstWrites:
    """Watches the volumes of one task's image until the managers have recorded each of them."""

    def __init__(self, watched: WatchedTask, volumes: ImageVolumes) -> None:
        self._watched = watched
        self._volumes = volumes

    def wait(self, container: ContainerInfo) -> Wait | None:
        if not self._volumes.needs_watch(self._watched.task):
            return None
        return self._volumes.until_written(self._watched.report_again)
