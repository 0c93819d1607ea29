"""The swarm's state as a user sees it. For a limited user, who is limited to certain stacks, the objects of other
stacks do not exist.

- A user without stacks sees everything.
- A limited user sees the objects of the user's stacks, all nodes, and the networks that belong to no stack, but no
  DNS zone.
- A host's path can have the data of several stacks. A limited user sees it only if the user has all of those
  stacks.
- A request that updates a service's spec also sees what the service refers to already, as an admin may have given
  it an object of another stack. The module ``external_files`` has the rules for such secrets and configs.
- The handler of a request that a limited user may send should resolve names and IDs in ``callers_view``. It needs
  the whole state for what stacks share, such as the names, ports and addresses that are taken.
"""

from collections.abc import Callable, Iterable
from typing import Any, TypeVar

from pyswarm.common.docker.labels import MOVED_IN_LABEL, STACK_LABEL
from pyswarm.common.docker.secret_versions import file_of
from pyswarm.common.docker.secrets_configs import file_keys, key_of
from pyswarm.common.errors import PermissionDenied, Unavailable
from pyswarm.common.security.origin import ORIGIN, Origin
from pyswarm.common.types import (
    ClusterEvent,
    Config,
    Network,
    Secret,
    Service,
    ServiceSpec,
    Task,
    User,
    Volume,
    VolumeInfo,
)
from pyswarm.common.types.backup import Backup, ForeignBackup
from pyswarm.common.types.deployment import Deployment
from pyswarm.common.types.drill import ProjectDrills, Rehearsal
from pyswarm.common.types.operation import Operation
from pyswarm.common.types.zone import Zone
from pyswarm.common.volumes.names import is_path
from pyswarm.manager.access.users.confined_stacks import find_dependency
from pyswarm.manager.consensus.state import Stored, View
from pyswarm.manager.consensus.state.references import file_versions
from pyswarm.manager.consensus.state.tables import (
    FileT,
    FileTable,
    Index,
    K,
    ServiceTable,
    Table,
    TaskTable,
    VolumeTable,
)
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.ownership import stacks_in

T = TypeVar("T", bound=Stored)
#: The kinds of objects that can belong to a stack.
_OfStacks = (Service | Task | Network | Secret | Config | Volume | Operation | Backup) | (
    Deployment | ProjectDrills | Rehearsal
)


def require_caller(view: View, origin: Origin | None) -> User | None:
    """Returns the stored user whose certificate the sender of a request (``origin``) has shown. Returns None for a
    sender without a user's certificate, such as a caller on the host's socket, who has no limits.

    Raises PermissionDenied if the user was removed or the certificate was revoked, and Unavailable while this
    manager is starting.
    """
    if origin is None or not origin.certificate:
        return None
    if view.cluster is None:
        # PermissionDenied would end the user's streams, and be audited.
        raise Unavailable("this manager is still starting; try again in a moment")
    found = next((user for user in view.cluster.access.users if user.certificate == origin.certificate), None)
    if found is None:
        raise PermissionDenied(
            f"{origin.who} was removed or has a newer certificate: this one is not valid any more"
        )
    return found


def callers_name(view: View) -> str:
    """Returns the caller's name: that of the swarm's user, or else of the account on the manager's host. A caller
    with neither gets a description, such as ``uid 1000``. The name is empty if the caller is not known.
    """
    origin = ORIGIN.get()
    if (caller := require_caller(view, origin)) is not None:
        return caller.name
    return "" if origin is None else origin.who.rpartition("(")[2].removesuffix(")")


def callers_view(view: View, service: Service | None = None) -> View:
    """Returns the part of ``view``, the swarm's state, that the sender of the current request may see.

    Pass ``service`` for a change of that service. The result then includes what the service already refers to, as
    an admin may have given it a network or secret of another stack.
    """
    return view_for(require_caller(view, ORIGIN.get()), view, service)


