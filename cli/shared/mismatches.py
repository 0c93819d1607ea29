"""Words for what may not match after a restore or a failover, such as a secret that is newer than the data."""

from typing import Any

from pyswarm.common.text import escaped


def mismatch_lines(plan: Any) -> list[str]:
    """Returns a line for each thing that the managers' plan tells the user to check afterwards."""
    return [escaped(f"Afterwards, {text}.") for text in plan.get("Mismatches") or ()]
