"""A service and its dependency get new versions together, in virtual time."""

import random

import pytest
from support.swarm import Swarm
from support.user import User

from pyswarm.common.types import Dependency, ServiceExtras, Task

AFTER_DB = ServiceExtras(depends_on=(Dependency(service="db", condition="healthy"),))


def with_image(user: User, name: str, image: str) -> list[Task]:
    return [task for task in user.wanted(name) if task.spec.container_spec.image == image]


@pytest.mark.parametrize("seed", range(8))
async def test_no_task_of_an_update_starts_before_its_changed_dependency_is_ready(
    swarm: Swarm, user: User, seed: int
) -> None:
    draw = random.Random(seed)
    db_replicas, web_replicas, added = draw.randint(1, 3), draw.randint(1, 3), draw.randint(0, 1)
    await user.create("db", db_replicas)
    await user.create("web", web_replicas, pyswarm=AFTER_DB)
    await swarm.clock.advance(10)
    swarm.agents.start_s = draw.uniform(1, 3)
    await user.update("db", image="db:2", replicas=db_replicas)
    await user.update("web", image="web:2", replicas=web_replicas + added, pyswarm=AFTER_DB)
    election = draw.randrange(20)
    for step in range(100):
        if step == election:
            await swarm.depose()
            swarm.lead()
        if sum(task.is_serving for task in with_image(user, "db", "db:2")) < db_replicas:
            assert not with_image(user, "web", "web:2")
            assert user.states("web") == ["running"] * web_replicas
        await swarm.clock.advance(0.5)
    assert [task.is_serving for task in with_image(user, "web", "web:2")] == [True] * (web_replicas + added)
