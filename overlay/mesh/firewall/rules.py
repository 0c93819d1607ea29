"""Rules of iptables and nftables in one form, and what they do with a packet. Pure.

Not all is known of a packet, and not every match is understood. So a chain yields all verdicts that are possible.
"""

from collections.abc import Mapping
from enum import Enum, auto
from functools import cache
from ipaddress import IPv4Address, IPv4Network
from typing import Literal, NamedTuple

#: ``unknown`` is for matches that are not understood; no packet has it.
Field = Literal[
    "family", "iif", "oif", "saddr", "daddr", "daddr_type", "packet_type", "protocol", "sport", "dport",
    "icmp_type", "state", "uid", "unknown",
]  # fmt: skip
Hook = Literal["input", "output", "forward"]
#: The values that each field may have; addresses are numbers. A field that is missing may have any.
Packet = Mapping[Field, tuple[str | int, ...]]


class RuleAction(Enum):
    """What a rule does with a packet that matches."""

    ACCEPT = auto()
    DROP = auto()
    RETURN = auto()
    JUMP = auto()
    GOTO = auto()
    CONTINUE = auto()


class Match(NamedTuple):
    """Whether a field has one of the values. A name that ends with ``*`` is a prefix."""

    field: Field
    values: tuple[str | range, ...] = ()
    is_negated: bool = False


UNKNOWN = Match("unknown")


class Rule(NamedTuple):
    """``label`` is the rule's text in iptables, and its comment in nftables, where it has a ``handle``."""

    matches: tuple[Match, ...]
    action: RuleAction
    target: str = ""
    label: str = ""
    handle: int = 0


class BaseChain(NamedTuple):
    """A chain that packets enter. ``program`` changes it: ``nft``, or one of iptables' commands. ``chains`` are
    all those of its ``table``, which in nftables has the family too."""

    program: str
    table: str
    name: str
    hook: Hook
    policy: RuleAction
    chains: Mapping[str, tuple[Rule, ...]]
    #: Whether only the process that made the table may change it.
    is_owned: bool = False

    def __str__(self) -> str:
        if self.program == "nft":
            return f"the chain {self.name} of the nftables table {self.table}"
        return f"the chain {self.name} of {self.program}"


def address(text: str) -> int:
    """An address as packets have it. Raises ValueError."""
    return int(IPv4Address(text))


def subnet(text: str) -> range:
    """The addresses of a subnet, as matches have them. Raises ValueError."""
    network = IPv4Network(text, strict=False)
    return range(int(network.network_address), int(network.broadcast_address) + 1)


_LOOPBACK = subnet("127.0.0.0/8")


def may_drop(chain: BaseChain, packet: Packet) -> bool:
    """Whether the chain drops or rejects some packets of this kind."""
    return RuleAction.DROP in _verdicts(chain, packet)


def drops(chain: BaseChain, packet: Packet) -> bool:
    """Whether the chain drops or rejects all packets of this kind."""
    return RuleAction.ACCEPT not in _verdicts(chain, packet)


def _verdicts(base: BaseChain, packet: Packet) -> set[RuleAction]:
    @cache
    def walk(name: str) -> frozenset[RuleAction]:
        found: set[RuleAction] = set()
        for rule in base.chains.get(name, ()):
            results = {_matches(match, packet) for match in rule.matches}
            if False in results:
                continue
            outcomes = walk(rule.target) if rule.action in (RuleAction.JUMP, RuleAction.GOTO) else {rule.action}
            resumes = RuleAction.RETURN if rule.action is RuleAction.JUMP else RuleAction.CONTINUE
            found |= outcomes - {resumes}
            if None not in results and resumes not in outcomes:
                return frozenset(found)
        return frozenset({*found, RuleAction.RETURN})

    return {base.policy if verdict is RuleAction.RETURN else verdict for verdict in walk(base.name)}


def _matches(match: Match, packet: Packet) -> bool | None:
    """None if that depends on something unknown."""
    if match.field in packet:
        results = {any(_has(wanted, value) for wanted in match.values) for value in packet[match.field]}
        return results.pop() != match.is_negated if len(results) == 1 else None
    is_loopback = all(isinstance(each, range) and each[0] in _LOOPBACK for each in match.values)
    return match.is_negated if match.field in ("saddr", "daddr") and is_loopback else None


def _has(wanted: str | range, value: str | int) -> bool:
    if isinstance(wanted, range):
        return isinstance(value, int) and value in wanted
    return str(value).startswith(wanted[:-1]) if wanted.endswith("*") else value == wanted
