"""Store, orchestrator, allocator, scheduler and reaper together, with agents in memory, in virtual time."""

import asyncio
from collections import Counter

import msgspec
from support.swarm import SETTLE_S, WATCHED_S, Swarm, service_spec
from support.user import User

from pyswarm.common.errors import NotLeader, Unavailable
from pyswarm.common.types import (
    SECOND_NS,
    GivenAuth,
    NodeAvailability,
    RegistryAuth,
    ResourceRequirements,
    Resources,
    RestartPolicy,
    Service,
    TaskState,
)
from pyswarm.common.types.container import Driver
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.tasks.orchestrator import Orchestrator
from pyswarm.manager.tasks.orchestrator.actions import CreateTask, Step
from pyswarm.manager.tasks.orchestrator.commit import commit_steps


async def test_a_service_runs_spread_over_the_nodes(swarm: Swarm) -> None:
    network = await swarm.network("app")
    web = await swarm.create("web", 6, networks=[network])
    await swarm.clock.advance(SETTLE_S)
    running = swarm.running(web)
    assert [t.slot for t in running] == [1, 2, 3, 4, 5, 6]
    assert sorted(Counter(t.node_id for t in running).values()) == [1, 1, 2, 2]
    addrs = {t.networks[0].addr for t in running}
    assert addrs == {f"10.213.1.{n}/24" for n in range(2, 8)}
    assert all(t.networks[0].mac.startswith("02:42:0a:d5:01:") for t in running)
    assert all(t.reason == "scale" and t.name == f"web.{t.slot}" for t in running)
    assert swarm.update_state(web) == ""


async def test_tasks_get_the_clusters_log_driver_and_their_registry_credentials(swarm: Swarm) -> None:
    web = Service(id="svc-web", spec=service_spec("web", 1), pull_auth=GivenAuth(value="c2VjcmV0"))

    def set_up(tx: Transaction) -> None:
        cluster = tx.view.cluster
        assert cluster is not None
        driver = Driver(name="local")
        tx.update(msgspec.structs.replace(cluster, spec=msgspec.structs.replace(cluster.spec, log_driver=driver)))
        tx.create(web)

    await swarm.store.update(set_up)
    await swarm.clock.advance(SETTLE_S)
    (task,) = swarm.running(web)
    assert (task.log_driver, task.pull_auth) == (Driver(name="local"), RegistryAuth(value="c2VjcmV0"))
    assert task.spec == web.spec.task_template


async def test_scaling_up_and_down(swarm: Swarm) -> None:
    web = await swarm.create("web", 6)
    await swarm.clock.advance(SETTLE_S)
    before = {t.id for t in swarm.running(web)}
    await swarm.update(web, replicas=12)
    await swarm.clock.advance(SETTLE_S)
    assert len(swarm.running(web)) == 12
    assert before <= {t.id for t in swarm.running(web)}
    await swarm.update(web, replicas=4)
    await swarm.clock.advance(SETTLE_S)
    assert sorted(Counter(t.node_id for t in swarm.tasks(web)).values()) == [1, 1, 1, 1]
    assert len(swarm.agents.containers) == 4, "scaled-down tasks leave no record and no container"
    await swarm.update(web, replicas=0)
    await swarm.clock.advance(SETTLE_S)
    assert swarm.tasks(web) == []


async def test_scaling_up_again_waits_for_tasks_that_still_stop(swarm: Swarm) -> None:
    swarm.agents.stop_s = 10
    web = await swarm.create("web", 4)
    await swarm.clock.advance(SETTLE_S)
    await swarm.update(web, replicas=2)
    await swarm.clock.advance(SETTLE_S)
    await swarm.update(web, replicas=4)
    await swarm.clock.advance(SETTLE_S)
    assert len(swarm.running(web)) == 2
    await swarm.clock.advance(10)
    assert [t.slot for t in swarm.running(web)] == [1, 2, 3, 4]
    assert swarm.agents.most_running[web.id] == 4


async def test_a_removed_service_leaves_nothing(swarm: Swarm) -> None:
    swarm.agents.stop_s = 3
    web = await swarm.create("web", 5)
    await swarm.clock.advance(SETTLE_S)
    await swarm.store.update(lambda tx: tx.delete(tx.view.services.find(web.id)))
    await swarm.clock.advance(SETTLE_S)
    assert {(t.desired_state, t.stop_reason) for t in swarm.tasks(web)} == {(TaskState.REMOVE, "service removed")}
    await swarm.clock.advance(3)
    assert swarm.tasks(web) == []
    assert swarm.agents.containers == {}


