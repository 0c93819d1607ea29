"""Reads the admin's iptables rules before a move. For a project of Docker Compose, it finds a rule that guards a
port. For a Docker Swarm, it finds the rules that would treat the routing mesh differently after a takeover, and
writes the rules that mean the same in both swarms. Pure.

The chain DOCKER-USER sees a packet after its destination was translated, and the two swarms translate differently:

1. Docker Swarm keeps the published port, and sends the packet to its ingress sandbox on the egress bridge. pyswarm
   sends it to the task's own address and port: through the egress bridge, or through the mesh to another host.
2. In pyswarm, a packet for a task on another host also passes DOCKER-USER on that host.

For each kind of packet, the rules are *reduced*: what is known of the packet is evaluated, and all other
conditions, such as the client's address, stay as text. The rules mean the same if both swarms' packets reduce them
to the same result. A rule counts as the admin's if DOCKER-USER has it, or a chain that DOCKER-USER leads to.
"""

import re
import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cache
from ipaddress import IPv4Address, IPv4Network
from typing import Any, NamedTuple

from pyswarm.overlay.firewall.iptables_text import lines_of, listed_table, words_of
from pyswarm.overlay.types.names import EGRESS_BRIDGES, ENCRYPTED_DEVICE, ENTRY_MARK, ORIGIN_MARK

CHAIN = "DOCKER-USER"
#: The devices that pyswarm's guards know as the bridge of ``docker_gwbridge``.
GUARDED_BRIDGES = EGRESS_BRIDGES
#: Stands for a subnet that is not known, so that any rule with an address may match.
ANY_SUBNET = IPv4Network("0.0.0.0/0")
#: Exempts the connections that another host has admitted to the mesh. No connection has this mark in Docker Swarm.
_FROM_OTHER_HOST = f"-m connmark --mark {ORIGIN_MARK:#x}/{ORIGIN_MARK:#x} -j RETURN"
_OUTSIDE_MESH = f"-m connmark ! --mark {ENTRY_MARK:#x}/{ENTRY_MARK:#x}"
#: The options that look at the task's end of a connection: in a packet to the task, and in a reply.
_TASK_OPTIONS = {
    "ORIGINAL": ("-o", "-d", "--dst-range", "--dport", "--dports", "--ctreplsrc", "--ctreplsrcport"),
    "REPLY": ("-i", "-s", "--src-range", "--sport", "--sports", "--ctreplsrc", "--ctreplsrcport"),
}
_DEVICE_OPTIONS = ("-i", "-o")
_PORT_OPTIONS = ("--dport", "--dports", "--sport", "--sports", "--ctreplsrcport")
#: The extensions that match only by their options. Others, such as ``socket``, are a condition by themselves.
_PLAIN_EXTENSIONS = ("comment", "connmark", "conntrack", "iprange", "multiport", "state", "tcp", "udp")
_VERDICTS = ("ACCEPT", "DROP", "REJECT", "RETURN")
_HARMLESS_TARGETS = ("", "ACCEPT", "RETURN", "LOG", "NFLOG")
#: The directions and states of a connection's packets.
_PHASES = (("ORIGINAL", "NEW"), ("ORIGINAL", "ESTABLISHED"), ("REPLY", "ESTABLISHED"))


class MeshPort(NamedTuple):
    """A published port of the routing mesh."""

    protocol: str
    published: int
    target: int


class MeshPaths(NamedTuple):
    """Where a host forwards the packets of the routing mesh."""

    #: The device and the subnet of ``docker_gwbridge``, and the address of Docker Swarm's ingress sandbox there.
    bridge: str
    bridge_subnet: IPv4Network
    sandbox: IPv4Network
    #: The subnet that has the addresses at which pyswarm reaches the tasks of other hosts.
    ingress_subnet: IPv4Network
    has_other_hosts: bool


class ChangedRule(NamedTuple):
    """A rule whose meaning would change for ``ports``, as ``iptables -S`` prints it.

    ``commands`` give the rule the same meaning in both swarms. There is no command if no such rule is known.
    """

    rule: str
    ports: Sequence[MeshPort]
    commands: Sequence[str]


class Review(NamedTuple):
    """What a host's rules need. The commands count on being run in the order of the fields."""

    changed: Sequence[ChangedRule]
    #: The command that keeps the rules from dropping what another host has admitted, if they might.
    exemption: str


