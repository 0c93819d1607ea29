"""Finds the admin's rules that would treat the routing mesh differently after a takeover, and writes the rules
that mean the same in both swarms. Pure.

The chain DOCKER-USER sees a packet after its destination was translated, and the two swarms translate differently:

1. Docker Swarm keeps the published port, and sends the packet to its ingress sandbox on the egress bridge. pyswarm
   sends it to the task's own address and port: through the egress bridge, or through the mesh to another host.
2. In pyswarm, a packet for a task on another host also passes DOCKER-USER on that host.

The rules mean the same if both swarms' packets reduce them to the same result (``docker_user.py``). Two programs
write rules that nobody else can change for long:

3. ufw refills its user chains from its own rules, which cannot name a published port. So the jump to such a chain
   is replaced with a *detour*: a new chain that decides on the affected ports as ufw's chain does in Docker Swarm,
   and sends all other packets on to ufw's chain.
4. fail2ban puts its jumps first whenever a jail starts. ``jails.py`` judges their ports. Here they only count as
   possible drops, which need no exemption by rule 2, as they drop none but banned clients.
"""

import re
import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence
from ipaddress import IPv4Network
from itertools import count
from typing import NamedTuple

from pyswarm.cli.deploy.move_in.docker_user import (
    CHAIN,
    JAIL_PREFIX,
    PLAIN_EXTENSIONS,
    PORT_OPTIONS,
    AdminRule,
    Chains,
    MeshPacket,
    MeshPort,
    RuleCondition,
    chains_in,
    in_order,
    is_met,
    is_opaque,
    looks_at_task,
    open_conditions,
    parsed_rule,
    reduced,
)
from pyswarm.overlay.firewall.iptables_text import words_of
from pyswarm.overlay.types.names import ENCRYPTED_DEVICE, ENTRY_MARK, ORIGIN_MARK

#: Exempts the connections that another host has admitted to the mesh. No connection has this mark in Docker Swarm.
_FROM_OTHER_HOST = f"-m connmark --mark {ORIGIN_MARK:#x}/{ORIGIN_MARK:#x} -j RETURN"
_OUTSIDE_MESH = f"-m connmark ! --mark {ENTRY_MARK:#x}/{ENTRY_MARK:#x}"
#: The directions and states of a connection's packets.
_PHASES = (("ORIGINAL", "NEW"), ("ORIGINAL", "ESTABLISHED"), ("REPLY", "ESTABLISHED"))
#: The prefixes of the chains that ufw refills, and of those into which its start script puts the jumps to them.
_UFW_USER, _UFW_BEFORE = "ufw-user-", "ufw-before-"
_UFW_LOGGING = "ufw-user-logging-"
_DETOUR = "mesh-ports"

#: A kind of packet in Docker Swarm, and the same kind in pyswarm.
_Pair = tuple[MeshPacket, MeshPacket]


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
    """A rule whose meaning would change for ``ports``.

    ``lines`` take its place in a file for ``iptables-restore``, and mean the same in both swarms. ``commands``
    make the same change in the kernel. Both are empty if no such rules are known.
    """

    rule: AdminRule
    ports: Sequence[MeshPort]
    lines: Sequence[str] = ()
    commands: Sequence[str] = ()
    #: The name of the new chain, if the lines have a detour.
    detour: str = ""


class Review(NamedTuple):
    """What a host's rules need. The commands count on being run in the order of the fields."""

    changed: Sequence[ChangedRule]
    #: If the rules might drop what another host has admitted, the rule that must come first in DOCKER-USER.
    exemption: str


