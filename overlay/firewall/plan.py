"""Computes the rules that pyswarm needs in the host's firewall, and the traffic that the firewall still blocks.
Pure.

- A packet has to pass every base chain at its hook, so a table of our own cannot undo a drop in another table. The
  traffic that pyswarm needs to and from the host itself, such as containers' DNS queries, therefore gets accept
  rules in each chain that may drop it.
- These rules are inserted at the top of the chain and never moved. A rule that the admin puts before them wins
  until the firewall is reloaded.
- This module adds no rules for traffic that the host forwards, or for the ports that other hosts must reach. If
  such traffic is blocked, that is only reported.
"""

from collections.abc import Iterator, Sequence
from typing import Literal, NamedTuple

from pyswarm.common.drbd.replication_network import REPLICATION_PORTS
from pyswarm.common.network.resolver import RESOLVER_SOCKET_PORT
from pyswarm.overlay.firewall.rules import (
    MESH_ENTRY_RULE,
    BaseChain,
    Hook,
    Packet,
    Rule,
    RuleAction,
    address,
    drops,
    may_drop,
)
from pyswarm.overlay.types import names
from pyswarm.overlay.types.network import EGRESS_DEVICE, RESOLVER_ADDR, bridge_name
from pyswarm.overlay.types.proxy import PROXY_UID

#: The first packet of a connection.
_NEW: Packet = {"family": ("ipv4",), "state": ("new",), "packet_type": ("unicast",), "sport": (50_000,)}
_INCOMING: Packet = {**_NEW, "daddr_type": ("local",)}
#: A query after the guard has redirected it.
_TO_RESOLVER: Packet = {**_INCOMING, "daddr": (address(RESOLVER_ADDR),), "dport": (RESOLVER_SOCKET_PORT,)}
_PING: Packet = {"protocol": ("icmp",), "icmp_type": ("echo-request",)}
_NAMES, _PROBES = "containers' DNS queries", "the probes between hosts"
_UFW_RULES = "ufw-user-input"
#: The name prefixes of pyswarm's devices and of the engine's bridges.
CONTAINER_BRIDGES = ("psw", "docker", "br-")


class Opening(NamedTuple):
    """A firewall rule that pyswarm needs in the base chains at ``hook``, to accept traffic like ``packet``.

    ``iptables`` has the rule's matches as iptables prints them, and ``nftables`` has them in nft's syntax.
    ``purpose`` names the traffic in messages.
    """

    hook: Hook
    purpose: str
    packet: Packet
    iptables: str
    nftables: str
    name: str

    def label(self, chain: BaseChain) -> str:
        """Returns the text by which this rule is recognized among the rules of ``chain``: its comment in nftables,
        and the whole rule in iptables.
        """
        return f"pyswarm {self.name}" if chain.program == "nft" else f"{self.iptables} -j ACCEPT"


def _query_openings() -> Iterator[Opening]:
    """Yields the accept rules for containers' DNS queries to pyswarm's resolver."""
    port = RESOLVER_SOCKET_PORT
    bridges = {"psw*": (EGRESS_DEVICE, bridge_name(4096)), "docker_gwbridge": ("docker_gwbridge",)}
    for pattern, devices in bridges.items():
        for protocol in ("udp", "tcp"):
            yield Opening(
                "input",
                _NAMES,
                {**_TO_RESOLVER, "iif": devices, "protocol": (protocol,)},
                f"-d {RESOLVER_ADDR}/32 -i {pattern.replace('*', '+')} -p {protocol} -m {protocol} --dport {port}",
                f'iifname "{pattern}" ip daddr {RESOLVER_ADDR} {protocol} dport {port}',
                f"queries {devices[0]} {protocol}",
            )


