"""Finds out whether the hosts still have the locally built images that the rollback of a Compose project needs.
The list of the project's deployments and the rollback both ask here, so that the list says ``image gone`` only if
a rollback would refuse.

The hosts are asked each time. What the managers have stored about their images is some seconds old, and in a
restored swarm it describes hosts that may no longer exist.
"""

import asyncio
from collections.abc import Iterable
from typing import NamedTuple

from pyswarm.common.errors import NotFound, Unavailable
from pyswarm.common.types.deployment import Deployment
from pyswarm.manager.consensus.state import View
from pyswarm.manager.tasks.deployments.snapshot import services_of
from pyswarm.manager.tasks.images import ImageCopies
from pyswarm.manager.tasks.images.holders import is_local

#: How long the search for one build may take, so that the history is listed even while a host does not answer.
_LISTING_TIMEOUT_S = 3.0


class LocalBuild(NamedTuple):
    """One build of an image that no registry has. ``image`` is its name, and ``key`` identifies its content."""

    image: str
    key: str


def needed_builds(view: View, deployment: Deployment) -> set[LocalBuild]:
    """Returns the locally built images that a project's rollback to ``deployment`` would start. A build is left
    out if its service has it already, or if the service is a job, as a rollback runs no jobs.
    """
    present = services_of(view, deployment.spec.name)
    builds = set()
    for spec in deployment.spec.services:
        if not is_local(spec) or spec.mode.is_job:
            continue
        build, service = LocalBuild(spec.image, spec.pyswarm.image_key), present.get(spec.name)
        if service is None or build != LocalBuild(service.spec.image, service.spec.pyswarm.image_key):
            builds.add(build)
    return builds


async def is_gone(copies: ImageCopies, build: LocalBuild) -> bool:
    """Returns whether this build of a container image is missing from all hosts that are up. Raises Unavailable
    while a host that may have it cannot be asked, and NotFound if the hosts have only parts of the image.
    """
    return all(copy.key != build.key for copy in await copies.find(build.image, build.key))


async def gone_builds(copies: ImageCopies, builds: Iterable[LocalBuild]) -> set[LocalBuild]:
    """Returns those ``builds`` of container images that no host which is up has completely any more. A build is
    not among them while a host that may have it does not answer.
    """
    gone = set()

    async def look_for(build: LocalBuild) -> None:
        try:
            async with asyncio.timeout(_LISTING_TIMEOUT_S):
                if await is_gone(copies, build):
                    gone.add(build)
        except NotFound:
            gone.add(build)
        except (TimeoutError, Unavailable):
            pass

    await asyncio.gather(*map(look_for, builds))
    return gone