def review(listing: str, ports: Sequence[MeshPort], paths: MeshPaths) -> Review:
    """Judges a host's rules. ``listing`` is the table ``filter`` as ``iptables -S`` prints it."""
    chains = {name: list(map(_for_all_ports, rules)) for name, rules in chains_in(listing).items()}
    pairs = [pair for port in ports for pair in _packets_of_both_swarms(port, paths)]
    changed: dict[AdminRule, ChangedRule] = {}
    # Correcting a rule changes which later rules a packet reaches, so each correction is followed by a new search.
    while rule := next(_causes(chains, pairs, changed), None):
        if differing := [pair for pair in pairs if _tells_apart(rule, pair)]:
            changed[rule] = _replace(chains, rule, differing, pairs)
        else:
            changed[rule] = _add_detour(chains, rule, pairs)
    without_jails = {name: [rule for rule in rules if not rule.jail] for name, rules in chains.items()}
    arriving = (packet for port in ports for packet in _packets_from_other_host(port, paths))
    is_dropped = paths.has_other_hosts and any(reduced(without_jails, packet)[0] for packet in arriving)
    # The last rule of a chain comes first, so that no command moves a rule whose number a later command names.
    ordered = sorted(changed, key=lambda rule: (rule.chain, -rule.number))
    return Review([changed[rule] for rule in ordered], _FROM_OTHER_HOST if is_dropped else "")


def _for_all_ports(rule: AdminRule) -> AdminRule:
    """Returns a jail's rule as a jump without conditions, and any other rule as it is."""
    return rule._replace(conditions=(), action=("-j", JAIL_PREFIX + rule.jail)) if rule.jail else rule


def _tells_apart(rule: AdminRule, pair: _Pair) -> bool:
    return open_conditions(rule, pair[0]) != open_conditions(rule, pair[1])


def _replace(chains: Chains, rule: AdminRule, differing: Sequence[_Pair], pairs: Sequence[_Pair]) -> ChangedRule:
    """Replaces a rule in ``chains`` with its equivalents, if they are known. ``differing`` has those of the
    ``pairs`` that the rule tells apart.
    """
    affected = list(dict.fromkeys(before.port for before, _ in differing))
    reaching = [pair for pair in pairs if rule in reduced(chains, pair[0])[1]]
    if not (texts := _equivalents(rule, differing, reaching)):
        return ChangedRule(rule, affected)
    _put_in_place(chains, rule, texts)
    return ChangedRule(rule, affected, [f"-A {rule.chain} {text}" for text in texts], _commands(rule, texts))


def _put_in_place(chains: Chains, rule: AdminRule, texts: Iterable[str]) -> None:
    at = chains[rule.chain].index(rule)
    chains[rule.chain][at : at + 1] = (parsed_rule(rule.chain, 0, text) for text in texts)


def _add_detour(chains: Chains, jump: AdminRule, pairs: Sequence[_Pair]) -> ChangedRule:
    """Applies rule 3 to a jump in ``chains``."""
    diverted = {(pair[0].port, pair[0].direction): pair[0] for pair in pairs if _needs_detour(chains, jump, pair)}
    texts = []
    for key, packet in diverted.items():
        in_all_states = (before for before, _ in pairs if (before.port, before.direction) == key)
        matched = set[AdminRule]().union(*(reduced(chains, before)[1] for before in in_all_states))
        own = (rule for rule in chains[jump.target] if rule in matched)
        copied = [copy for rule in own for copy in _with_logging_inlined(chains, rule)]
        if not any(
            rule.is_final and open_conditions(rule, packet) == frozenset() and not _has_state(rule)
            for rule in copied
        ):
            copied.append(parsed_rule(jump.target, 0, "-j RETURN"))
        texts += [_by_published_port(rule, packet) for rule in copied]
    names = (f"{_DETOUR}-{number}" if number > 1 else _DETOUR for number in count(1))
    name = next(name for name in names if name not in chains)
    chains[name] = [parsed_rule(name, 0, text) for text in texts]
    # ufw creates its user chains only after it has read the admin's files.
    needed = dict.fromkeys(rule.target for rule in chains[name] if rule.target.startswith(_UFW_USER))
    chains[name].append(parsed_rule(name, 0, f"-j {jump.target}"))
    entry = f"{_spelled(jump.conditions)} {jump.action[0]} {name}".strip()
    _put_in_place(chains, jump, [entry])
    filling = [rule.line for rule in chains[name]]
    return ChangedRule(
        jump,
        ports=list(dict.fromkeys(port for port, _ in diverted)),
        lines=[*(f":{chain} - [0:0]" for chain in (*needed, name)), *filling, f"-A {jump.chain} {entry}"],
        commands=[*map(_as_command, (f"-N {name}", *filling)), *_commands(jump, [entry])],
        detour=name,
    )


