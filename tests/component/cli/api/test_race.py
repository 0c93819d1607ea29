"""Which manager a client chooses when they answer at different times."""

import time

from pyswarm.cli.api.endpoint import KnownManager
from pyswarm.cli.api.remote.race import Attempt, AttemptOutcome, Prompts, Race
from pyswarm.cli.api.remote.ssh import SshTransport

CUT_OFF, IDLE = KnownManager("ssh://h1"), KnownManager("ssh://h2")
#: A login, and the start of a gateway on a small host.
FIRST_ANSWER_S = 3.0


class Scripted(Attempt):
    def _examine(self) -> AttemptOutcome:
        if self.manager == CUT_OFF:
            return AttemptOutcome.LEADERLESS
        time.sleep(FIRST_ANSWER_S)
        return AttemptOutcome.READY


def test_a_manager_whose_gateway_has_to_start_is_preferred_to_one_without_a_leader() -> None:
    race = Race(lambda manager, _may_prompt: Scripted(manager, SshTransport(manager.url), "", b"", 10.0))
    chosen = race.run([CUT_OFF, IDLE], Prompts.NEVER)
    assert chosen is not None
    assert chosen.manager == IDLE
