"""Secrets and configs: small files that the cluster keeps for its services."""

from datetime import datetime
from typing import Annotated

from pyswarm.common.types.base import EPOCH, Object, Since, Version
from pyswarm.common.types.container import Driver


class SecretSpec(Object, frozen=True):
    """What the user stored. The content is kept out of ``repr``, so that it cannot get into a log or an error.

    ``templating`` names the language of templates in the content, which are filled in for each task.
    """

    name: str = ""
    labels: dict[str, str] = {}
    data: bytes = b""
    templating: Annotated[Driver | None, Since(2)] = None

    def __repr__(self) -> str:
        return f"SecretSpec(name={self.name!r})"


class LeftBy(Object, frozen=True):
    """A service that went back from a version of a secret or config to an earlier one, and why."""

    service: str = ""
    why: str = ""


class Secret(Object, frozen=True):
    """A secret as stored. Its content must be removed before clients see it.

    Each later version of the content is an object of its own (``common.docker.secret_versions``).
    """

    id: str
    version: Version = Version()
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH
    spec: SecretSpec = SecretSpec()
    #: Which version of the content this is; 0 if the first one is not kept any more.
    number: Annotated[int, Since(2)] = 1
    #: The stack whose deployment brought this version. Its client updates the stack's services next.
    deployed_with: Annotated[str, Since(2)] = ""
    #: The services that went back from this version. They do not follow to it again by themselves.
    left: Annotated[tuple[LeftBy, ...], Since(2)] = ()
    #: Stands for the older version that a stack last deployed, once that is removed. It stays on the managers.
    deployed_digest: Annotated[bytes, Since(3)] = b""


class ConfigSpec(Object, frozen=True):
    """What the user stored. The content is not secret, but large, and therefore not in ``repr`` either."""

    name: str = ""
    labels: dict[str, str] = {}
    data: bytes = b""
    templating: Annotated[Driver | None, Since(2)] = None

    def __repr__(self) -> str:
        return f"ConfigSpec(name={self.name!r})"


class Config(Object, frozen=True):
    """A config as stored. Its last fields are those of a secret."""

    id: str
    version: Version = Version()
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH
    spec: ConfigSpec = ConfigSpec()
    number: Annotated[int, Since(2)] = 1
    deployed_with: Annotated[str, Since(2)] = ""
    left: Annotated[tuple[LeftBy, ...], Since(2)] = ()
    deployed_digest: Annotated[bytes, Since(3)] = b""


class FileVersion(Object, frozen=True):
    """One version of a secret or config, for clients. ``services`` and ``left`` have names: of the services that
    have it, and of those that went back from it."""

    number: int = 1
    created_at: datetime = EPOCH
    services: tuple[str, ...] = ()
    left: tuple[LeftBy, ...] = ()


class FileHistory(Object, frozen=True):
    """The versions of a secret or config that are kept, oldest first."""

    versions: tuple[FileVersion, ...] = ()
