"""Overlay networks."""

from datetime import datetime
from enum import StrEnum
from functools import lru_cache
from ipaddress import IPv4Network

from pyswarm.common.network.isolation import IsolationMode
from pyswarm.common.types.base import EPOCH, Object, Version


class NetworkTransport(StrEnum):
    """How the packets of a network travel between hosts."""

    VXLAN = "vxlan"
    #: Without encapsulation between hosts that can route to each other, and in VXLAN between the others.
    ROUTED = "routed"
    #: In VXLAN inside WireGuard.
    ENCRYPTED = "encrypted"


class Party(Object, frozen=True):
    """A service or a standalone container on an isolated network. ``stack`` is empty outside of any stack."""

    name: str = ""
    stack: str = ""


class NetworkIsolation(Object, frozen=True):
    """Whether a network keeps its projects apart, and which services all of them reach nevertheless."""

    mode: IsolationMode = IsolationMode.OFF
    #: Each entry has the service's stack too, so that another stack gains nothing by taking a freed name.
    shared: tuple[Party, ...] = ()


class IPAMConfig(Object, frozen=True):
    """The subnet and addresses that the user has asked for a network to have."""

    subnet: str = ""
    ip_range: str = ""
    gateway: str = ""
    #: Addresses that are in use elsewhere, by name; they are never given to anything.
    auxiliary_addresses: dict[str, str] = {}


class NetworkSpec(Object, frozen=True):
    """The settings of an overlay network, as the user gave them."""

    name: str = ""
    labels: dict[str, str] = {}
    driver: str = "overlay"
    internal: bool = False
    attachable: bool = False
    #: Whether this is the one network through which published ports reach tasks that have no other network.
    ingress: bool = False
    ipam: tuple[IPAMConfig, ...] = ()
    options: dict[str, str] = {}


class Network(Object, frozen=True):
    """An overlay network as the managers store it: the user's spec, and the ``subnet``, ``gateway`` (without a
    mask) and ``vni`` (VXLAN network identifier) that the managers have assigned.
    """

    id: str
    version: Version = Version()
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH
    spec: NetworkSpec = NetworkSpec()
    subnet: str = ""
    gateway: str = ""
    vni: int = 0
    mtu: int = 1450
    #: Fixed when the network is created, by its options and by whether the swarm is encrypted.
    transport: NetworkTransport = NetworkTransport.VXLAN
    #: The options ``isolate`` and ``shared`` of the spec are kept in agreement with it, for Docker's clients.
    isolation: NetworkIsolation = NetworkIsolation()


@lru_cache(maxsize=16_384)
def network_of(text: str) -> IPv4Network:
    """Parses a stored subnet. The results are cached, because every new network is compared with all others."""
    return IPv4Network(text)
