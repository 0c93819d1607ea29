"""Decides whether a node can run an image. Whatever chooses a node for a task or for its data asks here. Pure.

- An image that ``pyswarm compose`` has built runs on the architecture that it was built for.
- Any other image runs on the platforms in its service's placement, which clients take from the image's registry.
- If the spec does not settle the question, the leader finds out which nodes cannot run the image, and stores that
  in their ``foreign_images`` (``manager/tasks/images/foreign.py``).
"""

import hashlib
from collections.abc import Sequence
from functools import lru_cache
from typing import NamedTuple

from pyswarm.common.docker.architecture import can_run
from pyswarm.common.types import Node, Platform, ServiceSpec, Task
from pyswarm.common.types.service import TaskSpec


class PlatformNeeds(NamedTuple):
    """What an image requires of a node's processor and operating system."""

    #: The node must run one of these platforms, unless there are none.
    platforms: tuple[Platform, ...] = ()
    #: What stands for the image in ``Node.foreign_images``. It is empty if ``platforms`` settle the question.
    image_mark: str = ""

    @classmethod
    def of_service(cls, spec: ServiceSpec) -> "PlatformNeeds":
        """Returns what the image of a service's next tasks requires."""
        return _needs(spec.task_template, spec.pyswarm.image_key, spec.pyswarm.build_architecture)

    @classmethod
    def of_task(cls, task: Task) -> "PlatformNeeds":
        """Returns what a task's image requires."""
        return _needs(task.spec, task.image_key, task.build_architecture)

    def are_met_by(self, node: Node) -> bool:
        """Returns whether the node can run the image."""
        if self.image_mark in node.foreign_images:
            return False
        return not self.platforms or _runs_any(node.description.platform, self.platforms)


def _needs(spec: TaskSpec, image_key: str, build_architecture: str) -> PlatformNeeds:
    if build_architecture:
        return PlatformNeeds((Platform(architecture=build_architecture),))
    image, platforms = spec.container_spec.image, spec.placement.platforms
    # Platforms that come without a digest may be left over from the service's former image.
    if "@" in image and _names_architecture(platforms):
        return PlatformNeeds(platforms)
    return PlatformNeeds(platforms, _mark(image, image_key))


@lru_cache(maxsize=1024)
def _mark(image: str, image_key: str) -> str:
    """Returns a hash of an image's name and key. A node sees its own record, and could download the image if the
    record had the key itself.
    """
    return hashlib.sha256(f"{image} {image_key}".encode()).hexdigest()[:24]


def _names_architecture(platforms: Sequence[Platform]) -> bool:
    return any(platform.architecture for platform in platforms)


def _runs_any(actual: Platform, platforms: Sequence[Platform]) -> bool:
    # Clients send an empty architecture for 32-bit Arm. It stands for any architecture only if none is named.
    unnamed = "arm" if _names_architecture(platforms) else actual.architecture
    return any(
        can_run(actual.architecture, wanted.architecture or unnamed)
        and wanted.os.lower() in ("", actual.os.lower())
        for wanted in platforms
    )
