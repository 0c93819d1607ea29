"""Measures ``service create`` and ``service rm``, compared with making and removing containers directly through
the engines.

A creation ends when all tasks run, and a removal when no container is left.
"""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field

from storebench.figures import log

from servicebench.accounts import Accounts
from servicebench.floor import DirectContainers
from servicebench.operations import create_service, remove_service
from servicebench.systems import Systems
from servicebench.table import Figure

REPLICAS = (30, 100)
CREATE_AIM = ("pyswarm/engines", 1.3)

Samples = dict[str, list[float]]


def _samples() -> dict[int, Samples]:
    return defaultdict(lambda: defaultdict(list))


@dataclass
class CreateRemove:
    """Measures the creation and removal of services, and holds the samples by number of replicas and by system.

    In ``two_networks``, the containers made directly through the engines are on a second network, like every task
    on an overlay network.
    """

    replicas: Sequence[int] = REPLICAS
    created: dict[int, Samples] = field(default_factory=_samples)
    two_networks: dict[int, Samples] = field(default_factory=_samples)
    stopped: dict[int, Samples] = field(default_factory=_samples)
    removed: dict[int, Samples] = field(default_factory=_samples)
    #: Processor seconds of the last creation with the most replicas.
    accounts: dict[str, dict[str, float]] = field(default_factory=dict)

    @property
    def most(self) -> int:
        """The greatest number of replicas."""
        return max(self.replicas)

    def measure(self, systems: Systems, repeat: int, *, most_only: bool) -> None:
        """Times creation and removal ``repeat`` times, in both systems and directly through the engines.
        ``most_only`` leaves out the smaller numbers of replicas, which only the figures of creation need.
        """
        prepare(systems)
        for number in range(repeat):
            for count in (self.most,) if most_only else self.replicas:
                self._round(systems, number, count)

    def _round(self, systems: Systems, number: int, count: int) -> None:
        for name, cluster in systems.in_turn(number):
            accounts = Accounts(cluster.lab.prefix)
            created_s = create_service(cluster, "many", count)
            self.accounts[name] = accounts.read()
            stopped_s, removed_s = remove_service(cluster, "many")
            self.created[count][name].append(created_s)
            self.stopped[count][name].append(stopped_s)
            self.removed[count][name].append(removed_s)
            log(f"{count} replicas, {name}: {created_s:.2f} s, stopped {stopped_s:.2f} s, gone {removed_s:.2f} s")
        for gateway, created in ((False, self.created), (True, self.two_networks)):
            accounts = Accounts(systems.pyswarm.lab.prefix)
            floor = DirectContainers(systems.pyswarm, "floor", count, gateway=gateway)
            created_s = floor.create()
            self.accounts["engines, two networks" if gateway else "engines"] = accounts.read()
            removed_s = floor.remove()
            created[count]["engines"].append(created_s)
            if gateway:
                created[count] |= {s: self.created[count][s] for s in ("pyswarm", "swarm")}
            else:
                self.removed[count]["engines"].append(removed_s)
            networks = "two networks" if gateway else "one network"
            log(f"{count} containers, engines directly, {networks}: {created_s:.2f} s, gone {removed_s:.2f} s")

    def create_figures(self) -> list[Figure]:
        """Returns the creation times, compared with those of the bare engines with one and with two networks."""
        return [
            figure
            for count in self.replicas
            for figure in (
                Figure(f"create {count}", self.created[count], CREATE_AIM),
                Figure(f"create {count}, floor with two networks", self.two_networks[count]),
            )
            if figure.samples
        ]

    def remove_figures(self) -> list[Figure]:
        """Returns the times until the containers were stopped and removed, for the greatest number of replicas."""
        return [
            Figure(f"rm {self.most}, containers stopped", self.stopped[self.most]),
            Figure(f"rm {self.most}, containers removed", self.removed[self.most]),
        ]


def prepare(systems: Systems) -> None:
    """Runs a task on every host once, because the first one on a host takes longer."""
    for _, cluster in systems.in_turn(0):
        create_service(cluster, "first", 2 * len(cluster.hosts))
        remove_service(cluster, "first")
