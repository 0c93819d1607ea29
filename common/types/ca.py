"""The swarm's certificate authority: its settings, and the replacement of its root certificate."""

from enum import StrEnum

from pyswarm.common.types.base import Object


class ExternalCA(Object, frozen=True):
    """An external server that signs the certificates of nodes for the managers."""

    protocol: str = ""
    url: str = ""
    options: dict[str, str] = {}
    #: The root certificate whose key the server has. Empty means the root that the swarm had when this was set.
    ca_cert: str = ""


class CASettings(Object, frozen=True):
    """The settings of the swarm's certificate authority that users can change."""

    #: A counter. The root certificate is replaced whenever it changes.
    force_rotate: int = 0
    external_cas: tuple[ExternalCA, ...] = ()


class RotationStage(StrEnum):
    """A stage in the replacement of the root certificate. Each stage begins when all nodes that are up have
    completed the stage before.
    """

    #: Nodes trust both roots.
    TRUST = "trust"
    #: Nodes get certificates from the new root.
    RENEW = "renew"
    #: Nodes trust only the new root.
    RETIRE = "retire"


class RootRotation(Object, frozen=True):
    """The state of a replacement of the root certificate that is under way."""

    stage: RotationStage = RotationStage.TRUST
    old_cert: bytes = b""
    new_cert: bytes = b""
    #: The key of the new root. Empty if an external CA has the key, and once it has become
    #: ``Cluster.root_ca_key``.
    new_key: bytes = b""
    #: The IDs of the managers that were told of the present stage. Managers follow one after the other, because
    #: their processes restart. Workers follow at once.
    told: tuple[str, ...] = ()

    def __repr__(self) -> str:
        return f"RootRotation(stage={self.stage!r}, told={self.told!r})"