def _openings() -> Iterator[Opening]:
    """Yields the accept rules that every host's firewall needs: for DNS queries to pyswarm's resolver, for the
    pings with which hosts probe each other, and for the HTTPS proxy's connections to tasks.
    """
    yield from _query_openings()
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
    for bridge in names.EGRESS_BRIDGES:
        yield Opening(
            "output",
            "the HTTPS proxy's connections to tasks",
            {**_NEW, "oif": (bridge,), "protocol": ("tcp",), "uid": (PROXY_UID,)},
            f"-o {bridge} -m owner --uid-owner {PROXY_UID}",
            f'oifname "{bridge}" meta skuid {PROXY_UID}',
            "proxy" if bridge == EGRESS_DEVICE else f"proxy {bridge}",
        )


def _replication_opening(hook: Hook, direction: Literal["i", "o"]) -> Opening:
    """Returns the firewall rule that accepts all incoming (``"i"``) or outgoing (``"o"``) traffic of the network
    device through which DRBD replicates volumes. The device's own nftables table decides what may really pass.
    """
    device = names.REPLICATION_DEVICE
    packet: Packet = {**_NEW, "state": ("untracked",), "protocol": ("tcp",), "dport": (REPLICATION_PORTS[0],)}
    return Opening(
        hook,
        "the replication of synchronous volumes",
        {**packet, "iif" if direction == "i" else "oif": (device,)},
        f"-{direction} {device}",
        f'{direction}ifname "{device}"',
        "replication",
    )


_OPENINGS = tuple(_openings())
_WITH_REPLICATION = (*_OPENINGS, _replication_opening("input", "i"), _replication_opening("output", "o"))


def additions(chain: BaseChain, *, replicates: bool = False) -> list[str]:
    """Returns the nft or iptables commands that add to a firewall chain the accept rules which pyswarm needs, for
    example for containers' DNS queries. A rule is added only if ``chain`` lacks the rule and may drop the rule's
    traffic.

    ``replicates`` says that the host has the network device through which DRBD replicates volumes, whose traffic
    must be accepted too.
    """
    present = {rule.label for rule in chain.chains.get(chain.name, ())}
    commands = []
    for opening in _WITH_REPLICATION if replicates else _OPENINGS:
        is_missing = opening.hook == chain.hook and opening.label(chain) not in present
        if is_missing and may_drop(chain, opening.packet):
            commands.append(_insertion(chain, opening))
    return commands


def removals(chain: BaseChain) -> list[str]:
    """Returns the nft or iptables commands that remove pyswarm's rules from ``chain``."""
    labels = {opening.label(chain) for opening in _WITH_REPLICATION if opening.hook == chain.hook}
    ours = [rule for rule in chain.chains.get(chain.name, ()) if rule.label in labels]
    if chain.program == "nft":
        return [f"delete rule {chain.table} {chain.name} handle {rule.handle}" for rule in ours]
    return [f"-D {chain.name} {rule.label}" for rule in ours]


def _insertion(chain: BaseChain, opening: Opening) -> str:
    if chain.program == "nft":
        return f'{_accept_command(chain, opening.nftables, "")} comment "{opening.label(chain)}"'
    return _accept_command(chain, "", opening.iptables)


def _accept_command(chain: BaseChain, nftables: str, iptables: str) -> str:
    """Returns the command that inserts an accept rule at the top of ``chain``, with the matches in ``nftables`` or
    in ``iptables``, whichever manages the chain.
    """
    if chain.program == "nft":
        return f"insert rule {chain.table} {chain.name} {nftables} accept"
    return f"-I {chain.name} {iptables} -j ACCEPT"


class BlockedTraffic(NamedTuple):
    """A finding that the firewall drops some traffic, with advice on how to allow it. ``is_fault`` is false if the
    admin may well want the traffic dropped.
    """

    text: str
    remedy: str
    is_fault: bool = True


UNREADABLE_FILTER = BlockedTraffic(
    "iptables cannot read its table filter, which has rules made by nft, so published ports may fail",
    "run 'pyswarmd --remove-saved-rules', which moves your rules to the table saved_filter, and give them a table "
    "of their own in the rules that are loaded at boot",
)


