"""Equal parts of tasks are in memory once, and their values stay the same."""

from msgspec.structs import replace
from support.state_objects import add
from support.store import local_store
from support.virtual_clock import VirtualClock

from pyswarm.common.types import Task, TaskEvent, timestamp
from pyswarm.manager.consensus.state import Store
from pyswarm.manager.consensus.state.taskhistory import MADE, MAX_EVENTS, PLACED, STOPPED, with_history_event

AT = timestamp(1_700_000_000.0)


def made(detail: str = "") -> TaskEvent:
    # Not a literal: equal texts of one module are the same object anyway.
    return TaskEvent(at=AT, event=MADE, why="".join(["sc", "ale"]), detail=detail, spec_version=7)


async def test_equal_history_events_of_tasks_share_memory() -> None:
    store, _ = local_store(VirtualClock())
    await add(store, *(Task(id=f"t{n}", history=(made(),)) for n in range(3)))
    await add(store, Task(id="other", history=(made("slot 3"),)))
    one, two, other = (store.view.tasks.find(name) for name in ("t0", "t1", "other"))
    assert one.history == (made(),)
    assert one.history[0] is two.history[0]
    assert other.history == (made("slot 3"),)
    assert other.history[0].why is one.history[0].why


async def test_an_updated_task_keeps_the_objects_of_its_earlier_history() -> None:
    store, _ = local_store(VirtualClock())
    await add(store, Task(id="t", history=(made(),)))
    before = store.view.tasks.find("t").history
    for change in (
        lambda t: with_history_event(t, TaskEvent(at=AT, event=PLACED, detail="h1")),
        lambda t: replace(t, reason="x"),
    ):
        await store.update(lambda tx, change=change: tx.update(change(tx.view.tasks.find("t"))))  # type: ignore[misc]
        now = store.view.tasks.find("t").history
        assert now[0] is before[0]
    assert [e.event for e in now] == [MADE, PLACED]
    restored = Store(VirtualClock())
    restored.restore(store.snapshot()(), store.view.applied)
    assert restored.view.tasks.find("t").history == now
    restored.validate()


def test_only_the_newest_events_are_kept() -> None:
    task = Task(id="t")
    for number in range(MAX_EVENTS + 3):
        task = with_history_event(task, TaskEvent(event=STOPPED, why=str(number)))
    assert [e.why for e in task.history] == [str(n) for n in range(3, MAX_EVENTS + 3)]
