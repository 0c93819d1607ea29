"""A task that is to stop is held until no host sends clients to it any more."""

import asyncio

import msgspec
import pytest
from support.agents import a_network, a_task
from support.virtual_clock import VirtualClock

from pyswarm.agent.leader.applied import AppliedFence
from pyswarm.common.types import Task, TaskState, TaskStatus, Version
from pyswarm.common.types.container import Mount
from pyswarm.common.types.proxy import AWAITED_MARK, URGENT_MARK
from pyswarm.manager.tasks.dispatcher.withdrawals import (
    LINGER_S,
    RECONNECT_TIMEOUT_S,
    TICK_S,
    TIMEOUT_S,
    Withdrawals,
)

HOSTS = ["n1", "n2"]


class Bench:
    """Withdrawals of a cluster of two hosts; ``released`` are the tasks whose agents are to be told."""

    def __init__(self) -> None:
        self.clock = VirtualClock()
        self.withdrawals = Withdrawals(self.clock, linger_s=0.0)
        self.hosts = list(HOSTS)
        self.released: list[tuple[str, str]] = []
        self.withdrawals.begin(lambda: self.hosts, lambda node, task: self.released.append((node, task)))

    def seen(self, task: Task) -> TaskState:
        """The desired state that the task's agent receives."""
        return self.withdrawals.shown(task).desired_state


@pytest.fixture
def bench() -> Bench:
    return Bench()


def ending(index: int = 7, state: TaskState = TaskState.RUNNING, desired: TaskState = TaskState.SHUTDOWN) -> Task:
    task = a_task("n1", networks=[(a_network(), 5)], desired=desired)
    return msgspec.structs.replace(task, status=TaskStatus(state=state), version=Version(index=index))


def test_a_stopping_task_runs_until_no_host_sends_it_new_connections(bench: Bench) -> None:
    task = ending()
    assert bench.seen(task) is TaskState.RUNNING
    bench.withdrawals.synced(7, (1, 7))
    bench.withdrawals.applied("n1", (1, 7))
    assert (bench.seen(task), bench.released) == (TaskState.RUNNING, [])
    bench.withdrawals.applied("n2", (1, 8))
    assert bench.released == [("n1", task.id)]
    assert bench.seen(task) is TaskState.SHUTDOWN


def test_confirmations_of_a_state_from_before_the_stop_do_not_count(bench: Bench) -> None:
    task = ending(index=9)
    bench.seen(task)
    bench.withdrawals.synced(8, (1, 8))
    for host in HOSTS:
        bench.withdrawals.applied(host, (1, 8))
    assert bench.seen(task) is TaskState.RUNNING
    bench.withdrawals.synced(9, (1, 9))
    for host in HOSTS:
        bench.withdrawals.applied(host, (1, 9))
    assert bench.seen(task) is TaskState.SHUTDOWN


def test_a_withdrawal_that_all_hosts_have_already_confirmed_stops_the_task_at_once(bench: Bench) -> None:
    bench.withdrawals.synced(7, (1, 7))
    for host in HOSTS:
        bench.withdrawals.applied(host, (1, 7))
    assert bench.seen(ending(index=7)) is TaskState.SHUTDOWN


def test_a_late_confirmation_of_an_earlier_state_does_not_set_a_host_back(bench: Bench) -> None:
    bench.withdrawals.synced(7, (1, 7))
    for host in HOSTS:
        bench.withdrawals.applied(host, (1, 7))
    bench.withdrawals.applied("n1", (1, 6))
    bench.withdrawals.check()
    assert bench.seen(ending(index=7)) is TaskState.SHUTDOWN


def test_a_later_state_need_not_be_confirmed_before_a_task_stops(bench: Bench) -> None:
    bench.withdrawals.synced(7, (1, 7))
    for host in HOSTS:
        bench.withdrawals.applied(host, (1, 7))
    bench.withdrawals.synced(8, (1, 8))
    assert bench.seen(ending(index=7)) is TaskState.SHUTDOWN


