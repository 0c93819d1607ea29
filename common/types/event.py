"""Events about the cluster's objects, as clients receive them."""

from pyswarm.common.types.base import Object


class ClusterEvent(Object, frozen=True):
    """``type`` is the kind of object, such as service or task; ``action`` is create, update or remove.

    ``attributes`` are shown to clients; ``labels`` are the object's own, by which clients can filter.
    """

    type: str
    action: str
    id: str
    time_ns: int
    attributes: dict[str, str] = {}
    labels: dict[str, str] = {}
