"""The rules that pyswarm needs in the host's firewall, and what that firewall still blocks. Pure.

A packet has to pass every base chain, so no table of our own can undo another's drop. Traffic between the host and
its containers therefore gets rules in each chain that may drop it. They are inserted first, and never moved: a
rule that the admin puts before them wins until the firewall is reloaded. What the host forwards is left to the
admin, and only reported.
"""

from collections.abc import Iterator, Sequence
from typing import Literal, NamedTuple

from pyswarm.common.drbd.replication_network import REPLICATION_PORTS
from pyswarm.overlay.mesh import names
from pyswarm.overlay.mesh.firewall.rules import BaseChain, Hook, Packet, Rule, RuleAction, address, drops, may_drop
from pyswarm.overlay.types.network import EGRESS_DEVICE, RESOLVER_ADDR, RESOLVER_PORT, bridge_name
from pyswarm.overlay.types.proxy import PROXY_UID

#: The first packet of a connection.
_NEW: Packet = {"family": ("ipv4",), "state": ("new",), "packet_type": ("unicast",), "sport": (50_000,)}
_INCOMING: Packet = {**_NEW, "daddr_type": ("local",)}
_TO_RESOLVER: Packet = {**_INCOMING, "daddr": (address(RESOLVER_ADDR),), "dport": (RESOLVER_PORT,)}
_PING: Packet = {"protocol": ("icmp",), "icmp_type": ("echo-request",)}
_NAMES, _PROBES = "containers' DNS queries", "the probes between hosts"
_UFW_RULES = "ufw-user-input"
#: How the names of our devices and of the engine's bridges begin.
CONTAINER_BRIDGES = ("psw", "docker", "br-")


class Opening(NamedTuple):
    """A rule that accepts ``packet``, as iptables prints its matches and in the language of nftables."""

    hook: Hook
    purpose: str
    packet: Packet
    iptables: str
    nftables: str
    name: str

    def label(self, chain: BaseChain) -> str:
        """The `Rule.label` that it has in a chain."""
        return f"pyswarm {self.name}" if chain.program == "nft" else f"{self.iptables} -j ACCEPT"


def _openings() -> Iterator[Opening]:
    bridges = {"psw*": (EGRESS_DEVICE, bridge_name(4096)), "docker_gwbridge": ("docker_gwbridge",)}
    for pattern, devices in bridges.items():
        for protocol in ("udp", "tcp"):
            yield Opening(
                "input",
                _NAMES,
                {**_TO_RESOLVER, "iif": devices, "protocol": (protocol,)},
                f"-d {RESOLVER_ADDR}/32 -i {pattern.replace('*', '+')} "
                f"-p {protocol} -m {protocol} --dport {RESOLVER_PORT}",
                f'iifname "{pattern}" ip daddr {RESOLVER_ADDR} {protocol} dport {RESOLVER_PORT}',
                f"dns {devices[0]} {protocol}",
            )
    for device in names.DEVICES:
        peer = (address(names.mesh_addr(1, device)),)
        yield Opening(
            "input",
            _PROBES,
            {**_INCOMING, **_PING, "iif": (device,), "saddr": peer, "daddr": peer},
            f"-i {device} -p icmp -m icmp --icmp-type 8",
            f'iifname "{device}" icmp type echo-request',
            f"probes {device}",
        )
    yield Opening(
        "output",
        "the host's own queries to the resolver",
        {**_TO_RESOLVER, "oif": ("lo",), "protocol": ("udp",)},
        f"-d {RESOLVER_ADDR}/32 -o lo",
        f'oifname "lo" ip daddr {RESOLVER_ADDR}',
        "resolver",
    )
    own = tuple(address(names.mesh_addr(1, device)) for device in names.DEVICES)
    yield Opening(
        "output",
        _PROBES,
        {**_NEW, **_PING, "oif": names.DEVICES, "saddr": own},
        f"-s {names.ALL_ADDRS} -o psw+ -p icmp",
        f'oifname "psw*" ip saddr {names.ALL_ADDRS} ip protocol icmp',
        "probes",
    )
    yield Opening(
        "output",
        "the HTTPS proxy's connections through the mesh",
        {**_NEW, "oif": names.DEVICES, "saddr": own, "protocol": ("tcp",), "uid": (PROXY_UID,)},
        f"-s {names.ALL_ADDRS} -o psw+ -m owner --uid-owner {PROXY_UID}",
        f'oifname "psw*" ip saddr {names.ALL_ADDRS} meta skuid {PROXY_UID}',
        "mesh",
    )
    yield Opening(
        "output",
        "the HTTPS proxy's connections to tasks",
        {**_NEW, "oif": (EGRESS_DEVICE,), "protocol": ("tcp",), "uid": (PROXY_UID,)},
        f"-o {EGRESS_DEVICE} -m owner --uid-owner {PROXY_UID}",
        f'oifname "{EGRESS_DEVICE}" meta skuid {PROXY_UID}',
        "proxy",
    )