class _Packet(NamedTuple):
    """What is known of a packet of the mesh. ``device``, ``addrs`` and ``task_port`` describe the task's end."""

    port: MeshPort
    direction: str
    state: str
    device: str
    addrs: IPv4Network
    task_port: int
    mark: int = 0


class _Condition(NamedTuple):
    """An option of a rule, with its values. ``extension`` is the name after the last ``-m`` before it."""

    extension: str
    option: str
    value: str
    is_negated: bool

    def __str__(self) -> str:
        return f"{'! ' * self.is_negated}{self.option} {self.value}".strip()


class _Rule(NamedTuple):
    """A rule. ``number`` is its position in the host's chain, and 0 for a rule that a remedy adds."""

    chain: str
    number: int
    text: str
    conditions: tuple[_Condition, ...]
    #: The words from ``-j`` or ``-g`` on.
    action: tuple[str, ...]

    @property
    def target(self) -> str:
        return self.action[1] if len(self.action) > 1 else ""

    @property
    def is_final(self) -> bool:
        """Whether a packet that matches sees no later rule of the chain."""
        return self.target in _VERDICTS or self.action[:1] == ("-g",)


class _Step(NamedTuple):
    """A reduced rule. ``inner`` is the reduced chain to which the rule leads, if it leads to a chain."""

    open_conditions: frozenset[str]
    action: tuple[str, ...]
    inner: "tuple[_Step, ...]"
    may_drop: bool


_Chains = dict[str, list[_Rule]]


def review(listing: str, ports: Sequence[MeshPort], paths: MeshPaths) -> Review:
    """Judges a host's rules. ``listing`` is the table ``filter`` as ``iptables -S`` prints it."""
    chains = _chains_in(listing)
    pairs = [pair for port in ports for pair in _packets_of_both_swarms(port, paths)]
    changed: dict[_Rule, ChangedRule] = {}
    # Correcting a rule changes which later rules a packet reaches, so each correction is followed by a new search.
    while rule := next(_causes(chains, pairs, changed), None):
        differing = [pair for pair in pairs if _open_conditions(rule, pair[0]) != _open_conditions(rule, pair[1])]
        affected = list(dict.fromkeys(before.port for before, _ in differing))
        reaching = [pair for pair in pairs if rule in _reduced(chains, pair[0])[1]]
        texts = _equivalents(rule, differing, reaching)
        changed[rule] = ChangedRule(f"-A {rule.chain} {rule.text}", affected, _commands(rule, texts))
        if texts:
            at = chains[rule.chain].index(rule)
            chains[rule.chain][at : at + 1] = (_parsed(rule.chain, 0, text) for text in texts)
    arriving = (packet for port in ports for packet in _packets_from_other_host(port, paths))
    is_dropped = paths.has_other_hosts and any(_reduced(chains, packet)[0] for packet in arriving)
    # The last rule of a chain comes first, so that no command moves a rule whose number a later command names.
    ordered = sorted(changed, key=lambda rule: (rule.chain, -rule.number))
    exemption = f"iptables -I {CHAIN} {_FROM_OTHER_HOST}" if is_dropped else ""
    return Review([changed[rule] for rule in ordered], exemption)


def guarding_rule(listing: str, port: MeshPort, bridge: str, addrs: IPv4Network) -> str:
    """Returns a rule that may drop new connections to a port that the engine publishes for a container, or an
    empty text if all clients pass. The container has one of ``addrs``, on the device ``bridge``. ``listing`` is
    the table ``filter`` as ``iptables -S`` prints it.
    """
    chains = _chains_in(listing)
    steps, matched = _reduced(chains, _Packet(port, "ORIGINAL", "NEW", bridge, addrs, port.target))
    if not _drops_before_accepting(steps):
        return ""
    rule = next(rule for rule in _in_order(chains, CHAIN, matched) if _may_drop(rule, chains))
    return f"-A {rule.chain} {rule.text}"


def _drops_before_accepting(steps: Iterable[_Step]) -> bool:
    """Returns whether a reduced chain may drop a packet before a step accepts the packet for certain."""
    for step in steps:
        if _drops_before_accepting(step.inner) if step.inner else step.may_drop:
            return True
        if _certainly_accepts(step):
            return False
    return False


