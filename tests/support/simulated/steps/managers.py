"""The steps that elect leaders, set their clock, and back up and restore the swarm."""

from pyswarm.manager.consensus.leading import redating
from support.simulated.agents import DOWN_AFTER_S
from support.simulated.steps.base import Impossible
from support.simulated.steps.compose import ComposeSteps
from support.simulated.steps.volumes import VolumeSteps

_CLOCK_ERRORS_S = (300, 7200, 80 * 86_400)


class ManagerSteps(ComposeSteps, VolumeSteps):
    def elect(self) -> None:
        self.world.run(self._elect())

    def elect_soon(self) -> None:
        """Schedules an election, which usually happens during the next step."""
        self.world.later(self._rng.uniform(2 * DOWN_AFTER_S, 4 * DOWN_AFTER_S), self._elect)

    async def _elect(self) -> None:
        self.log.append("another manager leads")
        await self.world.elect()

    def fail_during_next(self) -> None:
        """Runs a random command, and schedules an election or the loss of a host for the seconds in which it
        runs.
        """
        host, for_good = self._choose(self._workers(is_up=True)), self._rng.random() < 0.3
        fault = self._choose([self._elect, lambda: self._lose(host, for_good=for_good)])
        steps = [self.move, self.move, self.replace, self.fail_over, self.fail_over_node, self.drain, self.protect]
        step = self._choose(steps)
        self.world.later(self._rng.uniform(0, 4), fault)
        try:
            step()
        except Impossible:
            self.log.append("no command runs")
        self.world.wait(4)

    def back_up_swarm(self) -> None:
        self.admin.back_up_swarm()

    def restore_swarm(self) -> None:
        self.admin.restore_swarm()

    def set_clock_ahead(self) -> None:
        self._set_clock(self._rng.choice(_CLOCK_ERRORS_S))

    def set_clock_behind(self) -> None:
        self._set_clock(-self._rng.choice(_CLOCK_ERRORS_S))

    def correct_clock(self) -> None:
        self._set_clock(0)

    def _set_clock(self, offset_s: float) -> None:
        self.log.append(f"the clock is {offset_s:+} s off")
        self.world.loop.offset_s = offset_s
        self.world.wait(redating.FIRST_OFFSETS_S + redating.CHECK_INTERVAL_S)
