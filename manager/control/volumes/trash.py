"""Lists and purges the deleted volumes that the nodes keep in their trash."""

from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.errors import InvalidArgument, NotFound
from pyswarm.common.text import abridged, excerpt
from pyswarm.common.types import VolumeInfo
from pyswarm.common.types.copies import TrashEntry
from pyswarm.common.volumes.names import on_host
from pyswarm.common.volumes.trash_refs import TrashRef, parse_trash_ref
from pyswarm.manager.consensus.state import View
from pyswarm.manager.control.asked_nodes import asked_nodes, has_reported, left_out
from pyswarm.manager.control.context import ControlHandlers
from pyswarm.manager.control.filters import decode_filters
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.replies import list_reply
from pyswarm.manager.control.volumes.filters import check_filters, passes
from pyswarm.manager.control.volumes.removal import REMOVAL_EXTRA_S
from pyswarm.manager.resources.volume_records.deletions import short_ref
from pyswarm.manager.resources.volume_records.naming import display_name
from pyswarm.manager.resources.volume_records.removed import last_record, removed_with
from pyswarm.proto.control import calls
from pyswarm.proto.queries import LIST_TRASH, PURGE_TRASH
from pyswarm.proto.v1 import control_pb2 as pb


class TrashListing(NamedTuple):
    """The entries that nodes have reported, the newest first, and a warning for each node that did not answer."""

    entries: list[TrashEntry]
    warnings: list[str]

    def matching(self, view: View, ref: TrashRef) -> list[TrashEntry]:
        """Returns the entries that a reference means."""
        nodes = asked_nodes(view, ref.node)
        return [entry for entry in self.entries if entry.node_id in nodes and ref.matches(entry.name, entry.id)]

    def not_found(self, ref: str) -> NotFound:
        """Returns the error for a reference that means no entry."""
        heard = f" ({'; '.join(self.warnings)})" if self.warnings else ""
        return NotFound(f"the trash has no volume {excerpt(ref)}{heard}: see 'pyswarm volume ls --deleted'")


class TrashControl(ControlHandlers):
    """Handles the calls that list and purge the trash. Runs on the leader only."""

    async def ask(self, node_refs: Sequence[str]) -> TrashListing:
        """Asks these nodes for their trash. An empty reference means all nodes."""
        await self._raft.read_barrier()
        named = (node for ref in node_refs for node in asked_nodes(self._store.view, ref).values())
        nodes = {node.id: node for node in named if has_reported(node)}
        answers = await self._queries.ask_all(LIST_TRASH, dict.fromkeys(nodes))
        entries = [
            replace(entry, node_id=node_id, hostname=nodes[node_id].display_name)
            for node_id, listed in answers.replies.items()
            for entry in listed
        ]
        entries.sort(key=lambda entry: entry.deleted_at, reverse=True)
        return TrashListing(entries, left_out(nodes, answers))

    @handles(calls.LIST_TRASH)
    async def find(self, request: pb.VolumesRequest, _context: HandlerContext) -> pb.ListReply:
        """Returns the deleted volumes that pass the filters, and a warning for each node that did not answer."""
        wanted = decode_filters(request.filters)
        check_filters(wanted)
        entries, warnings = await self.ask(wanted.get("node") or [""])
        listed = (entry for entry in entries if passes(_as_volume(entry), wanted))
        return list_reply([_for_clients(self._store.view, entry, entries) for entry in listed], warnings)

    @handles(calls.PURGE_TRASH)
    async def purge(self, request: pb.VolumesRequest, _context: HandlerContext) -> pb.Empty:
        """Deletes entries of the trash for good. With ``force`` it is no error if all nodes answer that they have
        no such entry.
        """
        ref = parse_trash_ref(on_host(request.node, request.name))
        trash = await self.ask([ref.node])
        entries = trash.matching(self._store.view, ref)
        if not entries and (trash.warnings or not request.force):
            raise trash.not_found(request.name)
        hostnames = {entry.node_id: entry.hostname for entry in entries}
        if len(hostnames) > 1 and not request.all_nodes:
            example = on_host(self._store.view.nodes.ref_of(entries[0].node_id), ref.name)
            raise InvalidArgument(
                f"volume {ref.name} is in the trash of {len(hostnames)} nodes "
                f"({abridged(sorted(hostnames.values()))}): name one as {example}, or say --all-nodes"
            )
        for node_id in hostnames:
            entry_ids = [entry.id for entry in entries if entry.node_id == node_id]
            await self._queries.ask(node_id, PURGE_TRASH, entry_ids, REMOVAL_EXTRA_S)
        return pb.Empty()


def _for_clients(view: View, entry: TrashEntry, trash: Sequence[TrashEntry]) -> TrashEntry:
    removed = removed_with(view, entry.uid)
    record = last_record(removed) if removed is not None else None
    if record is not None and (name := display_name(view, record)) != record.spec.name:
        entry = replace(entry, display_name=name)
    return replace(entry, deletion=short_ref(view, entry.labels.get(STACK_LABEL, ""), entry, trash))


def _as_volume(entry: TrashEntry) -> VolumeInfo:
    return VolumeInfo(
        node_id=entry.node_id, hostname=entry.hostname, name=entry.name, driver="local", labels=entry.labels
    )