def _certainly_accepts(step: _Step) -> bool:
    """Returns whether each packet that a step does not drop is accepted by that step or by its chain."""
    if step.open_conditions:
        return False
    for inner in step.inner:
        if _certainly_accepts(inner):
            return True
        if inner.action == ("-j", "RETURN") or inner.action[:1] == ("-g",):
            return False
    return step.action == ("-j", "ACCEPT")


def _may_drop(rule: _Rule, chains: _Chains) -> bool:
    """Returns whether a rule's target is neither one of the chains nor known to be harmless."""
    return rule.target not in chains and rule.target not in _HARMLESS_TARGETS


def bridge_of(network: Mapping[str, Any]) -> str:
    """Returns the name of the device of a bridge network, as the engine inspects it."""
    return (network.get("Options") or {}).get("com.docker.network.bridge.name") or f"br-{network['Id'][:12]}"


def subnet_of(network: Mapping[str, Any]) -> IPv4Network:
    """Returns the IPv4 subnet of a network, or ``ANY_SUBNET`` if the network has none."""
    subnets = (config.get("Subnet") or "" for config in (network.get("IPAM") or {}).get("Config") or ())
    return next((IPv4Network(subnet, strict=False) for subnet in subnets if "." in subnet), ANY_SUBNET)


def rules_naming(listing: str, device: str) -> list[str]:
    """Returns the admin's rules that name a device, from the table ``filter`` as ``iptables -S`` prints it."""
    chains, reached = _chains_in(listing), [CHAIN]
    found = []
    for chain in reached:
        for rule in chains.get(chain, ()):
            if rule.target in chains and rule.target not in reached:
                reached.append(rule.target)
            if any(c.option in _DEVICE_OPTIONS and _is_named(device, c.value) for c in rule.conditions):
                found.append(f"-A {chain} {rule.text}")
    return found


def _chains_in(listing: str) -> _Chains:
    return {
        chain: [_parsed(chain, number, text) for number, text in enumerate(texts, 1)]
        for chain, texts in listed_table(lines_of(listing)).rules.items()
    }


def _parsed(chain: str, number: int, text: str) -> _Rule:
    words = words_of(text)
    end = next((at for at, word in enumerate(words) if word in ("-j", "-g")), len(words))
    conditions: list[_Condition] = []
    extension, is_negated = "", False
    for word in words[:end]:
        if word.startswith("-") and not (conditions and conditions[-1][1:3] == ("--comment", "")):
            conditions.append(_Condition(extension, word, "", is_negated))
        elif word != "!" and conditions:
            conditions[-1] = conditions[-1]._replace(value=f"{conditions[-1].value} {word}".strip())
            if conditions[-1].option == "-m":
                extension = word
        is_negated = word == "!"
    kept = (c for c in conditions if not (c.option == "-m" and c.value in _PLAIN_EXTENSIONS))
    return _Rule(chain, number, text, tuple(kept), tuple(words[end:]))


def _packets_of_both_swarms(port: MeshPort, paths: MeshPaths) -> Iterator[tuple[_Packet, _Packet]]:
    """Yields each kind of packet as the host that a client asks forwards it: in Docker Swarm, and in pyswarm."""
    for direction, state in _PHASES:
        before = _Packet(port, direction, state, paths.bridge, paths.sandbox, port.published)
        after = before._replace(task_port=port.target, mark=ENTRY_MARK)
        yield before, after._replace(addrs=paths.bridge_subnet)
        yield before, after._replace(device=ENCRYPTED_DEVICE, addrs=paths.ingress_subnet)


def _packets_from_other_host(port: MeshPort, paths: MeshPaths) -> Iterator[_Packet]:
    """Yields each kind of packet as the task's host forwards it, which never learns the published port."""
    seen = port._replace(published=port.target)
    for direction, state in _PHASES:
        yield _Packet(seen, direction, state, paths.bridge, paths.bridge_subnet, port.target, ORIGIN_MARK)


