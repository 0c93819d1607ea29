"""Remembers how far a rolling update has come in each slot (replica), so that replacing one task out of ten
thousand costs as little as one out of ten.

- Most slots of a service that is being updated *rest*: their only task runs, and either waits for its turn or is
  up to date. All other slots are *busy*, and so is a slot whose tasks or node have changed since its last plan.
- A plan covers the busy slots, and as many of the next outdated slots as the update may replace at once.
- Such a plan is used only if it changes nothing but tasks. Whether the update is complete or has failed is decided
  by a plan for the whole service.
- An update of many slots at once advances them in groups, which share their writes to Raft and etcd, and the work
  that every host does for each write. While outdated slots wait for their turn, the next plan is made once half
  as many slots as the update may replace at once are ready for their next step. A slot waits for the others for
  ``GROUP_WAIT_S`` at most. Failures and lost nodes are planned at once.
"""

import heapq
from collections import Counter
from collections.abc import Mapping

from pyswarm.common.types import Service
from pyswarm.manager.tasks.orchestrator.actions import SlotState
from pyswarm.manager.tasks.orchestrator.plan_rollback import config_of
from pyswarm.manager.tasks.orchestrator.plan_slots import OmittedSlots

GROUP_WAIT_S = 1.0


class UpdateProgress:
    """The states of a replicated service's slots during a rolling update. They are valid only while the stored
    service is the object ``service``.
    """

    def __init__(self, service: Service) -> None:
        self.service = service
        self._busy: set[int] = set()
        #: The slots that have become ready for their next step since the last plan.
        self._ready: set[int] = set()
        self._resting: dict[int, SlotState] = {}
        self._resting_counts: Counter[SlotState] = Counter()
        #: A heap of the outdated slots' numbers. An entry is ignored if its slot has another state by now.
        self._outdated: list[int] = []

    def record(self, states: Mapping[int, SlotState]) -> None:
        """Stores the states that a plan has found for the slots that it covered."""
        self._busy.clear()
        self._ready.clear()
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

    def mark_ready(self, number: int) -> None:
        """Records that this slot is ready for the update's next step, and makes the next plan cover it."""
        self.mark_busy(number)
        self._ready.add(number)

    @property
    def waits_for_group(self) -> bool:
        """Whether the next plan should wait until more slots are ready for their next step."""
        group_size = config_of(self.service).parallelism // 2
        return self._resting_counts[SlotState.OUTDATED] > 0 and len(self._ready) < group_size

    def next_slots(self) -> tuple[list[int], OmittedSlots]:
        """Returns the numbers of the slots that the next plan has to cover, and the counts of the other slots.
        The caller must pass that plan's states to ``record``, or discard this object.
        """
        missing = config_of(self.service).parallelism or len(self._outdated)
        while missing and self._outdated:
            number = heapq.heappop(self._outdated)
            if self._resting.get(number) is SlotState.OUTDATED:
                self.mark_busy(number)
                missing -= 1
        in_update = self._resting_counts[SlotState.OUTDATED] + self._resting_counts[SlotState.UPDATED]
        return sorted(self._busy), OmittedSlots(len(self._resting), in_update)
