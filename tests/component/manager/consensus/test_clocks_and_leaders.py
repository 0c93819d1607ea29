"""What was begun goes on as it should under a new leader, and when clocks are wrong, in virtual time."""

import pytest
from support.swarm import SETTLE_S, WATCHED_S, Swarm
from support.user import User

from pyswarm.common.types import SECOND_NS, NodeAvailability, NodeState, RestartPolicy, ServiceExtras, UpdateConfig


async def test_a_clock_that_was_ahead_does_not_start_a_second_task_too_early(swarm: Swarm, user: User) -> None:
    swarm.clock.set_back(-7200)
    for node in list(swarm.store.view.nodes.values()):
        await swarm.agents.set_state(node.id, NodeState.DISCONNECTED)
        await swarm.agents.set_state(node.id, NodeState.READY)
    swarm.clock.set_back(7200)
    swarm.agents.stop_s = 8.0
    web = await user.create("web", 1)
    await swarm.clock.advance(WATCHED_S)
    await user.update("web", image="busybox:2")
    await swarm.clock.advance(30)
    assert user.status("web") == ("completed", "update completed")
    assert swarm.agents.most_running[web.id] == 1
    await swarm.agents.set_availability(user.wanted("web")[0].node_id, NodeAvailability.DRAIN)
    await swarm.clock.advance(30)
    assert user.states("web") == ["running"]
    assert swarm.agents.most_running[web.id] == 1


async def test_setting_a_clock_back_ends_no_wait(swarm: Swarm, user: User) -> None:
    swarm.agents.stop_s = 8.0
    web = await user.create("web", 3)
    await swarm.clock.advance(600)
    await user.update("web", replicas=3, image="busybox:2")
    await swarm.clock.advance(1)
    swarm.clock.set_back(2)
    await swarm.agents.fail(swarm.running(web)[-1].id)
    await swarm.clock.advance(60)
    assert user.status("web") == ("completed", "update completed")
    assert swarm.agents.most_running[web.id] == 3


async def test_setting_a_clock_back_makes_no_wait_longer(swarm: Swarm, user: User) -> None:
    config = UpdateConfig(delay_ns=5 * SECOND_NS)
    await user.create("updated", 3, update_config=config)
    await user.create("failed", 1)
    await swarm.clock.advance(WATCHED_S)
    await user.update("updated", replicas=3, image="busybox:2", update_config=config)
    await swarm.agents.fail(user.wanted("failed")[0].id)
    await swarm.clock.advance(1)
    assert user.states("failed") == ["ready"]
    swarm.clock.set_back(7200)
    await swarm.clock.advance(5)
    assert user.states("failed") == ["running"]
    await swarm.clock.advance(2 * 5 + WATCHED_S)
    assert user.status("updated") == ("completed", "update completed")


async def test_restarts_of_long_ago_do_not_count_after_a_clock_was_set_back(swarm: Swarm, user: User) -> None:
    policy = RestartPolicy(max_attempts=2, window_ns=60 * SECOND_NS)
    await user.create("web", 1, restart_policy=policy)
    for set_back_s in (0, 0, 3600):
        await swarm.clock.advance(600)
        swarm.clock.set_back(set_back_s)
        await swarm.agents.fail(user.wanted("web")[0].id)
    await swarm.clock.advance(6)
    assert user.states("web") == ["running"]


async def test_a_new_leader_goes_on_with_a_rollback_even_if_its_clock_is_behind(swarm: Swarm, user: User) -> None:
    config = UpdateConfig(delay_ns=2 * SECOND_NS)
    await user.create("web", 4, "busybox:1", rollback_config=config)
    await swarm.clock.advance(SETTLE_S)
    await user.update("web", replicas=4, image="busybox:2", rollback_config=config)
    await swarm.clock.advance(60)
    await user.roll_back("web")
    kept: set[str] = set()
    for _ in range(4):
        await swarm.clock.advance(1.5)
        await swarm.depose()
        swarm.clock.set_back(60)
        swarm.lead()
        done = {t.id for t in user.wanted("web") if t.spec.container_spec.image == "busybox:1"}
        assert kept <= done, "what was done is not done again"
        kept = done
        assert user.status("web")[0] == "rollback_started"
    await swarm.clock.advance(400)
    assert user.status("web") == ("rollback_completed", "rollback completed")
    assert kept <= {t.id for t in user.wanted("web")}
    assert {t.spec.container_spec.image for t in user.wanted("web")} == {"busybox:1"}


