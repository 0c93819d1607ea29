"""Watches the swarm's store, and wakes the gRPC streams to those nodes' agents that a change affects. Each stream
then works out what to send.
"""

from collections.abc import Callable, Iterator, Mapping

from pyswarm.common.runtime.failures import FAILURES
from pyswarm.common.types import Cluster, Config, Mount, Network, Node, Secret, Service, Task, TaskState, Volume
from pyswarm.common.types.domain_certificate import DomainCertificate
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.types.zone import Zone
from pyswarm.common.volumes.names import is_path
from pyswarm.manager.consensus.state import Event, Store, View, Watch
from pyswarm.manager.consensus.state.entry import kind_of
from pyswarm.manager.consensus.state.references import protected_by
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.tasks.dispatcher.assignments import needed_files, relevant
from pyswarm.manager.tasks.dispatcher.proxy_assignments import is_proxy_host
from pyswarm.manager.tasks.dispatcher.session import AgentSession, Feed
from pyswarm.manager.tasks.dispatcher.withdrawals import Withdrawals


class Router:
    """Watches the swarm's store, and wakes the gRPC streams to those nodes' agents that a change affects, so that
    they send it.

    ``sessions`` maps node IDs to sessions. ``on_removed`` is called with the ID of a node that was removed from
    the store.
    """

    def __init__(
        self,
        store: Store,
        sessions: Mapping[str, AgentSession],
        withdrawals: Withdrawals,
        on_removed: Callable[[str], None],
    ) -> None:
        self._store = store
        self._sessions = sessions
        self._withdrawals = withdrawals
        self._on_removed = on_removed

    async def run(self) -> None:
        """Watches the swarm's store until it is cancelled, and wakes the streams to the nodes' agents that each
        change affects.
        """
        await self._store.follow(self._follow)

    async def _follow(self, watch: Watch) -> None:
        self._wake_all()
        async for batch in watch:
            for event in batch:
                try:
                    self._route(event)
                except Exception as exc:  # noqa: BLE001 - it would end the sessions of all nodes
                    FAILURES.report("leader.routing", exc, FailedObject(kind_of(event.obj), event.obj.id))
                    self._wake_all()

    def _wake_all(self) -> None:
        """Has every stream compare all that it has sent with the store."""
        for session in self._sessions.values():
            session.message_ready.set()
            if session.feed is not None:
                session.feed.anything_changed()

    def task_changed(self, node_id: str, task_id: str) -> None:
        """Wakes the stream that sends a node its tasks, so that the stream checks whether this task has to be sent
        again or removed. Does nothing if the node has no such stream.
        """
        session = self._sessions.get(node_id)
        if session is not None and session.feed is not None:
            session.feed.task_changed(task_id)

    def _route(self, event: Event) -> None:
        old, new = event.old, event.new
        subject = new if new is not None else old
        if isinstance(subject, Service) and _mounts(old) != _mounts(new):
            self._notify_hosts_of_volumes(old, new)
        if isinstance(subject, Task):
            self._route_task(old if isinstance(old, Task) else None, new if isinstance(new, Task) else None)
        elif isinstance(subject, Network) or (isinstance(subject, (Secret, Config)) and new is None):
            for feed in self._feeds():
                feed.trigger.notify()  # the feed compares all networks and files it needs anyway
        elif _proxy_fields(old) != _proxy_fields(new) or (
            isinstance(subject, Secret) and protected_by(self._store.view, subject)
        ):
            for feed in self._feeds():
                feed.proxy_changed()
        elif isinstance(subject, DomainCertificate):
            for feed in self._feeds():
                feed.certificate_changed(subject.id)
                if _challenge_fields(old) != _challenge_fields(new):
                    feed.proxy_changed()
        elif isinstance(subject, Node):
            self._route_node(old if isinstance(old, Node) else None, new if isinstance(new, Node) else None)
        elif isinstance(subject, Volume):
            view = self._store.view
            if may_lack_label(old) != may_lack_label(new) or is_claimed(view, old) != is_claimed(view, new):
                self._notify(subject.node_id)
        elif isinstance(subject, Cluster):
            self._notify_all()
            for feed in self._feeds():
                feed.proxy_changed()
                if isinstance(old, Cluster) and old.registries != subject.registries:
                    feed.anything_changed()

    def _route_task(self, old: Task | None, new: Task | None) -> None:
        if old is not None and (new is None or new.status.state.ended):
            self._withdrawals.forget(old.id)
        if (
            old is not None
            and new is not None
            and old.node_id == new.node_id
            and old.status.state.rank >= TaskState.ASSIGNED.rank
            and relevant(old) == relevant(new)
            and old.status.is_out_of_service == new.status.is_out_of_service
            and needed_files(old) == needed_files(new)
        ):
            return
        for task in {t.node_id: t for t in (old, new) if t is not None and t.node_id}.values():
            self.task_changed(task.node_id, task.id)

    def _route_node(self, old: Node | None, new: Node | None) -> None:
        node = new or old
        if node is None:
            return
        if new is None:
            self._on_removed(node.id)
        session = self._sessions.get(node.id)
        if session is not None and session.feed is not None and is_proxy_host(old) != is_proxy_host(new):
            session.feed.proxy_changed()
        old_status = old.manager_status if old is not None else None
        new_status = new.manager_status if new is not None else None
        if old_status != new_status:  # both are None for a worker, which other nodes need not know
            self._notify_all()
        elif session is not None:
            session.message_ready.set()

    def _feeds(self) -> Iterator[Feed]:
        return (session.feed for session in self._sessions.values() if session.feed is not None)

    def _notify_hosts_of_volumes(self, old: object, new: object) -> None:
        """Wakes the nodes with volumes that a service has begun or ceased to use, as ``is_claimed`` may change."""
        for volume in self._store.view.volumes.values():
            if _may_use(old, volume) != _may_use(new, volume):
                self._notify(volume.node_id)

    def _notify(self, node_id: str) -> None:
        if (session := self._sessions.get(node_id)) is not None:
            session.message_ready.set()

    def _notify_all(self) -> None:
        for session in self._sessions.values():
            session.message_ready.set()


