"""An agent that runs for months keeps nothing for each task and image of the past."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from aiohttp import web
from support.agents import until
from support.fake_engine import FakeEngine
from support.fake_images import a_configuration
from support.held import most_held
from support.saved_logs import saved_logs
from support.virtual_clock import VirtualClock

from pyswarm.agent.engine.client import EngineClient
from pyswarm.agent.engine.images import EngineImages
from pyswarm.agent.engine.localimages import MAX_REMEMBERED_IMAGES, LocalImages
from pyswarm.agent.engine.pulls import PullTimeouts
from pyswarm.agent.images import received
from pyswarm.agent.logs.notifier import LogNotifier
from pyswarm.agent.logs.subscription import MAX_ENDED, Subscription
from pyswarm.common.docker.image_content import content_from_configuration
from pyswarm.common.types import RegistryAuth
from pyswarm.proto.v1 import logs_pb2 as pb


class Leader:
    """Notes whose logs have ended."""

    def __init__(self) -> None:
        self.ended: list[str] = []

    async def write(self, message: pb.PublishLogsMessage) -> None:
        self.ended += [end.task_id for end in message.ends]


async def test_following_a_crash_loop_forgets_old_tasks_but_begins_no_recent_one_again() -> None:
    leader, options = Leader(), pb.LogOptions(stdout=True, follow=True, tail=-1)
    tasks = [pb.LogTask(task_id=f"t{n}", container=f"web.1.t{n}", ended=True) for n in range(MAX_ENDED + 50)]
    order = pb.LogOrder(options=options, tasks=tasks[:-1], credit_bytes=2**20)
    subscription = Subscription(
        order, engine=FakeEngine(), saved=saved_logs(), notifier=LogNotifier(), clock=VirtualClock()
    )
    running = asyncio.create_task(subscription.run(leader))
    try:
        await until(lambda: len(leader.ended) == len(tasks) - 1, "all logs end")
        subscription.order([pb.LogTask(task_id=leader.ended[-1], container="web.1", ended=True), tasks[-1]])
        await until(lambda: tasks[-1].task_id in leader.ended, "the last log ends")
    finally:
        running.cancel()
        await asyncio.wait([running])
    assert len(leader.ended) == len(tasks)
    assert most_held(subscription) == MAX_ENDED


@pytest.fixture
async def client(tmp_path: Path) -> AsyncIterator[EngineClient]:
    """The client of an engine that has every image."""

    async def answer(_request: web.BaseRequest) -> web.Response:
        return web.json_response({"ApiVersion": "1.41", "MinAPIVersion": "1.12", "Version": "20.10.24"})

    runner = web.ServerRunner(web.Server(answer))
    await runner.setup()
    await web.UnixSite(runner, tmp_path / "e").start()
    client = EngineClient(f"unix://{tmp_path}/e")
    await client.negotiate()
    yield client
    await client.close()
    await runner.cleanup()


async def test_an_image_name_for_each_release_does_not_fill_the_memory(client: EngineClient) -> None:
    local, content = LocalImages(client), content_from_configuration(a_configuration(b"layer"))
    images = EngineImages(client, PullTimeouts(), local)
    for release in range(MAX_REMEMBERED_IMAGES + 5):
        await images.ensure(f"shop:{release}", RegistryAuth(), None)
        local.assume(f"sha256:{release}", content)
    assert most_held(images) == most_held(local) == MAX_REMEMBERED_IMAGES


def test_only_the_latest_names_of_received_images_are_stored(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(received, "MAX_NAMES", 2)
    images = received.ReceivedImages(tmp_path / "brought")
    for release in "123":
        images.put(f"shop:{release}", f"key{release}")
    assert received.read_names(tmp_path / "brought") == {"shop:2": "key2", "shop:3": "key3"}
