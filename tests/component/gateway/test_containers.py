"""``docker exec`` and the like into containers of other hosts, through a manager's gateway."""

import asyncio
import json
import re
from asyncio import StreamReader, StreamWriter
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from msgspec.structs import replace
from support.container_labels import task_labels
from support.env import require_binary
from support.gateway_fakes import Rig, running_gateway
from support.programs import PATH

from pyswarm.common.docker.log_frames import STDERR, STDOUT, frame
from pyswarm.common.errors import Unavailable
from pyswarm.common.types import ContainerStatus, Task, TaskState, TaskStatus
from pyswarm.gateway.container_location import has_execs_elsewhere

HERE, THERE = "a" * 64, "b" * 64
EXEC = "e" * 64
HIJACKED = b"HTTP/1.1 101 UPGRADED\r\nContent-Type: application/vnd.docker.raw-stream\r\n\r\n"
VERSION = {"ApiVersion": "1.41", "MinAPIVersion": "1.12"}


class Engine:
    """An engine with one container. A process in it sends its input back after the end."""

    def __init__(self, name: str, container: str) -> None:
        self.name = name
        self.container = container
        self.seen: list[str] = []
        self.inspected: dict[str, Any] = {}
        self.has_exec = True

    async def __call__(self, reader: StreamReader, writer: StreamWriter) -> None:
        try:
            head = (await reader.readuntil(b"\r\n\r\n")).decode()
            method, path, _ = head.split(" ", 2)
            path = re.sub(r"^/v[0-9.]+", "", path)
            length = re.search(r"(?i)content-length: (\d+)", head)
            body = await reader.readexactly(int(length[1])) if length else b""
            if path.startswith("/exec/") and path.endswith("/start"):
                writer.write(HIJACKED)
                writer.write(frame(STDOUT, b"got " + await reader.read(-1)) + frame(STDERR, b"odd\n"))
                return
            if path != "/version":
                self.seen.append(f"{method} {path}")
            status, answer = self.answer(path, body)
            text = json.dumps(answer).encode()
            writer.write(b"HTTP/1.1 %d OK\r\nContent-Length: %d\r\n\r\n%s" % (status, len(text), text))
            await writer.drain()
        finally:
            writer.close()

    def answer(self, path: str, body: bytes) -> tuple[int, Any]:
        if path == "/version":
            return 200, VERSION
        if path.startswith("/exec/"):
            return (
                (200, {"ExitCode": 3, "Running": False}) if self.has_exec else (404, {"message": "No such exec"})
            )
        named = path.split("/")[2]
        if not self.container.startswith(named):
            return 404, {"message": f"No such container: {named}"}
        if path.endswith("/exec"):
            assert json.loads(body)["Cmd"] == ["sh"]
            return 201, {"Id": EXEC}
        if path.endswith("/json") and self.inspected:
            return 200, self.inspected
        return 200, {"on": self.name, "bytes": len(body)}


class Api:
    """Requests to a manager's gateway; h2 is another host of its swarm, with a task's container."""

    def __init__(self, rig: Rig, session: aiohttp.ClientSession, engines: tuple[Engine, Engine]) -> None:
        self.rig = rig
        self._session = session
        self.here, self.there = engines

    @property
    def task(self) -> Task:
        return self.rig.control.tasks["t" * 25]

    async def __call__(self, method: str, path: str, body: Any = None) -> tuple[int, Any]:
        data = body if body is None or isinstance(body, bytes) else json.dumps(body)
        async with self._session.request(method, f"http://x{path}", data=data) as reply:
            text = await reply.read()
            return reply.status, json.loads(text) if text.strip() else None