def may_lack_label(obj: object) -> bool:
    """Returns whether an object is the record of a named volume that is not known to have the swarm's label. Its
    node is told the volume's name, because nothing else may show there that the swarm needs the volume.
    """
    return isinstance(obj, Volume) and not obj.is_labelled and not is_path(obj.spec.name)


def is_claimed(view: View, obj: object) -> bool:
    """Returns whether an object is the record of a named volume in which an existing service has data. Its node
    protects such a volume from a prune on the engine.
    """
    if not isinstance(obj, Volume) or is_path(obj.spec.name) or not Dataset(obj).was_made:
        return False
    if any(claim.service_id for claim in obj.claims):
        return True
    # A new service claims existing data only when a task is placed, which may be days later.
    return any(_may_use(service, obj) for service in view.services.values())


def _may_use(obj: object, volume: Volume) -> bool:
    """Returns whether an object is a service that mounts the volume, or that has the name of a removed service
    which has used the volume. The name covers templates and the volumes of images, which no mount names.
    """
    if not isinstance(obj, Service):
        return False
    if any(claim.service_name == obj.spec.name for claim in volume.claims):
        return True
    return any(mount.source == volume.spec.name for mount in obj.spec.task_template.container_spec.mounts)


def _mounts(obj: object) -> tuple[Mount, ...] | None:
    return obj.spec.task_template.container_spec.mounts if isinstance(obj, Service) else None


def _proxy_fields(obj: object) -> tuple[object, ...]:
    """Returns what the HTTPS proxy's settings depend on in a service with domains, or in a DNS zone. Returns an
    empty tuple for any other object.
    """
    if isinstance(obj, Service) and obj.endpoint.domains:
        return obj.endpoint.domains, obj.endpoint.domain_options.auth, obj.endpoint.domain_certificate
    if isinstance(obj, Zone):
        return (bool(obj.error),)
    return ()


def _challenge_fields(obj: object) -> tuple[object, ...]:
    """Returns the fields of a certificate's record that decide who answers the name's challenges."""
    return (obj.order, obj.failure, obj.own) if isinstance(obj, DomainCertificate) else ()