def _replication_opening(hook: Hook, way: Literal["i", "o"]) -> Opening:
    """The device's own table decides what may pass."""
    device = names.REPLICATION_DEVICE
    packet: Packet = {**_NEW, "state": ("untracked",), "protocol": ("tcp",), "dport": (REPLICATION_PORTS[0],)}
    return Opening(
        hook,
        "the replication of synchronous volumes",
        {**packet, "iif" if way == "i" else "oif": (device,)},
        f"-{way} {device}",
        f'{way}ifname "{device}"',
        "replication",
    )


_OPENINGS = tuple(_openings())
_WITH_REPLICATION = (*_OPENINGS, _replication_opening("input", "i"), _replication_opening("output", "o"))


def additions(chain: BaseChain, *, replicates: bool = False) -> list[str]:
    """The commands for the chain's program that add the rules which it needs and lacks. ``replicates``: the host
    has the device for synchronous volumes."""
    present = {rule.label for rule in chain.chains.get(chain.name, ())}
    return [
        _insertion(chain, each)
        for each in (_WITH_REPLICATION if replicates else _OPENINGS)
        if each.hook == chain.hook and each.label(chain) not in present and may_drop(chain, each.packet)
    ]


def removals(chain: BaseChain) -> list[str]:
    """The commands for the chain's program that remove our rules."""
    labels = {each.label(chain) for each in _WITH_REPLICATION if each.hook == chain.hook}
    ours = [rule for rule in chain.chains.get(chain.name, ()) if rule.label in labels]
    if chain.program == "nft":
        return [f"delete rule {chain.table} {chain.name} handle {rule.handle}" for rule in ours]
    return [f"-D {chain.name} {rule.label}" for rule in ours]


def _insertion(chain: BaseChain, opening: Opening) -> str:
    if chain.program == "nft":
        return f'{_accept(chain, opening.nftables, "")} comment "{opening.label(chain)}"'
    return _accept(chain, "", opening.iptables)


def _accept(chain: BaseChain, nftables: str, iptables: str) -> str:
    if chain.program == "nft":
        return f"insert rule {chain.table} {chain.name} {nftables} accept"
    return f"-I {chain.name} {iptables} -j ACCEPT"


class BlockedTraffic(NamedTuple):
    """Traffic that a chain drops. Unless it ``is_fault``, the admin may well want that."""

    text: str
    remedy: str
    is_fault: bool = True


UNREADABLE_FILTER = BlockedTraffic(
    "iptables cannot read its table filter, which has rules made by nft, so published ports may fail",
    "run 'pyswarmd --remove-saved-rules', which moves your rules to the table saved_filter, and give them a table "
    "of their own in the rules that are loaded at boot",
)


def _remedy(chain: BaseChain, commands: Sequence[str]) -> str:
    if chain.is_owned:
        return "allow that in the program that owns the table"
    # The shell would remove the quotes around a name, and expand its star.
    quoted = (
        each.replace('"', '\\"').replace("*", "\\*") if chain.program == "nft" else each for each in commands
    )
    script = "; ".join(f"{chain.program} {each}" for each in quoted)
    return f"run '{script}', and add that to the rules that are loaded at boot"


def local_blocks(chains: Sequence[BaseChain], *, replicates: bool = False) -> Iterator[BlockedTraffic]:
    """What is dropped between the host and its containers, on a host whose daemon has made its `additions`."""
    openings = _WITH_REPLICATION if replicates else _OPENINGS
    for chain in chains:
        if shut := [each for each in openings if each.hook == chain.hook and _is_shut(chain, each)]:
            purposes = " and ".join(dict.fromkeys(each.purpose for each in shut))
            yield BlockedTraffic(
                f"{chain} drops {purposes}", _remedy(chain, [_insertion(chain, each) for each in shut])
            )


