"""Reads and changes the host's firewall: nftables, and both backends of iptables. Blocking.

`read_firewalls` and `change_firewalls` collect errors and return them instead of raising them, so that one
firewall that cannot be read or changed does not prevent adding rules to the others.
"""

import os
import shutil
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from pyswarm.common.system.programs import run_blocking
from pyswarm.common.text import excerpt
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.firewall import enginetable, from_iptables, from_nftables
from pyswarm.overlay.firewall.iptables import is_unreadable, restore_rules, saved_rules
from pyswarm.overlay.firewall.rules import BaseChain
from pyswarm.overlay.linux.links import index_of
from pyswarm.overlay.linux.nft import Nft
from pyswarm.overlay.linux.nft_listing import is_plain_name, json_objects
from pyswarm.overlay.types.names import REPLICATION_DEVICE

_TIMEOUT_S = 20.0
#: The tables that are left alone: the engine's and firewalld's. The engine puts its bridges into a zone of
#: firewalld that accepts everything.
_TABLES_OF_OTHERS = (enginetable.TABLE, "firewalld")
_CONTAINER_DEVICES = ("psw", "docker", "veth", "br-")


def is_firewall_table(name: str) -> bool:
    """Returns whether an nftables table may hold the admin's rules, because it does not belong to pyswarm, the
    engine or firewalld.
    """
    return not name.startswith("pyswarm_") and name not in _TABLES_OF_OTHERS


@dataclass
class Firewalls:
    """The result of reading or changing the firewalls that the host's admin has set up in iptables and nftables:
    their base chains (such as INPUT), descriptions of the chains that were changed, and the error messages.
    """

    chains: list[BaseChain] = field(default_factory=list)
    changed: list[str] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)
    #: Whether iptables cannot read its table ``filter``.
    is_unreadable: bool = False
    #: Whether the Docker Engine keeps its rules in an nftables table of its own, and so has none in iptables.
    engine_uses_nftables: bool = False

    @contextmanager
    def attempt(self) -> Iterator[None]:
        """Catches an OverlayError in the ``with`` block and adds its message to ``errors``."""
        try:
            yield
        except OverlayError as exc:
            self.errors.append(str(exc))


def read_firewalls(*, with_sets: bool = False) -> Firewalls:
    """Reads the base chains of the admin's firewalls from iptables and nftables. The elements of named nftables
    sets are read only ``with_sets``, as blocklists can be huge.
    """
    found = Firewalls()
    # The chains that iptables has made in its table filter are taken from iptables, as most of their matches have
    # no details in nftables' JSON.
    of_iptables = set()
    for program in _iptables_programs():
        with found.attempt():
            saved = saved_rules(program)
            chains = from_iptables.base_chains(program, saved)
            found.chains += chains
            if from_iptables.is_of_nftables(saved):
                of_iptables |= {("ip filter", chain.name) for chain in chains}
    with found.attempt():
        found.is_unreadable = is_unreadable("filter")
    listed = set()
    with found.attempt(), Nft() as nft:
        listed = from_nftables.filter_chains(nft.run("list chains"))
    found.engine_uses_nftables = ("ip", enginetable.TABLE, enginetable.FORWARD) in listed
    native = set()
    for family, table, name in sorted(listed):
        if not is_firewall_table(table):
            continue
        if is_plain_name(table) and is_plain_name(name):
            native.add((f"{family} {table}", name))
        else:
            named = f'the chain "{excerpt(name)}" of the nftables table "{excerpt(table)}"'
            found.errors.append(f"{named} is left alone, as nft's commands cannot name it")
    native -= of_iptables
    for table in sorted({table for table, _ in native}):
        with found.attempt():
            found.chains += [chain for chain in _read_nft_table(table, with_sets) if (table, chain.name) in native]
    return found


def _iptables_programs() -> Iterator[str]:
    """Yields the installed iptables commands, leaving out links to a command that was already yielded. Both
    backends have to be read, as the kernel applies the rules of both.
    """
    seen = set()
    for program in ("iptables", "iptables-nft", "iptables-legacy"):
        if (path := shutil.which(program)) and (real := os.path.realpath(path)) not in seen:
            seen.add(real)
            yield program


def _read_nft_table(table: str, with_sets: bool) -> list[BaseChain]:
    """Reads one nftables table and returns its base chains. Raises OverlayError.

    It runs the ``nft`` program, because a long call of libnftables would block the other threads that use the
    library.
    """

    def listed(*options: str) -> str:
        argv = ["nft", *options, "list", "table", *table.split()]
        return run_blocking(*argv, timeout_s=_TIMEOUT_S, check=True).stdout

    try:
        listing = json_objects(listed("--json", *(() if with_sets else ("--terse",))))
        has_flags = any("flags" in entry.get("table", ()) for entry in listing)
        flags = from_nftables.table_flags(listed("--terse")) if has_flags else []
    except (OSError, OverlayError) as exc:
        raise OverlayError(f"the nftables table {table} cannot be read: {exc}") from exc
    return from_nftables.base_chains(listing, flags)


def outer_interfaces() -> tuple[str, ...]:
    """Returns the names of the interfaces on which packets from other hosts may arrive: all except ``lo`` and
    those whose names begin like the devices of pyswarm, Docker and containers (``psw``, ``docker``, ``br-`` and
    ``veth``).
    """
    names = (name for _, name in socket.if_nameindex())
    return tuple(name for name in names if name != "lo" and not name.startswith(_CONTAINER_DEVICES))


def has_replication_device() -> bool:
    """Returns whether this host has the network device ``pswrepl``, through which DRBD replicates volumes to other
    hosts. The device shows that the swarm has synchronously replicated volumes.
    """
    return index_of(REPLICATION_DEVICE) is not None


def change_firewalls(commands_for: Callable[[BaseChain], list[str]]) -> Firewalls:
    """Changes each base chain of the admin's firewalls by running the commands that ``commands_for``, such as
    `plan.additions`, returns for it. Chains that only their owning process may change are skipped.

    Returns the chains as they are afterwards, with the changes and the errors.
    """
    found = read_firewalls()
    for chain in found.chains:
        if chain.is_owned or not (commands := commands_for(chain)):
            continue
        with found.attempt():
            if chain.program == "nft":
                with Nft() as nft:
                    nft.run("\n".join(commands))
            else:
                restore_rules("\n".join(("*filter", *commands, "COMMIT", "")), chain.program)
            found.changed.append(str(chain))
    if found.changed:
        found.chains = read_firewalls().chains
    return found
