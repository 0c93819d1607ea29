"""Has nodes survey their volumes before default backups.

That is a job without an operation, so that an unchanged volume costs no entry in any list.
A new leader asks again.
"""

import asyncio
from collections.abc import Callable, Sequence

from pyswarm.common.errors import NotLeader, PyswarmError
from pyswarm.common.ids import new_id
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import Volume, timestamp
from pyswarm.common.types.backup import Survey
from pyswarm.manager.consensus.state import View
from pyswarm.manager.volume_data.backups.due import Surveyed
from pyswarm.manager.volume_data.operations.jobs import JobRunner
from pyswarm.manager.volume_data.operations.steps import Order, result_of
from pyswarm.proto import jobs as actions

log = get_logger("backups")

RETRY_S = 30.0


class Surveys:
    """``on_found`` is called when a node has answered."""

    def __init__(self, jobs: JobRunner, clock: Clock, on_found: Callable[[], None]) -> None:
        self._jobs = jobs
        self._clock = clock
        self._on_found = on_found
        self._tasks = TaskGroupOwner("surveys")
        self._running: dict[str, asyncio.Task[None]] = {}
        #: By the volumes' IDs.
        self.found: dict[str, Surveyed] = {}

    def order(self, node_id: str, volumes: Sequence[Volume]) -> None:
        """Has a node survey these volumes, unless it is still at others."""
        if node_id not in self._running:
            self._running[node_id] = self._tasks.spawn(self._ask(node_id, volumes), "survey")

    def forget_removed(self, view: View) -> None:
        """A new volume of the same name has the same ID."""
        self.found = {volume_id: each for volume_id, each in self.found.items() if volume_id in view.volumes}

    async def stop(self) -> None:
        """Forgets everything."""
        await self._tasks.stop()
        self._tasks, self._running, self.found = TaskGroupOwner("surveys"), {}, {}

    async def _ask(self, node_id: str, volumes: Sequence[Volume]) -> None:
        at = timestamp(self._clock.now())
        order = Order.of(node_id, actions.SURVEY_VOLUMES, [volume.spec.name for volume in volumes])
        try:
            (answer,) = await self._jobs.run(new_id(), 0, [order])
            by_name = result_of(actions.SURVEY_VOLUMES, answer)
            # The backup of a volume that cannot be surveyed fails with the reason.
            self.found |= {volume.id: Surveyed(at, by_name.get(volume.spec.name, Survey())) for volume in volumes}
        except NotLeader:
            return
        except PyswarmError as exc:
            log.warning("the volumes of a node cannot be surveyed", node=node_id, reason=str(exc))
            await self._clock.sleep(RETRY_S)
        finally:
            del self._running[node_id]
        self._on_found()