def _with_logging_inlined(chains: Chains, rule: AdminRule) -> list[AdminRule]:
    """Returns a rule of ufw as it is, or for a jump to a logging chain, the rule there that logs for that jump.
    A detour cannot use that chain, whose rules repeat the conditions of their jumps, with the port.
    """
    if not rule.target.startswith(_UFW_LOGGING):
        return [rule]
    logging = (inner for inner in chains.get(rule.target, ()) if inner.target == "LOG")
    fitting = (inner for inner in logging if set(rule.conditions) <= set(inner.conditions))
    return sorted(fitting, key=lambda inner: len(inner.conditions))[:1]


def _has_state(rule: AdminRule) -> bool:
    return any(condition.option in ("--state", "--ctstate") for condition in rule.conditions)


def _needs_detour(chains: Chains, jump: AdminRule, pair: _Pair) -> bool:
    """Returns whether the chains treat a pair differently, and a rule behind the jump tells the two apart."""
    (steps_before, rules_before), (steps_after, rules_after) = (reduced(chains, packet) for packet in pair)
    behind = in_order(chains, jump.target, rules_before | rules_after)
    return steps_before != steps_after and any(_tells_apart(rule, pair) for rule in behind)


def _packets_of_both_swarms(port: MeshPort, paths: MeshPaths) -> Iterator[_Pair]:
    """Yields each kind of packet as the host that a client asks forwards it: in Docker Swarm, and in pyswarm."""
    for direction, state in _PHASES:
        before = MeshPacket(port, direction, state, paths.bridge, paths.sandbox, port.published)
        after = before._replace(task_port=port.target, mark=ENTRY_MARK)
        yield before, after._replace(addrs=paths.bridge_subnet)
        yield before, after._replace(device=ENCRYPTED_DEVICE, addrs=paths.ingress_subnet)


def _packets_from_other_host(port: MeshPort, paths: MeshPaths) -> Iterator[MeshPacket]:
    """Yields each kind of packet as the task's host forwards it, which never learns the published port."""
    seen = port._replace(published=port.target)
    for direction, state in _PHASES:
        yield MeshPacket(seen, direction, state, paths.bridge, paths.bridge_subnet, port.target, ORIGIN_MARK)


def _causes(chains: Chains, pairs: Iterable[_Pair], known: Mapping[AdminRule, ChangedRule]) -> Iterator[AdminRule]:
    """Yields the host's rules that match only one of a pair of packets, if the chains treat the two differently.
    For a rule of ufw, it yields the jumps that lead there instead. The ``known`` rules are left out.
    """
    for before, after in pairs:
        (steps_before, rules_before), (steps_after, rules_after) = (
            reduced(chains, before),
            reduced(chains, after),
        )
        if steps_before == steps_after:
            continue
        matched = list(in_order(chains, CHAIN, rules_before | rules_after))
        for rule in (rule for rule in matched if _tells_apart(rule, (before, after))):
            causes = _jumps_to(rule.chain, matched) if rule.chain.startswith(_UFW_USER) else [rule]
            yield from (cause for cause in causes if cause.number and cause not in known)


def _jumps_to(chain: str, rules: Sequence[AdminRule]) -> Iterator[AdminRule]:
    """Yields those of the rules that lead from the admin's own chains to a chain of ufw."""
    for rule in (rule for rule in rules if rule.target == chain):
        if rule.chain.startswith((_UFW_USER, _UFW_BEFORE)):
            yield from _jumps_to(rule.chain, rules)
        else:
            yield rule


