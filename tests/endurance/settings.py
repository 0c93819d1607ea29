"""The seed and the length of the phases, which ``ENDURANCE_SEED`` and ``ENDURANCE_SECONDS`` set."""

import os


def seed(default: int) -> int:
    """Returns the seed that chooses the faults and their order."""
    return int(os.environ.get("ENDURANCE_SEED") or default)


def seconds(default_s: float) -> float:
    """Returns how long a phase lasts."""
    return float(os.environ.get("ENDURANCE_SECONDS") or default_s)
