"""Represents the rules of iptables and nftables in one form, and evaluates what they do with a packet. Pure.

Some fields of a packet are unknown, and some matches are not understood. So evaluating a chain gives all verdicts
that are possible.
"""

from collections.abc import Mapping
from enum import Enum, auto
from functools import cache
from ipaddress import IPv4Address, IPv4Network
from typing import Literal, NamedTuple

from pyswarm.overlay.types.names import ENTRY_MARK, ORIGIN_MARK

#: The iptables rule that accepts the connections which have entered the routing mesh on this host.
MESH_ENTRY_RULE = f"-m connmark --mark {ENTRY_MARK:#x}/{ENTRY_MARK | ORIGIN_MARK:#x} -j ACCEPT"
#: ``unknown`` is for matches that are not understood; no packet has it.
Field = Literal[
    "family", "iif", "oif", "saddr", "daddr", "daddr_type", "packet_type", "protocol", "sport", "dport",
    "icmp_type", "state", "uid", "unknown",
]  # fmt: skip
Hook = Literal["input", "output", "forward"]
#: A kind of packet, described by the values that each field may have. Addresses are integers. A field that is
#: missing may have any value.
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
    """One condition of a firewall rule: that a packet's ``field`` has one of the ``values``, or none of them if
    ``is_negated``. A value is a range of numbers or a string. A string that ends with ``*``, such as ``psw*``,
    matches by prefix.
    """

    field: Field
    values: tuple[str | range, ...] = ()
    is_negated: bool = False


UNKNOWN = Match("unknown")


class Rule(NamedTuple):
    """A firewall rule, which applies ``action`` to the packets that satisfy all ``matches``.

    ``target`` is the chain of a jump or goto. ``label`` is the rule's text in iptables, and its comment in
    nftables. Only rules of nftables have a ``handle``.
    """

    matches: tuple[Match, ...]
    action: RuleAction
    target: str = ""
    label: str = ""
    handle: int = 0


class BaseChain(NamedTuple):
    """A firewall chain at which packets enter a table, such as INPUT, together with the rules of the whole table.

    ``program`` is the command that changes the chain: ``nft``, or one of iptables' commands. ``chains`` has the
    rules of every chain in ``table``. In nftables, ``table`` includes the family, as in ``inet filter``.
    """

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


def with_unknown_verdict(rule: Rule) -> list[Rule]:
    """Returns the two rules that stand for a rule whose verdict is not understood. One may accept the packets that
    ``rule`` matches, and the other may drop them.
    """
    matches = (*rule.matches, UNKNOWN)
    return [rule._replace(matches=matches, action=action) for action in (RuleAction.ACCEPT, RuleAction.DROP)]


def address(text: str) -> int:
    """Converts an IPv4 address to the integer that a `Packet` uses. Raises ValueError."""
    return int(IPv4Address(text))


def subnet(text: str) -> range:
    """Converts an IPv4 subnet to the range of integers that a `Match` uses. Raises ValueError."""
    if "." in text.partition("/")[2]:
        # iptables prints a mask this way if it is no prefix. IPv4Network would read 0.0.0.255 as /24.
        raise ValueError(f"the mask of {text} is no prefix")
    network = IPv4Network(text, strict=False)
    return range(int(network.network_address), int(network.broadcast_address) + 1)


_LOOPBACK = subnet("127.0.0.0/8")
#: How many jumps in a row are followed. nftables allows no more, but the legacy backend of iptables has no limit.
_MAX_JUMPS = 16


def may_drop(chain: BaseChain, packet: Packet) -> bool:
    """Returns whether the firewall chain may drop or reject some of the packets that fit the description
    ``packet``.
    """
    return RuleAction.DROP in _verdicts(chain, packet)


def drops(chain: BaseChain, packet: Packet) -> bool:
    """Returns whether the firewall chain certainly drops or rejects all packets that fit the description
    ``packet``.
    """
    return RuleAction.ACCEPT not in _verdicts(chain, packet)


def _verdicts(base: BaseChain, packet: Packet) -> set[RuleAction]:
    """Returns every verdict that the base chain may give a packet that fits the description ``packet``, following
    jumps and applying the chain's policy.
    """

    @cache
    def walk(name: str, jumps: int) -> frozenset[RuleAction]:
        if jumps > _MAX_JUMPS:
            return frozenset({RuleAction.ACCEPT, RuleAction.DROP, RuleAction.RETURN})
        found: set[RuleAction] = set()
        for rule in base.chains.get(name, ()):
            results = {_matches(match, packet) for match in rule.matches}
            if False in results:
                continue
            has_target = rule.action in (RuleAction.JUMP, RuleAction.GOTO)
            outcomes = walk(rule.target, jumps + 1) if has_target else {rule.action}
            resumes = RuleAction.RETURN if rule.action is RuleAction.JUMP else RuleAction.CONTINUE
            found |= outcomes - {resumes}
            if None not in results and resumes not in outcomes:
                return frozenset(found)
        return frozenset({*found, RuleAction.RETURN})

    return {base.policy if verdict is RuleAction.RETURN else verdict for verdict in walk(base.name, 0)}


def _matches(match: Match, packet: Packet) -> bool | None:
    """Returns whether the packets that fit the description ``packet`` satisfy one condition of a firewall rule, or
    None if that cannot be decided. An address that the description does not specify is assumed not to be a
    loopback address.
    """
    if match.field in packet:
        results = {any(_has(wanted, value) for wanted in match.values) for value in packet[match.field]}
        return results.pop() != match.is_negated if len(results) == 1 else None
    is_loopback = all(
        isinstance(wanted, range) and wanted.start in _LOOPBACK and wanted.stop - 1 in _LOOPBACK
        for wanted in match.values
    )
    return match.is_negated if match.field in ("saddr", "daddr") and is_loopback else None


def _has(wanted: str | range, value: str | int) -> bool:
    if isinstance(wanted, range):
        return isinstance(value, int) and value in wanted
    return str(value).startswith(wanted[:-1]) if wanted.endswith("*") else value == wanted
