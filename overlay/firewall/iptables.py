"""Lets the routing mesh's packets pass the Docker Engine's iptables rules, by adding rules to the chains
DOCKER-USER and FORWARD.

- The engine drops forwarded packets that it does not expect, so three rules (five with encryption) accept the
  mesh's packets. The mesh's own nftables table decides what may come in through the mesh.
- The rules are added at the end of DOCKER-USER, before its RETURN if it has one, so that the admin's rules there
  go first. They are not moved behind a rule that the admin appends later.
- The jump to DOCKER-USER is kept first in FORWARD. An engine that is restarted while containers run puts its own
  drop rules before that jump.
- The same rules also follow right behind the jump, because the engine removes the jump for a moment whenever it
  creates a network. A connection whose first packet is lost retries only after a second, and may then meet the
  same gap on another host.
- Rules are deleted by their text and never by their number, because engines and firewalls may change the chains at
  the same time. The changes to both chains are one transaction. If iptables refuses it, for example because the
  rules have changed meanwhile, they are read again, for up to five attempts.

The ``iptables`` program is used, as the engine does, because only that program knows which of its two backends the
host uses.
"""

import re
import shutil
import subprocess
from collections.abc import Iterable, Sequence
from functools import partial
from pathlib import Path

from pyswarm.common.system import strict_path
from pyswarm.common.system.programs import run_blocking
from pyswarm.common.text import one_line
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.firewall.iptables_text import SavedTable, lines_of, listed_table, tables_in
from pyswarm.overlay.firewall.rules import MESH_ENTRY_RULE
from pyswarm.overlay.linux.rule_listings import HOST_LISTINGS
from pyswarm.overlay.types.names import DEVICE, ENCRYPTED_DEVICE

CHAIN = "DOCKER-USER"
#: The chain that jumps to DOCKER-USER.
ENTRANCE = "FORWARD"
_JUMP = f"-j {CHAIN}"
RULES = (f"-i {DEVICE} -j ACCEPT", f"-o {DEVICE} -j ACCEPT", MESH_ENTRY_RULE)
#: The rules for a host that has the encrypted device.
_ALL_RULES = (*RULES, f"-i {ENCRYPTED_DEVICE} -j ACCEPT", f"-o {ENCRYPTED_DEVICE} -j ACCEPT")
_END = f"-A {CHAIN} -j RETURN"
#: Matches the engine's rule that masquerades the egress traffic of a bridge, and captures the bridge's name.
_MASQUERADE_RULE = re.compile(r"-A POSTROUTING .*! -o (\S+) -j MASQUERADE")
_PROGRAM = "iptables"
#: How often a transaction is tried, as a firewall may be changing the rules at the same time.
_ATTEMPTS = 5
_TIMEOUT_S = 20.0
_MAX_REASON_CHARS = 200
_LEGACY_TABLE_NAMES = tuple(Path(f"/proc/thread-self/net/{family}_tables_names") for family in ("ip", "ip6"))
_LOCKED = 4  # The exit code of iptables while another program holds its lock.


def plan_user_chain(listing: Sequence[str], wanted: Sequence[str]) -> list[str]:
    """Returns the iptables commands that put the ``wanted`` rules last in DOCKER-USER, before its final RETURN,
    and remove all other rules of ours. Pure.

    ``listing`` is the chain as ``iptables -S`` prints it. Returns no commands if the chain does not exist, or
    already has exactly the wanted rules of ours before the RETURN.
    """
    if f"-N {CHAIN}" not in listing:
        return []
    rules = [line for line in listing if line.startswith(f"-A {CHAIN} ")]
    end = rules.index(_END) if _END in rules else len(rules)
    ours = {f"-A {CHAIN} {rule}": rule for rule in _ALL_RULES}
    present = [ours[line] for line in rules[:end] if line in ours]
    behind = [line for line in rules[end:] if line in ours]
    if sorted(present) == sorted(wanted) and not behind:
        return []
    commands = [f"-D {CHAIN} {ours[line]}" for line in rules if line in ours]
    position = end - len(present) + 1
    return commands + [f"-I {CHAIN} {position + n} {rule}" for n, rule in enumerate(wanted)]


