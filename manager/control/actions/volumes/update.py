"""Changes the settings of a volume."""

from collections.abc import Mapping

import msgspec
from msgspec.structs import replace

from pyswarm.common.errors import InvalidArgument, Unavailable
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.types import Volume
from pyswarm.common.types.conversion import VolumeUpdated
from pyswarm.common.types.volume import VolumeResize, VolumeSettings
from pyswarm.common.volume_settings import SETTINGS, with_options
from pyswarm.manager.access import require_caller
from pyswarm.manager.access.allowance import require_allowance
from pyswarm.manager.control.actions.volumes.listing_removal import VolumeActions
from pyswarm.manager.nodequery import QueryBroker
from pyswarm.manager.nodequery.broker import NodeUnreachable
from pyswarm.manager.operations import conversion
from pyswarm.manager.operations.steps import require_idle
from pyswarm.manager.state import Store, Transaction, View
from pyswarm.manager.volumes.settings import check_settings
from pyswarm.manager.volumes.stranded import hostname_of

#: The time for growing a volume in addition to that of a question. Callers wait longer.
GROW_EXTRA_S = 15.0


class VolumeUpdates:
    """Runs on the leader only; every method may raise NotLeader."""

    def __init__(self, store: Store, queries: QueryBroker, volumes: VolumeActions) -> None:
        self._store = store
        self._queries = queries
        self._volumes = volumes

    async def update(self, ref: str, options: Mapping[str, str]) -> VolumeUpdated:
        """Changes the settings that ``options`` names, or begins the conversion of a plain volume."""
        if not options:
            raise InvalidArgument(f"no setting is given: a volume has {', '.join(s.name for s in SETTINGS)}")
        with_options(VolumeSettings(), options)  # before any node is asked
        volume = await self._volumes.resolve(ref)
        view = self._store.view
        settings = _changed(view, volume, options).settings
        if (more_bytes := settings.reserved_bytes - volume.settings.reserved_bytes) > 0:
            require_allowance(require_caller(view, ORIGIN.get()), view, more_bytes)
        size_bytes = settings.size_bytes
        is_conversion = size_bytes > 0 and not volume.settings.size_bytes
        if size_bytes > volume.settings.size_bytes:
            require_idle(view, volume.id)
            if not is_conversion:
                await self._grow(volume, size_bytes)

        def build(tx: Transaction) -> VolumeUpdated:
            changed = _changed(tx.view, tx.view.volumes.find(volume.id), options)
            if is_conversion:
                return VolumeUpdated(conversion=conversion.begin(tx, changed))
            tx.update(changed)
            return VolumeUpdated()

        return await self._store.update(build, reason="volume update")

    async def _grow(self, volume: Volume, size_bytes: int) -> None:
        name = volume.spec.name
        order = msgspec.msgpack.encode(VolumeResize(name=name, size_bytes=size_bytes))
        try:
            await self._queries.ask(volume.node_id, "volume.grow", order, GROW_EXTRA_S)
        except NodeUnreachable as exc:
            hostname = hostname_of(self._store.view, volume)
            raise Unavailable(f"volume {name} cannot grow, as {hostname} does not answer ({exc})") from exc


def _changed(view: View, volume: Volume, options: Mapping[str, str]) -> Volume:
    settings = with_options(volume.settings, options)
    check_settings(view, volume.spec.name, settings, volume.settings)
    return replace(volume, settings=settings)