def _equivalents(rule: AdminRule, differing: Sequence[_Pair], reaching: Sequence[_Pair]) -> list[str]:
    """Returns the rules that match in both swarms what ``rule`` matches in Docker Swarm, if they are known.
    ``differing`` has the pairs of packets that the rule tells apart, and ``reaching`` those that it may match in
    Docker Swarm.
    """
    if any(is_opaque(condition, "ORIGINAL") for condition in rule.conditions):
        return []
    # The rule itself stays for all other traffic, but must not match more of the mesh than before.
    gained = [before for before, after in differing if open_conditions(rule, after) is not None]
    exclusions = list(dict.fromkeys(_exclusion(rule, before) for before in gained))
    kept = " ".join((_narrowed(rule.conditions, exclusions), *rule.action)) if exclusions else rule.text
    narrowed = parsed_rule(rule.chain, 0, kept)
    lost = (before for before, after in reaching if open_conditions(narrowed, after) is None)
    return [*dict.fromkeys(_by_published_port(rule, before) for before in lost), kept]


def _exclusion(rule: AdminRule, before: MeshPacket) -> str:
    """Returns a condition that keeps a rule from matching the packet in pyswarm, and changes nothing else."""
    own = (c for c in rule.conditions if c.option in PORT_OPTIONS and looks_at_task(c, before.direction))
    if any(is_met(condition, before) == condition.is_negated for condition in own):
        return f"-m conntrack ! --ctorigdstport {before.port.published}"
    return _OUTSIDE_MESH


def _by_published_port(rule: AdminRule, packet: MeshPacket) -> str:
    """Returns the rule for one port of the mesh and one direction, without its conditions on the task's end."""
    kept = [c for c in rule.conditions if c.option != "-p" and not looks_at_task(c, packet.direction)]
    port = f"-m conntrack --ctstate DNAT --ctorigdstport {packet.port.published} --ctdir {packet.direction}"
    return " ".join((f"-p {packet.port.protocol}", _narrowed(kept, [port]), *rule.action))


def _narrowed(conditions: Sequence[RuleCondition], added: Iterable[str]) -> str:
    """Returns conditions as the options of a rule, with the ``added`` options. Those come before any extension
    that may count the packets which it sees, as ``recent`` and ``limit`` do.
    """
    at = next((at for at, condition in enumerate(conditions) if condition.option == "-m"), len(conditions))
    return " ".join(filter(None, (_spelled(conditions[:at]), *added, _spelled(conditions[at:]))))


def _spelled(conditions: Iterable[RuleCondition]) -> str:
    """Returns conditions as the options of a rule."""
    words = []
    for condition in conditions:
        if condition.extension in PLAIN_EXTENSIONS and condition.option.startswith("--"):
            words.append(f"-m {condition.extension}")
        words.append(str(condition))
    return " ".join(words)


def _commands(rule: AdminRule, texts: Sequence[str]) -> list[str]:
    """Returns the commands that replace a rule with the rules in ``texts``."""
    added = [text for text in texts if text != rule.text]
    commands = [f"-I {rule.chain} {number} {text}" for number, text in enumerate(added, rule.number)]
    if rule.text not in texts:
        commands.append(f"-D {rule.chain} {rule.text}")
    return list(map(_as_command, commands))


def _as_command(line: str) -> str:
    return f"iptables {' '.join(map(_for_shell, words_of(line)))}"


def _for_shell(word: str) -> str:
    """Returns a word of a rule, which iptables may have quoted, as a shell needs it."""
    if word == "!":
        return word
    is_quoted = len(word) > 1 and word[0] == word[-1] == '"'
    return shlex.quote(re.sub(r"\\(.)", r"\1", word[1:-1]) if is_quoted else word)
