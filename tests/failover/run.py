"""``make test-failover``: PostgreSQL on volumes with a synchronous standby, on virtual machines with real DRBD.

Without steps, it brings the hosts up, takes all steps and takes the hosts down. With steps, the hosts stay as they
are: ``up create adopt``, later ``update power-cut``, and in the end ``down``.
"""

import sys
from collections.abc import Sequence
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "deploy"))

from failover.steps import STEPS, STORY
from failover.story import take_steps
from failover.swarm import Swarm
from support.lab import Lab


def main(names: Sequence[str]) -> int:
    """Takes the steps in their order."""
    swarm = Swarm(Lab("fo"))
    try:
        take_steps(swarm, STEPS, STORY, names)
    finally:
        print(f"--- {swarm.checked_commits} acknowledged commits were checked and found, in the steps that passed")
        for what, value in swarm.figures.items():
            print(f"{what:<70} {value}", flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
