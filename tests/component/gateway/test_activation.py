"""A real gateway process ends while nobody uses it, and no client notices."""

import asyncio
import stat
import time
from functools import partial
from pathlib import Path

import uvloop
from aiohttp import web
from msgspec.structs import replace
from support.gateway_fakes import FakeNode, run
from support.managers import eventually

from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.system.listener import bind_socket
from pyswarm.daemon.controlserver import serve_node_control
from pyswarm.daemon.gateway import Gateway
from pyswarm.daemon.options import DaemonOptions
from pyswarm.daemon.state import Folders
from pyswarm.gateway.local_listener import LocalListener


async def ping(path: Path) -> bytes:
    reader, writer = await asyncio.open_unix_connection(path)
    try:
        writer.write(b"GET /_ping HTTP/1.0\r\n\r\n")
        return (await reader.read()).split()[1]
    finally:
        writer.close()


async def test_an_idle_gateway_ends_and_comes_back_and_a_managers_stays_longer(tmp_path: Path) -> None:
    options = DaemonOptions(data_dir=str(tmp_path), run_dir=str(tmp_path))
    folders, node = Folders(options.data_dir, options.run_dir), FakeNode("unix:///nonexistent.sock")
    node.state = replace(node.state, local_state="active", role="worker")
    pid_file, for_containers = tmp_path / "gateway.pid", tmp_path / "containers.sock"
    folders.api_socket.touch()  # left behind by a daemon that was killed
    server = await serve_node_control(node, node, folders.node_socket, TaskGroupOwner("test"))
    with bind_socket(for_containers) as containers:
        gateway = Gateway(options, containers, lambda _reason, _traceback: None, idle_s=0.2, manager_idle_s=1.5)
        gateway.start()
        try:
            assert stat.S_IMODE(folders.api_socket.stat().st_mode) in (0o600, 0o660)
            assert await ping(folders.api_socket) == b"200"
            await eventually(lambda: not pid_file.exists(), "the idle gateway ends")
            assert await ping(for_containers) == b"200"
            await eventually(lambda: not pid_file.exists(), "it ends again")
            node.state = replace(node.state, role="manager")
            assert await ping(folders.api_socket) == b"200"
            used_at_s = time.monotonic()
            assert await ping(folders.api_socket) == b"200"
            await eventually(lambda: not pid_file.exists(), "a manager's ends too")
            assert time.monotonic() - used_at_s >= 1.5
            assert await ping(folders.api_socket) == b"200"
        finally:
            await gateway.stop()
            await server.stop(grace=None)
    assert not folders.api_socket.exists()
    assert not pid_file.exists()


async def test_a_client_is_told_when_the_gateway_does_not_start(tmp_path: Path) -> None:
    options = DaemonOptions(data_dir=str(tmp_path), run_dir=str(tmp_path))
    api_socket = Folders(options.data_dir, options.run_dir).api_socket
    with bind_socket(tmp_path / "containers.sock") as containers:
        gateway = Gateway(options, containers, lambda _reason, _traceback: None, idle_s="no number")
        gateway.start()
        try:
            code, _, error = await run("pyswarm", "service", "ls", PYSWARM_HOST=f"unix://{api_socket}")
        finally:
            await gateway.stop()
    assert code == 1
    assert (
        error
        == "Error response from daemon: the gateway of pyswarmd on this host does not start: its log says why\n"
    )


def test_no_connection_is_lost_while_listeners_come_and_go(tmp_path: Path) -> None:
    """Each client connects just when the listener has been allowed to close."""
    path = tmp_path / "docker.sock"

    async def answer(_request: web.BaseRequest) -> web.Response:
        return web.Response()

    pings: dict[int, asyncio.Task[bytes]] = {}

    async def may_end(turns: int) -> bool:
        if turns not in pings:
            pings[turns] = asyncio.create_task(ping(path))
            for _ in range(turns):
                await asyncio.sleep(0)
        return True

    async def story() -> None:
        api = web.Server(answer)
        with bind_socket(path) as held:
            for turns in range(8):
                listener = LocalListener(api)
                await listener.start([held.dup().detach()])
                await listener.close_when_idle(0.02, partial(may_end, turns))
                for _ in range(3):
                    await asyncio.sleep(0)
                    assert not api.connections, "the process would end with this connection"
            last = LocalListener(api)
            await last.start([held.dup().detach()])
            assert await asyncio.gather(*pings.values()) == [b"200"] * 8
            last.close()

    uvloop.run(story())