def _causes(
    chains: _Chains, pairs: Iterable[tuple[_Packet, _Packet]], known: Mapping[_Rule, ChangedRule]
) -> Iterator[_Rule]:
    """Yields the host's rules that match only one of a pair of packets, if the chains treat the two differently.
    The ``known`` rules are left out.
    """
    for before, after in pairs:
        (steps_before, rules_before), (steps_after, rules_after) = (
            _reduced(chains, before),
            _reduced(chains, after),
        )
        if steps_before == steps_after:
            continue
        for rule in _in_order(chains, CHAIN, rules_before | rules_after):
            is_new = rule.number and rule not in known
            if is_new and _open_conditions(rule, before) != _open_conditions(rule, after):
                yield rule


def _in_order(chains: _Chains, chain: str, chosen: set[_Rule]) -> Iterator[_Rule]:
    """Yields the ``chosen`` rules in the order in which a packet meets them."""
    for rule in chains.get(chain, ()):
        if rule in chosen:
            yield rule
            yield from _in_order(chains, rule.target, chosen)


def _reduced(chains: _Chains, packet: _Packet) -> tuple[tuple[_Step, ...], set[_Rule]]:
    """Returns DOCKER-USER reduced for a packet, and the rules that the packet may match. The reduced chain is
    empty if the packet certainly passes.
    """
    matched: set[_Rule] = set()

    @cache
    def reduce(chain: str) -> tuple[_Step, ...]:
        steps: dict[_Step, None] = {}
        for rule in chains.get(chain, ()):
            if (conditions := _open_conditions(rule, packet)) is None:
                continue
            inner = reduce(rule.target)
            may_drop = _may_drop(rule, chains) or any(step.may_drop for step in inner)
            step = _Step(conditions, rule.action, inner, may_drop)
            if step not in steps:
                steps[step] = None
                matched.add(rule)
            if rule.is_final and not conditions:
                break
        return tuple(steps)

    steps = list(reduce(CHAIN))
    # Both swarms accept the mesh's packets after DOCKER-USER, so whatever follows the last drop changes nothing.
    while steps and not steps[-1].may_drop:
        steps.pop()
    return tuple(steps), matched


def _open_conditions(rule: _Rule, packet: _Packet) -> frozenset[str] | None:
    """Returns the conditions of a rule that cannot be decided for a packet, or None if the rule does not match."""
    found = set()
    for condition in rule.conditions:
        is_met = _is_met(condition, packet)
        if is_met is None and _looks_at_task(condition, packet.direction):
            found.add(f"{condition} for {packet.addrs}:{packet.task_port}")
        elif is_met is None:
            found.add(str(condition))
        elif is_met == condition.is_negated:
            return None
    return frozenset(found)


def _looks_at_task(condition: _Condition, direction: str) -> bool:
    return condition.option in _TASK_OPTIONS[direction] or _is_opaque(condition, direction)


def _is_opaque(condition: _Condition, direction: str) -> bool:
    """Returns whether a condition looks at the task's end in a way that is not evaluated, as an ipset does."""
    is_destination_set = condition.option == "--match-set" and "dst" in condition.value.rpartition(" ")[2]
    return direction == "ORIGINAL" and (is_destination_set or condition.option in ("--ports", "--physdev-out"))


def _is_met(condition: _Condition, packet: _Packet) -> bool | None:
    """Returns whether a packet meets a condition, whose negation is ignored. Returns None if that is unknown."""
    option, value = condition.option, condition.value
    try:
        if option in _TASK_OPTIONS[packet.direction]:
            if option in _DEVICE_OPTIONS:
                return _is_named(packet.device, value)
            return _has_port(value, packet.task_port) if option in _PORT_OPTIONS else _covers(value, packet.addrs)
        if option == "--ctorigdstport":
            return _has_port(value, packet.port.published)
        if option == "--mark" and condition.extension == "connmark":
            return _has_mark(value, packet.mark)
    except ValueError:
        return None
    if option in _DEVICE_OPTIONS and packet.mark == ORIGIN_MARK:
        return _is_named(ENCRYPTED_DEVICE, value)
    return {
        "-p": value == packet.port.protocol,
        "--state": packet.state in value.split(","),
        "--ctstate": not {packet.state, "DNAT"}.isdisjoint(value.split(",")),
        "--ctdir": value == packet.direction,
        "--comment": True,
    }.get(option)


def _is_named(device: str, pattern: str) -> bool:
    return device.startswith(pattern[:-1]) if pattern.endswith("+") else device == pattern


