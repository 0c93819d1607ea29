"""Runs pyswarm and Docker Swarm side by side, each on a lab of its own with the same number of hosts."""

from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

from support.cluster import Cluster
from support.docker_swarm import DockerSwarm
from support.lab import Lab

from servicebench.operations import make_network

MANAGERS = 3


@dataclass(frozen=True)
class Systems:
    """The two clusters that are compared: pyswarm's and Docker Swarm's."""

    pyswarm: Cluster
    swarm: DockerSwarm

    def in_turn(self, number: int) -> list[tuple[str, Cluster]]:
        """Returns both clusters with their names, in the order for round ``number``. Each comes first in every
        other round.
        """
        order = deque([("pyswarm", self.pyswarm), ("swarm", self.swarm)])
        order.rotate(number)
        return list(order)


@contextmanager
def both_systems(
    hosts: int,
    outside: int = 0,
    prefixes: tuple[str, str] = ("bserv", "bswarm"),
    managers: int = MANAGERS,
    init_options: Sequence[str] = (),
) -> Iterator[Systems]:
    """Makes both clusters, with the network of the services, and takes them down afterwards.

    ``outside`` is a number of further hosts in the first lab that are in no cluster. ``init_options`` are for
    pyswarm's ``swarm init``.
    """
    with ExitStack() as stack:
        labs = [stack.enter_context(Lab(prefix)) for prefix in prefixes]
        for lab, more in zip(labs, (outside, 0), strict=True):
            lab.down()
            lab.up(hosts + more, engines_only=lab is labs[1])
        systems = Systems(Cluster(labs[0], hosts, managers), DockerSwarm(labs[1], hosts, managers))
        systems.pyswarm.form(*init_options)
        systems.swarm.form()
        for _, cluster in systems.in_turn(0):
            make_network(cluster)
        yield systems
