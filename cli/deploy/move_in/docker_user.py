"""Reads the admin's iptables rules before a move, and evaluates them for the packets of a published port. Pure.

A rule counts as the admin's if DOCKER-USER has it, or a chain that DOCKER-USER leads to. For a kind of packet, the
rules are *reduced*: what is known of the packet is evaluated, and all other conditions, such as the client's
address, stay as text. A jump to a jail of fail2ban may drop any packet, whoever is banned at the moment.
"""

from collections.abc import Iterable, Iterator, Mapping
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
#: The options that look at the task's end of a connection: in a packet to the task, and in a reply.
_TASK_OPTIONS = {
    "ORIGINAL": ("-o", "-d", "--dst-range", "--dport", "--dports", "--ctreplsrc", "--ctreplsrcport"),
    "REPLY": ("-i", "-s", "--src-range", "--sport", "--sports", "--ctreplsrc", "--ctreplsrcport"),
}
_DEVICE_OPTIONS = ("-i", "-o")
PORT_OPTIONS = ("--dport", "--dports", "--sport", "--sports", "--ctreplsrcport")
#: The extensions that match only by their options. Others, such as ``socket``, are a condition by themselves.
PLAIN_EXTENSIONS = ("comment", "connmark", "conntrack", "iprange", "multiport", "state", "tcp", "udp")
_VERDICTS = ("ACCEPT", "DROP", "REJECT", "RETURN")
_HARMLESS_TARGETS = ("", "ACCEPT", "RETURN", "LOG", "NFLOG")
#: The start of the name of a chain or an ipset in which fail2ban lists the clients that a jail has banned.
JAIL_PREFIX = "f2b-"


class MeshPort(NamedTuple):
    """A published port of the routing mesh."""

    protocol: str
    published: int
    target: int


class MeshPacket(NamedTuple):
    """What is known of a packet of the mesh. ``device``, ``addrs`` and ``task_port`` describe the task's end."""

    port: MeshPort
    direction: str
    state: str
    device: str
    addrs: IPv4Network
    task_port: int
    mark: int = 0


class RuleCondition(NamedTuple):
    """An option of a rule, with its values. ``extension`` is the name after the last ``-m`` before it."""

    extension: str
    option: str
    value: str
    is_negated: bool

    def __str__(self) -> str:
        return f"{'! ' * self.is_negated}{self.option} {self.value}".strip()


class AdminRule(NamedTuple):
    """A rule. ``number`` is its position in the host's chain, and 0 for a rule that a remedy adds."""

    chain: str
    number: int
    text: str
    conditions: tuple[RuleCondition, ...]
    #: The words from ``-j`` or ``-g`` on.
    action: tuple[str, ...]

    @property
    def target(self) -> str:
        return self.action[1] if len(self.action) > 1 else ""

    @property
    def line(self) -> str:
        """The rule as ``iptables -S`` prints it."""
        return f"-A {self.chain} {self.text}"

    @property
    def jail(self) -> str:
        """The name under which fail2ban lists the clients that this rule bans; empty for any other rule."""
        sets = (c.value.partition(" ")[0] for c in self.conditions if c.option == "--match-set")
        listed = (name for name in (self.target, *sets) if name.startswith(JAIL_PREFIX))
        return next(listed, "").removeprefix(JAIL_PREFIX)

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


Chains = dict[str, list[AdminRule]]


def guarding_rule(listing: str, port: MeshPort, bridge: str, addrs: IPv4Network) -> str:
    """Returns a rule that may drop new connections to a port that the engine publishes for a container, or an
    empty text if all clients pass. The container has one of ``addrs``, on the device ``bridge``. ``listing`` is
    the table ``filter`` as ``iptables -S`` prints it.
    """
    chains = chains_in(listing)
    steps, matched = reduced(chains, MeshPacket(port, "ORIGINAL", "NEW", bridge, addrs, port.target))
    if not _drops_before_accepting(steps):
        return ""
    rule = next(rule for rule in in_order(chains, CHAIN, matched) if _may_drop(rule, chains))
    return rule.line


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


def _may_drop(rule: AdminRule, chains: Chains) -> bool:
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
    chains = chains_in(listing)
    return [
        rule.line
        for chain in admins_chains(chains)
        for rule in chains.get(chain, ())
        if any(c.option in _DEVICE_OPTIONS and _is_named(device, c.value) for c in rule.conditions)
    ]