def _is_shut(chain: BaseChain, opening: Opening) -> bool:
    devices = opening.packet.get("iif", ())
    packets: list[Packet] = [{**opening.packet, "iif": (device,)} for device in devices]
    # Few hosts have the bridge of Docker's own swarm, and it may serve something else.
    return "docker_gwbridge" not in devices and any(drops(chain, each) for each in packets or [opening.packet])


def forward_blocks(chains: Sequence[BaseChain], interfaces: Sequence[str]) -> Iterator[BlockedTraffic]:
    """What is dropped between containers and the host's ``interfaces``."""
    outside, inside = tuple(interfaces), (EGRESS_DEVICE,)
    packets: dict[str, Packet] = {
        "containers' connections to the outside": {**_NEW, "iif": inside, "oif": outside},
        "connections to published ports": {**_NEW, "iif": outside, "oif": inside, "state": ("new", "dnat")},
    }
    # Where the engine has its own chains, it adds what each new bridge needs.
    for chain in (each for each in chains if each.hook == "forward" and not _has_engine_rules(each)):
        if shut := [purpose for purpose, packet in packets.items() if drops(chain, packet)]:
            # The guard and the engine go on deciding what may enter these bridges.
            commands = [
                _accept(chain, f'{way}ifname "{prefix}*"', f"-{way} {prefix}+")
                for prefix in CONTAINER_BRIDGES
                for way in "io"
            ]
            yield BlockedTraffic(
                f"{chain} drops {' and '.join(shut)}", _remedy(chain, commands), len(shut) == len(packets)
            )


def _has_engine_rules(chain: BaseChain) -> bool:
    return chain.name == "FORWARD" and "DOCKER" in chain.chains


class RequiredPort(NamedTuple):
    """A port that other hosts need, and the addresses of those that are known to."""

    number: int
    protocol: str
    sources: tuple[str, ...] = ()

    def __str__(self) -> str:
        return f"{self.number}/{self.protocol}"


def port_blocks(
    chains: Sequence[BaseChain], ports: Sequence[RequiredPort], interfaces: Sequence[str]
) -> Iterator[BlockedTraffic]:
    """The ports that are closed to one of their sources or, if none is known, to everybody."""

    def closed_in(chain: BaseChain) -> list[RequiredPort]:
        return [port for port in ports if any(drops(chain, each) for each in _packets(port, interfaces))]

    for chain in chains:
        if chain.hook != "input" or not (closed := closed_in(chain)):
            continue
        text = f"does not let other hosts in on {', '.join(map(str, closed))}"
        if verb := next((verb for verb, changed in _with_ufw_rule(chain) if not closed_in(changed)), ""):
            yield BlockedTraffic(f"ufw {text}", f"run '{'; '.join(f'ufw {verb} {port}' for port in closed)}'")
        else:
            yield BlockedTraffic(f"{chain} {text}", _remedy(chain, list(_port_rules(chain, closed))))


def _packets(port: RequiredPort, interfaces: Sequence[str]) -> list[Packet]:
    packet: Packet = {**_INCOMING, "iif": tuple(interfaces), "protocol": (port.protocol,), "dport": (port.number,)}
    if port.protocol == "udp":  # WireGuard sends from its own port
        packet = {**packet, "sport": (*_NEW["sport"], port.number)}
    return [{**packet, "saddr": (address(source),)} for source in port.sources] or [packet]


def _with_ufw_rule(chain: BaseChain) -> Iterator[tuple[str, BaseChain]]:
    """The commands of ufw that add a rule, and the chain afterwards. They do not help against others' rules."""
    if (rules := chain.chains.get(_UFW_RULES)) is not None:
        accept = Rule((), RuleAction.ACCEPT)
        for verb, changed in (("allow", (*rules, accept)), ("prepend allow", (accept, *rules))):
            yield verb, chain._replace(chains={**chain.chains, _UFW_RULES: changed})


def _port_rules(chain: BaseChain, ports: Sequence[RequiredPort]) -> Iterator[str]:
    for protocol in ("tcp", "udp"):
        if numbers := ",".join(str(port.number) for port in ports if port.protocol == protocol):
            elements = f"{{ {numbers.replace(',', ', ')} }}"
            yield _accept(chain, f"{protocol} dport {elements}", f"-p {protocol} -m multiport --dports {numbers}")
