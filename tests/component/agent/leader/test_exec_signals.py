"""Signals to processes that users started in containers. Real processes stand for those."""

import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest
from support.fake_engine import FakeEngine
from support.feed_hosts import query_feed

from pyswarm.agent.engine import ExecProcess
from pyswarm.agent.leader.execsignals import register_signal_query
from pyswarm.common.errors import FailedPrecondition, NotFound
from pyswarm.common.system.cgroups import cgroups_of
from pyswarm.common.types import ExecSignal
from pyswarm.proto.v1 import nodequery_pb2 as pb


@pytest.fixture
def process() -> Iterator["subprocess.Popen[bytes]"]:
    with subprocess.Popen(["sleep", "60"]) as running:
        yield running
        running.kill()


async def ask(engine: FakeEngine, exec_id: str) -> str:
    """The code of the node's error; empty if there is none."""
    body = msgspec.msgpack.encode(ExecSignal(exec_id=exec_id, signal=signal.SIGTERM))
    feed = query_feed(lambda handlers: register_signal_query(handlers, engine))
    answer = await feed.answer(pb.NodeQuery(id="q", kind="exec.signal", body=body))
    return str(answer.error_code)


async def test_a_signal_is_sent_to_the_process_that_the_engine_names(process: "subprocess.Popen[bytes]") -> None:
    engine, group = FakeEngine(), cgroups_of(Path(f"/proc/{process.pid}"))[0].path
    engine.processes = {"e": ExecProcess(process.pid, group), "ended": None}
    assert await ask(engine, "ended") == ""
    assert process.poll() is None
    assert await ask(engine, "e") == ""
    assert process.wait(10) == -signal.SIGTERM


async def test_a_process_of_no_container_is_left_alone(process: "subprocess.Popen[bytes]") -> None:
    engine = FakeEngine()
    engine.processes = {"e": ExecProcess(process.pid, "c" * 64)}
    assert await ask(engine, "e") == FailedPrecondition.code
    assert await ask(engine, "unknown") == NotFound.code
    assert process.poll() is None