def view_for(
    user: User | None,
    view: View,
    service: Service | None = None,
    is_also_visible: Callable[[Stored], bool] = lambda _obj: False,
) -> View:
    """Returns the part of ``view``, the swarm's state, that ``user`` may see. If ``service`` is given, the result
    also has the objects that its current and previous spec refer to.
    """
    if user is None or not user.stacks:
        return view
    specs = (service.spec, service.previous_spec) if service is not None else ()
    given = {object_id for spec in specs if spec is not None for object_id in _referred_to(spec, view)}
    return _LimitedView(
        view, lambda obj: file_of(obj.id) in given or sees(user, obj, view) or is_also_visible(obj)
    )


def whole_view(view: View) -> View:
    """Returns the swarm's whole state, also if ``view`` is only the part of it that a limited user may see."""
    return view._whole if isinstance(view, _LimitedView) else view


def sees(user: User, obj: object, view: View) -> bool:
    """Returns whether a user may see an object. ``view`` is the swarm's whole state.

    A user who is not limited to certain stacks sees everything. Any other user sees the objects of the user's
    stacks, networks without a stack, and the kinds of objects that never belong to a stack, such as nodes. For a
    volume, backup or operation with the data of several stacks, the user needs all of those stacks.
    """
    if isinstance(obj, ForeignBackup):
        obj = obj.backup
    if not user.stacks or not isinstance(obj, _OfStacks):
        return True
    if isinstance(obj, Config) and obj.spec.labels.get(MOVED_IN_LABEL) in user.stacks:
        return True  # Such a config has no stack's label, so that it outlasts the stack's removal.
    return owns(user, obj, view) or (isinstance(obj, Network) and not stack_of(obj, view))


def owns(user: User, obj: Stored, view: View) -> bool:
    """Returns whether an object belongs to the user's stacks, and to no other stack."""
    if isinstance(obj, Volume | Backup | Operation):
        return _has_all(user, _stacks_of_data(obj, view))
    return stack_of(obj, view) in user.stacks


def sees_listed(user: User, volume: VolumeInfo, view: View) -> bool:
    """Returns whether a user may see a volume that a node has listed. If the managers have a record of the volume,
    that record decides, as a node could report any label. Otherwise the volume's stack label decides.
    """
    if volume.stored is not None:
        return sees(user, volume.stored, view)
    return not user.stacks or volume.labels.get(STACK_LABEL) in user.stacks


def sees_event(user: User, event: ClusterEvent) -> bool:
    """Returns whether a user may see an event. Every user sees the events of nodes. For other events, the labels
    in the event decide whether a user who is limited to certain stacks sees it, as the event's object may be gone
    by now.
    """
    if not user.stacks or event.type == "node":
        return True
    if event.type == "operation":
        return _has_all(user, stacks_in(event.labels))
    stack = event.labels.get(STACK_LABEL, "")
    return stack in user.stacks or (event.type == "network" and not stack)


def _has_all(user: User, stacks: set[str]) -> bool:
    """Returns whether ``stacks`` is not empty and all of them are the user's."""
    return bool(stacks) and stacks.issubset(user.stacks)


def _stacks_of_data(obj: Volume | Backup | Operation, view: View) -> set[str]:
    """Returns the names of the stacks whose data is in a volume or a backup, or in the volumes that an operation,
    such as a move, works on.
    """
    if isinstance(obj, Volume) and is_path(obj.spec.name):
        return Dataset(obj).owners.path_stacks(view)
    stacks = stacks_in(obj.spec.labels)
    if not stacks and isinstance(obj, Backup) and is_path(obj.spec.name):
        # The backup is older than the label of its path, as those of release 0.5 are.
        for record in view.volumes.named(obj.spec.name):
            if record.uid == obj.repository.volume_id:
                return Dataset(record).owners.path_stacks(view)
    return stacks


def stack_of(obj: Stored, view: View) -> str:
    """Returns the name of the stack to which an object belongs, or an empty string.

    A task belongs to the stack of its service, and all versions of a secret or config to the stack of the newest
    version. For volumes, backups and operations on volumes, the result is always empty: use ``owns``.
    """
    if isinstance(obj, Task):
        service = view.services.get(obj.service_id)
        return (service.spec.labels if service is not None else obj.service_labels).get(STACK_LABEL, "")
    if isinstance(obj, Secret | Config):
        obj = (file_versions(view, key_of(obj)[0], file_of(obj.id)) or [obj])[-1]
    if isinstance(obj, Service | Network | Secret | Config):
        return obj.spec.labels.get(STACK_LABEL, "")
    if isinstance(obj, ProjectDrills | Rehearsal):
        return obj.id
    return obj.spec.name if isinstance(obj, Deployment) else ""


