"""Updates that wait at their canaries, with a leader's loops and agents in memory, in virtual time."""

from typing import Any

import pytest
from msgspec.structs import replace
from support.secret_owner import Owner, secret_owner
from support.swarm import Swarm
from support.update_walks import UpdateWalk
from support.user import User

from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.types import SECOND_NS, Dependency, GlobalService, NodeAvailability, ServiceMode, UpdateConfig
from pyswarm.common.types.service import CANARY_LABEL, Placement, ServiceExtras, ServiceStop

QUICK = UpdateConfig(monitor_ns=SECOND_NS)


# In walk 332, two updates follow each other on full hosts.
# In the last three walks, a host is lost while a canary or the next candidate runs on it.
@pytest.mark.parametrize("seed", [*range(20), 332, 102, 111, 164])
async def test_no_more_replicas_than_the_canaries_run_an_unpromoted_version(seed: int) -> None:
    walk = UpdateWalk(seed)
    count = walk.random.randint(1, 2)
    walk.spec["labels"] = {CANARY_LABEL: str(count)}
    await walk.start()

    def few_are_new(walk: UpdateWalk) -> None:
        agents = walk.swarm.agents
        reachable = [task for task in agents.containers.values() if task.node_id not in agents.cut]
        tasks = [*walk.user.wanted("web"), *(task for task in reachable if task.slot not in walk.displaced)]
        assert len({task.slot for task in tasks if task.spec.container_spec.image != "v1"}) <= count

    await walk.run(few_are_new, duration_s=8)
    for _ in range(3):
        await walk.disturb()
        await walk.watch(few_are_new, duration_s=walk.random.choice([0.3, 3]))
    await walk.watch(few_are_new, duration_s=8)
    new = walk.user.image("web")
    assert walk.user.service("web").awaits_promotion
    running = {task.spec.container_spec.image for task in walk.running()}
    assert new in running or (walk.replicas, running) == (1, {"v1"}), "only a scale-down leaves no canary"

    is_promoted = walk.random.random() < 0.5
    await (walk.user.promote("web") if is_promoted else walk.user.roll_back("web"))
    await walk.swarm.clock.advance(30)
    assert set(images(walk.user)) == {new if is_promoted else "v1"}
    assert len({task.slot for task in walk.user.wanted("web")}) == walk.replicas
    assert walk.user.status("web")[0] == ("completed" if is_promoted else "rollback_completed")
    await walk.swarm.stop()


def images(user: User, name: str = "web") -> list[str]:
    return [task.spec.container_spec.image for task in user.wanted(name)]


async def update(user: User, image: str, canaries: int = 1, **changes: Any) -> None:
    labels = {CANARY_LABEL: str(canaries)} if canaries else {}
    await user.update(
        "web", **{"image": image, "replicas": 3, "update_config": QUICK, "labels": labels, **changes}
    )
    await user.swarm.clock.advance(20)


@pytest.fixture
async def user(swarm: Swarm) -> User:
    made = User(swarm)
    await made.create("web", 3, "v1", update_config=QUICK)
    await swarm.clock.advance(1)
    return made


async def test_the_wait_has_no_deadline_and_other_replicas_keep_the_stable_version(user: User) -> None:
    await update(user, "v2")
    await user.swarm.clock.advance(3600)
    await user.swarm.agents.fail(user.wanted("web")[1].id)
    await update(user, "v2", replicas=5)
    assert images(user) == ["v2", "v1", "v1", "v1", "v1"]
    assert user.states("web") == ["running"] * 5
    assert user.status("web") == ("updating", "the canaries await promotion")


async def test_a_further_update_replaces_the_canaries_and_a_rollback_returns_to_the_stable_version(
    user: User,
) -> None:
    await update(user, "v2")
    others = user.wanted("web")[1:]
    await update(user, "v3")
    assert images(user) == ["v3", "v1", "v1"]
    await user.roll_back("web")
    await user.swarm.clock.advance(20)
    assert (images(user), user.status("web")[0]) == (["v1"] * 3, "rollback_completed")
    assert user.wanted("web")[1:] == others


