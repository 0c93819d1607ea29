"""Lists the volumes of all nodes. The nodes know which volumes exist, and the managers' records say which services
need their data.
"""

from collections.abc import Iterable, Mapping, Sequence

from msgspec.structs import replace

from pyswarm.common.docker.recorded_paths import bound_path, innermost
from pyswarm.common.errors import FailedPrecondition, InvalidArgument, NotFound
from pyswarm.common.ids import new_id, refers_to
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.text import excerpt
from pyswarm.common.types import (
    Node,
    NodeDescription,
    Volume,
    VolumeClaim,
    VolumeInfo,
    VolumeQuery,
    VolumeSpec,
    timestamp,
)
from pyswarm.common.types.volume import VolumeUsage
from pyswarm.common.volumes.names import is_path, on_host, split_ref
from pyswarm.common.volumes.settings import BTRFS, MAX_SIZE_BYTES, MIN_SIZE_BYTES
from pyswarm.manager.access.users import callers_view, require_caller
from pyswarm.manager.access.users.visibility import sees_listed
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.control.asked_nodes import asked_nodes, left_out
from pyswarm.manager.control.context import ControlHandlers
from pyswarm.manager.control.filters import decode_filters
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.replies import list_reply
from pyswarm.manager.control.volumes.filters import check_filters, passes
from pyswarm.manager.control.volumes.of_stacks import selects_stack, with_provenance, without_moved_out
from pyswarm.manager.nodes.queries import Answers
from pyswarm.manager.resources.volume_records import volume_id
from pyswarm.manager.resources.volume_records.copies import remedies
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.index import restore_problem
from pyswarm.manager.resources.volume_records.marks import with_reported_mark
from pyswarm.manager.resources.volume_records.paths import paths_on
from pyswarm.manager.resources.volume_records.presence import is_substitute
from pyswarm.manager.resources.volume_records.states import with_state
from pyswarm.manager.resources.volume_records.stranded import hostname_of
from pyswarm.manager.volume_data.backups.scheduling.protection import with_protection
from pyswarm.manager.volume_data.backups.sets import other_members
from pyswarm.manager.volume_data.standby.status import with_standbys
from pyswarm.proto.control import calls
from pyswarm.proto.queries import LIST_VOLUMES
from pyswarm.proto.v1 import control_pb2 as pb

_MAX_SHOWN = 10
_Found = tuple[list[VolumeInfo], Mapping[str, Node], Answers[list[VolumeInfo]]]


