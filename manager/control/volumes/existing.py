"""Asks the nodes for volumes that a service's new replicas may take, such as those that ``docker run``, Docker
Compose and Docker Swarm leave behind. ``first_claims.py`` decides which replica takes which volume.

The scheduler knows only the volumes of which the swarm has a record. So the volumes are recorded in the
transaction that stores the service, and a service that is refused leaves no record.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import islice

from msgspec.structs import replace

from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.docker.labels import PROJECT_LABEL, STACK_LABEL
from pyswarm.common.docker.ownership import COMPOSE_PROJECT_LABEL
from pyswarm.common.docker.templates import has_template
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.services.colocation import follows
from pyswarm.common.text import abridged
from pyswarm.common.types import Service, ServiceSpec, VolumeInfo, VolumeQuery
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.control.volumes.first_claims import MAX_SHOWN, FirstClaims, NewReplica, new_replicas
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.manager.resources.volume_records.claims import volumes_named
from pyswarm.manager.resources.volume_records.mounts import holds_data
from pyswarm.proto.queries import LIST_VOLUMES

#: For how many new replicas of one request volumes are looked for.
_MAX_REPLICAS = 100


@dataclass(frozen=True)
class ExistingVolumes:
    """The nodes' answers about their volumes, for one change of a service."""

    #: The volumes that keep data on their nodes, by the volume's name and then by the node's ID.
    listed: Mapping[str, Mapping[str, VolumeInfo]]
    #: The IDs of the nodes that have not answered.
    silent_ids: Collection[str]

    def claim(self, tx: Transaction, service: Service, former: Service | None) -> list[str]:
        """Records which of the volumes the new replicas of a service take, and returns warnings. The transaction
        must have the service already. ``former`` is None for a new service.

        Raises FailedPrecondition if Docker Compose still runs the service's stack on one of the volumes.
        """
        replicas = list(islice(new_replicas(tx.view, service), _MAX_REPLICAS + 1))
        is_cut, replicas = len(replicas) > _MAX_REPLICAS, replicas[:_MAX_REPLICAS]
        names = list(dict.fromkeys(volume.name for replica in replicas for volume in replica.volumes))
        is_project = PROJECT_LABEL in service.spec.labels
        warnings: list[str] = []
        if not is_project:  # ``compose up`` has asked the hosts itself.
            for name in names:
                self.require_compose_stopped(tx.view, service.spec, name)
            warnings += self._silence_warnings(tx.view, service.spec, names)
        claims = FirstClaims(tx, service, self.listed, has_new_mount=_has_new_source(service.spec, former))
        for replica in replicas:
            claims.give_volumes_to(replica)
        if is_cut and self._may_have_more(replicas):
            warnings.append(
                f"existing volumes were looked up for only {_MAX_REPLICAS} replicas of {service.spec.name}: "
                "the others may start without their data"
            )
        return warnings + claims.warnings()

    def require_compose_stopped(self, view: View, spec: ServiceSpec, name: str) -> None:
        """Raises FailedPrecondition if containers run on a volume called ``name`` that Docker Compose has made for
        a project with the name of the spec's stack. The containers on a recorded volume are taken for tasks.
        """
        stack = spec.labels.get(STACK_LABEL)
        if not stack or volumes_named(view, name):
            return
        for node_id, info in self.listed.get(name, {}).items():
            if info.has_running_user and info.labels.get(COMPOSE_PROJECT_LABEL) == stack:
                move_in = quoted_command("pyswarm compose", option("-p", stack), "up", option("--move-in"))
                down = quoted_command("docker compose", option("-p", stack), "down")
                raise FailedPrecondition(
                    f"containers on {view.nodes.display_name(node_id)} use Docker Compose's volume {name}: use "
                    f"{move_in}, or run {down} there first"
                )

    def _silence_warnings(self, view: View, spec: ServiceSpec, names: Sequence[str]) -> Iterator[str]:
        """Yields a warning if some of the volumes are known nowhere, and a host has not answered."""
        unknown = [name for name in names if name not in self.listed and not volumes_named(view, name)]
        if unknown and self.silent_ids:
            silent = sorted(map(view.nodes.display_name, self.silent_ids))
            yield (
                f"{abridged(silent, MAX_SHOWN)} did not answer, and may have a volume "
                f"{abridged(unknown, MAX_SHOWN)}: {spec.name} starts without that data"
            )

    def _may_have_more(self, replicas: Sequence[NewReplica]) -> bool:
        """Returns whether the nodes may also have volumes for the replicas that follow ``replicas``."""
        common = {volume.name for volume in replicas[0].volumes}
        names = {volume.name for replica in replicas for volume in replica.volumes} & self.listed.keys()
        return any(name not in common or len(self.listed[name]) > len(replicas) for name in names)


