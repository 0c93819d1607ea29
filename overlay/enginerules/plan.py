"""Decides which iptables rules are the engine's and which of them somebody else has removed, and writes the
commands that restore them. Pure.

- The engine makes its chains when it starts, and they differ between its versions. So the rules to restore are
  those that were seen while nothing was missing. `rebuild` makes rules that were never seen.
- The engine removes rules itself, with containers and networks. So a removed rule counts as missing only if what
  it refers to still exists: the host's devices and subnets, and the addresses and published ports of containers.
- Only a removal on a large scale is undone (`is_damage`), such as that of a chain or of the general jump to a
  chain. A smaller loss is taken as the decision of the host's owner.
- A rule that iptables could not be given again, as one with a line break in its comment, is never the engine's.
"""

import re
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence

import msgspec

from pyswarm.overlay.firewall.iptables_text import can_be_restored, tables_in, without_quoted_text

#: Table -> chain -> its rules in order, as ``iptables-save`` prints them, without ``-A CHAIN``.
Rules = Mapping[str, Mapping[str, Sequence[str]]]

ENGINE_CHAIN = "DOCKER"
#: The engine's chains in releases 20.10 to 29. Other chains with similar names belong to the host's owner.
ENGINE_CHAINS = frozenset(
    {
        ENGINE_CHAIN,
        *("DOCKER-BRIDGE", "DOCKER-CT", "DOCKER-FORWARD", "DOCKER-INGRESS", "DOCKER-INTERNAL"),
        *("DOCKER-ISOLATION", "DOCKER-ISOLATION-STAGE-1", "DOCKER-ISOLATION-STAGE-2"),
    }
)
#: The engine makes this chain, but its rules belong to the host's owner.
USER_CHAIN = "DOCKER-USER"
RETURN = "-j RETURN"
#: Every engine has this rule in PREROUTING of the table nat.
TO_HOST = "-m addrtype --dst-type LOCAL -j DOCKER"
_TO_ENGINE = re.compile(rf"(?:.* )?-j (?:{'|'.join(sorted(ENGINE_CHAINS | {USER_CHAIN}))})")
_DEVICE = re.compile(r"-[io] (\S+)")
#: The engine's rules in chains that it shares with others. Each names one of its bridges, except the last two.
_SHARED = tuple(
    re.compile(pattern)
    for pattern in (
        r"-o (\S+) -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT",
        r"-i (\S+) ! -o \1 -j ACCEPT",
        r"-i (\S+) -o \1 -j (?:ACCEPT|DROP)",
        r"-s \S+ ! -o (\S+) -j (?:MASQUERADE|SNAT --to-source \S+)",
        r"-o (\S+) -m addrtype --src-type LOCAL -j (?:MASQUERADE|SNAT --to-source \S+)",
        r"-d \S+/32 ! -i (\S+) -j DROP",
        r"-s (\S+)/32 -d \1/32 -p (\w+) -m \2 --dport \d+ -j MASQUERADE",
        r"-d 127\.\S+/32 ! -i (lo) -p (\w+) -m \2 --dport \d+ -j DROP",
    )
)
_OF_CONTAINER = re.compile(r"-[sd] [0-9.]+/32|--to-destination")
_ADDRESS = re.compile(r"-([sd]) ([0-9./]+)")
PORT = re.compile(r"-p (\w+) .*--dport ([0-9]{1,5})")
LEADS_TO = re.compile(r"--to-destination ([0-9.]+):(\d+)")


class EnginePort(msgspec.Struct, frozen=True):
    """A port of a container. ``published`` is the host's port, 0 if it is not published; ``addr`` is the host's
    address, empty for any."""

    protocol: str
    number: int
    published: int = 0
    addr: str = ""


class EngineContainer(msgspec.Struct, frozen=True):
    """A running container, with the addresses and ports to which the engine's iptables rules can refer."""

    addrs: frozenset[str]
    ports: frozenset[EnginePort] = frozenset()


class EngineHost(msgspec.Struct, frozen=True):
    """Everything on this host that the engine's rules can refer to: each device with its subnets, and the running
    containers.
    """

    devices: Mapping[str, Collection[str]]
    containers: Sequence[EngineContainer]


class Correction(msgspec.Struct, frozen=True):
    """The changes that Docker's iptables rules need after pyswarm has restored them, because containers have
    started or ended meanwhile.

    ``surplus`` is input for ``iptables-restore --noflush`` that deletes the rules that are no longer wanted.
    ``ports`` has the rules that published ports lack.
    """

    surplus: str = ""
    ports: Rules = {}


def parse(saved: str) -> Rules:
    """Parses the output of ``iptables-save``."""
    return {name: table.rules for name, table in tables_in(saved).items()}


