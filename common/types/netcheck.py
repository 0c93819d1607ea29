"""The results of a check of the cluster's data plane. Made on request, never stored."""

from pyswarm.common.types.base import Object
from pyswarm.common.types.network import NetworkTransport


class Finding(Object, frozen=True, omit_defaults=False):
    """Something on a host that is, or was, not as it should be. ``kind``: ``fdb``, ``neighbour``, ``device``,
    ``address``, ``rule``, ``route``, ``setting``, ``table`` (of nftables), ``vip``, ``names``, ``network``,
    ``mtu`` or ``path`` (to a container of another host); ``what``: ``missing``, ``wrong``, ``surplus`` or
    ``failed``. ``network`` is empty for what serves all networks. ``age_seconds``: how many seconds ago it was
    repaired."""

    kind: str = ""
    what: str = ""
    text: str = ""
    network: str = ""
    repaired: bool = True
    age_seconds: float = 0.0


class TransportProbe(Object, frozen=True, omit_defaults=False):
    """One transport to another host: ``vxlan``, ``routed``, ``udp``, ``wireguard`` or ``relayed``. ``mtu`` is the
    largest packet of a container that it has to carry, and ``path_mtu`` the largest up to that size that came
    back; both are 0 if that was not measured."""

    name: str = ""
    ok: bool = False
    mtu: int = 0
    path_mtu: int = 0


class ProbeResult(Object, frozen=True, omit_defaults=False):
    """Whether a packet came back from another host through every tunnel, and after how many milliseconds; if not,
    ``error`` says why. Releases before 0.3 report no ``transports``."""

    node_id: str = ""
    ok: bool = False
    rtt_ms: float = 0.0
    error: str = ""
    transports: tuple[TransportProbe, ...] = ()


class NodeCheck(Object, frozen=True, omit_defaults=False):
    """The results of one host. ``compared``: how many entries, rules and tables were checked. ``more``: how many
    findings were left out. ``asked``: how many containers of other hosts, on networks that they share with
    containers of this one, were asked to answer. ``error``: why the host did not answer."""

    node_id: str = ""
    hostname: str = ""
    error: str = ""
    reached: tuple[ProbeResult, ...] = ()
    findings: tuple[Finding, ...] = ()
    more: int = 0
    compared: int = 0
    asked: int = 0


class UnreachableContainer(Object, frozen=True):
    """A container of another host, ``node_id``, that did not answer on a network. ``own``: it is a user's own,
    which keeps its address even when it is stopped."""

    network: str = ""
    name: str = ""
    addr: str = ""
    mac: str = ""
    node_id: str = ""
    own: bool = False


class NodeReport(NodeCheck, frozen=True):
    """A host's results for the leader, who compares them with those of the others. ``idle``: addresses of its
    containers that do not run; None from hosts of the first release, which do not report them."""

    unanswered: tuple[UnreachableContainer, ...] = ()
    idle: tuple[str, ...] | None = None


class NetworkCheck(Object, frozen=True, omit_defaults=False):
    """The results of all hosts, sorted by host name."""

    nodes: tuple[NodeCheck, ...] = ()


class NetworkCheckQuery(Object, frozen=True):
    """``networks``: the ids of the networks to check; empty means all."""

    networks: tuple[str, ...] = ()


class MapEntry(Object, frozen=True):
    """The owner of an address or a MAC address on a network. ``node`` is empty if it belongs to no particular
    host."""

    addr: str = ""
    mac: str = ""
    name: str = ""
    node: str = ""


class NetworkMap(Object, frozen=True):
    """How a host identifies the frames of one network: its VNI, the ``device`` and ``port`` that they pass, and
    the owners of addresses. ``hosts``: underlay address -> host name. ``here``: this host has joined the
    network. The ``device`` of an encrypted network carries its frames without VXLAN headers."""

    name: str = ""
    vni: int = 0
    device: str = ""
    port: int = 0
    hosts: dict[str, str] = {}
    here: bool = False
    entries: tuple[MapEntry, ...] = ()
    transport: NetworkTransport = NetworkTransport.VXLAN
    subnet: str = ""