def _remedy(chain: BaseChain, commands: Sequence[str]) -> str:
    """Returns the advice that tells the admin to run ``commands`` in a shell or, if another program owns the
    table, to allow the traffic in that program.
    """
    if chain.is_owned:
        return "allow that in the program that owns the table"
    if chain.program == "nft":
        # The shell would remove the quotes around a name, and expand its star.
        commands = [command.replace('"', '\\"').replace("*", "\\*") for command in commands]
    script = "; ".join(f"{chain.program} {command}" for command in commands)
    return f"run '{script}', and add that to the rules that are loaded at boot"


def local_blocks(chains: Sequence[BaseChain], *, replicates: bool = False) -> Iterator[BlockedTraffic]:
    """Yields a description, with a remedy, for each firewall chain that certainly drops traffic which pyswarm
    needs to or from the host itself: DNS queries to its resolver, pings between hosts, the HTTPS proxy's
    connections and, if ``replicates``, the replication of volumes.

    It is meant for a host whose daemon has already inserted its accept rules (see `additions`).
    """
    openings = _WITH_REPLICATION if replicates else _OPENINGS
    for chain in chains:
        if blocked := [
            opening for opening in openings if opening.hook == chain.hook and _is_blocked(chain, opening)
        ]:
            purposes = " and ".join(dict.fromkeys(opening.purpose for opening in blocked))
            yield BlockedTraffic(
                f"{chain} drops {purposes}", _remedy(chain, [_insertion(chain, opening) for opening in blocked])
            )


def _is_blocked(chain: BaseChain, opening: Opening) -> bool:
    """Returns whether ``chain`` certainly drops the traffic that ``opening`` is meant to accept, on at least one
    of its input devices if it names any. Always false for ``docker_gwbridge``.
    """
    devices = opening.packet.get("iif", ())
    packets: list[Packet] = [{**opening.packet, "iif": (device,)} for device in devices]
    # Most hosts lack the bridge of Docker's own swarm, so their firewalls need not know it.
    is_optional = "docker_gwbridge" in (*devices, *opening.packet.get("oif", ()))
    return not is_optional and any(drops(chain, packet) for packet in packets or [opening.packet])


def forward_blocks(
    chains: Sequence[BaseChain], interfaces: Sequence[str], *, engine_uses_nftables: bool = False
) -> Iterator[BlockedTraffic]:
    """Yields a description, with a remedy, for each forward chain of a firewall that certainly drops containers'
    egress traffic, or connections to published ports, through the host's ``interfaces``. ``is_fault`` is true only
    if both are dropped.

    A FORWARD chain whose table has the chain DOCKER is skipped, as the Docker Engine adds the necessary rules
    there. An engine that has switched to nftables adds none, but leaves that chain and the policy DROP behind.
    """
    outside, inside = tuple(interfaces), (EGRESS_DEVICE,)
    packets: dict[str, Packet] = {
        "containers' connections to the outside": {**_NEW, "iif": inside, "oif": outside},
        "connections to published ports": {**_NEW, "iif": outside, "oif": inside, "state": ("new", "dnat")},
    }
    for chain in chains:
        if chain.hook != "forward" or (_has_engine_rules(chain) and not engine_uses_nftables):
            continue
        judged = _without_mesh_rule(chain) if engine_uses_nftables else chain
        if blocked := [purpose for purpose, packet in packets.items() if drops(judged, packet)]:
            # The guard's table and the engine's rules still decide what may enter these bridges.
            commands = [
                _accept_command(chain, f'{direction}ifname "{prefix}*"', f"-{direction} {prefix}+")
                for prefix in CONTAINER_BRIDGES
                for direction in "io"
            ]
            text = f"{chain} drops {' and '.join(blocked)}"
            if _has_engine_rules(chain):
                text += ", since the Docker Engine has switched to nftables"
            yield BlockedTraffic(text, _remedy(chain, commands), len(blocked) == len(packets))