def stacks_in_words(user: User) -> str:
    """Returns the user's stacks as words for an error message, such as ``the stack shop``."""
    return f"the stack{'s' if len(user.stacks) > 1 else ''} {', '.join(user.stacks)}"


def _referred_to(spec: ServiceSpec, view: View) -> Iterable[str]:
    """Yields the IDs of the networks, secrets and configs that a spec refers to, and of the services that it
    depends on.
    """
    yield from (attachment.target for attachment in spec.task_template.networks)
    yield from (file_of(version) for _, version in file_keys(spec.task_template.container_spec))
    needed = (find_dependency(view, spec, dependency.service) for dependency in spec.pyswarm.depends_on)
    yield from (service.id for service in needed if service is not None)


class _LimitedTable(Table[T]):
    """A read-only table of the swarm's objects of one kind, which hides the objects for which ``is_visible`` is
    false.
    """

    def __init__(self, whole: Table[T], is_visible: Callable[[Stored], bool]) -> None:
        super().__init__(whole.kind)
        self._whole = whole
        self._is_visible = is_visible

    def get(self, object_id: str) -> T | None:
        found = self._whole.get(object_id)
        return found if found is not None and self._is_visible(found) else None

    def values(self) -> list[T]:
        return [obj for obj in self._whole.values() if self._is_visible(obj)]

    def __len__(self) -> int:
        return len(self.values())

    def look_up(self, index: Index[Any, K], key: K) -> list[T]:
        return [obj for obj in self._whole.look_up(index, key) if self._is_visible(obj)]


class _Services(_LimitedTable[Service], ServiceTable):
    pass


class _Tasks(_LimitedTable[Task], TaskTable):
    pass


class _Files(_LimitedTable[FileT], FileTable[FileT]):
    pass


class _Volumes(_LimitedTable[Volume], VolumeTable):
    pass


class _LimitedView(View):
    """Read access to the swarm's state that hides what a user who is limited to certain stacks may not see: all
    DNS zones, and the services, volumes and other objects of stacks for which ``is_visible`` is false.
    """

    def __init__(self, whole: View, is_visible: Callable[[Stored], bool]) -> None:
        self._whole = whole
        self.nodes, self.clusters = whole.nodes, whole.clusters
        self.services = _Services(whole.services, is_visible)
        self.tasks = _Tasks(whole.tasks, is_visible)
        self.networks = _LimitedTable(whole.networks, is_visible)
        self.secrets = _Files(whole.secrets, is_visible)
        self.configs = _Files(whole.configs, is_visible)
        self.volumes = _Volumes(whole.volumes, is_visible)
        self.operations = _LimitedTable(whole.operations, is_visible)
        self.backups = _LimitedTable(whole.backups, is_visible)
        self.foreign_backups = _LimitedTable(whole.foreign_backups, is_visible)
        # Certificates need no filter. No request names one: they are found by the domains of the services that the
        # user sees.
        self.domain_certificates = whole.domain_certificates
        # Baselines need no filter, as they are found by the volumes that the user sees.
        self.baselines = whole.baselines
        # A zone has the names of all stacks.
        self.zones = _LimitedTable[Zone](whole.zones, lambda _zone: False)
        self.deployments = _LimitedTable(whole.deployments, is_visible)
        self.drills = _LimitedTable(whole.drills, is_visible)
        self.rehearsals = _LimitedTable(whole.rehearsals, is_visible)
        # The records of tags need no filter, as they are found by the services that the user sees.
        self.tag_records = whole.tag_records
        # These need no filter. Files are found by the deployments that the user sees, and locks and declared
        # names are not read through this view.
        self.deployment_files, self.project_locks = whole.deployment_files, whole.project_locks
        self.declared_names = whole.declared_names

    @property
    def index(self) -> int:
        return self._whole.index