@pytest.mark.parametrize(
    ("image", "count", "expected", "waits"),
    [
        ("v2", 3, ["v2", "v2", "v2"], True),
        ("v2", 1, ["v2", "v1", "v1"], True),
        ("v2", 0, ["v2", "v2", "v2"], False),
        ("v1", 2, ["v1", "v1", "v1"], False),
    ],
)
async def test_the_number_of_canaries_and_the_version_can_change_during_the_wait(
    user: User, image: str, count: int, expected: list[str], waits: bool
) -> None:
    await update(user, "v2", 2)
    await update(user, image, count)
    assert (images(user), user.service("web").awaits_promotion) == (expected, waits)


@pytest.mark.parametrize(("action", "state"), [("pause", "paused"), ("rollback", "rollback_completed")])
async def test_a_canary_that_fails_during_the_wait_fails_the_update(user: User, action: str, state: str) -> None:
    await update(user, "v2", update_config=replace(QUICK, failure_action=action))
    await user.swarm.agents.fail(user.wanted("web")[0].id)
    await user.swarm.clock.advance(20)
    assert user.status("web")[0] == state
    assert images(user)[1:] == ["v1", "v1"]
    with pytest.raises(FailedPrecondition):
        await user.promote("web")


@pytest.mark.parametrize("event", ["stop and start", "same spec", "placement"])
async def test_a_canary_is_watched_whatever_has_created_its_task(user: User, event: str) -> None:
    await user.update("web", image="v2", replicas=3, update_config=QUICK, labels={CANARY_LABEL: "1"})
    await user.swarm.clock.advance(0.5)
    if event == "stop and start":
        await stop_and_start(user)
    else:
        await update(user, "v2", placement=Placement(constraints=("node.id!=x",) if event == "placement" else ()))
    await user.swarm.agents.fail(user.wanted("web")[0].id)
    await user.swarm.clock.advance(20)
    assert user.status("web")[0] == "paused"
    await update(user, "v2")
    assert user.service("web").awaits_promotion


async def stop_and_start(user: User) -> None:
    await user.swarm.store.update(lambda tx: tx.update(replace(user.service("web"), stopped=ServiceStop())))
    await user.swarm.clock.advance(20)
    await user.swarm.store.update(lambda tx: tx.update(replace(user.service("web"), stopped=None)))
    await user.swarm.clock.advance(20)


async def test_canaries_after_a_failed_update_leave_the_other_replicas_alone(user: User) -> None:
    await update(user, "crash", 0)
    await update(user, "v3")
    assert images(user) == ["v3", "v1", "v1"]
    await user.roll_back("web")
    assert user.image("web") == "v1"


async def test_a_restart_reaches_all_replicas_and_a_stop_keeps_the_canaries(user: User) -> None:
    await update(user, "v2")
    before = {task.id for task in user.wanted("web")}
    await user.actions.restart("web", user.service("web").version.index)
    await user.swarm.clock.advance(20)
    assert before.isdisjoint(task.id for task in user.wanted("web"))
    await stop_and_start(user)
    assert (images(user), user.service("web").awaits_promotion) == (["v2", "v1", "v1"], True)


async def test_a_rotated_secret_reaches_all_replicas_one_by_one_and_never_waits(swarm: Swarm) -> None:
    owner = await secret_owner(swarm)
    config = UpdateConfig(monitor_ns=SECOND_NS, delay_ns=3 * SECOND_NS)
    await owner.start("web", 3, update_config=config, labels={CANARY_LABEL: "1"})
    await swarm.clock.advance(1)
    await owner.change(b"two")
    await swarm.clock.advance(20)
    assert (owner.versions("web"), owner.status("web")[0]) == ([2, 2, 2], "completed")

    service = owner.service("web")
    template = service.spec.task_template
    template = replace(template, container_spec=replace(template.container_spec, image="v2"))
    await owner.actions.update("web", service.version.index, replace(service.spec, task_template=template))
    await swarm.clock.advance(20)
    await owner.change(b"three")
    await swarm.clock.advance(4)
    assert owner.versions("web") == [3, 3, 2]
    await swarm.clock.advance(20)
    assert (owner.versions("web"), images(owner)) == ([3, 3, 3], ["v2", "busybox", "busybox"])
    assert owner.service("web").awaits_promotion


