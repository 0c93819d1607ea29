"""The observer of the simulated swarm forgets only the silences that an event hides from the status."""

from collections.abc import Callable
from pathlib import Path

import pytest
from support.outside_observer import MAX_SILENCE_S
from support.simulated.model import Model
from support.simulated.verdicts import watch_verdicts
from support.simulated.world import World, simulated_swarm

#: Gets the swarm, and a backup from the time at which the service answered.
Event = Callable[[World, bytes], object]


def stop_briefly(world: World, _backup: bytes) -> None:
    for command in ("stop", "start"):
        world.pyswarm("compose", command)


#: Each event, and whether it hides the silence.
EVENTS: dict[str, tuple[Event, bool]] = {
    "clock-forward": (lambda world, _: setattr(world.loop, "offset_s", 300), False),
    "clock-back": (lambda world, _: setattr(world.loop, "offset_s", -300), True),
    "backup-of-the-outage": (lambda world, _: world.run(world.restore_swarm(world.back_up_swarm())), False),
    "earlier-backup": (lambda world, backup: world.run(world.restore_swarm(backup)), True),
    "brief-stop": (stop_briefly, True),
}


@pytest.mark.parametrize("name", EVENTS)
def test_a_silence_is_forgotten_only_if_it_is_hidden(tmp_path: Path, name: str) -> None:
    event, is_hidden = EVENTS[name]
    with simulated_swarm(tmp_path, 0, Model(), workers=1) as world:
        world.write_project({"web": {"image": "web", "pull_policy": "never"}}, {})
        assert world.pyswarm("compose", "up").is_ok
        backup, observer = world.back_up_swarm(), watch_verdicts(world)
        world.run(world.lose(world.host("h1"), for_good=True))
        world.wait(MAX_SILENCE_S - 10)
        event(world, backup)
        world.wait(20)
        assert (observer.longest_silence_s < MAX_SILENCE_S) == is_hidden
