"""A manager that restarts, as for each new certificate, answers its users as it did before."""

import asyncio
from contextlib import AsyncExitStack
from pathlib import Path
from typing import NamedTuple

import pytest
from msgspec.structs import replace
from support.etcd_lab import free_port
from support.managers import eventually
from support.shorthand_client import ShorthandClient
from support.whole_manager import running_manager, whole_manager

from pyswarm.common.errors import PermissionDenied, Unavailable
from pyswarm.common.security.csr import new_key_and_request
from pyswarm.common.security.origin import ORIGIN, Origin
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types import User
from pyswarm.manager.control import servicer


class Stopped(NamedTuple):
    """Two managers whose snapshot has the user ``bob``, whom their log then replaces by ``ann``."""

    managers: list[tuple[Path, str, TLSIdentity]]
    origins: dict[str, Origin]


async def create_user(client: ShorthandClient, name: str) -> Origin:
    made = await client.create_user(User(name=name), new_key_and_request()[1])
    return Origin(f"user {name}", certificate=made.user.certificate)


async def set_snapshot_interval(client: ShorthandClient, entries: int) -> None:
    spec = (await client.get_cluster()).spec
    await client.update_cluster(spec=replace(spec, raft=replace(spec.raft, snapshot_interval=entries)))


async def ask_as(client: ShorthandClient, origin: Origin) -> User:
    ORIGIN.set(origin)
    return await client.caller()


@pytest.fixture
async def stopped(tmp_path: Path) -> Stopped:
    async with AsyncExitStack() as running:
        first = await running.enter_async_context(whole_manager(tmp_path / "h1"))
        second = (tmp_path / "h2", f"127.0.0.2:{free_port('127.0.0.2')}", await first.join("manager"))
        client = await running.enter_async_context(running_manager(*second, [first.addr]))
        await eventually(client.list_nodes, "it follows the leader")
        origins = {"bob": await create_user(client, "bob")}
        earlier = set(second[0].rglob("*.snap"))
        await set_snapshot_interval(client, 1)
        await eventually(lambda: set(second[0].rglob("*.snap")) - earlier, "a snapshot with that user")
        await set_snapshot_interval(client, 10_000)
        await client.remove_user("bob")
        origins["ann"] = await create_user(client, "ann")
    return Stopped([(tmp_path / "h1", first.addr, first.identity), second], origins)


async def test_users_are_checked_against_the_whole_log(stopped: Stopped) -> None:
    first, second = stopped.managers
    async with running_manager(*second) as client:
        asked = {name: asyncio.create_task(ask_as(client, origin)) for name, origin in stopped.origins.items()}
        async with running_manager(*first):
            await asyncio.wait(asked.values())
    assert asked["ann"].result().name == "ann"
    assert isinstance(asked["bob"].exception(), PermissionDenied)


async def test_without_a_leader_the_snapshot_answers_the_host_but_no_user(
    stopped: Stopped, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(servicer, "REPLAY_TIMEOUT_S", 0.2)
    async with running_manager(*stopped.managers[1]) as client:
        assert len(await client.reading(stale=True).list_nodes()) == 2
        with pytest.raises(Unavailable, match="cannot check users yet"):
            await asyncio.create_task(ask_as(client, stopped.origins["bob"]))
