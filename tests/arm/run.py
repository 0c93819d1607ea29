"""``make test-arm``: an emulated Arm host works beside x86 hosts.

Without steps, it brings the hosts up, takes all steps and takes the hosts down. With steps, the hosts stay as they
are: ``up vxlan``, later ``update images``, and in the end ``down``.
"""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "deploy"))

from arm.steps import STEPS
from arm.swarm import MixedSwarm
from failover.story import take_steps
from support.lab import Lab

from pyswarm.agent.images.emulators import emulated_architectures

if __name__ == "__main__":
    if "arm64" in emulated_architectures():
        sys.exit("the lab's x86 hosts would run images for Arm: disable the binfmt_misc handler for Arm")
    take_steps(MixedSwarm(Lab("arm")), STEPS, list(STEPS), sys.argv[1:])
