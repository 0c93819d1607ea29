"""The swarm's certificate authority: its settings, and the replacement of its root certificate."""

from enum import StrEnum

from pyswarm.common.types.base import Object


class ExternalCA(Object, frozen=True):
    """An external server that signs the certificates of nodes for the managers."""

    protocol: str = ""
    url: str = ""
    options: dict[str, str] = {}
    #: The root certificate whose key the server has. If a user leaves it empty, the managers fill in the swarm's
    #: present root.
    ca_cert: str = ""


class CASettings(Object, frozen=True):
    """The settings of the swarm's certificate authority that users can change."""

    #: A counter. An update that gives it a new value other than 0 asks for a new root certificate.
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
