"""What the hosts have refused on isolated networks. The managers store none of it."""

from datetime import datetime

from pyswarm.common.types.base import Object
from pyswarm.common.types.network import NetworkIsolation, Party


class IsolationOrder(Object, frozen=True):
    """The leader's request that a node applies these settings of a network before it answers."""

    network_id: str
    isolation: NetworkIsolation


class HostRefusal(Object, frozen=True):
    """The packets from one party to a port of another that one host has refused, or would refuse.

    ``port`` is 0 for a protocol without ports, and if the port was not recorded.
    """

    source: Party
    target: Party
    protocol: str
    port: int
    packets: int
    #: The time since the last packet. The leader turns it into a date, as the hosts' clocks may differ.
    age_s: float


class HostRefusals(Object, frozen=True):
    """One host's record of one network. ``has_overflowed`` means that the record had no room for some packets."""

    network_id: str
    refusals: tuple[HostRefusal, ...] = ()
    has_overflowed: bool = False


class Refusal(Object, frozen=True, omit_defaults=False):
    """A line of ``network refused``: the packets that all hosts have refused from one service to another's port.

    ``source`` and ``target`` name a service or a standalone container, or else are an address. They are empty if
    the caller may not see the service.
    """

    network: str
    #: The network's present mode. With ``report``, the packets are still delivered.
    mode: str
    source: str
    target: str
    protocol: str
    port: int
    count: int
    last: datetime


class RefusalReport(Object, frozen=True, omit_defaults=False):
    """The refusals of some networks, with a warning for each reason why the list may be incomplete."""

    refusals: tuple[Refusal, ...] = ()
    warnings: tuple[str, ...] = ()
