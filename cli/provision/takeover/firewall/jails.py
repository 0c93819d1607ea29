"""Finds the jails of fail2ban whose bans would no longer apply to a port of the routing mesh. Pure.

A jail names the port that DOCKER-USER sees, which is the published port in Docker Swarm, and the task's port in
pyswarm. So it needs both. A jail adds its rule only at its first ban, so its settings count besides the rules in
the kernel. The kernel's rules still show a fail2ban that runs in a container.
"""

import ast
import re
import socket
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple

from pyswarm.cli.deploy.move_in.docker_user import AdminRule, MeshPort, admins_chains, chains_in, has_port

#: Finds the chain, the option and the ports in the command with which an action adds its rule.
_INSERTION = re.compile(r"-I (\S+) [^\n;]*?(--dports?) ([\w,:-]+)")
_PORT_LIST = re.compile(r"[0-9]{1,5}(:[0-9]{1,5})?(,[0-9]{1,5}(:[0-9]{1,5})?)*")
#: How many ports the extension ``multiport`` takes. A range counts as two.
_MAX_PORTS = 15


class Jail(NamedTuple):
    """A jail that bans clients from some ports. ``ports`` is a list such as ``80,8000:8100``."""

    name: str
    #: The end of the name of its chain or ipset, which is the jail's name unless the admin has chosen another.
    list_name: str
    chain: str
    protocols: tuple[str, ...]
    ports: str
    takes_several_ports: bool


class LapsingJail(NamedTuple):
    """A jail whose bans would miss ``ports``."""

    name: str
    ports: Sequence[MeshPort]
    #: The list of ports with which it suits both swarms; empty if its action cannot take that list.
    wanted: str


def lapsing_jails(listing: str, dump: str, ports: Sequence[MeshPort]) -> list[LapsingJail]:
    """Judges a host's jails. ``listing`` is the table ``filter`` as ``iptables -S`` prints it, and ``dump`` has
    lines of ``fail2ban-client -d``.
    """
    chains = chains_in(listing)
    reached = admins_chains(chains)
    configured = [jail for jail in configured_jails(dump) if jail.chain in reached]
    names = {jail.list_name: jail.name for jail in configured}
    loaded = (jail for chain in reached for rule in chains.get(chain, ()) for jail in _jail_of(rule))
    lapsing: dict[str, LapsingJail] = {}
    for jail in (*configured, *loaded):
        name = names.get(jail.list_name, jail.name)
        if missed := _missed(jail, ports):
            lapsing.setdefault(name, LapsingJail(name, missed, _wanted_ports(jail, ports)))
    return list(lapsing.values())


def configured_jails(dump: str) -> Iterator[Jail]:
    """Yields the jails in the output of ``fail2ban-client -d`` that have iptables ban clients from some ports.
    Other lines are skipped.
    """
    for line in dump.splitlines():
        # Python's parser raises MemoryError or RecursionError for brackets that are nested too deeply.
        with suppress(ValueError, TypeError, KeyError, SyntaxError, OSError, MemoryError, RecursionError):
            _, name, _, _, pairs = ast.literal_eval(line)
            settings = {key: str(value) for key, value in pairs}
            if found := _INSERTION.search(settings["actionstart"]):
                written, option, listed = found.groups()
                ports = re.sub(r"[A-Za-z][\w-]*", lambda word: str(socket.getservbyname(word[0])), listed)
                protocols = tuple(settings["protocol"].split(","))
                # After release 1.1.0, an action loops over a list of chains.
                chains = re.findall(r"[^,\s]+", settings["chain"]) if written == "$chain" else [written]
                for chain in chains:
                    if _PORT_LIST.fullmatch(ports):
                        yield Jail(str(name), settings["name"], chain, protocols, ports, option == "--dports")


def _jail_of(rule: AdminRule) -> Iterator[Jail]:
    """Yields the jail that has added a rule, unless the rule is no jail's or applies to all ports."""
    protocols = tuple(condition.value for condition in rule.conditions if condition.option == "-p")
    for _, option, ports, is_negated in rule.conditions:
        if rule.jail and option in ("--dport", "--dports") and not is_negated and _PORT_LIST.fullmatch(ports):
            yield Jail(rule.jail, rule.jail, rule.chain, protocols, ports, option == "--dports")


def _missed(jail: Jail, ports: Iterable[MeshPort]) -> list[MeshPort]:
    guarded = (port for port in ports if port.protocol in jail.protocols and has_port(jail.ports, port.published))
    return [port for port in guarded if not has_port(jail.ports, port.target)]


def _wanted_ports(jail: Jail, ports: Sequence[MeshPort]) -> str:
    # A target port that is added may be another service's published port, whose target is then needed too.
    while missed := _missed(jail, ports):
        jail = jail._replace(ports=f"{jail.ports},{missed[0].target}")
    return jail.ports if jail.takes_several_ports and len(re.split("[,:]", jail.ports)) <= _MAX_PORTS else ""
