"""Runs pyswarm and Docker Swarm side by side, each on a lab of its own with the same number of hosts."""

from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor  # noqa: TID251 - the process ends after one command
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

from storebench.figures import log
from storebench.releases import THIS_CHECKOUT, daemons_of
from support.cluster import Cluster
from support.docker_swarm import DockerSwarm
from support.lab import Lab
from upgrade.releases import RELEASES

from servicebench.operations import create_service, make_network, remove_service

MANAGERS = 3
#: The lab's prefix for each system that can be measured: this checkout, Docker Swarm, and earlier releases.
PREFIXES = {
    "pyswarm": "bserv",
    "swarm": "bswarm",
    "0.4": "bold",
    "0.5": "blast",
    "0.6": "bsix",
    "0.7": "bseven",
    "0.8": "beight",
}
_STARTED_AT_ONCE = 6

#: The compared clusters, by system.
Clusters = Mapping[str, Cluster]


@dataclass(frozen=True)
class Systems:
    """The two clusters that are compared: pyswarm's and Docker Swarm's."""

    pyswarm: Cluster
    swarm: DockerSwarm

    def in_turn(self, number: int) -> list[tuple[str, Cluster]]:
        """Returns both clusters with their names, in the order for round ``number``. Each comes first in every
        other round.
        """
        return in_turn({"pyswarm": self.pyswarm, "swarm": self.swarm}, number)


def in_turn(clusters: Clusters, number: int) -> list[tuple[str, Cluster]]:
    """Returns the clusters with their names, in the order for round ``number``. Each is first in turn."""
    order = deque(clusters.items())
    order.rotate(-number)
    return list(order)


def only_pyswarm(clusters: Clusters) -> Clusters:
    """Returns the clusters that run a release of pyswarm."""
    return {system: cluster for system, cluster in clusters.items() if not isinstance(cluster, DockerSwarm)}


def on_all(clusters: Clusters, step: Callable[[Cluster], object]) -> None:
    """Runs a step that is not measured on all clusters at once."""
    with ThreadPoolExecutor() as pool:
        list(pool.map(step, clusters.values()))


@contextmanager
def clusters_of(systems: Sequence[str], hosts: int) -> Iterator[Clusters]:
    """Makes a cluster of each of these systems, ready to be measured, and takes the clusters down afterwards."""
    with ExitStack() as stack:
        clusters = {system: stack.enter_context(cluster_of(system, hosts)) for system in systems}
        on_all(only_pyswarm(clusters), Cluster.wait_etcd)
        # The first task on a host takes longer than later tasks.
        on_all(clusters, lambda cluster: create_service(cluster, "first", hosts))
        on_all(clusters, lambda cluster: remove_service(cluster, "first"))
        yield clusters


@contextmanager
def cluster_of(system: str, hosts: int) -> Iterator[Cluster]:
    """Makes a cluster of one of the systems in ``PREFIXES``, with the network of the services, and takes it down
    afterwards. pyswarm gets the settings of ``swarm create``.
    """
    log(f"making {hosts} hosts: {system}")
    with Lab(PREFIXES[system]) as lab:
        lab.down()
        with daemons_of(system if system in RELEASES else THIS_CHECKOUT):
            for count in (*range(_STARTED_AT_ONCE, hosts, _STARTED_AT_ONCE), hosts):
                lab.up(count, engines_only=system == "swarm")
        if system == "swarm":
            cluster: Cluster = DockerSwarm(lab, hosts, MANAGERS)
            cluster.form()
        else:
            cluster = Cluster(lab, hosts, MANAGERS)
            cluster.create()
        make_network(cluster)
        yield cluster


@contextmanager
def both_systems(
    hosts: int,
    outside: int = 0,
    prefixes: tuple[str, str] = (PREFIXES["pyswarm"], PREFIXES["swarm"]),
    managers: int = MANAGERS,
) -> Iterator[Systems]:
    """Makes both clusters, with the network of the services, and takes them down afterwards.

    ``outside`` is a number of further hosts in the first lab that are in no cluster.
    """
    with ExitStack() as stack:
        labs = [stack.enter_context(Lab(prefix)) for prefix in prefixes]
        for lab, more in zip(labs, (outside, 0), strict=True):
            lab.down()
            lab.up(hosts + more, engines_only=lab is labs[1])
        systems = Systems(Cluster(labs[0], hosts, managers), DockerSwarm(labs[1], hosts, managers))
        systems.pyswarm.form()
        systems.swarm.form()
        for _, cluster in systems.in_turn(0):
            make_network(cluster)
        yield systems
