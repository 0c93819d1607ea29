"""Chooses the image for a service when nodes have different images of the same name. Pure.

- A manager's image comes before a worker's image.
- An image that was built or loaded on its host comes before a copy that the host got from the swarm.
- Then the manager that the user talks to comes first, and then the newest image.
- A service that runs a newer build does not go back to a leftover older build, unless its update is forced.
"""

from collections.abc import Collection, Iterable, Sequence

from pyswarm.common.types import ImageCopy, Task


def in_order(copies: Iterable[ImageCopy], managers: Collection[str], first: str = "") -> list[ImageCopy]:
    """Returns the images that nodes have under one name, sorted so that the image which a service should use comes
    first.

    Managers come before workers, so that a worker cannot replace a manager's image. Then images that were built or
    loaded on their host come before those that the swarm has copied there, then the image of the node ``first``,
    then the newest image.
    """

    def rank(copy: ImageCopy) -> tuple[bool, bool, bool, float, str, str]:
        is_worker = copy.node_id not in managers
        return is_worker, copy.from_swarm, copy.node_id != first, -copy.changed_s, copy.hostname, copy.node_id

    return sorted(copies, key=rank)


def is_decided(copies: Iterable[ImageCopy], managers: Collection[str], first: str) -> bool:
    """Returns whether ``copies``, the images of one name that nodes have reported so far, settle which image a
    service uses, so that no further node has to be waited for.

    That is so if ``first``, the manager that the user talks to, is among the ``managers`` that were asked, and one
    of these has an image that the swarm did not copy there. No worker's image could win then.
    """
    return first in managers and any(copy.node_id in managers and not copy.from_swarm for copy in copies)


def is_outdated(copies: Sequence[ImageCopy], key: str, managers: Collection[str], typed_at: str) -> bool:
    """Returns whether the first of ``copies``, the nodes' images of one name in order of preference, is a leftover
    that is older than the image that a service runs. ``key`` is the content hash of the service's image.

    An image that nodes have only because the swarm copied it there always counts as a leftover. ``typed_at`` is
    the manager that the user talks to. An older image may have been loaded there on purpose, so that manager's
    image is outdated only if the service's image was made on a manager later.
    """
    first = copies[0]
    if all(copy.from_swarm for copy in copies if copy.key == first.key):
        return True
    present = [copy for copy in copies if copy.key == key]
    if first.node_id == typed_at:
        present = [copy for copy in present if copy.node_id in managers and not copy.from_swarm]
    return any(copy.changed_s > first.changed_s for copy in present)


def is_newer_than_tasks(copies: Sequence[ImageCopy], tasks: Iterable[Task]) -> bool:
    """Returns whether the first of ``copies``, the nodes' images of one name in order of preference, was built or
    last tagged after one of the running and healthy ``tasks`` had started. If several nodes have that content, the
    earliest of their times counts.

    This tells a new build from the running build, for a service whose image is not pinned to a content yet, for
    example because no node had the image when the service was created.
    """
    changed_s = min(copy.changed_s for copy in copies if copy.key == copies[0].key)
    starts = (task.status.running_since for task in tasks if task.is_serving)
    return any(start is not None and start.timestamp() < changed_s for start in starts)


def difference(name: str, copies: Sequence[ImageCopy]) -> str:
    """Returns a text that names the hosts whose image ``name`` differs from the first of ``copies``, or an empty
    string if there are none.

    Images that the swarm has copied to a host are ignored, because they are replaced anyway.
    """
    others = [copy.hostname for copy in copies if copy.key != copies[0].key and not copy.from_swarm]
    have = "has" if len(others) == 1 else "have"
    return f"{', '.join(others)} {have} another image {name} than {copies[0].hostname}" if others else ""
