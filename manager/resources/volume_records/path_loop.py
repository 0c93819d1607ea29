"""Runs the leader's loop that keeps the records of bind-mounted host paths, which the swarm backs up like volumes,
up to date. The records follow their services' labels, and what the default backup schedule finds out about the
paths' size.
"""

from collections.abc import Sequence
from functools import partial

from pyswarm.common.docker.recorded_paths import PATHS_LABEL
from pyswarm.common.types import Service, Volume
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.types.operation import Operation
from pyswarm.common.volumes.names import is_path
from pyswarm.manager.consensus.state import Event, StoreLoop, View
from pyswarm.manager.resources.volume_records.paths import regroup


class PathKeeper(StoreLoop):
    """The leader's loop that keeps the records of bind-mounted host paths in line with their services' labels,
    splitting and merging the records of nested paths (``regroup``). It runs when such a record or a service with
    paths changes, and when a long operation on volumes, such as a backup or a move, ends.
    """

    name = "paths"
    _is_due = False

    async def begin(self, view: View) -> None:
        self._is_due = True

    def retry(self, failed: Sequence[FailedObject]) -> None:
        self._is_due = True

    def handle(self, event: Event) -> None:
        obj = event.obj
        self._is_due |= (
            (isinstance(obj, Volume) and is_path(obj.spec.name))
            or (isinstance(obj, Service) and PATHS_LABEL in obj.spec.labels)
            or (isinstance(event.old, Service) and bool(event.old.paths))
            or (isinstance(obj, Operation) and obj.state.ended)
        )

    async def tick(self) -> None:
        if not self._is_due:
            return
        self._is_due = False
        for node_id in sorted({v.node_id for v in self.store.view.volumes.values() if is_path(v.spec.name)}):
            with self.retries.contain(FailedObject("node", node_id)):
                while await self.store.update(partial(regroup, node_id=node_id), reason="paths"):
                    await self.slices.pause()
            await self.slices.pause()