def plan_entrance(listing: Sequence[str], wanted: Sequence[str]) -> list[str]:
    """Returns the iptables commands that put the jump to DOCKER-USER first in FORWARD, with the ``wanted`` rules
    right behind it. Pure.

    If no rule is wanted, the commands remove our rules and any duplicate of the jump. ``listing`` is FORWARD as
    ``iptables -S`` prints it.
    """
    rules = [line.removeprefix(f"-A {ENTRANCE} ") for line in listing if line.startswith(f"-A {ENTRANCE} ")]
    # The engine removes its jump and adds it again. If we have added one in between, there are two.
    first = [_JUMP, *wanted] if wanted or rules.count(_JUMP) > 1 else []
    placed = {*first, *_ALL_RULES}
    if rules[: len(first)] == first and not placed & set(rules[len(first) :]):
        return []
    gone = [f"-D {ENTRANCE} {rule}" for rule in rules if rule in placed]
    return gone + [f"-I {ENTRANCE} {position} {rule}" for position, rule in enumerate(first, 1)]


def is_damaged(listing: Sequence[str]) -> bool:
    """Returns whether one of pyswarm's three basic accept rules for the routing mesh is missing from ``listing``,
    the chain DOCKER-USER as ``iptables -S`` prints it. Returns False for a chain that holds only its final RETURN,
    as the Docker Engine has just created that chain. Pure.
    """
    rules = [line for line in listing if line.startswith(f"-A {CHAIN} ")]
    return rules != [_END] and not {f"-A {CHAIN} {rule}" for rule in RULES} <= set(rules)


def keep_user_chain(wanted: bool, *, encrypted: bool = False) -> tuple[int, bool]:
    """Adds the iptables rules that accept the routing mesh's packets to DOCKER-USER and FORWARD, or removes them
    if ``wanted`` is false. ``encrypted`` adds rules for the mesh's encrypted network device.

    Returns the number of iptables commands that this took, and whether wanted rules were missing from DOCKER-USER,
    as `is_damaged` judges it. If the rules had been added before, that means that another program has removed
    them. Blocking. Raises OverlayError.
    """
    if not wanted and shutil.which(_PROGRAM) is None:
        return 0, False
    rules = _ALL_RULES if encrypted else RULES
    ours = rules if wanted else ()
    damaged = False
    for _ in range(_ATTEMPTS):
        listing, entrance = _listed("-S", CHAIN), _listed("-S", ENTRANCE)
        damaged |= wanted and is_damaged(listing)
        commands: list[str] = []
        if wanted and not listing:
            # The chain was removed from outside, and the engine makes it only when it starts or makes a network.
            # It gets no final RETURN: engines since 28.2.2 add none, so that the admin can append rules.
            commands = listing = [f"-N {CHAIN}"]
        commands = [*commands, *plan_user_chain(listing, ours), *plan_entrance(entrance, ours)]
        if not commands:
            return 0, damaged
        batch = "\n".join(("*filter", *commands, "COMMIT", ""))
        done = _run(f"{_PROGRAM}-restore", "--noflush", stdin=batch)
        if not done.returncode:
            return len(commands), damaged
    raise OverlayError(f"iptables refused '{'; '.join(commands)}': {_reason(done)}")


def saved_rules(program: str = _PROGRAM) -> str:
    """Returns the host's iptables rules as ``iptables-save`` prints them, or an empty string if that program is
    not installed. ``program`` may name a variant such as ``iptables-legacy``. Blocking. Raises OverlayError.
    """
    if shutil.which(f"{program}-save") is None:
        return ""
    done = _read(f"{program}-save")
    if done.returncode:
        raise OverlayError(f"the host's rules cannot be read: {_reason(done)}")
    return done.stdout


def listed_filter() -> str:
    """Returns the table ``filter`` as ``iptables -S`` prints it, or only DOCKER-USER if iptables cannot read all
    of that table. Returns an empty string if iptables is not installed. Blocking. Raises OverlayError.
    """
    if shutil.which(_PROGRAM) is None:
        return ""
    for arguments in (("-S",), ("-S", CHAIN)):
        done = _run(_PROGRAM, *arguments)
        if not done.returncode and _incompatible("filter") not in done.stdout:
            return done.stdout
    raise OverlayError(f"the host's rules cannot be read: {_reason(done)}")


