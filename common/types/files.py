"""Secrets and configs: small files that the cluster keeps for its services."""

from datetime import datetime

from pyswarm.common.types.base import EPOCH, Object, Version
from pyswarm.common.types.container import Driver


class SecretSpec(Object, frozen=True):
    """A secret as the user gave it. The content is kept out of ``repr``, so that it cannot get into a log or an
    error.
    """

    name: str = ""
    labels: dict[str, str] = {}
    data: bytes = b""
    #: Names the language of the templates in the content, which are filled in for each task; None without
    #: templates.
    templating: Driver | None = None

    def __repr__(self) -> str:
        return f"SecretSpec(name={self.name!r})"


class LeftBy(Object, frozen=True):
    """Records that a service went back from a version of a secret or config to an earlier version, and why."""

    service: str = ""
    why: str = ""


class Secret(Object, frozen=True):
    """A secret as the managers store it. Its content must be removed before clients see it.

    A secret's content can be updated. Each later version of the content is a ``Secret`` object of its own, with
    that version's ``number`` (``common.docker.secret_versions``).
    """

    id: str
    version: Version = Version()
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH
    spec: SecretSpec = SecretSpec()
    #: The number of this version of the content; 0 if this is the secret itself, and its first version is no
    #: longer kept.
    number: int = 1
    #: The stack whose deployment brought this version. Its client updates the stack's services next.
    deployed_with: str = ""
    #: The services that went back from this version. They are not updated to it again automatically.
    left: tuple[LeftBy, ...] = ()
    #: The digest of the older version that a stack last deployed, once that version is removed. It is cleared
    #: before a secret is sent to a client or a node.
    deployed_digest: bytes = b""


class ConfigSpec(Object, frozen=True):
    """A config as the user gave it. The content is kept out of ``repr``, because it may be large."""

    name: str = ""
    labels: dict[str, str] = {}
    data: bytes = b""
    templating: Driver | None = None

    def __repr__(self) -> str:
        return f"ConfigSpec(name={self.name!r})"


class Config(Object, frozen=True):
    """A config as the managers store it.

    A config's content can be updated. Each later version of the content is a ``Config`` object of its own, with
    that version's ``number``. The fields from ``number`` on are described in ``Secret``.
    """

    id: str
    version: Version = Version()
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH
    spec: ConfigSpec = ConfigSpec()
    number: int = 1
    deployed_with: str = ""
    left: tuple[LeftBy, ...] = ()
    deployed_digest: bytes = b""


class FileVersion(Object, frozen=True):
    """One version of a secret or config, as clients see it."""

    number: int = 1
    created_at: datetime = EPOCH
    #: The names of the services that use this version.
    services: tuple[str, ...] = ()
    #: The services that went back from this version, by name.
    left: tuple[LeftBy, ...] = ()


class FileHistory(Object, frozen=True):
    """The versions of a secret or config that are kept, oldest first."""

    versions: tuple[FileVersion, ...] = ()
