"""Calls into an event loop from any thread."""

import asyncio
import threading

from pyswarm.common.runtime.loop_calls import LoopCalls


async def test_calls_keep_their_order_and_run_on_the_loop() -> None:
    calls, seen = LoopCalls(), list[tuple[str, int]]()
    calls.bind()
    done = asyncio.Event()

    def note(what: str) -> None:
        seen.append((what, threading.get_ident()))
        if what == "last":
            done.set()

    assert calls.soon(note, "here")
    thread = threading.Thread(target=lambda: [calls.soon(note, what) for what in ("1", "2", "last")])
    thread.start()
    await done.wait()
    thread.join()
    assert [what for what, _ in seen] == ["here", "1", "2", "last"]
    assert {ident for _, ident in seen} == {threading.get_ident()}


async def test_calls_without_a_loop_are_dropped() -> None:
    calls, seen = LoopCalls(), list[int]()
    assert not calls.bound
    assert not calls.soon(seen.append, 1)
    calls.bind()
    assert calls.bound
    calls.unbind()
    assert not calls.soon(seen.append, 2)
    await asyncio.sleep(0)
    assert seen == []


def test_a_call_to_a_closed_loop_is_dropped_without_an_error() -> None:
    calls = LoopCalls()

    async def bind() -> None:
        calls.bind()

    asyncio.run(bind())
    results: list[bool] = []
    thread = threading.Thread(target=lambda: results.append(calls.soon(results.append, True)))
    thread.start()
    thread.join()
    assert results == [False]