async def waiting_with_secret(swarm: Swarm, *, is_shared: bool) -> Owner:
    """Returns the owner of a waiting service whose stable version has a secret. If the secret ``is_shared``, the
    canary has it too.
    """
    owner = await secret_owner(swarm)
    await owner.start("web", 3, labels={CANARY_LABEL: "1"})
    await swarm.clock.advance(1)
    spec = owner.service("web").spec
    container = spec.task_template.container_spec
    container = replace(container, image="v2", secrets=container.secrets if is_shared else ())
    await owner.send(replace(spec, task_template=replace(spec.task_template, container_spec=container)))
    await swarm.clock.advance(20)
    return owner


async def test_a_rotated_secret_that_only_the_stable_version_uses_never_waits(swarm: Swarm) -> None:
    owner = await waiting_with_secret(swarm, is_shared=False)
    canary = owner.wanted("web")[0]
    version = await owner.change(b"two")
    await swarm.clock.advance(20)
    first, *others = owner.wanted("web")
    assert [task.spec.container_spec.secrets[0].secret_id for task in others] == [version] * 2
    assert (first, owner.service("web").awaits_promotion) == (canary, True)
    await swarm.agents.fail(canary.id)
    await swarm.clock.advance(20)
    assert owner.status("web")[0] == "paused"


@pytest.mark.parametrize("is_shared", [True, False])
async def test_a_rotation_that_fails_during_the_wait_is_rolled_back(swarm: Swarm, is_shared: bool) -> None:
    owner = await waiting_with_secret(swarm, is_shared=is_shared)
    swarm.agents.bad_files.add(f"{owner.secret_id}.2")
    await owner.change(b"two")
    await swarm.clock.advance(60)
    assert (owner.versions("web"), images(owner)) == ([1, 1, 1], ["busybox"] * 3)
    assert owner.states("web") == ["running"] * 3
    state, message = owner.status("web")
    assert state == "rollback_completed"
    assert "with tok@2" in message


async def test_a_global_service_keeps_its_other_nodes_whatever_the_new_constraints_say(swarm: Swarm) -> None:
    user, mode = User(swarm), ServiceMode(everywhere=GlobalService())
    await user.create("web", image="v1", mode=mode)
    await swarm.clock.advance(1)

    def by_node() -> dict[str, str]:
        return {task.node_id: task.spec.container_spec.image for task in user.wanted("web")}

    await update(user, "v2", mode=mode, placement=Placement(constraints=("node.hostname!=h1",)))
    await swarm.agents.add_node("h9")
    await swarm.clock.advance(5)
    assert by_node() == {"node-h1": "v1", "node-h2": "v2", "node-h3": "v1", "node-h4": "v1", "node-h9": "v1"}
    await user.promote("web")
    await swarm.clock.advance(20)
    assert by_node() == {f"node-h{number}": "v2" for number in (2, 3, 4, 9)}


async def test_a_global_service_gets_another_canary_when_the_canarys_node_is_drained(swarm: Swarm) -> None:
    user, mode = User(swarm), ServiceMode(everywhere=GlobalService())
    await user.create("web", image="v1", mode=mode)
    await swarm.clock.advance(1)
    await update(user, "v2", mode=mode)
    (canary,) = (task for task in user.wanted("web") if task.spec.container_spec.image == "v2")

    await swarm.agents.set_availability(canary.node_id, NodeAvailability.DRAIN)
    await swarm.clock.advance(20)
    assert sorted(images(user)) == ["v1", "v1", "v2"]
    assert user.service("web").awaits_promotion


async def test_a_dependent_service_waits_only_until_the_canaries_are_healthy(user: User) -> None:
    needs_web = ServiceExtras(depends_on=(Dependency(service="web"),))
    await user.create("front", image="v1", pyswarm=needs_web)
    await user.swarm.clock.advance(1)
    await user.update("web", image="v2", replicas=3, labels={CANARY_LABEL: "1"})
    await user.update("front", image="v2", pyswarm=needs_web)
    await user.swarm.clock.advance(2)
    assert images(user, "front") == ["v1"]
    await user.swarm.clock.advance(20)
    assert (images(user, "front"), images(user)) == (["v2"], ["v2", "v1", "v1"])
