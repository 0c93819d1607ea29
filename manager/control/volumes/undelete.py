"""Brings deleted volumes back from the trash of their nodes.

1. A volume whose place is free (``volume_records/undeleted.py``) comes back under its name, with its record.
2. Any other volume needs ``replace``. It comes back as a copy that is set aside, and a further request swaps its
   data into the present volume as a restore does. A copy on another host or of another kind goes by way of a
   backup, which the client makes in between. So does the volume of an image whose replica is tied to another host.
3. Nothing changes unless all volumes of a request are found, and have a place.
4. The record that has an entry's data names the entry, so that a repeated request skips what is done. A name
   without an ID does not say which entry is meant, so a request with such a name fails if all is done.
"""

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.errors import AlreadyExists, FailedPrecondition, InvalidArgument, NotFound
from pyswarm.common.types import Volume, VolumeQuery, timestamp
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.copies import SetAside, SetAsideReason, TrashEntry, Undeletion
from pyswarm.common.types.operation import StreamEnd
from pyswarm.common.types.replacement import KEPT_INFIX
from pyswarm.common.types.undelete import Undeleted, UndeletedVolume, UndeleteRequest
from pyswarm.common.volumes.names import on_host, split_ref
from pyswarm.common.volumes.trash_refs import entry_ref, parse_deletion, parse_trash_ref
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.control.asked_nodes import asked_nodes
from pyswarm.manager.control.context import ControlContext, ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.replies import object_reply
from pyswarm.manager.control.requests import decoded
from pyswarm.manager.control.volumes.listing import VolumeControl
from pyswarm.manager.control.volumes.removal import REMOVAL_EXTRA_S
from pyswarm.manager.control.volumes.trash import TrashControl, TrashListing
from pyswarm.manager.resources.volume_records import undeleted, volume_id
from pyswarm.manager.resources.volume_records.copies import volume_ref
from pyswarm.manager.resources.volume_records.dataset import Dataset, only_project
from pyswarm.manager.resources.volume_records.marks import restored_uid
from pyswarm.manager.resources.volume_records.predecessors import successor_of
from pyswarm.manager.resources.volume_records.removed import with_identity
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.backups.restoring import replacement
from pyswarm.manager.volume_data.backups.restoring.replacement_plan import plan_replacement
from pyswarm.manager.volume_data.operations.steps import require_idle
from pyswarm.manager.volume_data.projects import choice, data, restore
from pyswarm.manager.volume_data.returned_volumes import give_to_tasks, node_to_return_to
from pyswarm.proto.control import calls
from pyswarm.proto.queries import LIST_VOLUMES, UNDELETE_VOLUME
from pyswarm.proto.v1 import control_pb2 as pb

#: How much of a volume's name is used in the name of its copy, which leaves room for the suffix.
_MAX_STEM_CHARS = 225


class _Wanted(NamedTuple):
    """A deleted volume that a request names, and how far its undeletion has come."""

    entry: TrashEntry
    #: The record that an earlier attempt has stored: of the volume itself, or of its copy.
    record: Volume | None = None
    #: The volume in its place, as ``HOST/NAME``. Empty if the place is free.
    occupant: str = ""
    #: The record that has yet to be stored for the occupant, if that stands for an unwritten volume of an image.
    successor: Volume | None = None

    @property
    def is_done(self) -> bool:
        return self.record is not None and not Dataset(self.record).is_missing_on_host and not self.occupant


class _Back(NamedTuple):
    """The volume or the copy as which a deleted volume has come back."""

    node_id: str
    name: str