@pytest.fixture
async def api(tmp_path: Path) -> AsyncIterator[Api]:
    here, there = Engine("h1", HERE), Engine("h2", THERE)
    paths = [str(tmp_path / "engine.sock"), str(tmp_path / "h2.sock")]
    servers = [await asyncio.start_unix_server(e, p) for e, p in zip((here, there), paths, strict=True)]
    async with (
        running_gateway(tmp_path, Path(paths[0])) as rig,
        aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(rig.socket))) as session,
    ):
        async with session.post("http://x/swarm/init", json={}) as reply:
            assert reply.status == 200
        node = rig.control.add_node("h2")
        task = Task(
            id="t" * 25,
            service_name="web",
            slot=1,
            node_id=node.id,
            status=TaskStatus(state=TaskState.RUNNING, container_status=ContainerStatus(container_id=THERE)),
        )
        rig.control.tasks[task.id] = task
        rig.control.engines[node.id] = f"unix://{paths[1]}"
        yield Api(rig, session, (here, there))
    for server in servers:
        server.close()


async def test_a_gateway_is_needed_until_the_other_engine_has_forgotten_a_process(api: Api) -> None:
    backend, engines = api.rig.backend, api.rig.control.engines
    await api("POST", f"/containers/{HERE}/exec", {"Cmd": ["sh"]})
    assert not await has_execs_elsewhere(backend)
    await api("POST", f"/containers/{THERE}/exec", {"Cmd": ["sh"]})
    assert await has_execs_elsewhere(backend)
    api.there.has_exec = False
    reachable, engines[api.task.node_id] = engines[api.task.node_id], "unix:///nonexistent.sock"
    assert await has_execs_elsewhere(backend)
    engines[api.task.node_id] = reachable
    assert not await has_execs_elsewhere(backend)


@pytest.mark.parametrize("ref", [THERE, THERE[:12], "web.1." + "t" * 25])
async def test_a_process_is_started_in_a_container_of_another_host(api: Api, ref: str) -> None:
    assert await api("POST", f"/v1.41/containers/{ref}/exec", {"Cmd": ["sh"]}) == (201, {"Id": EXEC})
    reader, writer = await asyncio.open_unix_connection(str(api.rig.socket))
    writer.write(f"POST /exec/{EXEC}/start HTTP/1.1\r\nHost: x\r\nUpgrade: tcp\r\n\r\n".encode())
    assert await reader.readuntil(b"\r\n\r\n") == HIJACKED
    writer.write(b"\x00\xff")
    writer.write_eof()
    assert await reader.read(-1) == frame(STDOUT, b"got \x00\xff") + frame(STDERR, b"odd\n")
    writer.close()
    assert await api("POST", f"/exec/{EXEC}/resize?h=40&w=120") == (200, {"ExitCode": 3, "Running": False})
    assert await api("GET", f"/exec/{EXEC}/json") == (200, {"ExitCode": 3, "Running": False})
    assert api.there.seen == [
        f"POST /containers/{THERE}/exec", f"POST /exec/{EXEC}/resize?h=40&w=120", f"GET /exec/{EXEC}/json"
    ]  # fmt: skip


async def test_containers_of_this_host_come_first(api: Api) -> None:
    assert await api("GET", f"/containers/{HERE[:12]}/json") == (200, {"on": "h1", "bytes": 0})
    assert await api("POST", f"/containers/{HERE}/exec", {"Cmd": ["sh"]}) == (201, {"Id": EXEC})
    await api("GET", f"/exec/{EXEC}/json")
    assert api.here.seen[-1] == f"GET /exec/{EXEC}/json"
    assert api.there.seen == []


async def test_files_are_sent_to_a_container_of_another_host(api: Api) -> None:
    path = f"/containers/{THERE}/archive?path=/tmp/a%20b"
    assert await api("PUT", path, b"x" * 100_000) == (200, {"on": "h2", "bytes": 100_000})
    assert api.there.seen == [f"PUT {path}"]