async def find_existing(
    view: View, queries: QueryBroker, spec: ServiceSpec, present: Service | None
) -> ExistingVolumes | None:
    """Asks the nodes for their volumes, if a replica of the service may have to get a volume. Returns None
    otherwise. ``present`` is None for a new service.
    """
    sources = _sources(spec)
    if not _takes_volumes(spec):
        return None
    is_templated = any(map(has_template, sources))
    # A template is not filled in here before the spec's validation has checked its limits.
    is_validated = present is not None and present.spec.labels == spec.labels and sources <= _sources(present.spec)
    service = replace(present, spec=spec) if present is not None else Service(id="", spec=spec)
    if (is_validated or not is_templated) and not any(new_replicas(view, service)):
        return None
    query = VolumeQuery(name=min(sources) if len(sources) == 1 and not is_templated else "")
    return await ask_for_volumes(view, queries, query)


async def first_beside_compose(
    view: View, queries: QueryBroker, specs: Sequence[ServiceSpec]
) -> tuple[ServiceSpec, FailedPrecondition] | None:
    """Returns the first of a stack's validated specs that would be refused because Docker Compose still runs the
    stack on one of the service's new volumes, with the error. Returns None if there is none. The nodes are asked
    at most once.
    """
    existing = None
    for spec in specs:
        present = view.services.by_name(spec.name)
        if PROJECT_LABEL in spec.labels or not _takes_volumes(spec) or not _has_new_source(spec, present):
            continue
        existing = existing or await ask_for_volumes(view, queries, VolumeQuery())
        service = replace(present, spec=spec) if present is not None else Service(id="", spec=spec)
        try:
            for replica in islice(new_replicas(view, service), _MAX_REPLICAS):
                for volume in replica.volumes:
                    existing.require_compose_stopped(view, spec, volume.name)
        except FailedPrecondition as exc:
            return spec, exc
    return None


def _takes_volumes(spec: ServiceSpec) -> bool:
    """Returns whether a service keeps data in volumes, and its replicas stay on the nodes of those volumes."""
    return bool(_sources(spec)) and not spec.mode.is_global and follows(spec.pyswarm)


async def ask_for_volumes(view: View, queries: QueryBroker, query: VolumeQuery) -> ExistingVolumes:
    """Asks all nodes for the volumes that keep data on them."""
    answers = await queries.ask_all(LIST_VOLUMES, {node.id: query for node in view.nodes.values()})
    listed: dict[str, dict[str, VolumeInfo]] = defaultdict(dict)
    for node_id, infos in answers.replies.items():
        for info in infos:
            if "device" not in info.options:
                listed[info.name][node_id] = info
    return ExistingVolumes(dict(listed), frozenset(answers.failed))


def _sources(spec: ServiceSpec) -> set[str]:
    """Returns the names of the volumes in which the service keeps data on its hosts, which may be templates."""
    return {mount.source for mount in spec.task_template.container_spec.mounts if holds_data(mount)}


def _has_new_source(spec: ServiceSpec, former: Service | None) -> bool:
    return former is None or not _sources(spec) <= _sources(former.spec)