async def test_a_task_stops_only_after_a_returning_host_had_time_to_confirm(bench: Bench) -> None:
    task = ending()
    bench.withdrawals.synced(7, (1, 7))
    for host in HOSTS:
        bench.withdrawals.applied(host, (1, 7))
    bench.withdrawals.opened("n1")
    assert bench.seen(task) is TaskState.RUNNING
    await bench.clock.advance(RECONNECT_TIMEOUT_S - 0.01)
    bench.withdrawals.check()
    assert bench.released == []
    bench.withdrawals.applied("n1", (1, 7))
    assert bench.released == [("n1", task.id)]


async def test_a_host_that_never_confirms_delays_the_stop_only_for_a_limited_time(bench: Bench) -> None:
    task = ending()
    bench.withdrawals.applied("n1", (1, 6))
    bench.seen(task)
    bench.withdrawals.synced(7, (1, 7))
    bench.withdrawals.applied("n1", (1, 7))
    await bench.clock.advance(TIMEOUT_S - 0.01)
    bench.withdrawals.check()
    assert bench.released == []
    await bench.clock.advance(0.02)
    bench.withdrawals.check()
    bench.withdrawals.check()
    assert bench.released == [("n1", task.id)], "told once"
    assert bench.seen(task) is TaskState.SHUTDOWN
    await bench.clock.advance(0.1)
    assert bench.seen(task) is TaskState.SHUTDOWN, "a second stream of assignments does not hold it again"


async def test_a_withdrawn_task_runs_a_moment_longer_for_requests_under_way() -> None:
    clock, released = VirtualClock(), list[str]()
    withdrawals = Withdrawals(clock)
    withdrawals.begin(lambda: ["n1"], lambda node, task: released.append(task))
    running = asyncio.ensure_future(withdrawals.run())
    task = ending()
    withdrawals.shown(task)
    withdrawals.synced(7, (1, 7))
    withdrawals.applied("n1", (1, 7))
    await clock.advance(LINGER_S - 0.01)
    assert released == []
    await clock.advance(2 * TICK_S)
    assert released == [task.id]
    assert withdrawals.shown(task) is task
    running.cancel()


def test_a_lost_host_does_not_delay_the_stop_of_a_task(bench: Bench) -> None:
    task = ending()
    bench.seen(task)
    bench.withdrawals.synced(7, (1, 7))
    bench.withdrawals.applied("n1", (1, 7))
    bench.hosts.remove("n2")
    bench.withdrawals.check()
    assert bench.released == [("n1", task.id)]


def test_the_work_for_a_report_does_not_grow_with_the_number_of_ending_tasks() -> None:
    hosts = [f"n{number}" for number in range(10)]

    def hosts_looked_at(tasks: int) -> int:
        looked_at, released = list[str](), list[str]()
        withdrawals = Withdrawals(VirtualClock(), linger_s=0.0)
        withdrawals.begin(
            lambda: (looked_at.append(host) or host for host in hosts), lambda _node, task: released.append(task)
        )
        for _ in range(tasks):
            withdrawals.shown(ending())
        withdrawals.synced(7, (1, 7))
        for host in hosts:
            withdrawals.applied(host, (1, 7))
        assert len(released) == tasks
        return len(looked_at)

    assert hosts_looked_at(50) == hosts_looked_at(1)


@pytest.mark.parametrize(
    "task",
    [
        ending(desired=TaskState.RUNNING),
        ending(state=TaskState.STARTING),
        ending(state=TaskState.FAILED),
        msgspec.structs.replace(ending(), networks=()),
    ],
)
def test_a_task_that_gets_no_connections_is_stopped_without_delay(bench: Bench, task: Task) -> None:
    assert bench.withdrawals.shown(task) is task


@pytest.mark.parametrize("desired", [TaskState.RUNNING, TaskState.COMPLETE])
def test_an_unhealthy_task_is_stopped_once_no_host_sends_it_new_connections(
    bench: Bench, desired: TaskState
) -> None:
    task = ending(desired=desired)
    sick = msgspec.structs.replace(
        task,
        status=msgspec.structs.replace(task.status, is_out_of_service=True),
        job_iteration=0 if desired is TaskState.COMPLETE else None,
    )
    assert bench.seen(sick) is desired
    bench.withdrawals.synced(7, (1, 7))
    for host in HOSTS:
        bench.withdrawals.applied(host, (1, 7))
    assert bench.released == [("n1", task.id)]
    assert bench.seen(sick) is TaskState.SHUTDOWN