@pytest.mark.parametrize("ref", ["nobody", "web.1", "t" * 25, THERE[:5]])
async def test_what_is_no_container_of_the_swarm_is_refused_by_this_hosts_engine(api: Api, ref: str) -> None:
    for method, what in (("GET", "json"), ("POST", "exec"), ("PUT", "archive")):
        answer = await api(method, f"/containers/{ref}/{what}", b"{}" if method != "GET" else None)
        assert answer == (404, {"message": f"No such container: {ref}"})
    assert api.there.seen == []


async def test_a_container_is_not_removed_from_another_host(api: Api) -> None:
    status, _ = await api("DELETE", f"/containers/{THERE}")
    assert status == 404
    assert api.there.seen == []


async def test_a_node_that_cannot_be_reached_is_named(api: Api) -> None:
    api.rig.control.engines[api.task.node_id] = Unavailable("node h2 cannot be reached: the node is down")
    answer = await api("POST", f"/containers/{THERE}/exec", {"Cmd": ["sh"]})
    assert answer == (503, {"message": "node h2 cannot be reached: the node is down"})


async def test_a_container_is_found_without_a_leader(api: Api) -> None:
    api.rig.leaderless = True
    assert await api("GET", f"/containers/{THERE}/json") == (200, {"on": "h2", "bytes": 0})


async def test_users_own_containers_are_found_by_the_name_that_their_host_reported(api: Api) -> None:
    known = ContainerStatus(container_id=THERE, name="mine")
    api.rig.control.tasks[api.task.id] = replace(api.task, status=TaskStatus(container_status=known))
    assert await api("GET", "/containers/mine/top?ps_args=aux") == (200, {"on": "h2", "bytes": 0})
    assert api.there.seen == [f"GET /containers/{THERE}/top?ps_args=aux"]


async def test_signals_go_to_the_node_of_the_process(api: Api) -> None:
    await api("POST", f"/containers/{THERE}/exec", {"Cmd": ["sh"]})
    assert await api("POST", f"/pyswarm/exec/{EXEC}/kill?signal=SIGINT") == (204, None)
    assert await api("POST", "/pyswarm/exec/local/kill?signal=term") == (204, None)
    own = next(node.id for node in api.rig.control.nodes.values() if node.description.hostname != "h2")
    assert api.rig.control.signals == [(api.task.node_id, EXEC, 2), (own, "local", 15)]
    assert await api("POST", "/pyswarm/exec/local/kill?signal=no") == (400, {"message": "invalid signal: NO"})


@pytest.mark.parametrize("client", ["pyswarm service exec -i web.1 sh", f"docker exec -i {THERE[:12]} sh"])
async def test_clients_pass_on_input_output_and_exit_code(api: Api, client: str) -> None:
    program, *argv = client.split()
    if program == "docker":
        require_binary(program)
    process = await asyncio.create_subprocess_exec(
        program, *argv,
        stdin=asyncio.subprocess.PIPE, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE,
        env={"PATH": PATH, "DOCKER_HOST": api.rig.host, "PYSWARM_HOST": api.rig.host},
    )  # fmt: skip
    async with asyncio.timeout(60.0):
        assert await process.communicate(b"\x00\xff") == (b"got \x00\xff", b"odd\n")
    assert process.returncode == 3


@pytest.mark.parametrize("action", ["start", "restart"])
@pytest.mark.parametrize(
    ("name", "is_running", "status"),
    [("db.1.abc", False, 409), ("db.1.abc", True, 200), ("from-commit", False, 200)],
)
async def test_only_a_stopped_container_of_a_task_cannot_be_started(
    api: Api, action: str, name: str, is_running: bool, status: int
) -> None:
    labels = task_labels("db.1.abc")
    api.here.inspected = {"Name": f"/{name}", "Config": {"Labels": labels}, "State": {"Running": is_running}}
    got, answer = await api("POST", f"/containers/{HERE}/{action}")
    assert (got, f"POST /containers/{HERE}/{action}" in api.here.seen) == (status, status == 200)
    assert ("'pyswarm service ps db'" in answer.get("message", "")) == (status == 409)
    assert (await api("POST", f"/containers/none/{action}"))[0] == 404
