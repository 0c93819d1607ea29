"""Has nodes survey their volumes (measure the size and a fingerprint of the files), so that the size of the data
is known before a backup starts.

- Each volume has a job of its own on the node, so that its result waits for no other volume. The job belongs to no
  stored operation, so that an unchanged volume adds nothing to the list of operations.
- A node begins a few surveys at a time. A survey that takes long, as that of a media library does, counts as slow.
  It goes on, but the node's other surveys and the callers of ``measure`` no longer wait for it.
- The results are kept only in memory. A new leader asks again.
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from datetime import timedelta

from pyswarm.common.errors import NotLeader, PyswarmError
from pyswarm.common.ids import new_id
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner, wait_at_most
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import FAILURES
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import Volume, timestamp
from pyswarm.common.types.backup import Survey
from pyswarm.common.types.failures import FailedObject
from pyswarm.manager.consensus.state import View
from pyswarm.manager.volume_data.backups.scheduling.due import Surveyed
from pyswarm.manager.volume_data.operations.jobs import JobRunner
from pyswarm.manager.volume_data.operations.steps import Order, result_of
from pyswarm.proto import jobs as actions

log = get_logger("backups")

_PART = "leader.surveys"
RETRY_S = 30.0
SLOW_AFTER_S = 5.0
#: How many surveys a node runs at once, not counting the slow surveys.
_MAX_AT_ONCE_PER_NODE = 4
#: How long ``measure`` waits: long enough to see a survey become slow, and well within the timeout of a call to
#: the leader.
_MAX_MEASURING_S = SLOW_AFTER_S + 1
#: How long ``measure`` reuses a result, so that a client which repeats its request gets the surveys that ended
#: meanwhile.
_REUSE_FOR = timedelta(seconds=10)


class Surveys:
    """Has nodes survey volumes (measure the size and a fingerprint of their files), and keeps the results in the
    leader's memory. Its dicts and sets are keyed by volume ID, unless their name says otherwise.
    """

    def __init__(self, jobs: JobRunner, clock: Clock) -> None:
        self._jobs = jobs
        self._clock = clock
        self._tasks = TaskGroupOwner("surveys")
        self._slots_by_node: dict[str, asyncio.Semaphore] = {}
        #: The surveys that have neither ended nor become slow, each with the ID of its node.
        self._awaited: dict[str, str] = {}
        self._changed = asyncio.Event()
        #: The latest result for each volume.
        self.found: dict[str, Surveyed] = {}
        #: The volumes whose survey is slow, and still running.
        self.slow: set[str] = set()
        #: Called once all surveys of a node have ended or are slow, so that one transaction stores their results.
        self.on_news: Callable[[], None] = lambda: None

    def order(self, volumes: Iterable[Volume]) -> None:
        """Has the node of each volume begin to measure its size and fingerprint in the background, unless that is
        under way already.
        """
        for volume in volumes:
            if volume.id not in self._awaited and volume.id not in self.slow:
                self._awaited[volume.id] = volume.node_id
                self._tasks.spawn(self._survey(volume), "survey")

    async def measure(self, volumes: Sequence[Volume]) -> dict[str, int]:
        """Returns the size of each volume in bytes, by volume ID, as its node has reported it now or in the last
        few seconds. It waits a few seconds at most, and leaves out the volumes whose job has failed or has not
        ended by then.

        The size is 0 for a volume that is missing or damaged on its node.
        """
        now = timestamp(self._clock.now())

        def present_sizes() -> dict[str, int]:
            sizes_bytes = {}
            for volume in volumes:
                found = self.found.get(volume.id)
                if found is not None and found.ended_at >= now - _REUSE_FOR:
                    sizes_bytes[volume.id] = found.survey.size_bytes
            return sizes_bytes

        measured = present_sizes()
        self.order(volume for volume in volumes if volume.id not in measured)
        until_s = self._clock.monotonic() + _MAX_MEASURING_S
        while any(volume.id in self._awaited for volume in volumes) and self._clock.monotonic() < until_s:
            await wait_at_most(self._changed, self._clock, until_s - self._clock.monotonic())
        return measured | present_sizes()

    def forget_removed(self, view: View) -> None:
        """Forgets the measurements of removed volumes, as a new volume of the same name has the same ID."""
        self.found = {volume_id: found for volume_id, found in self.found.items() if volume_id in view.volumes}

    async def stop(self) -> None:
        """Cancels all running measurements of volumes, and forgets all results."""
        await self._tasks.stop()
        self._slots_by_node, self._awaited, self.found, self.slow = {}, {}, {}, set()

    async def _survey(self, volume: Volume) -> None:
        """Has a volume's size and fingerprint measured, once its node runs fewer such surveys than the limit. A
        survey that takes longer than ``SLOW_AFTER_S`` continues, but no longer counts toward that limit.
        """
        ended = asyncio.Event()
        async with self._slots_by_node.setdefault(volume.node_id, asyncio.Semaphore(_MAX_AT_ONCE_PER_NODE)):
            self._tasks.spawn(self._ask(volume), "survey job").add_done_callback(lambda _task: ended.set())
            await wait_at_most(ended, self._clock, SLOW_AFTER_S)
        del self._awaited[volume.id]
        if not ended.is_set():
            self.slow.add(volume.id)
            self._announce(volume.node_id)
            await ended.wait()
            self.slow.remove(volume.id)
        self._announce(volume.node_id)

    def _announce(self, node_id: str) -> None:
        """Wakes the callers of ``measure`` after a volume's measurement has ended or has become slow. Calls the
        callback ``on_news`` if that holds for all measurements of the node.
        """
        self._changed.set()
        self._changed = asyncio.Event()
        if node_id not in self._awaited.values():
            self.on_news()

    async def _ask(self, volume: Volume) -> None:
        """Has the volume's node measure its size and fingerprint, and keeps the result in ``found``. After a
        failure it sleeps, which delays the next attempt.
        """
        name, began_at = volume.spec.name, timestamp(self._clock.now())
        try:
            (answer,) = await self._jobs.run(
                new_id(), 0, [Order.of(volume.node_id, actions.SURVEY_VOLUMES, [name])]
            )
            # The backup of a volume that is missing or damaged then fails with the reason.
            survey = result_of(actions.SURVEY_VOLUMES, answer).get(name, Survey())
        except NotLeader:
            await self._clock.sleep(RETRY_S)  # The loop that would order it again is about to be stopped.
        except PyswarmError as exc:
            log.warning("a volume cannot be surveyed", volume=name, node=volume.node_id, reason=str(exc))
            await self._clock.sleep(RETRY_S)
        except Exception as exc:  # noqa: BLE001 - without the pause, the survey would be ordered again at once
            FAILURES.report(_PART, exc, FailedObject("volume", volume.id))
            await self._clock.sleep(RETRY_S)
        else:
            FAILURES.succeeded(_PART, FailedObject("volume", volume.id))
            self.found[volume.id] = Surveyed(began_at, survey, timestamp(self._clock.now()) - began_at)