def _has_port(ranges: str, port: int) -> bool:
    bounds = (item.partition(":") for item in ranges.split(","))
    return any(int(first) <= port <= int(last or first) for first, _, last in bounds)


def _has_mark(text: str, mark: int) -> bool | None:
    """Returns whether a connection has a mark such as ``0x1/0x3``, or None if that depends on the admin's bits."""
    wanted, _, mask = text.partition("/")
    if not mask or int(mask, 0) & ~(ENTRY_MARK | ORIGIN_MARK):
        return None
    return mark & int(mask, 0) == int(wanted, 0)


def _covers(text: str, addrs: IPv4Network) -> bool | None:
    """Returns whether a subnet or a range of addresses has all of ``addrs``, or None if it has only some."""
    if "-" in text:
        first, last = map(IPv4Address, text.split("-"))
    else:
        subnet = IPv4Network(text, strict=False)
        first, last = subnet[0], subnet[-1]
    if last < addrs[0] or addrs[-1] < first:
        return False
    return True if first <= addrs[0] and addrs[-1] <= last else None


def _equivalents(
    rule: _Rule, differing: Sequence[tuple[_Packet, _Packet]], reaching: Sequence[tuple[_Packet, _Packet]]
) -> list[str]:
    """Returns the rules that match in both swarms what ``rule`` matches in Docker Swarm, if they are known.
    ``differing`` has the pairs of packets that the rule tells apart, and ``reaching`` those that it may match in
    Docker Swarm.
    """
    if any(_is_opaque(condition, "ORIGINAL") for condition in rule.conditions):
        return []
    # The rule itself stays for all other traffic, but must not match more of the mesh than before.
    gained = [before for before, after in differing if _open_conditions(rule, after) is not None]
    exclusions = list(dict.fromkeys(_exclusion(rule, before) for before in gained))
    kept = " ".join((_spelled(rule.conditions), *exclusions, *rule.action)) if exclusions else rule.text
    narrowed = _parsed(rule.chain, 0, kept)
    lost = (before for before, after in reaching if _open_conditions(narrowed, after) is None)
    return [*dict.fromkeys(_by_published_port(rule, before) for before in lost), kept]


def _exclusion(rule: _Rule, before: _Packet) -> str:
    """Returns a condition that keeps a rule from matching the packet in pyswarm, and changes nothing else."""
    own = (c for c in rule.conditions if c.option in _PORT_OPTIONS and _looks_at_task(c, before.direction))
    if any(_is_met(condition, before) == condition.is_negated for condition in own):
        return f"-m conntrack ! --ctorigdstport {before.port.published}"
    return _OUTSIDE_MESH


def _by_published_port(rule: _Rule, packet: _Packet) -> str:
    """Returns the rule for one port of the mesh and one direction, without its conditions on the task's end."""
    kept = [c for c in rule.conditions if c.option != "-p" and not _looks_at_task(c, packet.direction)]
    port = f"-m conntrack --ctstate DNAT --ctorigdstport {packet.port.published} --ctdir {packet.direction}"
    return " ".join(filter(None, (f"-p {packet.port.protocol}", _spelled(kept), port, *rule.action)))


def _spelled(conditions: Iterable[_Condition]) -> str:
    """Returns conditions as the options of a rule."""
    words = []
    for condition in conditions:
        if condition.extension in _PLAIN_EXTENSIONS and condition.option.startswith("--"):
            words.append(f"-m {condition.extension}")
        words.append(str(condition))
    return " ".join(words)


def _commands(rule: _Rule, texts: Sequence[str]) -> list[str]:
    """Returns the commands that replace a rule with the rules in ``texts``, and none if ``texts`` is empty."""
    added = [text for text in texts if text != rule.text]
    commands = [f"-I {rule.chain} {number} {text}" for number, text in enumerate(added, rule.number)]
    if texts and rule.text not in texts:
        commands.append(f"-D {rule.chain} {rule.text}")
    return [f"iptables {' '.join(map(_for_shell, words_of(command)))}" for command in commands]


def _for_shell(word: str) -> str:
    """Returns a word of a rule, which iptables may have quoted, as a shell needs it."""
    if word == "!":
        return word
    is_quoted = len(word) > 1 and word[0] == word[-1] == '"'
    return shlex.quote(re.sub(r"\\(.)", r"\1", word[1:-1]) if is_quoted else word)
