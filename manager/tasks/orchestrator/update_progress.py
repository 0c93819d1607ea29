"""Remembers how far a rolling update has come in each slot (replica), so that replacing one task out of ten
thousand costs as little as one out of ten.

- Most slots of a service that is being updated *rest*: their only task runs, and either waits for its turn or is
  up to date. All other slots are *busy*, and so is a slot whose tasks or node have changed since its last plan.
- A plan covers the busy slots, and as many of the next outdated slots as the update may replace at once.
- Such a plan is used only if it changes nothing but tasks. Whether the update is complete or has failed is decided
  by a plan for the whole service.
- An update of ten or more slots at once advances them in groups, which share writes to Raft and etcd, and the work
  that every host does for each write. While outdated slots wait for their turn, the next plan is made once half
  as many slots as the update may replace at once are ready for their next step. A slot waits for the others for
  ``GROUP_WAIT_S`` at most. Failures and lost nodes are planned at once.
"""

import heapq
from collections import Counter
from collections.abc import Mapping

from pyswarm.common.types import Service
from pyswarm.manager.tasks.orchestrator.actions import SlotState
from pyswarm.manager.tasks.orchestrator.plan_context import OmittedSlots
from pyswarm.manager.tasks.orchestrator.plan_rollback import config_of

#: How long a slot waits for others to finish their step. Where the hosts have processor time to spare, each wait
#: only prolongs the update, so the wait is short.
GROUP_WAIT_S = 0.25
#: The lowest parallelism at which slots wait for each other. With fewer slots, steps rarely end close together.
MIN_GROUP_PARALLELISM = 10


class UpdateProgress:
    """The states of a replicated service's slots during a rolling update. They are valid only while the stored
    service is the object ``service``.
    """

    def __init__(self, service: Service) -> None:
        self.service = service
        self._busy: set[int] = set()
        #: The slots that have finished a step since the last plan: a task is now prepared, has stopped or runs.
        self._finished_step: set[int] = set()
        self._resting: dict[int, SlotState] = {}
        self._resting_counts: Counter[SlotState] = Counter()
        #: A heap of the outdated slots' numbers. An entry is ignored if its slot has another state by now.
        self._outdated: list[int] = []

    def record(self, states: Mapping[int, SlotState]) -> None:
        """Stores the states that a plan has found for the slots that it covered."""
        self._busy.clear()
        self._finished_step.clear()
        for number, state in states.items():
            if state is SlotState.BUSY:
                self._busy.add(number)
                continue
            self._resting[number] = state
            self._resting_counts[state] += 1
            if state is SlotState.OUTDATED:
                heapq.heappush(self._outdated, number)

    def mark_busy(self, number: int) -> None:
        """Makes the next plan cover this slot."""
        self._busy.add(number)
        if (state := self._resting.pop(number, None)) is not None:
            self._resting_counts[state] -= 1

    def mark_step_finished(self, number: int) -> None:
        """Records that this slot has finished a step of the update, and makes the next plan cover it."""
        self.mark_busy(number)
        self._finished_step.add(number)

    @property
    def waits_for_group(self) -> bool:
        """Whether the next plan should wait until more slots are ready for their next step."""
        parallelism = config_of(self.service).parallelism
        if parallelism < MIN_GROUP_PARALLELISM or not self._resting_counts[SlotState.OUTDATED]:
            return False
        return len(self._finished_step) < parallelism // 2

    def next_slots(self) -> tuple[list[int], OmittedSlots]:
        """Returns the numbers of the slots that the next plan has to cover, and the counts of the other slots.
        The caller must pass that plan's states to ``record``, or discard this object.
        """
        free_turns = config_of(self.service).parallelism or len(self._outdated)
        while free_turns and self._outdated:
            number = heapq.heappop(self._outdated)
            if self._resting.get(number) is SlotState.OUTDATED:
                self.mark_busy(number)
                free_turns -= 1
        in_update = self._resting_counts[SlotState.OUTDATED] + self._resting_counts[SlotState.UPDATED]
        return sorted(self._busy), OmittedSlots(len(self._resting), in_update)
