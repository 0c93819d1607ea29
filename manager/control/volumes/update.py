"""Changes the settings of a volume."""

import asyncio
from collections.abc import Mapping
from contextlib import nullcontext
from datetime import datetime

from msgspec.structs import replace

from pyswarm.common.errors import FailedPrecondition, InvalidArgument, Unavailable
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.types import User, Volume, timestamp
from pyswarm.common.types.conversion import CONVERSION, VolumeUpdated
from pyswarm.common.types.volume import VolumeResize, VolumeSettings
from pyswarm.common.values.sizes import human_bytes
from pyswarm.common.volumes.reserve import BESIDE_RESERVE, unreported_bytes
from pyswarm.common.volumes.settings import SETTINGS, with_options
from pyswarm.manager.access.users import callers_view, require_caller
from pyswarm.manager.access.users.allowance import require_allowance
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.control.context import ControlContext, ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.replies import object_reply
from pyswarm.manager.control.volumes.listing import VolumeControl
from pyswarm.manager.nodes.queries.broker import NodeUnreachable
from pyswarm.manager.resources.volume_records.copies import remedies
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.settings import check_settings
from pyswarm.manager.resources.volume_records.stranded import hostname_of
from pyswarm.manager.volume_data.operations import conversion, growth, standby_change
from pyswarm.manager.volume_data.operations.preemption import preempt
from pyswarm.manager.volume_data.operations.steps import require_idle, running_on
from pyswarm.manager.volume_data.roles.nodes import standby_id
from pyswarm.manager.volume_data.synchronous.refusals import check_volume
from pyswarm.manager.volume_data.synchronous.warnings import warnings_for
from pyswarm.proto.control import calls
from pyswarm.proto.queries import GROW_VOLUME
from pyswarm.proto.v1 import control_pb2 as pb

#: The time that a node gets for growing a volume, in addition to a query's usual timeout. Callers wait longer.
GROW_EXTRA_S = 15.0