class VolumeControl(ControlHandlers):
    """Handles the call that lists volumes, and resolves the names of volumes for other handlers. Runs on the
    leader only.
    """

    @handles(calls.LIST_VOLUMES)
    async def find(self, request: pb.VolumesRequest, _context: HandlerContext) -> pb.ListReply:
        """Returns the volumes that pass the filters, sorted by host and name, and a warning for each node that did
        not answer.

        For a node that did not answer, only the volumes of which the managers have a record are listed.
        """
        wanted = decode_filters(request.filters)
        check_filters(wanted)
        found, nodes, answers = await self.ask(request.node, request.name)
        passing = [volume for volume in found if passes(volume, wanted)]
        warnings = silent_nodes(self._store.view, nodes, answers)
        if selects_stack(wanted):
            passing, unanswered = await without_moved_out(self._store.view, self._queries, passing, answers.failed)
            warnings += unanswered
        passing = with_protection(self._store.view, passing)
        if request.name:
            passing = [_with_set_members(callers_view(self._store.view), volume) for volume in passing]
        return list_reply(with_standbys(self._store.view, passing, timestamp(self._clock.now())), warnings)

    async def named(self, name: str) -> list[VolumeInfo]:
        """Returns the volumes with this name on all nodes, including volumes that the caller may not see."""
        return (await self._ask_for_all_stacks("", name))[0]

    async def ask(self, node_ref: str, name: str) -> _Found:
        """Asks the nodes for their volumes, and returns the volumes that the caller may see, the asked nodes and
        their answers. An empty ``node_ref`` or ``name`` means all.
        """
        found, nodes, answers = await self._ask_for_all_stacks(node_ref, name)
        caller = require_caller(self._store.view, ORIGIN.get())
        if caller is not None and caller.stacks:
            found = [volume for volume in found if sees_listed(caller, volume, self._store.view)]
        return found, nodes, answers

    async def _ask_for_all_stacks(self, node_ref: str, name: str) -> _Found:
        await self._raft.read_barrier()
        nodes = _with_removed_nodes(self._store.view, node_ref)
        answers = await self._queries.ask_all(LIST_VOLUMES, dict.fromkeys(nodes, VolumeQuery(name=name)))
        view = self._store.view
        found = self._shown(view, nodes, answers, name)
        return sorted(found, key=lambda v: (v.hostname, v.node_id, v.name)), nodes, answers

    def _shown(
        self, view: View, nodes: Mapping[str, Node], answers: Answers[list[VolumeInfo]], name: str = ""
    ) -> list[VolumeInfo]:
        """Merges the volumes that the nodes have listed with the managers' records of volumes, and returns the
        entries that clients see. With ``name``, only volumes of that name are returned.
        """
        found: list[VolumeInfo] = []
        for node_id, node in nodes.items():
            hostname = node.display_name
            node_ref = view.nodes.id_if_shared(node_id, hostname)
            if node_id in answers.failed:
                known = (v for v in view.volumes.values() if v.node_id == node_id)
                here: Iterable[VolumeInfo] = (_info_from_record(v) for v in known)
            else:
                here = _with_lost([v for v in answers.replies[node_id] if not is_path(v.name)], view, node_id)
            for volume in (v for v in here if name in ("", v.name)):
                claims = _claims(view, node_id, volume.name)
                stored = view.volumes.get(volume_id(node_id, volume.name))
                shown = replace(
                    volume, node_id=node_id, hostname=hostname, node_ref=node_ref, claims=claims, stored=stored
                )
                shown = with_provenance(view, with_state(view, node_id, shown))
                if stored is not None and Dataset(stored).has_failed_restore:
                    problem = restore_problem(stored, view.nodes.ref_of(node_id))
                    shown = replace(shown, usage=VolumeUsage(problem=problem))
                elif stored is not None and Dataset(stored).removed_host is not None:
                    problem = f"volume {volume.name} is on {hostname}, which was removed: {remedies(view, stored)}"
                    shown = replace(shown, usage=replace(shown.usage or VolumeUsage(), problem=problem))
                found.append(shown)
        return found

    async def resolve(self, ref: str) -> Volume:
        """Returns the managers' record of the one volume that ``NAME`` or ``HOST/NAME`` means among the volumes
        that the caller sees. For a volume with ``o: bind``, that may be the record of the host path behind it.

        A missing record is created, even if no service keeps data in the volume. It gets a ``uid``, the identity
        that backups refer to. If the record exists already, the volume's node need not answer.
        """
        node_ref, name = split_ref(ref)
        if not name:
            raise InvalidArgument("the volume's name is missing")
        found, nodes, answers = await self.ask(node_ref, name)
        if not found:
            raise not_found(ref, silent_nodes(self._store.view, nodes, answers))
        # Each host that has had a bound path keeps the engine's volume for it.
        bound = [ref for volume in found if (ref := _bound_record(self._store.view, volume))]
        if len(bound) == 1:
            return await self.resolve(bound[0])
        if len(found := without_abandoned(found)) > 1:
            raise InvalidArgument(ambiguous(found))
        (info,) = found
        if info.driver != "local" or "device" in info.options:
            raise InvalidArgument(f"the files of volume {name} are kept by its driver, not by {info.hostname}")
        if info.stored is not None and Dataset(info.stored).is_partial:
            raise FailedPrecondition(restore_problem(info.stored, self._store.view.nodes.ref_of(info.node_id)))
        if info.stored is not None and is_path(name):
            return info.stored
        uid = new_id()

        def build(tx: Transaction) -> Volume:
            stored = tx.view.volumes.get(volume_id(info.node_id, name))
            volume = (
                _record_from_info(stored, info) if info.node_id in answers.replies or stored is None else stored
            )
            volume = with_reported_mark(tx.view, replace(volume, uid=volume.uid or uid), info)
            if stored is None:
                tx.create(volume)
            elif volume != stored:
                tx.update(volume)
            return volume

        return await self._store.update(build, reason="volume identity")


def _bound_record(view: View, volume: VolumeInfo) -> str:
    """For a volume with the option ``o: bind``, returns ``NODE:/PATH`` of the host path that contains its files
    and of which the swarm has a record. Returns an empty string if there is no such record.
    """
    path = innermost(paths_on(view, volume.node_id), bound_path(volume.options))
    return on_host(volume.node_id, path) if path else ""


def _with_set_members(view: View, listed: VolumeInfo) -> VolumeInfo:
    """Returns a listed volume with ``set_members`` filled in: the other volumes that are backed up together with
    it.
    """
    path = innermost(paths_on(view, listed.node_id), bound_path(listed.options))
    record = view.volumes.get(volume_id(listed.node_id, path or listed.name))
    if record is None:
        return listed
    refs = (on_host(hostname_of(view, member), member.spec.name) for member in other_members(view, record))
    return replace(listed, set_members=tuple(refs))


def without_abandoned(found: list[VolumeInfo]) -> list[VolumeInfo]:
    """Returns the volumes of one name that a user may mean. A volume of a removed node in which no service keeps
    data is left out, unless there are only such volumes.
    """
    return [v for v in found if v.claims or v.stored is None or Dataset(v.stored).removed_host is None] or found


