"""The results of a check of the cluster's data plane. Made on request, never stored."""

from pyswarm.common.types.base import Object
from pyswarm.common.types.network import NetworkTransport


class Finding(Object, frozen=True, omit_defaults=False):
    """A fault that the network check has found in one host's data plane, and perhaps repaired."""

    #: What is affected, for example ``fdb``, ``neighbour``, ``device``, ``address``, ``rule``, ``route``,
    #: ``setting``, ``table`` (of nftables), ``vip``, ``names``, ``network``, ``mtu``, ``limits`` (of bandwidth) or
    #: ``path`` (to a container of another host).
    kind: str = ""
    #: ``missing``, ``wrong``, ``surplus`` or ``failed``.
    what: str = ""
    text: str = ""
    #: The network's name; empty if the fault is not attributed to one network.
    network: str = ""
    repaired: bool = True
    #: How long ago the fault was repaired.
    age_seconds: float = 0.0


class TransportProbe(Object, frozen=True, omit_defaults=False):
    """The result of sending test packets to another host over one transport, such as VXLAN or WireGuard: whether
    they came back, and up to which size.
    """

    #: ``vxlan``, ``routed``, ``udp``, ``wireguard`` or ``relayed``.
    name: str = ""
    ok: bool = False
    #: The largest packet of a container that the transport has to carry; 0 if the size was not measured.
    mtu: int = 0
    #: The largest packet, up to ``mtu``, that came back; 0 if the size was not measured.
    path_mtu: int = 0


class ProbeResult(Object, frozen=True, omit_defaults=False):
    """The result of probing another host: whether a packet came back through every tunnel, and the round-trip time
    or the error.
    """

    node_id: str = ""
    ok: bool = False
    rtt_ms: float = 0.0
    error: str = ""
    transports: tuple[TransportProbe, ...] = ()


class NodeCheck(Object, frozen=True, omit_defaults=False):
    """The results of the network check on one host."""

    node_id: str = ""
    hostname: str = ""
    #: Why the host did not answer.
    error: str = ""
    #: The results of the probes to other hosts, whether they succeeded or not.
    reached: tuple[ProbeResult, ...] = ()
    findings: tuple[Finding, ...] = ()
    #: How many findings were left out.
    more: int = 0
    #: How many entries, rules and tables were checked.
    compared: int = 0
    #: How many containers of other hosts were probed, on networks that they share with containers of this host.
    asked: int = 0


class UnreachableContainer(Object, frozen=True):
    """A container on another host, ``node_id``, that did not answer a probe on a network."""

    network: str = ""
    name: str = ""
    addr: str = ""
    mac: str = ""
    node_id: str = ""
    #: Whether it is a user's standalone container, which keeps its address even when it is stopped.
    own: bool = False


class NodeReport(NodeCheck, frozen=True):
    """A host's results of the network check, with the details that the leader needs to compare them with the
    results of other hosts.
    """

    unanswered: tuple[UnreachableContainer, ...] = ()
    #: The addresses of the host's containers that do not run; None if the host has not reported them.
    idle: tuple[str, ...] | None = None


class NetworkCheck(Object, frozen=True, omit_defaults=False):
    """The results of the network check on all hosts, sorted by hostname."""

    nodes: tuple[NodeCheck, ...] = ()


class NetworkCheckQuery(Object, frozen=True):
    """Asks for a check of the data plane of the networks with these IDs, or of all networks if none is given."""

    networks: tuple[str, ...] = ()


class MapEntry(Object, frozen=True):
    """Names the owner of an IP or MAC address on a network. ``node`` is empty if the owner is on no particular
    host.
    """

    addr: str = ""
    mac: str = ""
    name: str = ""
    node: str = ""


class NetworkMap(Object, frozen=True):
    """What one host knows about an overlay network in order to recognize its Ethernet frames in a packet capture,
    and to name their senders and receivers.
    """

    name: str = ""
    vni: int = 0
    #: The device that the frames pass. The device of an encrypted network carries them without VXLAN headers.
    device: str = ""
    #: The UDP port of unencrypted VXLAN traffic. It does not apply to an encrypted network.
    port: int = 0
    #: The hostname for each underlay address.
    hosts: dict[str, str] = {}
    #: Whether this host has joined the network.
    here: bool = False
    entries: tuple[MapEntry, ...] = ()
    transport: NetworkTransport = NetworkTransport.VXLAN
    subnet: str = ""
