"""The history of a Compose project's deployments, and the lock that keeps two of them apart."""

import enum
from datetime import datetime
from typing import Annotated

from pyswarm.common.types.base import EPOCH, Object, Since, Version
from pyswarm.common.types.files import ConfigSpec, SecretSpec
from pyswarm.common.types.network import NetworkSpec
from pyswarm.common.types.service import ServiceSpec

#: A lock ends this long after its last renewal.
LOCK_TIMEOUT_S = 15.0


class DeploymentState(enum.Enum):
    """How far a deployment has got."""

    #: Its client is changing the project, or was interrupted. It has no specs.
    APPLYING = "applying"
    #: An error has left it half done.
    INCOMPLETE = "incomplete"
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

    #: The machine on which the command ran.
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
    #: That of the lock under which it was made, until its client has seen the services come up.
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

    @property
    def content(self) -> SecretSpec | ConfigSpec:
        """The one of the two that is set."""
        return self.secret or self.config or ConfigSpec()


class ProjectLock(Object, frozen=True):
    """Who is changing the project ``id``."""

    id: str
    version: Version = Version()
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH
    token: Annotated[str, Since(5)] = ""
    #: For those who wait, such as ``'compose up' of ann on laptop``.
    holder: str = ""
    expires_at: datetime = EPOCH


class DeploymentInfo(Object, frozen=True):
    """A deployment as the history lists it. Not stored."""

    number: int = 0
    created_at: datetime = EPOCH
    user: str = ""
    #: A ``DeploymentState``, ``interrupted``, or ``replaced`` if the next one began while it was starting.
    state: str = ""
    note: DeploymentNote = DeploymentNote()
    is_rollback_target: bool = False
    #: Empty unless all exist or are being stored; and the time of the newest.
    backups: tuple[str, ...] = ()
    backed_up_at: datetime | None = None
    missing_images: tuple[str, ...] = ()


class FileStep(Object, frozen=True):
    """A secret or config that gets the content of the ``DeploymentFile`` with ``copy_id``."""

    kind: str = ""
    name: str = ""
    is_new: bool = False
    copy_id: str = ""


class ServiceStep(Object, frozen=True):
    """A service that a rollback creates or updates. The specs have the form of ``DeploymentSpec``, and ``reasons``
    are those that they do not show."""

    wanted: ServiceSpec = ServiceSpec()
    present: ServiceSpec | None = None
    reasons: tuple[str, ...] = ()

    @property
    def is_created(self) -> bool:
        """Whether it does not exist, or has to be removed first because its mode differs."""
        return self.present is None or self.present.mode.kind != self.wanted.mode.kind

    @property
    def has_other_image(self) -> bool:
        """Whether the service has another image now, or another build of it."""
        old, new = self.present or ServiceSpec(), self.wanted
        return (old.image, old.pyswarm.image_key) != (new.image, new.pyswarm.image_key)


class RollbackPlan(Object, frozen=True):
    """The return to the deployment ``number``. Not stored."""

    number: int = 0
    commit: str = ""
    backups: tuple[str, ...] = ()
    #: If an earlier attempt has restored those already, the time in the names of the data that it has replaced.
    replaced: str = ""
    networks: tuple[NetworkSpec, ...] = ()
    files: tuple[FileStep, ...] = ()
    services: tuple[ServiceStep, ...] = ()
    #: The services that were added since: those whose ports, domains or volumes others need, and the rest.
    removed_first: tuple[str, ...] = ()
    removed_last: tuple[str, ...] = ()
    #: The services that are to run afterwards.
    running: tuple[str, ...] = ()
    #: What is not undone.
    notes: tuple[str, ...] = ()