def _has_engine_rules(chain: BaseChain) -> bool:
    return chain.name == "FORWARD" and "DOCKER" in chain.chains


def _without_mesh_rule(chain: BaseChain) -> BaseChain:
    """Returns the chain without the rule that pyswarm has added for the routing mesh while the engine used
    iptables. That rule depends on a connection's mark, so no drop would be certain behind it.
    """
    chains = {
        name: tuple(rule for rule in rules if rule.label != MESH_ENTRY_RULE)
        for name, rules in chain.chains.items()
    }
    return chain._replace(chains=chains)


class RequiredPort(NamedTuple):
    """A port of this host that other hosts must be able to reach. ``sources`` are the addresses of the hosts that
    are known to need it.
    """

    number: int
    protocol: str
    sources: tuple[str, ...] = ()

    def __str__(self) -> str:
        return f"{self.number}/{self.protocol}"


def port_blocks(
    chains: Sequence[BaseChain], ports: Sequence[RequiredPort], interfaces: Sequence[str]
) -> Iterator[BlockedTraffic]:
    """Yields a finding for each input chain that closes some of the required ``ports``, with advice on how to open
    them, which usually is a command.

    A port counts as closed if the chain certainly drops the packets of one of its sources or, if no source is
    known, of everybody.
    """

    def closed_in(chain: BaseChain) -> list[RequiredPort]:
        return [port for port in ports if any(drops(chain, packet) for packet in _packets(port, interfaces))]

    for chain in chains:
        if chain.hook != "input" or not (closed := closed_in(chain)):
            continue
        text = f"does not let other hosts in on {', '.join(map(str, closed))}"
        if verb := next((verb for verb, changed in _with_ufw_rule(chain) if not closed_in(changed)), ""):
            yield BlockedTraffic(f"ufw {text}", f"run '{'; '.join(f'ufw {verb} {port}' for port in closed)}'")
        else:
            yield BlockedTraffic(f"{chain} {text}", _remedy(chain, list(_port_rules(chain, closed))))


def _packets(port: RequiredPort, interfaces: Sequence[str]) -> list[Packet]:
    """Returns descriptions of the incoming packets to ``port``, against which firewall rules can be evaluated: one
    for each address in ``port.sources``, or a single one without a source address if there is none.
    """
    packet: Packet = {**_INCOMING, "iif": tuple(interfaces), "protocol": (port.protocol,), "dport": (port.number,)}
    if port.protocol == "udp":  # WireGuard sends from its own port
        packet = {**packet, "sport": (*_NEW["sport"], port.number)}
    return [{**packet, "saddr": (address(source),)} for source in port.sources] or [packet]


def _with_ufw_rule(chain: BaseChain) -> Iterator[tuple[str, BaseChain]]:
    """Yields the ufw subcommands ``allow`` and ``prepend allow``, each with the chain as it would be after the
    subcommand has added an accept rule. Yields nothing if the table lacks ufw's chain ``ufw-user-input``.

    The caller uses this to test whether the subcommand would help, as it may not help against rules of other
    programs.
    """
    if (rules := chain.chains.get(_UFW_RULES)) is not None:
        accept = Rule((), RuleAction.ACCEPT)
        for verb, changed in (("allow", (*rules, accept)), ("prepend allow", (accept, *rules))):
            yield verb, chain._replace(chains={**chain.chains, _UFW_RULES: changed})


def _port_rules(chain: BaseChain, ports: Sequence[RequiredPort]) -> Iterator[str]:
    """Yields the nft or iptables commands that open ``ports`` in ``chain``, one command for each protocol."""
    for protocol in ("tcp", "udp"):
        if numbers := ",".join(str(port.number) for port in ports if port.protocol == protocol):
            elements = f"{{ {numbers.replace(',', ', ')} }}"
            yield _accept_command(
                chain, f"{protocol} dport {elements}", f"-p {protocol} -m multiport --dports {numbers}"
            )
