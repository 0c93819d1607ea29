"""The history of a Compose project's deployments, and the lock that keeps two of them apart."""

import enum
from datetime import datetime
from typing import Annotated

from pyswarm.common.types.base import EPOCH, Object, Since, Version
from pyswarm.common.types.files import ConfigSpec, SecretSpec
from pyswarm.common.types.network import NetworkSpec
from pyswarm.common.types.service import ServiceSpec


class DeploymentState(enum.Enum):
    """How far a deployment has got."""

    #: Its client is changing the project, or was interrupted. It has no specs.
    APPLYING = "applying"
    STARTING = "starting"
    HEALTHY = "healthy"
    FAILED = "failed"


class DeploymentSpec(Object, frozen=True):
    """The project ``name`` as a deployment has left it. Services refer to networks, secrets and configs by name,
    as these may be removed and created again."""

    name: str = ""
    services: tuple[ServiceSpec, ...] = ()
    #: The names of the services that were stopped.
    stopped: tuple[str, ...] = ()
    networks: tuple[NetworkSpec, ...] = ()
    #: The ids of its ``DeploymentFile`` objects.
    files: tuple[str, ...] = ()


class DeploymentNote(Object, frozen=True):
    """What the client says of a deployment."""

    #: The account and machine of the client, such as ``ann@laptop``.
    client: str = ""
    commit: str = ""
    changes: tuple[str, ...] = ()
    #: The effects that only a restore of the data undoes.
    data_changes: tuple[str, ...] = ()
    #: The services whose data has gone to a service of another name.
    renamed: tuple[str, ...] = ()
    #: The number of the deployment to which it returns, and whether the data does too.
    rollback_to: int = 0
    with_data: bool = False


class Deployment(Object, frozen=True):
    """One ``compose up`` or ``compose rollback`` that has changed a project."""

    id: str
    version: Version = Version()
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH
    number: Annotated[int, Since(5)] = 0
    spec: DeploymentSpec = DeploymentSpec()
    state: DeploymentState = DeploymentState.APPLYING
    user: str = ""
    #: That of the lock under which it was made.
    token: str = ""
    note: DeploymentNote = DeploymentNote()
    #: The ids of the backups that were started when the next deployment began. Some may have failed.
    backups: tuple[str, ...] = ()


class DeploymentFile(Object, frozen=True):
    """A copy of one version of a project's secret or config, which outlasts ``compose down``. It never leaves the
    managers."""

    id: str
    version: Version = Version()
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH
    project: Annotated[str, Since(5)] = ""
    secret: SecretSpec | None = None
    config: ConfigSpec | None = None


class ProjectLock(Object, frozen=True):
    """Who is changing the project ``id``. It is stored for the next leader; renewals are not."""

    id: str
    version: Version = Version()
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH
    token: Annotated[str, Since(5)] = ""
    #: For those who wait, such as ``'compose up' of ann@laptop``.
    holder: str = ""