def engines(rules: Rules) -> Rules:
    """Returns the given tables and chains with only the rules that the engine has made. Chains that become empty
    are kept.

    A repeated jump to one of the engine's chains counts once. The engine renews its jump to DOCKER-USER with each
    network, and `firewall.iptables` may have added another meanwhile, which it removes again.
    """
    bridges = {"lo"}
    for chains in rules.values():
        for name in chains.keys() & ENGINE_CHAINS:
            for rule in chains[name]:
                bridges.update(_DEVICE.findall(without_quoted_text(rule)))
    found: dict[str, dict[str, tuple[str, ...]]] = {}
    for table, chains in rules.items():
        found[table] = {
            name: _engine_rules_in(name, chain_rules, bridges)
            for name, chain_rules in chains.items()
            if name != USER_CHAIN
        }
        if USER_CHAIN in chains:
            found[table][USER_CHAIN] = (RETURN,) if RETURN in chains[USER_CHAIN] else ()
    return found


def _engine_rules_in(chain: str, rules: Sequence[str], bridges: Collection[str]) -> tuple[str, ...]:
    """Returns the rules of one chain that the engine has made. A repeated jump to one of the engine's chains is
    left out."""
    found: list[str] = []
    for rule in filter(can_be_restored, rules):
        if _TO_ENGINE.fullmatch(rule):
            if rule not in found:
                found.append(rule)
        elif chain in ENGINE_CHAINS or _is_shared_rule(rule, bridges):
            found.append(rule)
    return tuple(found)


def _is_shared_rule(rule: str, bridges: Collection[str]) -> bool:
    """Returns whether an iptables rule looks like those that Docker adds to built-in chains, and names one of
    Docker's ``bridges`` or an address.
    """
    for pattern in _SHARED:
        if match := pattern.fullmatch(rule):
            return match[1] in bridges or rule.startswith(f"-s {match[1]}/32 -d ")
    return False


def lost(known: Rules, seen: Rules, host: EngineHost | None = None) -> Rules:
    """Returns Docker's iptables rules that are in the remembered rules ``known`` but not in the present rules
    ``seen``. A missing chain of Docker's is included even if it has no missing rule.

    With ``host``, rules that refer to a device, address or port that no longer exists are left out.
    """
    gone: dict[str, dict[str, tuple[str, ...]]] = {}
    for table, chains in engines(known).items():
        present = seen.get(table, {})
        for name, rules in chains.items():
            if name == USER_CHAIN and name in present:
                continue  # its rules belong to the host's owner
            left = Counter(present.get(name, ()))
            missing = []
            for rule in rules:
                if left[rule]:
                    left[rule] -= 1
                elif host is None or targets_exist(rule, host):
                    missing.append(rule)
            if missing or (_is_made_by_engine(name) and name not in present):
                gone.setdefault(table, {})[name] = tuple(missing)
    return gone


def lost_chains(missing: Rules, seen: Rules) -> list[str]:
    """Returns the names of the engine's chains that are listed in ``missing`` and do not exist in ``seen``."""
    names = []
    for table, chains in missing.items():
        present = seen.get(table, {})
        names += [name for name in chains if _is_made_by_engine(name) and name not in present]
    return names


def _is_made_by_engine(chain: str) -> bool:
    """Returns whether the engine creates this chain. That includes DOCKER-USER, whose rules are the admin's."""
    return chain == USER_CHAIN or chain in ENGINE_CHAINS


def is_damage(missing: Rules, known: Rules, seen: Rules, host: EngineHost | None = None) -> bool:
    """Returns whether the loss of Docker's iptables rules ``missing`` is a removal on a large scale, as by a
    firewall reload. ``known`` has the remembered rules, and ``seen`` the present rules.

    That is so if one of these is gone: one of Docker's chains; a rule that jumps to such a chain and names no
    device; or all of Docker's rules (at least two) in one chain, or for one device in one table. Any other missing
    rule is the decision of the host's owner. The rules for single containers do not count, as they end with the
    container, nor do rules for what ``host`` no longer has.
    """
    if not missing:
        return False
    if lost_chains(missing, seen):
        return True
    for table, chains in engines(known).items():
        gone: dict[str, list[bool]] = {}
        for name, rules in chains.items():
            lacking = missing.get(table, {}).get(name, ())
            for rule in rules:
                options = without_quoted_text(rule)
                if _OF_CONTAINER.search(options) or (host is not None and not targets_exist(rule, host)):
                    continue
                devices = _DEVICE.findall(options)
                if rule in lacking and not devices and _TO_ENGINE.fullmatch(rule):
                    return True
                for group in {name, *devices}:
                    gone.setdefault(group, []).append(rule in lacking)
        if any(len(group) > 1 and all(group) for group in gone.values()):
            return True
    return False


