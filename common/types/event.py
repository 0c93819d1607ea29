"""Events about the cluster's objects, and entries of the audit trail, as clients receive them."""

from pyswarm.common.types.base import Object


class ClusterEvent(Object, frozen=True):
    """An event that tells clients of a change of one of the cluster's objects or, in the audit trail, of a request
    that somebody has made.
    """

    #: The kind of object, such as ``service`` or ``task``.
    type: str
    #: ``create``, ``update`` or ``remove`` for a change of an object. The audit trail has other actions too.
    action: str
    id: str
    time_ns: int
    #: The details that clients are shown.
    attributes: dict[str, str] = {}
    #: The object's own labels, by which clients can filter.
    labels: dict[str, str] = {}
