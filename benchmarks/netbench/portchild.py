"""Measures what it costs a host to add and to remove one task behind a published port. It runs in that host's
network namespace.

``portchild.py NODE ADDR COUNT ROUNDS`` prints one JSON list with the processor seconds that each part of a round
took, also in the kernel and in programs that were started.
"""

import json
import resource
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tests"))

from netbench.generated import behind_one_port
from pyswarm.common.runtime.log import configure_logging
from pyswarm.overlay.etcd.model import OverlayState
from pyswarm.overlay.mesh.reconcile import MeshReconciler
from pyswarm.overlay.transport.choice import Transports
from pyswarm.overlay.transport.vxlan import Vxlan


def used_s() -> float:
    """Returns the processor seconds that this process and those that it started have used."""
    used = [resource.getrusage(who) for who in (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN)]
    return sum(each.ru_utime + each.ru_stime for each in used)


def main(node_id: str, addr: str, count: int, rounds: int) -> None:
    """Prints, as JSON, the processor time of adding and of removing one task behind a port that has ``count``
    tasks, and of a comparison with the kernel.
    """
    reconciler = MeshReconciler(node_id, addr, lambda: Transports(Vxlan()))

    def cost_of_pass(state: OverlayState, *, compare: bool) -> float:
        before = used_s()
        reconciler.run(state, {}, compare=compare)
        if reconciler.flows.is_pending:
            reconciler.flows.forget()
            reconciler.run(state, {}, compare=False)
        return used_s() - before

    fewer, more = behind_one_port(count), behind_one_port(count + 1)
    cost_of_pass(fewer, compare=True)
    found = [
        {
            "more_s": cost_of_pass(more, compare=False),
            "less_s": cost_of_pass(fewer, compare=False),
            "look_s": cost_of_pass(fewer, compare=True),
        }
        for _ in range(rounds)
    ]
    reconciler.remove()
    print(json.dumps(found), flush=True)


if __name__ == "__main__":
    configure_logging("bench")
    node, address, how_many, how_often = sys.argv[1:]
    main(node, address, int(how_many), int(how_often))