class VolumeUpdates(ControlHandlers):
    """Handles the call that changes a volume's settings, such as its size, standby and backups. Runs on the leader
    only.
    """

    def __init__(self, shared: ControlContext, volumes: VolumeControl) -> None:
        super().__init__(shared)
        self._volumes = volumes
        # Limited users update one volume at a time. A volume grows before its size is stored, so two concurrent
        # updates would each fit into the same allowance.
        self._within_allowance = asyncio.Lock()

    @handles(calls.UPDATE_VOLUME)
    async def update(self, request: pb.UpdateVolumeRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Changes the settings of the volume that the request names, such as its size. If applying them takes long
        work, such as giving a size to a volume that has none, this begins an operation for that work and returns
        it.
        """
        options = request.settings
        if not options:
            raise InvalidArgument(f"no setting is given: a volume has {', '.join(s.name for s in SETTINGS)}")
        with_options(VolumeSettings(), options)  # This refuses invalid options before any node is asked.
        caller = require_caller(self._store.view, ORIGIN.get())
        async with self._within_allowance if caller is not None and caller.stacks else nullcontext():
            volume = await self._volumes.resolve(request.ref)
            is_new = with_options(volume.settings, options).is_synchronous and not volume.settings.is_synchronous
            warnings = list(warnings_for(callers_view(self._store.view), volume)) if is_new else []
            return object_reply(await self._update(volume, options, caller), warnings)

    async def _update(self, volume: Volume, options: Mapping[str, str], caller: User | None) -> VolumeUpdated:
        view = self._store.view
        settings = checked_settings(view, volume, options, caller, timestamp(self._clock.now()))
        size_bytes = settings.size_bytes
        is_conversion = size_bytes > 0 and not volume.settings.size_bytes
        if size_bytes > volume.settings.size_bytes:
            require_idle(view, volume.id)
            if not is_conversion:
                await self._grow(volume, size_bytes)
        if settings.is_synchronous != volume.settings.is_synchronous:
            # The tasks are stopped for the switch, and the volume cannot be unmounted while a backup reads it.
            await preempt(self._store, self._clock, volume.id)

        def build(tx: Transaction) -> VolumeUpdated:
            if (running := running_on(tx.view, volume.id)) is not None and running.spec.kind == CONVERSION:
                require_idle(tx.view, volume.id)  # The end of the conversion would undo this change.
            stored = tx.view.volumes.find(volume.id)
            changed = _changed(tx.view, stored, options)
            if "backup-every" in options:
                is_off = not changed.settings.backup_every_s
                changed = replace(changed, settings=replace(changed.settings, backups_off=is_off))
            if is_conversion:
                return VolumeUpdated(operation=conversion.begin(tx, changed))
            if is_switched := changed.settings.is_synchronous != stored.settings.is_synchronous:
                require_idle(tx.view, volume.id)
            tx.update(changed)
            if changed.is_on_drbd and changed.settings.size_bytes > stored.settings.size_bytes and not is_switched:
                return VolumeUpdated(operation=growth.begin(tx, changed))
            if "standby" in options and (changed.settings.is_synchronous or changed.replication.sync_status):
                return VolumeUpdated(operation=standby_change.begin(tx, changed, stored.settings))
            return VolumeUpdated()

        return await self._store.update(build, reason="volume update")

    async def _grow(self, volume: Volume, size_bytes: int) -> None:
        name = volume.spec.name
        order = VolumeResize(name=name, size_bytes=size_bytes)
        try:
            await self._queries.ask(volume.node_id, GROW_VOLUME, order, GROW_EXTRA_S)
        except NodeUnreachable as exc:
            hostname = hostname_of(self._store.view, volume)
            raise Unavailable(f"volume {name} cannot grow, as {hostname} does not answer ({exc})") from exc


def checked_settings(
    view: View, volume: Volume, options: Mapping[str, str], caller: User | None, now: datetime
) -> VolumeSettings:
    """Returns the settings that an update with these options gives a volume. Raises an error if the volume cannot
    get them. Whether the volume is busy at the moment is not checked.
    """
    settings = _changed(view, volume, options).settings
    check_volume(view, volume, settings, now)
    if (more_bytes := settings.reserved_bytes - volume.settings.reserved_bytes) > 0:
        require_allowance(caller, view, more_bytes)
    if settings.size_bytes > volume.settings.size_bytes:
        if volume.settings.size_bytes:
            _require_room_on_standby(view, volume, settings.size_bytes)
        elif Dataset(volume).is_lost(view):
            # The conversion would wait for minutes, and keep the volume from being recovered meanwhile.
            raise FailedPrecondition(
                f"volume {volume.spec.name} cannot get a size, as {hostname_of(view, volume)} is gone or no "
                f"longer has it: {remedies(view, volume)}"
            )
    return settings


def require_room(view: View, volume: Volume, size_bytes: int, taken_bytes: int) -> int:
    """Returns how many more bytes of its node's disk a volume needs for a size, or 0 if that is unknown. Raises
    FailedPrecondition if the node's report rules the size out, once other volumes have got ``taken_bytes``.
    """
    node = view.nodes.get(volume.node_id)
    if node is None or node.status.is_away or (space := node.description.volume_space) is None:
        return 0
    more_bytes = max(size_bytes - max(volume.settings.size_bytes, space.sizes.get(volume.spec.name, 0)), 0)
    if more_bytes and taken_bytes + more_bytes > space.free_bytes + unreported_bytes(space.free_bytes):
        others = f", and other volumes grow by {human_bytes(taken_bytes)}" if taken_bytes else ""
        raise FailedPrecondition(
            f"volume {volume.spec.name} needs {human_bytes(more_bytes)} on {node.description.hostname}, which has "
            f"{human_bytes(space.free_bytes)} free for volumes {BESIDE_RESERVE}{others}: "
            "choose a smaller size, or free some space"
        )
    return more_bytes


def _require_room_on_standby(view: View, volume: Volume, size_bytes: int) -> None:
    node = view.nodes.get(standby_id(volume))
    if node is None or node.status.is_away or (space := node.description.volume_space) is None:
        return
    if size_bytes - volume.settings.size_bytes > space.free_bytes:
        raise FailedPrecondition(
            f"volume {volume.spec.name} cannot grow, as {node.description.hostname} has only "
            f"{human_bytes(space.free_bytes)} free for its standby {BESIDE_RESERVE}: free some space there"
        )


def _changed(view: View, volume: Volume, options: Mapping[str, str]) -> Volume:
    """Returns the volume with the options applied to its settings. Raises an error if the new settings are
    invalid.
    """
    settings = with_options(volume.settings, options)
    check_settings(view, volume.spec.name, settings, volume.settings)
    return replace(volume, settings=settings)