def test_an_unhealthy_task_without_networks_is_stopped_at_once(bench: Bench) -> None:
    status = TaskStatus(state=TaskState.RUNNING, is_out_of_service=True)
    alone = msgspec.structs.replace(ending(desired=TaskState.RUNNING), networks=(), status=status)
    assert bench.seen(alone) is TaskState.SHUTDOWN


def test_a_new_leader_does_not_rely_on_earlier_confirmations(bench: Bench) -> None:
    bench.withdrawals.synced(7, (1, 7))
    for host in HOSTS:
        bench.withdrawals.applied(host, (1, 7))
    bench.withdrawals.begin(lambda: HOSTS, lambda node, task: None)
    assert bench.seen(ending(index=7)) is TaskState.RUNNING


async def test_a_host_confirms_a_state_when_asked_and_to_each_new_leader() -> None:
    fence = AppliedFence()
    fence.again()
    fence.put((1, 3), asked=False)
    assert await fence.next() == (1, 3), "a daemon that has started says so"
    fence.put((1, 4), asked=False)
    fence.put((1, 5), asked=True)
    fence.put((1, 6), asked=False)
    assert await fence.next() == (1, 6)
    fence.again()
    assert await fence.next() == (1, 6)


def draining_task(bench: Bench, *mounts: Mount) -> Task:
    """A task with a domain, whose withdrawal all hosts have applied, and for which n2 has a request."""
    task = msgspec.structs.replace(ending(), domain_port=80)
    container = msgspec.structs.replace(task.spec.container_spec, stop_grace_period_ns=60 * 10**9, mounts=mounts)
    task = msgspec.structs.replace(task, spec=msgspec.structs.replace(task.spec, container_spec=container))
    bench.seen(task)
    bench.withdrawals.synced(7, (1, 7))
    bench.withdrawals.applied("n2", (1, 7), [task.id])
    bench.withdrawals.applied("n1", (1, 7))
    return task


@pytest.mark.parametrize(
    "end", ["the request ends", "the host is lost", "many are held", "the grace period is over"]
)
async def test_a_task_waits_for_its_requests_in_flight(bench: Bench, end: str) -> None:
    task = draining_task(bench)
    await bench.clock.advance(task.spec.stop_grace_s - TICK_S)
    bench.withdrawals.check()
    assert bench.seen(task) is TaskState.RUNNING
    if end == "the request ends":
        bench.withdrawals.applied("n2", (1, 7))
    elif end == "the host is lost":
        bench.hosts.remove("n2")
    elif end == "many are held":
        bench.withdrawals.applied("n1", (1, 7), [task.id + URGENT_MARK])
    else:
        await bench.clock.advance(2 * TICK_S)
    bench.withdrawals.check()
    assert bench.released == [("n1", task.id)]


@pytest.mark.parametrize(("mounts", "wait_s"), [((), 20), ((Mount("volume", "data", "/data"),), 3)])
async def test_requests_that_another_host_holds_shorten_the_drain(
    bench: Bench, mounts: tuple[Mount, ...], wait_s: float
) -> None:
    task = draining_task(bench, *mounts)
    for report in ([task.id + AWAITED_MARK], [], [task.id + AWAITED_MARK]):  # the first client leaves
        bench.withdrawals.applied("n1", (1, 7), report)
        bench.withdrawals.check()
        await bench.clock.advance(wait_s - TICK_S)
        bench.withdrawals.check()
        assert bench.seen(task) is TaskState.RUNNING
    for _ in range(2):
        await bench.clock.advance(LINGER_S + TICK_S)
        bench.withdrawals.check()
    assert bench.released == [("n1", task.id)]


def test_a_draining_task_delays_no_other(bench: Bench) -> None:
    draining_task(bench)
    assert bench.seen(msgspec.structs.replace(ending(), id="idle", domain_port=80)) is TaskState.SHUTDOWN
