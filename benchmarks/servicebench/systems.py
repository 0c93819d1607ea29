"""Makes the clusters of pyswarm and of Docker Swarm that are compared, each on a lab of its own."""

from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

from storebench.figures import log
from storebench.releases import THIS_CHECKOUT, daemons_of
from support.cluster import Cluster
from support.docker_swarm import DockerSwarm
from support.lab import Lab
from upgrade.releases import PREVIOUS

from servicebench.operations import create_service, make_network, remove_service

MANAGERS = 3
#: This checkout with encrypted networks. No other system encrypts.
ENCRYPTED = "encrypted"
#: The systems that can be measured: this checkout, Docker Swarm, and the previous release.
SYSTEMS = ("pyswarm", "swarm", ENCRYPTED, PREVIOUS.version)
#: The options of ``lab up`` for engine 26 with its default settings.
ENGINE_OPTIONS = ("--engine", "26", "--stock")
_STARTED_AT_ONCE = 6


@dataclass(frozen=True)
class Systems:
    """The two clusters that are compared: pyswarm's and Docker Swarm's."""

    pyswarm: Cluster
    swarm: DockerSwarm

    def in_turn(self, number: int) -> list[tuple[str, Cluster]]:
        """Returns both clusters with their names, in the order for round ``number``. Each comes first in every
        other round.
        """
        clusters = {"pyswarm": self.pyswarm, "swarm": self.swarm}
        return [(system, clusters[system]) for system in order_of_round(list(clusters), number)]


def order_of_round(systems: Sequence[str], number: int) -> list[str]:
    """Returns the systems in the order for round ``number``. Each is first in turn."""
    order = deque(systems)
    order.rotate(-number)
    return list(order)


@contextmanager
def cluster_of(system: str, hosts: int) -> Iterator[Cluster]:
    """Makes a cluster of one of the ``SYSTEMS``, with the network of the services, and takes it down afterwards.

    All systems get engine 26 with its default settings. Apart from the encryption, pyswarm gets the settings of
    ``swarm create``.
    """
    log(f"making {hosts} hosts: {system}")
    managers = min(hosts, MANAGERS)
    with Lab("bserv") as lab:
        lab.down()
        with daemons_of(system if system == PREVIOUS.version else THIS_CHECKOUT):
            for count in (*range(_STARTED_AT_ONCE, hosts, _STARTED_AT_ONCE), hosts):
                lab.up(count, *ENGINE_OPTIONS, engines_only=system == "swarm")
        if system == "swarm":
            cluster: Cluster = DockerSwarm(lab, hosts, managers)
            cluster.form()
        else:
            cluster = Cluster(lab, hosts, managers)
            cluster.create(encrypted=system == ENCRYPTED)
            cluster.wait_etcd()
        make_network(cluster)
        # The first task on a host takes longer than later tasks.
        create_service(cluster, "first", hosts)
        remove_service(cluster, "first")
        yield cluster


@contextmanager
def both_systems(
    hosts: int,
    outside: int = 0,
    prefixes: tuple[str, str] = ("bserv", "bswarm"),
    managers: int = MANAGERS,
    options: Sequence[str] = (),
) -> Iterator[Systems]:
    """Makes both clusters, with the network of the services, and takes them down afterwards.

    ``outside`` is a number of further hosts in the first lab that are in no cluster. ``options`` are options
    of ``lab up``.
    """
    with ExitStack() as stack:
        labs = [stack.enter_context(Lab(prefix)) for prefix in prefixes]
        for lab, more in zip(labs, (outside, 0), strict=True):
            lab.down()
            lab.up(hosts + more, *options, engines_only=lab is labs[1])
        systems = Systems(Cluster(labs[0], hosts, managers), DockerSwarm(labs[1], hosts, managers))
        systems.pyswarm.form()
        systems.swarm.form()
        for _, cluster in systems.in_turn(0):
            make_network(cluster)
        yield systems