def silent_nodes(view: View, nodes: Mapping[str, Node], answers: Answers[list[VolumeInfo]]) -> list[str]:
    """Returns a warning for each node that did not answer. Removed nodes get no warning, as their listed volumes
    say that the node was removed.
    """
    failed = {node_id: error for node_id, error in answers.failed.items() if node_id in view.nodes}
    return left_out(nodes, Answers[list[VolumeInfo]](failed=failed))


def not_found(ref: str, warnings: Sequence[str]) -> NotFound:
    heard = f" ({'; '.join(warnings)})" if warnings else ""
    return NotFound(f"get {excerpt(ref)}: no such volume{heard}")


def ambiguous(found: Sequence[VolumeInfo]) -> str:
    """Returns the error message for a volume name that is on several nodes."""
    name, hosts = found[0].name, sorted(volume.node_ref or volume.hostname for volume in found)
    shown = ", ".join(hosts[:_MAX_SHOWN]) + (", ..." if len(hosts) > _MAX_SHOWN else "")
    return f"volume {name} is on {len(hosts)} nodes ({shown}): name one as {on_host(hosts[0], name)}"


def _record_from_info(stored: Volume | None, info: VolumeInfo) -> Volume:
    """Returns the managers' record ``stored`` of a volume, or a new record if that is None. The result has the
    size and the file system that the node reports in ``info``, and is marked as having data.
    """
    spec = VolumeSpec(name=info.name, options=info.options, labels=info.labels)
    volume = stored or Volume(id=volume_id(info.node_id, info.name), spec=spec, node_id=info.node_id)
    usage, settings = info.usage, volume.settings
    if usage is None:
        settings = replace(settings, size_bytes=0, file_system=BTRFS)
    elif usage.file_system in MIN_SIZE_BYTES and 0 < usage.size_bytes <= MAX_SIZE_BYTES:
        settings = replace(settings, size_bytes=usage.size_bytes, file_system=usage.file_system)
    return replace(volume, settings=settings, has_data=True)


def _with_removed_nodes(view: View, ref: str) -> dict[str, Node]:
    """Returns, by ID, the nodes that ``ref`` names, or all nodes if it is empty. This includes stand-ins for
    removed nodes that still have recorded volumes.
    """
    removed = {}
    for volume in view.volumes.values():
        former = Dataset(volume).removed_host
        if former is not None and (not ref or refers_to(ref, volume.node_id, former.hostname)):
            removed[volume.node_id] = Node(
                id=volume.node_id, description=NodeDescription(hostname=former.hostname)
            )
    try:
        return asked_nodes(view, ref) | removed
    except NotFound:
        if not removed:
            raise
        return removed


def _claims(view: View, node_id: str, name: str) -> tuple[VolumeClaim, ...]:
    """Returns the entries of a node's volume that say which replicas of existing services keep data in it. The
    replicas of a job service are numbered from 0, as users see them.
    """
    volume = view.volumes.get(volume_id(node_id, name))
    if volume is None:
        return ()
    found = []
    for claim in volume.claims:
        service = view.services.get(claim.service_id)
        if service is not None:
            # Users see the slots of jobs numbered from 0.
            found.append(replace(claim, slot=claim.slot - 1) if service.spec.mode.is_job and claim.slot else claim)
    return tuple(found)


def _with_lost(found: list[VolumeInfo], view: View, node_id: str) -> list[VolumeInfo]:
    """Returns the volumes ``found`` that a node has listed, and in addition the node's host paths of which the
    swarm has a record, and the recorded volumes that the node lacks although they had data or their restore has
    failed. The latter are listed so that users can remove their records.
    """
    shown = {volume.name: volume for volume in found}
    for volume in view.volumes.values():
        if volume.node_id != node_id:
            continue
        name, listed = volume.spec.name, shown.get(volume.spec.name)
        data = Dataset(volume)
        is_expected = data.was_made or data.has_failed_restore
        if is_path(name) and not data.is_missing_on_host:
            shown[name] = replace(_info_from_record(volume), mountpoint="" if data.is_partial else name)
        elif is_expected and (listed is None or is_substitute(volume, listed)):
            advice = remedies(view, replace(volume, is_missing=True))
            problem = f"volume {name} is missing on {hostname_of(view, volume)}: {advice}"
            usage = VolumeUsage(problem=problem, is_damaged=True)
            shown[name] = replace(_info_from_record(volume), usage=usage, used_by=listed.used_by if listed else ())
    return list(shown.values())


def _info_from_record(volume: Volume) -> VolumeInfo:
    """Returns an entry for a list of volumes that is made from the managers' record of the volume alone, without
    asking its node.
    """
    spec = volume.spec
    settings = volume.settings
    usage = (
        VolumeUsage(size_bytes=settings.size_bytes, file_system=settings.file_system)
        if settings.size_bytes
        else None
    )
    return VolumeInfo(
        name=spec.name, driver=spec.driver, scope="local", labels=spec.labels, options=spec.options, usage=usage
    )
