"""Converts what earlier releases have stored, so that the leader's loops know only today's form.

- Every leader converts before its loops start, as a swarm may have been restored from a backup of any release.
- A conversion is an ordinary change of the store, so all managers keep equal states.
- A conversion writes only what the previous release reads, and never restarts a task.
- The loops never start before the recovery key and the records of volumes are converted. A set-aside copy without
  its mark would count as current, and a task could start on its outdated data.
- The loops can do without the causes for a while. If an object fails, or adding the causes takes long, the loops
  start all the same, and the rest is converted while they run.

To add a conversion, write a function that returns an object in today's form, and add it to ``_NEEDED_BY_LOOPS`` or
``_CAUSES``.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any

from msgspec.structs import replace

from pyswarm.common.backupstores.keys import new_recovery_key
from pyswarm.common.compatibility import old_causes
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import Cluster, Volume
from pyswarm.common.types.copies import SetAsideReason
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.volumes.legacy_names import mark_in_name
from pyswarm.manager.consensus.state import MAX_CHANGES, Store, Transaction, View
from pyswarm.manager.consensus.state.entry import Stored
from pyswarm.manager.consensus.state.loop import Slices
from pyswarm.manager.consensus.state.retries import ObjectRetries
from pyswarm.manager.resources.volume_records.marks import note_returned, restored_uid
from pyswarm.manager.resources.volume_records.ownership import with_provenance
from pyswarm.manager.resources.volume_records.states import set_aside_of

log = get_logger("conversion")

#: For how long the leader's loops wait for the causes. No node has a session meanwhile.
WAIT_S = 10.0

#: Returns an object in today's form. An object that has that form already is returned as the same instance.
Convert = Callable[[View, Any], Stored]


def _with_recovery_key(_view: View, cluster: Cluster) -> Cluster:
    """Returns the cluster object with a recovery key, which a swarm of release 0.2 or earlier lacks."""
    if cluster.backup_stores.recovery_key:
        return cluster
    return replace(cluster, backup_stores=replace(cluster.backup_stores, recovery_key=new_recovery_key()))


def _with_mark(view: View, volume: Volume) -> Volume:
    """Returns the record of a set-aside copy with its mark, which releases up to 0.6 kept only in its name."""
    if volume.set_aside is not None or not _has_marks_in_names(view):
        return volume
    mark = set_aside_of(replace(volume, set_aside=mark_in_name(volume.spec.name)))
    if mark is None:
        return volume
    if volume.replacement is not None:
        # The copy was swapped with its volume, and has kept its name.
        mark = replace(mark, reason=SetAsideReason.REPLACED, at=volume.replacement.at)
    return replace(volume, set_aside=mark)


def _has_marks_in_names(view: View) -> bool:
    return view.cluster is not None and not view.cluster.has_marked_copies


def _note_returned_data(tx: Transaction, volume_id: str) -> bool:
    """Stores that unsent data has returned, which releases up to 0.6 have kept only in the last replacement."""
    if (record := tx.view.volumes.get(volume_id)) is not None and (source_uid := restored_uid(tx.view, record)):
        note_returned(tx, record.id, source_uid)
    return True


def _end_marks_in_names(tx: Transaction) -> None:
    if tx.view.cluster is not None:
        tx.update(replace(tx.view.cluster, has_marked_copies=True))


#: Each conversion with the kind of its objects.
_NEEDED_BY_LOOPS: tuple[tuple[str, Convert], ...] = (
    ("cluster", _with_recovery_key),
    ("volume", _with_mark),
    ("volume", with_provenance),
)
#: Tasks come last, because a swarm can have very many.
_CAUSES: tuple[tuple[str, Convert], ...] = (
    ("cluster", lambda _view, cluster: old_causes.of_cluster(cluster)),
    ("volume", lambda _view, volume: old_causes.of_volume(volume)),
    ("operation", lambda _view, op: old_causes.of_operation(op)),
    ("node", lambda _view, node: old_causes.of_node(node)),
    ("service", lambda _view, service: old_causes.of_service(service)),
    ("task", lambda _view, task: old_causes.of_task(task)),
)


def _store_converted(convert: Convert, tx: Transaction, obj: FailedObject) -> bool:
    old = tx.view.tables[obj.kind].get(obj.id)
    if old is not None and (new := convert(tx.view, old)) is not old:
        # Decisions and users take ``updated_at`` for the time of the last real change.
        tx.rewrite(new)
    return True


class Conversion:
    """Runs the conversions for one manager, in each of its leaderships."""

    def __init__(self, store: Store, clock: Clock) -> None:
        self._store = store
        self._clock = clock
        self._retries = ObjectRetries("leader.conversion", store, clock)
        self._is_done = False

    async def before_loops(self) -> None:
        """Converts what the loops need, and raises any error of that. Then it adds causes for at most ``WAIT_S``,
        and leaves the rest to ``run``.
        """
        self._is_done = False
        await self._convert_for_loops()
        try:
            async with asyncio.timeout(WAIT_S):
                await self._add_causes()
        except Exception as exc:  # noqa: BLE001 - ``run`` meets a lasting error again, and is supervised
            log.warning("converting the rest of the stored data in the background", reason=repr(exc))

    async def run(self) -> None:
        """Converts what ``before_loops`` has left, until nothing is left. Then it waits until it is cancelled."""
        while not self._is_done:
            await self._clock.sleep(max(self._retries.next_in_s() or 0.0, 0.0))
            await self._add_causes()
        await asyncio.Event().wait()

    async def _convert_for_loops(self) -> None:
        store = self._store
        for kind, convert in _NEEDED_BY_LOOPS:
            objects = store.view.tables[kind].values()
            found = [FailedObject(kind, obj.id) for obj in objects if convert(store.view, obj) is not obj]
            await store.update_each(found, partial(_store_converted, convert), reason="conversion")
        if _has_marks_in_names(store.view):
            replaced = [volume.id for volume in store.view.volumes.values() if volume.replacement is not None]
            await store.update_each(replaced, _note_returned_data, reason="conversion")
            await store.update(_end_marks_in_names, reason="conversion")

    async def _add_causes(self) -> None:
        with self._retries.round():
            for kind, convert in _CAUSES:
                await self._update(await self._find(kind, convert), partial(_store_converted, convert))
        self._is_done = not self._retries.is_failing

    async def _find(self, kind: str, convert: Convert) -> list[FailedObject]:
        """Returns the objects of a kind that ``convert`` changes."""
        slices, found = Slices(self._clock), []
        for obj in list(self._store.view.tables[kind].values()):
            with self._retries.contain(key := FailedObject(kind, obj.id)):
                if convert(self._store.view, obj) is not obj:
                    found.append(key)
            await slices.pause()
        return found

    async def _update(
        self, objects: list[FailedObject], change: Callable[[Transaction, FailedObject], bool]
    ) -> None:
        for start in range(0, len(objects), MAX_CHANGES):
            batch = objects[start : start + MAX_CHANGES]
            await self._retries.update_each(lambda obj: obj, batch, change, reason="conversion")