async def test_a_failed_task_is_replaced_after_the_delay(swarm: Swarm) -> None:
    web = await swarm.create("web", 2)
    await swarm.clock.advance(SETTLE_S)
    victim = swarm.running(web)[0]
    await swarm.agents.fail(victim.id)
    await swarm.clock.advance(4.9)
    old, new = (t for t in swarm.tasks(web) if t.slot == victim.slot)
    assert (old.id, old.desired_state, old.stop_reason) == (victim.id, TaskState.SHUTDOWN, "ended")
    assert (new.desired_state, new.status.state, new.reason) == (TaskState.READY, TaskState.READY, "restart")
    await swarm.clock.advance(0.2)
    assert [t.slot for t in swarm.running(web)] == [1, 2]


async def test_a_step_is_planned_again_if_the_tasks_status_changed_meanwhile(swarm: Swarm) -> None:
    web = await swarm.create("web", 1)
    await swarm.clock.advance(SETTLE_S)
    swarm.agents.cut |= {node.id for node in swarm.store.view.nodes.values()}
    await swarm.agents.fail(swarm.running(web)[0].id)
    await swarm.clock.advance(4.9)
    (held,) = (t for t in swarm.tasks(web) if t.desired_state is TaskState.READY)
    assert held.status.state is TaskState.ASSIGNED
    swarm.proposer.gate = asyncio.Event()
    report = asyncio.ensure_future(swarm.agents.report({held.id: TaskState.READY}))
    await swarm.clock.settle()
    await swarm.clock.advance(0.2)
    swarm.proposer.gate.set()
    await report
    await swarm.clock.settle()
    assert swarm.store.view.tasks.find(held.id).desired_state is TaskState.RUNNING


async def test_a_plan_for_an_older_spec_is_not_carried_out(swarm: Swarm) -> None:
    service = await swarm.create("web", 1)
    await swarm.clock.advance(SETTLE_S)
    # The spec is changed, or the same spec is sent again.
    for image in ("busybox:2", "busybox:2"):
        planned_for = swarm.store.view.services.find(service.id)
        await swarm.update(service, image=image)
        step = Step(planned_for, (CreateTask(7, TaskState.RUNNING, "scale"),))
        assert list(await commit_steps(swarm.store, [step], "test")) == [step]
        await swarm.clock.advance(20)
    assert {task.slot for task in swarm.tasks(service)} == {1}


async def test_restart_policies(swarm: Swarm) -> None:
    policy = RestartPolicy(condition="none")
    none = await swarm.create("none", 1, "crash", restart_policy=policy)
    once = await swarm.create("once", 1, "once", restart_policy=RestartPolicy(condition="on-failure"))
    thrice = await swarm.create(
        "thrice", 1, "crash", restart_policy=RestartPolicy(delay_ns=SECOND_NS, max_attempts=3)
    )
    await swarm.clock.advance(60)
    assert [(t.status.state, t.desired_state) for t in swarm.tasks(none)] == [
        (TaskState.FAILED, TaskState.SHUTDOWN)
    ]
    assert [t.status.state for t in swarm.tasks(once)] == [TaskState.COMPLETE]
    assert [t.reason for t in swarm.tasks(thrice)] == ["scale", "restart", "restart", "restart"]
    assert swarm.tasks(thrice)[-1].stop_reason == "not restarted: restarted 3 times already"
    await swarm.update(none, image="busybox", restart_policy=policy)
    await swarm.clock.advance(10)
    assert len(swarm.running(none)) == 1, "an update brings such a slot back"


async def test_history_is_kept_per_slot_up_to_the_limit(swarm: Swarm) -> None:
    web = await swarm.create("web", 2, "crash", restart_policy=RestartPolicy(delay_ns=SECOND_NS))
    await swarm.clock.advance(30)
    assert Counter(t.slot for t in swarm.tasks(web)) == {1: 5, 2: 5}

    def limit(tx: Transaction) -> None:
        cluster = tx.view.cluster
        assert cluster is not None
        spec = msgspec.structs.replace(cluster.spec, task_history_limit=2)
        tx.update(msgspec.structs.replace(cluster, spec=spec))

    await swarm.store.update(limit)
    await swarm.clock.advance(0.1)
    assert Counter(t.slot for t in swarm.tasks(web)) == {1: 2, 2: 2}


