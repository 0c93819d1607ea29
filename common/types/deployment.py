"""The history of a project's deployments, the plan for a rollback, and the lock that keeps two deployments from
running at once. A stack has all of these too, and counts as a project here.
"""

import enum
from datetime import datetime, timedelta
from typing import Annotated

from pyswarm.common.election_times import LONGEST_ELECTION_S
from pyswarm.common.types.base import EPOCH, Object, Since, Version
from pyswarm.common.types.files import ConfigSpec, SecretSpec
from pyswarm.common.types.network import NetworkSpec
from pyswarm.common.types.service import ServiceSpec

#: A lock ends this long after its last renewal. Beside an election, that covers the client's pauses before and
#: after it, and a renewal that gets no answer.
LOCK_TIMEOUT_S = LONGEST_ELECTION_S + 13.0
#: The length of a key in ``Deployment.shown_notices``.
NOTICE_KEY_CHARS = 10


def job_effect(name: str) -> str:
    """Returns the line for ``DeploymentNote.data_changes`` about a job that a deployment runs."""
    return f"what the job {name} has done stays"


class DeploymentState(enum.Enum):
    """The state of a Compose project's deployment, from applying its changes to being healthy or failed."""

    #: The client is changing the project, or was interrupted. The deployment has no specs yet.
    APPLYING = "applying"
    #: An error has left the deployment half done.
    INCOMPLETE = "incomplete"
    #: All changes are made, and the services have not come up yet.
    STARTING = "starting"
    HEALTHY = "healthy"
    FAILED = "failed"


class DeploymentSpec(Object, frozen=True):
    """The services, networks, secrets and configs that the Compose project ``name`` had after one ``compose up``
    or rollback, which are kept so that a later rollback can return to them.

    Services refer to networks, secrets and configs by name instead of by ID, because these may be removed and
    created again.
    """

    name: str = ""
    services: tuple[ServiceSpec, ...] = ()
    #: The names of the services that were stopped.
    stopped: tuple[str, ...] = ()
    networks: tuple[NetworkSpec, ...] = ()
    #: The IDs of the ``DeploymentFile`` objects that have its secrets and configs.
    files: tuple[str, ...] = ()


class DeploymentNote(Object, frozen=True):
    """The client's description of one ``compose up`` or rollback, such as the Git commit and the list of changes,
    which the Compose project's history shows.
    """

    #: The machine on which the command ran.
    client: str = ""
    #: The Git commit of the project's directory, if any.
    commit: str = ""
    #: What the deployment has changed, in lines for people.
    changes: tuple[str, ...] = ()
    #: The effects that only a restore of the data undoes, in lines for people.
    data_changes: tuple[str, ...] = ()
    #: The services whose data has gone to a service of another name.
    renamed: tuple[str, ...] = ()
    #: For a rollback: the number of the deployment to which it returns. Otherwise 0.
    rollback_to: int = 0
    #: Whether the rollback restores the data too.
    with_data: bool = False
    #: Whether pyswarm's client has deployed files, and so has applied the keys that Docker's client ignores.
    is_from_files: bool = False


class Deployment(Object, frozen=True):
    """The stored record of one deployment or rollback that has changed a project."""

    id: str
    version: Version = Version()
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH
    #: The number by which users name the deployment in its project's history.
    number: int = 0
    spec: DeploymentSpec = DeploymentSpec()
    state: DeploymentState = DeploymentState.APPLYING
    user: str = ""
    #: The token of the ``ProjectLock`` under which the deployment was made. It is kept until the client has seen
    #: the services come up.
    token: str = ""
    note: DeploymentNote = DeploymentNote()
    #: The ids of the backups that were started when the next deployment began. Some may have failed.
    backups: tuple[str, ...] = ()
    #: The keys of the notices that ``compose up`` has printed for the project so far, the oldest first.
    shown_notices: tuple[str, ...] = ()
    #: Whether the leader has recorded the deployment from its store, as its client has announced none. Such a
    #: client takes no lock, and makes no backup first.
    is_observed: bool = False
    #: The services without a job's mode that had run to their end when the next deployment began.
    ended: tuple[str, ...] = ()
    #: The stack's ``DeclaredNames`` when the next deployment began. Empty if they are not known.
    declared_names: Annotated[tuple[str, ...], Since(11)] = ()


class DeploymentFile(Object, frozen=True):
    """A copy of one version of a project's secret or config, which the managers keep for rollbacks, and which
    outlasts ``compose down``.
    """

    id: str
    version: Version = Version()
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH
    project: str = ""
    secret: SecretSpec | None = None
    config: ConfigSpec | None = None

    @property
    def content(self) -> SecretSpec | ConfigSpec:
        """The spec of the copied secret or config, whichever is set."""
        return self.secret or self.config or ConfigSpec()


