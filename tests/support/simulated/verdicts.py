"""Lets an outside observer ask the services of the simulated swarm, and compare their answers with the status.

The observer forgets only what the status cannot know, or need not report:

- A clock that is set back shortens each silence by as much.
- A restored store hides the silence of a service that had a ready task in the backup.
- A service that the user stops need not answer, however brief the stop is.
"""

import asyncio

from pyswarm.common.types import Service, timestamp
from pyswarm.common.types.status import Severity
from pyswarm.manager.consensus.state import Watch
from pyswarm.manager.consensus.state.statuses import is_on_live_node
from pyswarm.manager.monitoring.status.report import StatusFacts
from pyswarm.manager.monitoring.status.services import examine
from support.outside_observer import OutsideObserver
from support.simulated.agents import BRIEF_IMAGE, SLOW_IMAGE
from support.simulated.world import World
from support.status_world import checked_status

_INTERVAL_S = 2.0


def watch_verdicts(world: World, *, is_calm: bool = False) -> OutsideObserver:
    """Returns an observer that watches the swarm from now on."""
    observer = OutsideObserver(is_calm=is_calm)

    async def watch() -> None:
        offset_s = world.loop.offset_s
        while True:
            observer.shorten_silences(max(0.0, offset_s - world.loop.offset_s), world.loop.time())
            offset_s = world.loop.offset_s
            if observer.asked(_answers(world), world.loop.time()) or is_calm:
                observer.heard(_errors(world), world.loop.time())
            await asyncio.sleep(_INTERVAL_S)

    async def follow_store(changes: Watch) -> None:
        # This function begins anew after a restore.
        for task in world.store.view.tasks.values():
            if task.is_serving and is_on_live_node(world.store.view, task):
                observer.forget_silence(task.service_name)
        async for events in changes:
            for event in events:
                if isinstance(event.new, Service) and event.new.stopped is not None:
                    observer.forget_silence(event.new.spec.name)

    world.later(0, watch)
    world.later(0, lambda: world.store.follow(follow_store))
    return observer


def _answers(world: World) -> dict[str, bool]:
    """Returns whether a container answers, for each service that the user wants to answer all the time."""
    containers = (container for host in world.hosts if host.is_up for container in host.containers.values())
    answering = {c.task.service_id for c in containers if c.is_running and c.stopping_since_s is None}
    return {
        service.spec.name: service.id in answering
        for service in world.store.view.services.values()
        if service.stopped is None
        and service.spec.replicas
        and service.spec.image not in (BRIEF_IMAGE, SLOW_IMAGE)
    }


def _errors(world: World) -> list[str]:
    # The leader's collector would query the hosts, and those random delays would change what a seed stands for.
    view, now = world.store.view, timestamp(world.loop.now())
    status = checked_status(view, StatusFacts(now, [examine(view, each, now) for each in view.services.values()]))
    return [problem.title for problem in status.problems if problem.severity is Severity.ERROR]
