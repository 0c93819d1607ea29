"""The objects that the leader assigns to a node, or removes from it. Pure."""

import msgspec

from pyswarm.common.docker.secrets_configs import key_of
from pyswarm.common.types import Config, Network, Secret, Task
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.types.proxy import CERTIFICATE_KIND, SETTINGS_KIND, ProxyCertificate, ProxySettings


class RemovedObject(msgspec.Struct, frozen=True):
    """The leader's order to remove an object from this node. ``kind`` is, for example, ``task``, ``network`` or
    ``secret``.
    """

    kind: str
    id: str


class UnreadableObject(msgspec.Struct, frozen=True):
    """An object that the leader assigns to this node, but that cannot be decoded. It does not count as removed."""

    kind: str
    id: str
    reason: str


Assignment = Task | Network | Secret | Config | ProxySettings | ProxyCertificate | RemovedObject | UnreadableObject


def object_of(item: Assignment) -> FailedObject:
    """Returns the kind and the ID of the object that an assignment concerns. The proxy's settings have no ID."""
    match item:
        case Task():
            return FailedObject("task", item.id)
        case Network():
            return FailedObject("network", item.id)
        case Secret() | Config():
            return FailedObject(*key_of(item))
        case ProxyCertificate():
            return FailedObject(CERTIFICATE_KIND, item.name)
        case RemovedObject() | UnreadableObject() if item.kind != SETTINGS_KIND:
            return FailedObject(item.kind, item.id)
        case _:
            return FailedObject(SETTINGS_KIND, "")