@pytest.mark.parametrize("behind_s", [3600, -900])
async def test_an_update_goes_on_as_before_under_a_leader_with_another_clock(
    swarm: Swarm, user: User, behind_s: int
) -> None:
    config = UpdateConfig(delay_ns=2 * SECOND_NS, failure_action="rollback")
    await user.create("web", 4, "busybox:1", update_config=config)
    await swarm.clock.advance(SETTLE_S)
    swarm.agents.start_s = 3.0
    await user.update("web", replicas=4, image="busybox:2", update_config=config)
    await swarm.clock.advance(4.0)
    await swarm.depose()
    swarm.clock.set_back(behind_s)
    swarm.lead()
    await swarm.clock.advance(4 * (3.0 + 2.0) + WATCHED_S)
    assert user.status("web") == ("completed", "update completed")
    assert {t.spec.container_spec.image for t in user.wanted("web")} == {"busybox:2"}


async def test_an_update_that_is_stuck_is_noticed_whatever_the_leaders_clocks_say(
    swarm: Swarm, user: User
) -> None:
    await user.create("web", 1)
    await swarm.clock.advance(SETTLE_S)
    swarm.agents.start_s = 3600.0
    await user.update(
        "web", replicas=1, image="busybox:2", pyswarm=ServiceExtras(progress_deadline_ns=60 * SECOND_NS)
    )
    await swarm.clock.advance(50)
    await swarm.depose()
    swarm.clock.set_back(3600)
    swarm.lead()
    await swarm.clock.advance(50)
    assert user.status("web")[0] == "updating"
    await swarm.clock.advance(20)
    assert user.status("web")[0] == "paused"


async def test_a_task_that_ran_for_long_does_not_fail_the_update_under_any_leader(
    swarm: Swarm, user: User
) -> None:
    """The times when it began to run and ended are stored, so every leader knows how long it ran."""
    config = UpdateConfig(failure_action="rollback", delay_ns=60 * SECOND_NS)
    await user.create("web", 4, update_config=config)
    await swarm.clock.advance(SETTLE_S)
    await user.update("web", replicas=4, image="busybox:2", update_config=config)
    await swarm.clock.advance(SETTLE_S)
    first = next(t for t in user.wanted("web") if t.spec.container_spec.image == "busybox:2")
    await swarm.clock.advance(70)
    for when in ("before it fails", "afterwards"):
        await swarm.depose()
        swarm.lead()
        await swarm.clock.advance(0.2)
        assert user.status("web") == ("updating", "update in progress"), when
        if when == "before it fails":
            await swarm.agents.fail(first.id)
            await swarm.clock.advance(8)
    await swarm.clock.advance(300)
    assert user.status("web") == ("completed", "update completed")


async def test_a_new_leader_keeps_to_a_restart_delay_that_has_begun(swarm: Swarm) -> None:
    web = await swarm.create("web", 1)
    await swarm.clock.advance(SETTLE_S)
    await swarm.agents.fail(swarm.running(web)[0].id)
    await swarm.clock.advance(3)
    await swarm.depose()
    swarm.lead()
    await swarm.clock.advance(1.8)
    assert swarm.running(web) == []
    await swarm.clock.advance(0.3)
    assert len(swarm.running(web)) == 1


async def test_a_new_leader_goes_on_with_an_update(swarm: Swarm) -> None:
    config = UpdateConfig(delay_ns=2 * SECOND_NS)
    web = await swarm.create("web", 4, update_config=config)
    await swarm.clock.advance(SETTLE_S)
    await swarm.update(web, replicas=4, image="busybox:2", update_config=config)
    for _ in range(10):
        await swarm.clock.advance(2)
        await swarm.depose()
        swarm.lead()
    await swarm.clock.advance(2)
    assert swarm.update_state(web) == "completed"
    assert {t.spec.container_spec.image for t in swarm.running(web)} == {"busybox:2"}
    assert swarm.agents.most_running[web.id] == 4
