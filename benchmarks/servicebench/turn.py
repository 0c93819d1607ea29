"""One system's turn in a round of a comparison."""

from dataclasses import dataclass

from support.cluster import Cluster
from support.docker_swarm import DockerSwarm

from pyswarm.overlay.linux.wireguard import kernel_has_wireguard
from servicebench.systems import ENCRYPTED
from servicebench.table import SampleTable


@dataclass(frozen=True)
class Turn:
    """A cluster that has the machine to itself, and the table that gets the samples of the measured part."""

    system: str
    cluster: Cluster
    table: SampleTable
    replicas: int
    """The size of a large service."""

    @property
    def is_pyswarm(self) -> bool:
        """Whether the cluster runs a release of pyswarm."""
        return not isinstance(self.cluster, DockerSwarm)

    def add_headline(self, what: str, value: float, unit: str) -> None:
        """Records a main figure. The encrypted cluster's figure gets a row of its own, in pyswarm's column."""
        if self.system == ENCRYPTED:
            wireguard = "the kernel" if kernel_has_wireguard() else "`wireguard-go`"
            self.table.add(f"{what}, encrypted by {wireguard}", "pyswarm", value, unit)
        else:
            self.table.add(what, self.system, value, unit)

    def add(self, what: str, value: float, unit: str = "") -> None:
        """Records a further figure, unless the cluster is the encrypted one."""
        if self.system != ENCRYPTED:
            self.table.add(what, self.system, value, unit)

    def count(self, what: str, events: int) -> None:
        """Records events for a row that shows the sum of all rounds."""
        self.table.count(what, self.system, events)