def admins_chains(chains: Chains) -> list[str]:
    """Returns the names of DOCKER-USER and of the chains that it leads to."""
    reached = [CHAIN]
    for chain in reached:
        for rule in chains.get(chain, ()):
            if rule.target in chains and rule.target not in reached:
                reached.append(rule.target)
    return reached


def chains_in(listing: str) -> Chains:
    """Parses the table ``filter`` as ``iptables -S`` prints it. The chains of jails are left out, so that a jump
    to a jail counts like any target that may drop a packet.
    """
    return {
        chain: [parsed_rule(chain, number, text) for number, text in enumerate(texts, 1)]
        for chain, texts in listed_table(lines_of(listing)).rules.items()
        if not chain.startswith(JAIL_PREFIX)
    }


def parsed_rule(chain: str, number: int, text: str) -> AdminRule:
    """Parses a rule, whose ``text`` lacks the words ``-A CHAIN``."""
    words = words_of(text)
    end = next((at for at, word in enumerate(words) if word in ("-j", "-g")), len(words))
    conditions: list[RuleCondition] = []
    extension, is_negated = "", False
    for word in words[:end]:
        if word.startswith("-") and not (conditions and conditions[-1][1:3] == ("--comment", "")):
            conditions.append(RuleCondition(extension, word, "", is_negated))
        elif word != "!" and conditions:
            conditions[-1] = conditions[-1]._replace(value=f"{conditions[-1].value} {word}".strip())
            if conditions[-1].option == "-m":
                extension = word
        is_negated = word == "!"
    kept = (c for c in conditions if not (c.option == "-m" and c.value in PLAIN_EXTENSIONS))
    return AdminRule(chain, number, text, tuple(kept), tuple(words[end:]))


def in_order(chains: Chains, chain: str, chosen: set[AdminRule]) -> Iterator[AdminRule]:
    """Yields the ``chosen`` rules in the order in which a packet meets them."""
    for rule in chains.get(chain, ()):
        if rule in chosen:
            yield rule
            yield from in_order(chains, rule.target, chosen)


def reduced(chains: Chains, packet: MeshPacket) -> tuple[tuple[_Step, ...], set[AdminRule]]:
    """Returns DOCKER-USER reduced for a packet, and the rules that the packet may match. The reduced chain is
    empty if the packet certainly passes.
    """
    matched: set[AdminRule] = set()

    @cache
    def reduce(chain: str) -> tuple[_Step, ...]:
        steps: dict[_Step, None] = {}
        for rule in chains.get(chain, ()):
            if (conditions := open_conditions(rule, packet)) is None:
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


def open_conditions(rule: AdminRule, packet: MeshPacket) -> frozenset[str] | None:
    """Returns the conditions of a rule that cannot be decided for a packet, or None if the rule does not match."""
    found = set()
    for condition in rule.conditions:
        outcome = is_met(condition, packet)
        if outcome is None and looks_at_task(condition, packet.direction):
            found.add(f"{condition} for {packet.addrs}:{packet.task_port}")
        elif outcome is None:
            found.add(str(condition))
        elif outcome == condition.is_negated:
            return None
    return frozenset(found)


def looks_at_task(condition: RuleCondition, direction: str) -> bool:
    """Returns whether a condition depends on the task's device, address or port."""
    return condition.option in _TASK_OPTIONS[direction] or is_opaque(condition, direction)


def is_opaque(condition: RuleCondition, direction: str) -> bool:
    """Returns whether a condition looks at the task's end in a way that is not evaluated, as an ipset does."""
    is_destination_set = condition.option == "--match-set" and "dst" in condition.value.rpartition(" ")[2]
    return direction == "ORIGINAL" and (is_destination_set or condition.option in ("--ports", "--physdev-out"))


def is_met(condition: RuleCondition, packet: MeshPacket) -> bool | None:
    """Returns whether a packet meets a condition, whose negation is ignored. Returns None if that is unknown."""
    option, value = condition.option, condition.value
    try:
        if option in _TASK_OPTIONS[packet.direction]:
            if option in _DEVICE_OPTIONS:
                return _is_named(packet.device, value)
            return has_port(value, packet.task_port) if option in PORT_OPTIONS else _covers(value, packet.addrs)
        if option == "--ctorigdstport":
            return has_port(value, packet.port.published)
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


def has_port(ranges: str, port: int) -> bool:
    """Returns whether a list such as ``80,8000:8100`` has a port. Raises ValueError for any other text."""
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
