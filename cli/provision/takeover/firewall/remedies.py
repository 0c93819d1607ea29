"""Reads a host's firewall, and words each remedy in the terms of the program that maintains the rule, so that the
remedy outlasts a reload and a reboot. Nothing here changes anything.
"""

import base64
import re
import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from pyswarm.cli.deploy.move_in.docker_user import CHAIN, JAIL_PREFIX, MeshPort
from pyswarm.cli.provision.takeover.firewall.jails import LapsingJail, lapsing_jails
from pyswarm.cli.provision.takeover.firewall.review import ChangedRule, MeshPaths, review
from pyswarm.cli.provision.takeover.machine import Machine
from pyswarm.common.command_lines import in_quotes, quoted_command
from pyswarm.common.text import abridged, escaped

#: The files in which an admin gives ufw rules of iptables.
_UFW_FILES = ("before.rules", "after.rules")
#: Base64 keeps the line breaks and the bytes of the admin's comments.
_READ = """
command -v iptables >/dev/null || exit 0
show() {{ printf '%s=' "$1"; base64 -w0; echo; }}
rules=$(iptables -w 5 -S 2>/dev/null) || rules=$(iptables -w 5 -S {chain})
printf %s "$rules" | show listing
if iptables -w 5 -S ufw-user-input >/dev/null 2>&1; then
  for name in {ufw_files}; do cat {ufw_directory}/$name 2>/dev/null | show $name; done
fi
if fail2ban-client ping >/dev/null 2>&1; then
  fail2ban-client -d 2>/dev/null | grep -F -e {jail_prefix} | show jails
fi
"""
_CHAIN_OF_RULE = re.compile(r"^[ \t]*-[AI][ \t]+(\S+)", re.MULTILINE)


class HostFirewall(NamedTuple):
    """A host's rules, and what the programs that maintain them have."""

    #: The table ``filter`` as ``iptables -S`` prints it.
    listing: str
    #: The path of the file from which an active ufw fills a chain, by the chain.
    ufw_files: Mapping[str, str] = {}
    #: The lines of ``fail2ban-client -d`` about the jails' chains and ipsets.
    jails_dump: str = ""


def read_firewall(machine: Machine) -> HostFirewall:
    """Returns a host's firewall, which has no rules if the host lacks iptables."""
    directory = machine.ufw_directory
    script = _READ.format(
        chain=CHAIN, ufw_files=" ".join(_UFW_FILES), ufw_directory=shlex.quote(directory), jail_prefix=JAIL_PREFIX
    )
    encoded = dict(line.partition("=")[::2] for line in machine.run(script))

    def text(name: str) -> str:
        return base64.b64decode(encoded.get(name, "")).decode(errors="replace")

    files = {chain: f"{directory}/{name}" for name in _UFW_FILES for chain in _CHAIN_OF_RULE.findall(text(name))}
    return HostFirewall(text("listing"), files, text("jails"))


def rule_obstacles(firewall: HostFirewall, ports: Sequence[MeshPort], paths: MeshPaths) -> Iterator[str]:
    """Yields an obstacle for each rule and each jail that would treat the ``ports`` differently."""
    found = review(firewall.listing, ports, paths)
    for changed in found.changed:
        yield escaped(
            f"the rule {in_quotes(changed.rule.line)} would change its meaning for {_listed(changed.ports)}, as "
            f"it would see the task's address and port: {_remedy(changed, firewall)}"
        )
    if found.exemption:
        if CHAIN in firewall.ufw_files:
            line = in_quotes(f"-A {CHAIN} {found.exemption}")
            remedy = _in_ufw_file(firewall, CHAIN, f"put the line {line} before that chain's other rules")
        else:
            command = in_quotes(f"iptables -I {CHAIN} {found.exemption}")
            remedy = f"run {command} last, which suits both swarms, and save the rules"
        yield (
            f"its chain {CHAIN} might drop connections that another host has admitted, which Docker Swarm hides "
            f"from it: {remedy}"
        )
    yield from map(_jail_obstacle, lapsing_jails(firewall.listing, firewall.jails_dump, ports))


def _listed(ports: Iterable[MeshPort]) -> str:
    return abridged([f"{port.published}/{port.protocol}" for port in ports])


def _remedy(changed: ChangedRule, firewall: HostFirewall) -> str:
    chain = changed.rule.chain
    if not changed.lines:
        edit = "add '-m conntrack ! --ctstate DNAT' to it, and match published ports with --ctorigdstport"
        return _in_ufw_file(firewall, chain, edit) if chain in firewall.ufw_files else edit
    if chain in firewall.ufw_files:
        lines = ", ".join(map(in_quotes, changed.lines))
        remedy = _in_ufw_file(firewall, chain, f"replace it with the lines {lines}")
    else:
        remedy = f"run {in_quotes('; '.join(changed.commands))}, which suits both swarms, and save the rules"
    if changed.detour:
        remedy += f". From then on, the chain {changed.detour} decides on these ports, instead of ufw's own rules"
    return remedy


def _in_ufw_file(firewall: HostFirewall, chain: str, edit: str) -> str:
    # A reload empties the chain, and fail2ban does not notice that its rules are gone.
    commands = "ufw reload; fail2ban-client reload --restart" if CHAIN in firewall.jails_dump else "ufw reload"
    return f"in {firewall.ufw_files[chain]}, {edit}, which suits both swarms, and run {in_quotes(commands)}"


def _jail_obstacle(jail: LapsingJail) -> str:
    setting = f"port = {jail.wanted}" if jail.wanted else "banaction = iptables-allports"
    restart = quoted_command("fail2ban-client restart", jail.name)
    return escaped(
        f"the bans of fail2ban's jail {jail.name} would miss {_listed(jail.ports)}, as the jail would see the "
        f"task's port: set {in_quotes(setting)} for it in jail.local, or the same in its 'action' if it has one, "
        f"which suits both swarms, and run {restart}"
    )
