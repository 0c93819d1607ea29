"""Measures what it costs that managers encrypt their disks."""

import tempfile
from pathlib import Path
from typing import Any

from pyswarm.manager.consensus.raft import Keyring
from storebench.child import in_turn
from storebench.clusters import Identities, Managers
from storebench.commits import OUTSTANDING, SECONDS
from storebench.figures import median, medians

AIM = 1.1


class PlainKeys(Keyring):
    """A keyring that turns encryption off, so that a manager writes its files in plain text as the first release
    did.
    """

    newest_id = b""


async def bench_encryption(disk: Path, repeat: int) -> dict[str, Any]:
    """Compares a manager that encrypts with one that does not: writes in their processes, in turn.

    Each is alone, as waiting for others would hide a part of the cost.
    """
    with tempfile.TemporaryDirectory(dir=disk) as made:
        clusters = {
            role: Managers(Path(made) / role, Identities(), role, members=1) for role in ("member", "plain-member")
        }
        try:
            ways = {}
            for role, managers in clusters.items():
                await managers.start()
                ways[role] = await managers.leader(), {"through": "store"}
            found: dict[str, Any] = {"aim": AIM}
            for outstanding in OUTSTANDING:
                rounds = await in_turn(ways, repeat, outstanding, SECONDS, f"{outstanding} outstanding")
                pairs = list(zip(rounds["member"], rounds["plain-member"], strict=True))
                found[f"outstanding_{outstanding}"] = {
                    "encrypted": medians(rounds["member"]),
                    "plain": medians(rounds["plain-member"]),
                    "cost": median([b["ops_per_s"] / a["ops_per_s"] for a, b in pairs]),
                    "processor_cost": median([a["processor_us"] / b["processor_us"] for a, b in pairs]),
                }
            return found
        finally:
            for managers in clusters.values():
                await managers.stop()