class UndeleteControl(ControlHandlers):
    """Handles the call that undeletes volumes. Runs on the leader only."""

    def __init__(self, shared: ControlContext, trash: TrashControl, volumes: VolumeControl) -> None:
        super().__init__(shared)
        self._trash = trash
        self._volumes = volumes

    @handles(calls.UNDELETE_VOLUMES)
    async def undelete(self, request: pb.UndeleteVolumesRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Undeletes the volumes in the request, and begins the swap if the request asks for that."""
        asked = decoded(request.options, UndeleteRequest)
        if not asked.volumes:
            raise InvalidArgument("the volume's name is missing")
        trash = await self._trash.ask([parse_trash_ref(ref).node for ref in asked.volumes])
        refs = [ref for text in asked.volumes for ref in _expanded(self._store.view, trash, text)]
        found = (_find(self._store.view, trash, ref) for ref in refs)
        wanted = [await self._with_occupant(item) for item in {item.entry.id: item for item in found}.values()]
        without_id = [ref for ref in asked.volumes if not parse_trash_ref(ref).entry_id]
        if without_id and not asked.swap and all(item.is_done for item in wanted):
            raise trash.not_found(without_id[0])
        await self._require_places(wanted, asked)
        now = timestamp(self._clock.now())
        back = [await self._bring_back(item, now) for item in wanted]
        if asked.swap:
            reply = await self._store.update(lambda tx: _swap(tx, back, asked.backups), reason="volume undelete")
        else:
            reply = _reply(self._store.view, back)
        notes = [f"{entry_ref(item.entry)} was undeleted already" for item in wanted if item.is_done]
        return object_reply(replace(reply, warnings=(*trash.warnings, *notes)))

    async def _with_occupant(self, item: _Wanted) -> _Wanted:
        entry = item.entry
        if item.record is not None:
            if not Dataset(item.record).is_missing_on_host:
                await self._require_in_place(entry, item.record)
            target = _target_of(self._store.view, item.record)
            return item._replace(occupant=volume_ref(self._store.view, target) if target is not None else "")
        listed = await self._queries.ask(entry.node_id, LIST_VOLUMES, VolumeQuery(name=entry.name))
        view = self._store.view
        if (occupant := undeleted.occupant_of(view, entry, is_listed=bool(listed))) is not None:
            return item._replace(occupant=volume_ref(view, occupant))
        deleted = undeleted.former_record(view, entry)
        if (node_id := node_to_return_to(view, deleted)) != entry.node_id:
            successor = undeleted.empty_successor(view, deleted, node_id)
            return item._replace(occupant=volume_ref(view, successor), successor=successor)
        return item._replace(occupant=on_host(view.nodes.ref_of(entry.node_id), entry.name) if listed else "")

    async def _require_in_place(self, entry: TrashEntry, record: Volume) -> None:
        """Raises an error if the data of an earlier undeletion has been deleted or replaced since."""
        ref, mark = volume_ref(self._store.view, record), record.set_aside
        if not await self._queries.ask(record.node_id, LIST_VOLUMES, VolumeQuery(name=record.spec.name)):
            raise NotFound(
                f"{entry_ref(entry)} was undeleted as {ref}, which has been deleted since: "
                "see 'pyswarm volume ls --deleted'"
            )
        if mark is not None and record.spec.name != entry.name and not _is_for_swap(record):
            volume = _volume_of(self._store.view, record)
            place = volume_ref(self._store.view, volume) if volume is not None else mark.name
            command = quoted_command("pyswarm volume restore --replace", ref, place)
            raise FailedPrecondition(
                f"the data of {entry_ref(entry)} has been set aside as {ref}: {command} swaps it in"
            )

    async def _require_places(self, wanted: Sequence[_Wanted], asked: UndeleteRequest) -> None:
        """Raises an error unless each volume has a place of its own, which is free or may be replaced now."""
        ref_of = self._store.view.nodes.ref_of
        places = [item.occupant or on_host(ref_of(item.entry.node_id), item.entry.name) for item in wanted]
        if twice := [place for place in places if places.count(place) > 1]:
            raise InvalidArgument(f"several of these volumes would become {twice[0]}: name only one of them")
        taken = [item for item in wanted if item.occupant]
        if not taken:
            return
        if not asked.replace:
            is_short = all(map(parse_deletion, asked.volumes))
            refs = asked.volumes if is_short else [entry_ref(item.entry) for item in wanted]
            command = quoted_command("pyswarm volume undelete --replace", *refs)
            if all(item.successor is not None for item in taken):
                raise AlreadyExists(
                    f"nothing was undeleted, as the service of {taken[0].entry.name} is on another host now: "
                    f"{command} takes the data there"
                )
            raise AlreadyExists(
                f"nothing was undeleted, as other data is in its place "
                f"({', '.join(item.occupant for item in taken)}): {command} swaps the deleted data in, and keeps "
                "the present data"
            )
        for item in taken:
            volume = item.successor or await self._record_of(item.occupant)
            require_idle(self._store.view, volume.id)
            plan_replacement(self._store.view, volume, StreamEnd(), {})

    async def _record_of(self, ref: str) -> Volume:
        """Returns the record of an occupant. Its node may not have made the volume yet, or may have no record."""
        view = self._store.view
        for volume in view.volumes.named(split_ref(ref)[1]):
            if volume.uid and not Dataset(volume).is_partial and volume_ref(view, volume) == ref:
                return volume
        return await self._volumes.resolve(ref)

    async def _bring_back(self, item: _Wanted, now: datetime) -> _Back:
        """Has the node undelete the volume or its copy, unless it has done that."""
        entry, record, is_new = item.entry, item.record, False
        if record is None and item.occupant:
            occupant = item.successor or await self._record_of(item.occupant)
            record = await self._store.update(
                lambda tx: _record_copy(tx, item, occupant, now), reason="volume undelete"
            )
            is_new = True
        elif record is None:
            is_new = await self._store.update(lambda tx: _record_volume(tx, entry), reason="volume undelete")
        back = _Back(entry.node_id, record.spec.name if record is not None else entry.name)
        if record is not None and not Dataset(record).is_missing_on_host:
            return back
        mark = record.set_aside if record is not None and item.occupant else None
        order = Undeletion(entry_id=entry.id, name=back.name, set_aside=mark)
        try:
            await self._queries.ask(entry.node_id, UNDELETE_VOLUME, order, REMOVAL_EXTRA_S)
        except (AlreadyExists, NotFound):
            if is_new:
                await self._store.update(lambda tx: undeleted.note_refused(tx, *back), reason="volume undelete")
            raise

        def finish(tx: Transaction) -> None:
            if (volume := undeleted.note_undeleted(tx, *back)) is not None:
                give_to_tasks(tx, volume)

        await self._store.update(finish, reason="volume undelete")
        return back


def _expanded(view: View, trash: TrashListing, text: str) -> list[str]:
    """Returns a reference for each volume of the project's deletion that ``text`` names, or else ``text`` itself.
    Raises NotFound unless each of these volumes is in the trash or has come back from it.
    """
    if (deletion := parse_deletion(text)) is None:
        return [text]
    returned = [
        TrashEntry(
            id=volume.trash_entry_id, name=(volume.set_aside or volume.spec).name, labels=volume.spec.labels
        )
        for volume in view.volumes.values()
    ]
    refs = {
        entry.id: entry_ref(entry)
        for entry in (*returned, *trash.entries)
        if entry.id.startswith(deletion.id) and entry.labels.get(STACK_LABEL) in (None, deletion.project)
    }
    if not refs:
        raise trash.not_found(text)
    found = sorted(refs.values())
    if len(found) != deletion.volume_count:
        advice = f"{quoted_command('pyswarm volume undelete', *found)} brings back what was found"
        raise NotFound(
            f"nothing was undeleted, as the trash has {len(found)} of the {deletion.volume_count} volumes of "
            f"{text}: {'; '.join(trash.warnings) or advice}"
        )
    return found


def _find(view: View, trash: TrashListing, text: str) -> _Wanted:
    """Returns the one deleted volume that a reference means, in the trash or else from an earlier attempt."""
    ref = parse_trash_ref(text)
    entries = trash.matching(view, ref)
    if len(entries) > 1:
        choices = [f"{entry_ref(e)} (deleted on {e.hostname} at {e.deleted_at:%F %T} UTC)" for e in entries]
        raise InvalidArgument(f"the trash has {len(entries)} volumes {ref.name}: name one of {', '.join(choices)}")
    nodes = asked_nodes(view, ref.node)
    begun = [volume for volume in view.volumes.values() if volume.trash_entry_id and volume.node_id in nodes]
    if entries:
        copies = (volume for volume in begun if volume.trash_entry_id == entries[0].id and _is_for_swap(volume))
        return _Wanted(with_identity(view, entries[0]), next(copies, None))
    for volume in sorted(begun, key=lambda volume: volume.created_at, reverse=True):
        names = [volume.spec.name, *([volume.set_aside.name] if volume.set_aside is not None else [])]
        # The volume of an image may have replaced one of another name.
        if volume.trash_entry_id == ref.entry_id or (not ref.entry_id and ref.name in names):
            hostname = nodes[volume.node_id].display_name
            entry = TrashEntry(id=volume.trash_entry_id, name=ref.name, node_id=volume.node_id, hostname=hostname)
            return _Wanted(entry, volume)
    raise trash.not_found(text)


def _require_free_place(view: View, entry: TrashEntry) -> None:
    if (occupant := undeleted.occupant_of(view, entry, is_listed=False)) is not None:
        command = quoted_command("pyswarm volume undelete --replace", entry_ref(entry))
        raise AlreadyExists(f"{volume_ref(view, occupant)} has taken the place of {entry.name}: run {command}")


def _record_volume(tx: Transaction, entry: TrashEntry) -> bool:
    _require_free_place(tx.view, entry)
    return undeleted.record_as_missing(tx, entry)


def _record_copy(tx: Transaction, item: _Wanted, occupant: Volume, now: datetime) -> Volume:
    """Stores the record of the copy whose data is to replace that of ``occupant``. A copy that can be swapped in
    directly then has the replaced data, and is named for that.
    """
    entry = item.entry
    if item.successor is not None:
        _require_free_place(tx.view, entry)
        tx.create(item.successor)
    is_swapped = _can_swap(occupant, entry.node_id, entry.size_bytes, entry.file_system)
    infix = KEPT_INFIX if is_swapped else "-undeleted-"
    name = occupant.spec.name[:_MAX_STEM_CHARS] + infix + replacement.time_in_name(now)
    mark = SetAside(
        reason=SetAsideReason.DELETED, at=now, operation_id=entry.id, uid=occupant.uid, name=occupant.spec.name
    )
    return undeleted.record_copy_as_missing(tx, entry, name, mark)


def _is_for_swap(record: Volume) -> bool:
    """Returns whether the record is that of a copy which still has the deleted data."""
    mark = record.set_aside
    if mark is None or not record.trash_entry_id or record.replacement is not None:
        return False
    return mark.operation_id == record.trash_entry_id


def _volume_of(view: View, copy: Volume) -> Volume | None:
    """Returns the volume to which a set-aside copy belongs, or else the volume that has taken its place."""
    if (mark := copy.set_aside) is None or not mark.uid:
        return None
    return next((v for v in view.volumes.values() if v.uid == mark.uid), None) or successor_of(view, mark.uid)


def _target_of(view: View, record: Volume) -> Volume | None:
    """Returns the volume that has yet to get the data of this copy, or None if there is nothing to swap."""
    if not _is_for_swap(record):
        return None
    if (target := _volume_of(view, record)) is None:
        ref = volume_ref(view, record)
        raise FailedPrecondition(
            f"the deleted data is in {ref}, and the volume that was to get it is removed: "
            f"run {quoted_command('pyswarm volume backup', ref)}, and restore that backup under the volume's name"
        )
    return None if restored_uid(view, target) == record.uid else target


def _can_swap(volume: Volume, node_id: str, size_bytes: int, file_system: str) -> bool:
    """Returns whether data on this node, with this size and file system, can change places with the volume's."""
    if volume.node_id != node_id or bool(volume.settings.size_bytes) != bool(size_bytes):
        return False
    return not size_bytes or volume.settings.file_system == file_system


def _needs_backup(target: Volume, copy: Volume) -> bool:
    return not _can_swap(target, copy.node_id, copy.settings.size_bytes, copy.settings.file_system)


def _swaps(view: View, back: Sequence[_Back]) -> dict[_Back, tuple[Volume, Volume]]:
    """Returns, for each copy that has yet to be swapped in, the volume that gets the data and the copy."""
    swaps = {}
    for item in back:
        copy = view.volumes.get(volume_id(*item))
        if copy is not None and (target := _target_of(view, copy)) is not None:
            swaps[item] = target, copy
    return swaps


def _reply(view: View, back: Sequence[_Back]) -> Undeleted:
    swaps, volumes = _swaps(view, back), []
    for item in back:
        if item in swaps:
            target, copy = swaps[item]
            volume, needs_backup = volume_ref(view, target), _needs_backup(target, copy)
            volumes.append(UndeletedVolume(volume=volume, copy=volume_ref(view, copy), needs_backup=needs_backup))
        else:
            volumes.append(UndeletedVolume(volume=_holder(view, item)))
    project = only_project(view, [target for target, _ in swaps.values()])
    return Undeleted(volumes=tuple(volumes), project=project)


def _holder(view: View, item: _Back) -> str:
    """Returns the volume that has the deleted data, as ``HOST/NAME``, once nothing is left to swap."""
    record = view.volumes.get(volume_id(*item))
    if record is not None and _is_for_swap(record) and (volume := _volume_of(view, record)) is not None:
        return volume_ref(view, volume)
    return on_host(view.nodes.ref_of(item.node_id), item.name)


def _swap(tx: Transaction, back: Sequence[_Back], backups: Mapping[str, str]) -> Undeleted:
    """Begins the operation that swaps all copies in together, unless a backup of a volume has to end first."""
    reply, swaps = _reply(tx.view, back), _swaps(tx.view, back).values()
    if not swaps:
        return reply
    if running := data.running_backup(tx.view, [volume for pair in swaps for volume in pair]):
        return replace(reply, waits_for=running)
    sources = [(target, _source(tx.view, target, copy, backups)) for target, copy in swaps]
    plans = choice.plan_replacements(tx.view, sources, {})
    if reply.project:
        op = restore.begin(tx, reply.project, plans, "", stays_stopped=False)
    else:
        op = restore.begin_without_project(tx, plans)
    return replace(reply, operation_id=op.id)


def _source(view: View, target: Volume, copy: Volume, backups: Mapping[str, str]) -> Backup | Volume:
    if not _needs_backup(target, copy):
        return copy
    ref = volume_ref(view, copy)
    backup = records.find_backup(view, backups[ref]) if ref in backups else None
    if backup is None or backup.repository.volume_id != copy.uid:
        raise InvalidArgument(f"name a backup of {ref}, which cannot be swapped in directly")
    return backup