def filter_table(chains: Iterable[str], program: str) -> SavedTable:
    """Returns the table ``filter``. If iptables cannot read all of that table, the result has only FORWARD and
    those of ``chains`` that iptables can read. Blocking. Raises OverlayError, also if FORWARD cannot be read.
    """
    saved = saved_rules(program)
    if _incompatible("filter") not in saved:
        return tables_in(saved).get("filter", SavedTable({}, {}))
    if not (forward := _listed("-S", ENTRANCE, program=program)):
        raise OverlayError(f"{program} cannot read the rules that nft has added to the chain {ENTRANCE}")
    return listed_table([*forward, *(line for chain in chains for line in _listed("-S", chain, program=program))])


def _incompatible(table: str) -> str:
    """Returns what ``iptables-save`` prints in place of a table that it cannot read. It still exits with 0."""
    return f"# Table `{table}' is incompatible"


def is_unreadable(table: str, program: str = _PROGRAM) -> bool:
    """Returns whether a table has rules that nft has made and iptables cannot read. Blocking. Raises
    OverlayError.
    """
    if shutil.which(f"{program}-save") is None:
        return False
    done = _read(f"{program}-save", "-t", table)
    return _incompatible(table) in done.stdout or "Parsing nftables rule failed" in done.stderr


def restore_rules(batch: str, program: str = _PROGRAM) -> None:
    """Runs ``iptables-restore`` with ``batch``, without flushing the present rules. Blocking. Raises OverlayError
    if the program fails; a table whose rules it has refused is unchanged.
    """
    done = _run(f"{program}-restore", "--noflush", stdin=batch)
    if done.returncode:
        raise OverlayError(f"{program} refused the rules: {_reason(done)}")


def masqueraded() -> frozenset[str]:
    """Returns the bridges whose egress traffic is masqueraded by an iptables rule of the engine. Blocking. Raises
    OverlayError.
    """
    if shutil.which(_PROGRAM) is None:
        return frozenset()
    return leaving_masqueraded(_listed("-t", "nat", "-S", "POSTROUTING"))


def leaving_masqueraded(listing: Sequence[str]) -> frozenset[str]:
    """Returns the bridges whose egress traffic is masqueraded, given the chain POSTROUTING as ``iptables -S``
    prints it. Pure.
    """
    return frozenset(found[1] for line in listing if (found := _MASQUERADE_RULE.fullmatch(line)))


def _listed(*arguments: str, program: str = _PROGRAM) -> list[str]:
    """Runs ``program`` with ``arguments`` and returns the lines of its output, which are none for a chain that
    does not exist.

    Raises OverlayError if the program cannot be run, times out or is killed. Also raises it while another program
    keeps the rules locked, as an unread chain must not be taken for an empty one.
    """
    done = _read(program, *arguments)
    if done.returncode == _LOCKED or done.returncode < 0:
        raise OverlayError(f"the host's rules cannot be read: {_reason(done)}")
    return lines_of(done.stdout)


def _reason(done: "subprocess.CompletedProcess[str]") -> str:
    """Returns in one line why a run of iptables has failed."""
    return one_line(done.stderr, _MAX_REASON_CHARS) or f"it has ended with exit code {done.returncode}"


def _read(program: str, *arguments: str) -> "subprocess.CompletedProcess[str]":
    """Runs a command that only lists rules, or returns its last result if the rules have not changed since."""
    run = partial(_run, program, *arguments)
    if _may_have_legacy_tables():
        return run()
    return HOST_LISTINGS.listed((program, *arguments), run, lambda done: not done.returncode)


def _may_have_legacy_tables() -> bool:
    """Returns whether the host may have tables of ``iptables-legacy``, whose changes the kernel does not count."""
    try:
        return any(strict_path.exists(names) and names.read_bytes() for names in _LEGACY_TABLE_NAMES)
    except OSError:
        return True


def _run(program: str, *arguments: str, stdin: str = "") -> "subprocess.CompletedProcess[str]":
    wait_for_lock = () if program.endswith("-save") else ("-w", "5")
    try:
        # Comments in the host's own rules may have any bytes.
        return run_blocking(
            program, *wait_for_lock, *arguments, timeout_s=_TIMEOUT_S, stdin=stdin, keeps_bytes=True
        )
    except FileNotFoundError as exc:
        raise OverlayError(f"the program {program} is not installed; published ports need it") from exc
    except OSError as exc:
        raise OverlayError(f"{program} failed: {exc}") from exc