async def test_tasks_wait_for_a_full_subnet_and_say_so(swarm: Swarm) -> None:
    network = await swarm.network("app", "10.0.1.0/29")
    web = await swarm.create("web", 8, networks=[network])
    await swarm.clock.advance(SETTLE_S)
    assert len(swarm.running(web)) == 5
    waiting = [t for t in swarm.tasks(web) if t.status.state is TaskState.PENDING]
    assert {t.status.err for t in waiting} == {"no address left in network app (10.0.1.0/29: 5 in use)"}
    assert len(waiting) == 3
    index = swarm.proposer.index
    await swarm.clock.advance(60)
    assert swarm.proposer.index == index, "waiting costs no writes"
    other = await swarm.network("other")
    await swarm.update(web, replicas=8, networks=[other])
    await swarm.clock.advance(60)
    assert len(swarm.running(web)) == 8
    api = await swarm.create("api", 5, networks=[network])
    await swarm.clock.advance(SETTLE_S)
    assert len(swarm.running(api)) == 5


async def test_a_task_that_fits_nowhere_says_why_and_runs_once_it_fits(swarm: Swarm) -> None:
    for node in list(swarm.store.view.nodes.values())[:3]:
        await swarm.agents.set_availability(node.id, NodeAvailability.PAUSE)
    need = ResourceRequirements(reservations=Resources(memory_bytes=1 << 30))
    big = await swarm.create("big", 2, resources=need)
    await swarm.clock.advance(SETTLE_S)
    (err,) = {t.status.err for t in swarm.tasks(big)}
    assert err == "no suitable node (3 nodes not available for new tasks; insufficient resources on 1 node)"
    index = swarm.proposer.index
    await swarm.clock.advance(10)
    assert swarm.proposer.index == index
    await swarm.agents.add_node("h5", Resources(memory_bytes=1 << 30))
    await swarm.clock.advance(SETTLE_S)
    assert len(swarm.running(big)) == 1
    waiting = next(t for t in swarm.tasks(big) if t.status.state is TaskState.PENDING)
    assert "insufficient resources on 2 nodes" in waiting.status.err


async def test_loops_end_quietly_with_leadership_and_retry_when_unavailable(swarm: Swarm) -> None:
    await swarm.depose()
    swarm.proposer.fail = NotLeader("10.0.0.2:2377")
    loop = Orchestrator(swarm.store, swarm.clock)
    swarm.proposer.fail = None
    web = await swarm.create("web", 1)
    swarm.proposer.fail = NotLeader("10.0.0.2:2377")
    await asyncio.wait_for(loop.run(), 5)
    swarm.proposer.fail = Unavailable("too busy")
    swarm.lead()
    await swarm.clock.advance(1)
    swarm.proposer.fail = None
    await swarm.clock.advance(SETTLE_S)
    assert len(swarm.running(web)) == 1


async def test_a_snapshot_from_elsewhere_starts_the_loops_over(swarm: Swarm) -> None:
    web = await swarm.create("web", 2)
    await swarm.clock.advance(SETTLE_S)
    swarm.store.restore(swarm.store.snapshot()(), swarm.proposer.index)
    await swarm.clock.settle()
    await swarm.update(web, replicas=5)
    await swarm.clock.advance(SETTLE_S)
    assert len(swarm.running(web)) == 5


async def test_a_service_deleted_while_its_tasks_are_made_leaves_none(swarm: Swarm) -> None:
    swarm.proposer.gate = asyncio.Event()
    created = asyncio.ensure_future(swarm.create("web", 50))
    await swarm.clock.settle()
    swarm.proposer.gate.set()
    web = await created
    await swarm.store.update(lambda tx: tx.delete(tx.view.services.find(web.id)))
    await swarm.clock.advance(1)
    assert swarm.tasks(web) == []


async def test_the_history_of_a_task_says_what_was_decided_and_why(swarm: Swarm, user: User) -> None:
    await user.create("web", 1, "busybox:1")
    await swarm.clock.advance(SETTLE_S)
    first = user.wanted("web")[0]
    await user.update("web", image="busybox:2")
    await swarm.clock.advance(WATCHED_S)
    second = user.wanted("web")[0]
    assert second.history[0].event == "made"
    assert (second.history[0].why, second.history[0].detail) == ("update", "image busybox:1 -> busybox:2")
    assert second.history[0].spec_version == user.service("web").spec_version
    ended = swarm.store.view.tasks.get(first.id)
    assert ended is not None
    assert [(e.event, e.why, e.detail) for e in ended.history if e.event == "stopped"] == [
        ("stopped", "update", "image busybox:1 -> busybox:2")
    ]
    await swarm.agents.fail(second.id)
    await swarm.clock.advance(WATCHED_S)
    third = user.wanted("web")[0]
    events = [(e.event, e.why, e.detail) for e in third.history if e.event != "placed"]
    assert events == [
        ("made", "restart", f"task {second.id} failed: it failed"),
        ("held", "the restart delay of 5s", ""),
        ("released", "nothing holds it any more", ""),
    ]
    assert all(len(t.history) <= 8 for t in swarm.store.view.tasks.values())