class DeclaredNames(Object, frozen=True):
    """The short DNS names that belong to the stack ``id``, even while none of its services has them."""

    id: str
    version: Version = Version()
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH
    #: In lower case and sorted. It is never empty, so that the whole object needs the format.
    names: Annotated[tuple[str, ...], Since(11)] = ()


class ProjectLock(Object, frozen=True):
    """The lock that a client holds while it changes a Compose project. ``id`` is the project's name."""

    id: str
    version: Version = Version()
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH
    #: Identifies the client that holds the lock.
    token: str = ""
    #: Describes the holder to clients that wait, such as ``'compose up' of ann on laptop``.
    holder: str = ""
    expires_at: datetime = EPOCH

    def is_valid(self, now: datetime) -> bool:
        """Returns whether the lock has not expired. A lock that expires too far in the future is invalid too, as
        it comes from a clock that was ahead.
        """
        return now < self.expires_at <= now + timedelta(seconds=2 * LOCK_TIMEOUT_S)


class DeploymentInfo(Object, frozen=True):
    """One ``compose up`` or rollback as a Compose project's history lists it for clients, with its number, user
    and outcome. Not stored.
    """

    number: int = 0
    created_at: datetime = EPOCH
    user: str = ""
    #: The value of a ``DeploymentState``; or ``interrupted`` if its client has lost the lock before the end; or
    #: ``replaced`` if the next deployment began while this one was starting; or ``awaiting promotion``.
    state: str = ""
    note: DeploymentNote = DeploymentNote()
    #: Whether ``compose rollback`` without a number returns to this deployment.
    is_rollback_target: bool = False
    #: The IDs of the backups that the next deployment has made; empty unless all exist or are being stored.
    backups: tuple[str, ...] = ()
    #: The time of the newest of those backups.
    backed_up_at: datetime | None = None
    #: The names of the deployment's built images that are gone.
    missing_images: tuple[str, ...] = ()
    #: As in ``Deployment``.
    is_observed: bool = False


class FileStep(Object, frozen=True):
    """A step of a rollback in which a secret or config gets back its earlier content."""

    #: ``secret`` or ``config``.
    kind: str = ""
    name: str = ""
    #: Whether the secret or config no longer exists, and has to be created.
    is_new: bool = False
    #: The ID of the ``DeploymentFile`` that has the content.
    copy_id: str = ""


class ServiceStep(Object, frozen=True):
    """A step of a Compose project's rollback that creates or updates one service, from the spec ``present`` to
    ``wanted``. Both specs refer to networks, secrets and configs by name instead of by ID.
    """

    wanted: ServiceSpec = ServiceSpec()
    #: None if the service does not exist.
    present: ServiceSpec | None = None
    #: The reasons for the update that a comparison of the two specs does not show.
    reasons: tuple[str, ...] = ()

    @property
    def is_created(self) -> bool:
        """Whether the step creates the service: it does not exist, or has to be removed first because its mode
        differs.
        """
        return self.present is None or self.present.mode.kind != self.wanted.mode.kind

    @property
    def has_other_image(self) -> bool:
        """Whether this step of a rollback gives the service another image than it has now: one with another name,
        or with other content under the same name.
        """
        old, new = self.present or ServiceSpec(), self.wanted
        return (old.image, old.pyswarm.image_key) != (new.image, new.pyswarm.image_key)


class RollbackPlan(Object, frozen=True):
    """The steps by which ``compose rollback`` returns a project to the state after the earlier deployment (run of
    ``compose up`` or rollback) with this ``number`` in its history. Not stored.
    """

    number: int = 0
    commit: str = ""
    backups: tuple[str, ...] = ()
    #: If an earlier attempt has restored ``backups`` already: the time in the names under which that attempt has
    #: kept the replaced data.
    replaced: str = ""
    networks: tuple[NetworkSpec, ...] = ()
    files: tuple[FileStep, ...] = ()
    services: tuple[ServiceStep, ...] = ()
    #: The services that were added since, and are removed first because others need their ports, domains or
    #: volumes.
    removed_first: tuple[str, ...] = ()
    #: The other services that were added since.
    removed_last: tuple[str, ...] = ()
    #: The services that are to run afterwards.
    running: tuple[str, ...] = ()
    #: The services without a job's mode that are meant to end, and so count as completed without a run.
    ended: tuple[str, ...] = ()
    #: What the rollback does not undo, in lines for people.
    notes: tuple[str, ...] = ()
