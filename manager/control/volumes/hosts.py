"""Tells a client which nodes a service could run on, and which of them have the sources of its bind mounts."""

from collections.abc import Sequence

from msgspec.structs import replace

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.types import Endpoint, NetworkAttachmentConfig, Node, Service, ServiceSpec
from pyswarm.common.types.hosts import HostAnswer, HostsQuery, PathState
from pyswarm.manager.access.users import callers_view, require_bind, require_caller
from pyswarm.manager.consensus.state import View
from pyswarm.manager.consensus.state.loop import Slices
from pyswarm.manager.control.context import ControlContext, ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.replies import list_reply
from pyswarm.manager.control.requests import decoded
from pyswarm.manager.control.service_credentials import callers_auth
from pyswarm.manager.control.volumes.paths import details_of, without_outdated
from pyswarm.manager.nodes.queries import Answers
from pyswarm.manager.resources.volume_records.groups import Group, Slot, slot_count
from pyswarm.manager.resources.volume_records.index import why_closed
from pyswarm.manager.tasks.images import ImageCopies
from pyswarm.manager.tasks.images.foreign import use_of
from pyswarm.manager.tasks.images.survey import PlatformSurvey
from pyswarm.manager.tasks.scheduler import constraints
from pyswarm.manager.tasks.scheduler.platforms import PlatformNeeds
from pyswarm.manager.volume_data.operations.targets import TargetCapacity
from pyswarm.proto.control import calls
from pyswarm.proto.queries import INSPECT_BINDS, INSPECT_PATHS
from pyswarm.proto.v1 import control_pb2 as pb

MAX_ITEMS = 5_000


class HostSearch(ControlHandlers):
    """Handles the call with which a client finds out which nodes could run its services and have its host paths.
    Runs on the leader only.
    """

    def __init__(self, shared: ControlContext, copies: ImageCopies) -> None:
        super().__init__(shared)
        self._copies = copies

    @handles(calls.FIND_HOSTS)
    async def find(self, request: pb.FindHostsRequest, context: HandlerContext) -> pb.ListReply:
        """Returns an answer for each node, the oldest node first. It says which of the query's placements
        (constraints and platforms) the node meets, which of the query's host paths it has, and for which of the
        query's groups of services that must share a node it has room.

        A query for paths needs the permission for bind mounts.
        """
        query = decoded(request.query, HostsQuery)
        _check_query(query)
        await self._raft.read_barrier()
        view = self._store.view
        nodes = sorted(view.nodes.values(), key=lambda node: (node.created_at, node.id))
        answers, infos = None, {}
        if query.paths:
            require_bind(require_caller(view, ORIGIN.get()))
            requests = {node.id: list(query.paths) for node in nodes}
            answers = await self._queries.ask_all(INSPECT_BINDS, requests)
            requests = {node_id: requests[node_id] for node_id in answers.replies}
            infos = (await self._queries.ask_all(INSPECT_PATHS, requests)).replies
        slices = Slices(self._clock)
        fits = await _fits_by_node(nodes, query, slices)
        groups, visible = [], callers_view(view)
        for specs in query.groups:
            built = await self._copies.with_builds(specs, context.entry_node_id)
            groups.append(_group([_on_existing_networks(spec, visible) for spec in built]))
        auth = callers_auth(view, "")
        uses = (use_of(view, service.spec, auth) for group in groups for service in group.services.values())
        with_foreign_images = await PlatformSurvey(self._store, self._clock, self._queries).preview(uses)
        hosts = []
        for node in map(with_foreign_images, nodes):
            await slices.pause()
            host = _host_answer(node, fits[node.id], answers, len(query.paths))
            details = details_of(view, node.id, query.paths, infos.get(node.id, ()))
            states = without_outdated(view, node.id, query.paths, host.paths)
            has_room = tuple(not TargetCapacity(view, [node]).obstacle(group, node.id) for group in groups)
            hosts.append(replace(host, paths=states, path_details=tuple(details), has_room=has_room))
        return list_reply(hosts)


def _check_query(query: HostsQuery) -> None:
    """Raises InvalidArgument for a query that is too large, or has an invalid path."""
    if max(len(query.placements), len(query.paths), len(query.groups)) > MAX_ITEMS:
        raise InvalidArgument(f"at most {MAX_ITEMS} placements, paths and groups each can be asked for")
    if sum(max(spec.replicas, spec.max_concurrent, 1) for specs in query.groups for spec in specs) > MAX_ITEMS:
        raise InvalidArgument(f"services that share data can have at most {MAX_ITEMS} tasks")
    if not all(path.startswith("/") and "\0" not in path for path in query.paths):
        raise InvalidArgument("invalid bind mount source, must be an absolute path")


async def _fits_by_node(nodes: Sequence[Node], query: HostsQuery, slices: Slices) -> dict[str, list[bool]]:
    """Returns, by node ID, whether the node meets the constraints and has a platform of each of the query's
    placements."""
    fits: dict[str, list[bool]] = {node.id: [] for node in nodes}
    for placement in query.placements:
        await slices.pause()
        wanted = constraints.parse(placement.constraints)
        platform = PlatformNeeds(placement.platforms)
        for node in nodes:
            fits[node.id].append(constraints.fits(wanted, node) and platform.are_met_by(node))
    return fits


def _on_existing_networks(spec: ServiceSpec, view: View) -> ServiceSpec:
    """Returns the spec with the IDs of its overlay networks instead of their names. A network that does not exist
    yet is left out, as its subnet will avoid all hosts' routes.
    """
    networks = (view.networks.by_name(attached.target) for attached in spec.task_template.networks)
    attachments = tuple(NetworkAttachmentConfig(target=network.id) for network in networks if network is not None)
    return replace(spec, task_template=replace(spec.task_template, networks=attachments))


def _group(specs: Sequence[ServiceSpec]) -> Group:
    """Returns a ``Group`` with all slots of made-up services that have these specs."""
    services = {}
    for number, spec in enumerate(specs):
        endpoint = Endpoint(ports=spec.endpoint_spec.ports if spec.endpoint_spec is not None else ())
        services[str(number)] = Service(id=str(number), spec=spec, endpoint=endpoint)
    slots = (Slot(service.id, slot) for service in services.values() for slot in range(1, slot_count(service) + 1))
    return Group(tuple(sorted(slots)), services, ())


def _host_answer(
    node: Node, fits: list[bool], answers: Answers[list[PathState]] | None, path_count: int
) -> HostAnswer:
    host = HostAnswer(
        id=node.id,
        hostname=node.description.hostname,
        state=why_closed(node),
        fits=tuple(fits),
    )
    if answers is None:
        return host
    if node.id in answers.failed:
        return replace(host, error=str(answers.failed[node.id]))
    paths = tuple(answers.replies[node.id])
    return (
        replace(host, paths=paths) if len(paths) == path_count else replace(host, error="its response is invalid")
    )
