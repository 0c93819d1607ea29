"""Lets the mesh's packets pass the rules of an engine with ``"firewall-backend": "nftables"``.

Such an engine has its rules in a table of its own. That has no chain for others like iptables' DOCKER-USER, and
drops packets to containers except for ports that the engine published. So our rules stand at the beginning of the
engine's own chain. What may come in through the mesh is decided by the mesh's own table. An engine that starts
recreates its table.
"""

import errno
import os
from collections.abc import Mapping, Sequence
from typing import Any

from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux.nft import Nft
from pyswarm.overlay.mesh.iptables import keep_user_chain
from pyswarm.overlay.mesh.names import DEVICE, ENCRYPTED_DEVICE, ENTRY_MARK, ORIGIN_MARK

TABLE = "docker-bridges"
FORWARD = "filter-FORWARD"
#: The prefix of the engine's chain for a bridge whose containers leave under the host's address.
_LEAVING = "nat-postrouting-out__"
#: Our rules have this and a number as their comment, which identifies them and their order.
_MARK = "pyswarm"
#: The C library's words for ENOENT, which libnftables prints.
_MISSING = os.strerror(errno.ENOENT)
RULES = (
    f'iifname "{DEVICE}" accept',
    f'oifname "{DEVICE}" accept',
    f"ct mark & {ENTRY_MARK | ORIGIN_MARK:#x} == {ENTRY_MARK:#x} accept",
)
#: On a host with the encrypted device.
_ALL_RULES = (*RULES, f'iifname "{ENCRYPTED_DEVICE}" accept', f'oifname "{ENCRYPTED_DEVICE}" accept')


def let_pass(wanted: bool, *, encrypted: bool = False) -> tuple[int, bool]:
    """Adds our rules to the engine's, or removes them. Returns how many changes that took, and whether ours had
    been removed from outside. Blocking. Raises OverlayError."""
    with Nft() as nft:
        chain = _listed(nft, f"list chain ip {TABLE} {FORWARD}")
        if chain is not None:
            commands = plan(chain, (_ALL_RULES if encrypted else RULES) if wanted else ())
            if commands:
                nft.run("\n".join(commands))
            return len(commands), False
    return keep_user_chain(wanted, encrypted=encrypted)


def plan(chain: Sequence[Mapping[str, Any]], wanted: Sequence[str]) -> list[str]:
    """Returns the commands that put ``wanted`` first in the engine's chain, and remove all other rules of ours.
    Pure."""
    rules = [entry["rule"] for entry in chain if "rule" in entry]
    ours = [rule for rule in rules if str(rule.get("comment", "")).startswith(_MARK)]
    comments = [f"{_MARK} {number}" for number in range(len(wanted))]
    if [rule.get("comment") for rule in rules[: len(wanted)]] == comments and len(ours) == len(wanted):
        return []
    commands = [f"delete rule ip {TABLE} {FORWARD} handle {rule['handle']}" for rule in ours]
    # Each is inserted before those that were inserted earlier.
    added = reversed(list(zip(wanted, comments, strict=True)))
    return commands + [f'insert rule ip {TABLE} {FORWARD} {rule} comment "{comment}"' for rule, comment in added]


def masqueraded() -> frozenset[str]:
    """Returns the bridges whose containers leave under the host's address by a rule in the engine's table."""
    with Nft() as nft:
        return leaving_masqueraded(_listed(nft, f"list table ip {TABLE}") or ())


def leaving_masqueraded(table: Sequence[Mapping[str, Any]]) -> frozenset[str]:
    """Returns the same from a listing of the table. Pure."""
    rules = [entry["rule"] for entry in table if "rule" in entry]
    return frozenset(
        rule["chain"].removeprefix(_LEAVING)
        for rule in rules
        if rule["chain"].startswith(_LEAVING)
        and any("masquerade" in part or "snat" in part for part in rule["expr"])
    )


def _listed(nft: Nft, command: str) -> list[dict[str, Any]] | None:
    """Returns what a ``list`` command finds; None if it does not exist. Raises OverlayError."""
    try:
        return nft.listing(command)
    except OverlayError as exc:
        # Other failures pass. If the table were taken for missing then, nothing might ever correct that.
        if _MISSING in str(exc):
            return None
        raise