def targets_exist(rule: str, host: EngineHost) -> bool:
    """Returns whether all devices, subnets, container addresses and ports that a rule of the engine refers to
    still exist.
    """
    rule = without_quoted_text(rule)
    if any(device != "lo" and device not in host.devices for device in _DEVICE.findall(rule)):
        return False
    destination, port = LEADS_TO.search(rule), PORT.search(rule)
    if destination and port:
        wanted = (port[1], port[2], destination[2])
        return any(
            destination[1] in container.addrs
            and wanted in {(p.protocol, str(p.published), str(p.number)) for p in container.ports}
            for container in host.containers
        )
    subnets = {subnet for held in host.devices.values() for subnet in held}
    for side, addr in _ADDRESS.findall(rule):
        if addr.startswith("127."):
            if port and addr.endswith("/32") and not _publishes(host.containers, port):
                return False
        elif not addr.endswith("/32"):
            if addr not in subnets:
                return False
        elif not _has_container_at(host.containers, addr.removesuffix("/32"), port if side == "d" else None):
            return False
    return True


def _publishes(containers: Iterable[EngineContainer], port: re.Match[str]) -> bool:
    """Returns whether any container publishes the host port that ``port`` has matched, as protocol and number."""
    return any(
        (p.protocol, str(p.published)) == port.groups() for container in containers for p in container.ports
    )


def _has_container_at(containers: Iterable[EngineContainer], addr: str, port: re.Match[str] | None) -> bool:
    """Returns whether a container has this address and, unless ``port`` is None, that container port too."""
    for container in containers:
        if addr not in container.addrs:
            continue
        if port is None or any((p.protocol, str(p.number)) == port.groups() for p in container.ports):
            return True
    return False


def udp_ports(rules: Rules) -> frozenset[int]:
    """Returns the host's UDP ports that the engine forwards to containers."""
    nat = map(without_quoted_text, rules.get("nat", {}).get(ENGINE_CHAIN, ()))
    matches = [PORT.search(rule) for rule in nat if LEADS_TO.search(rule)]
    return frozenset(int(port[2]) for port in matches if port and port[1] == "udp")


def restoration(missing: Rules, known: Rules, seen: Rules) -> str:
    """Returns the input for ``iptables-restore --noflush`` that restores the ``missing`` chains and rules. It has
    one transaction for each table, which fails if somebody has just made one of the chains.

    Each rule returns to the place that it had in ``known`` among the present rules (``seen``), which include the
    admin's. If none of its former neighbours is left, it comes first, as when the engine starts.
    """
    lines = []
    for table, chains in missing.items():
        present = seen.get(table, {})
        lines += [f"*{table}", *(f"-N {name}" for name in lost_chains({table: chains}, seen))]
        for name, rules in chains.items():
            order, current = known[table][name], list(present.get(name, ()))
            for rule in rules:
                position = _position(rule, order, current)
                current.insert(position, rule)
                lines.append(f"-I {name} {position + 1} {rule}")
        lines.append("COMMIT")
    return "\n".join((*lines, ""))


def _position(rule: str, order: Sequence[str], now: Sequence[str]) -> int:
    """Returns the index in a chain's present rules ``now`` at which ``rule`` has to be inserted, to stand next to
    the rules that surround it in the chain's former rules ``order``. It is 0 if none of those is left.
    """
    at = order.index(rule)
    for before in reversed(order[:at]):
        if before in now:
            return now.index(before) + 1
    return next((now.index(after) for after in order[at + 1 :] if after in now), 0)


def united(first: Rules, second: Rules) -> Rules:
    """Returns the union of two sets of rules, without duplicates."""
    union: dict[str, dict[str, tuple[str, ...]]] = {}
    for rules in (first, second):
        for table, chains in rules.items():
            united_chains = union.setdefault(table, {})
            for name, chain_rules in chains.items():
                united_chains[name] = tuple(dict.fromkeys((*united_chains.get(name, ()), *chain_rules)))
    return union


def removal(put_back: Rules, seen: Rules, host: EngineHost) -> str:
    """Returns the input for ``iptables-restore --noflush`` that deletes those of Docker's rules that pyswarm has
    restored (``put_back``) and whose device, address or port no longer exists. Only rules that are still in the
    present rules ``seen`` count. The result is empty if there are no such rules.
    """
    lines = []
    for table, chains in put_back.items():
        surplus = []
        for name, rules in chains.items():
            present = seen.get(table, {}).get(name, ())
            surplus += [f"-D {name} {rule}" for rule in rules if rule in present and not targets_exist(rule, host)]
        if surplus:
            lines += [f"*{table}", *surplus, "COMMIT"]
    return "\n".join((*lines, "")) if lines else ""
