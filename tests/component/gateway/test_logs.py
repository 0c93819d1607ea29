"""Service logs through the API and the clients, in Docker's format, and complete after broken connections."""

import asyncio
import json
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

import aiohttp
import pytest
from support.env import require_binary
from support.gateway_fakes import Rig, run, running_gateway
from support.virtual_clock import VirtualClock

from pyswarm.cli.api.endpoint import DaemonEndpoint
from pyswarm.cli.api.host import DaemonHost
from pyswarm.cli.dashboard.server import DashboardServer
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.docker.log_frames import PART_BYTES, STDERR, STDOUT, SYSTEM, Cursor, StreamMark, frame
from pyswarm.common.errors import NotFound, NotLeader, PermissionDenied, Unavailable
from pyswarm.common.types import ContainerSpec, ReplicatedMode, Service, ServiceMode, ServiceSpec, TaskSpec
from pyswarm.gateway.streams.logs import MAX_UNFINISHED_BYTES, OPEN_TIMEOUT_S, RECONNECT_TIMEOUT_S, LogStream
from pyswarm.proto.logs import cursor_of, position_of
from pyswarm.proto.v1 import logs_pb2 as pb

BEGAN = pb.ReadLogsMessage(began_ns=1_700_000_000_000_000_000)
NOTICE = (
    "warning: incomplete log stream. some logs could not be retrieved for the following reasons: "
    "node h2 is not available"
)


def at(tick: int) -> bytes:
    return b"2026-01-02T03:04:05.%09dZ" % tick


class Logs:
    """A manager with a service of two tasks, and a client that reads its logs."""

    def __init__(self, rig: Rig, session: aiohttp.ClientSession) -> None:
        self.rig = rig
        self._session = session

    async def create(self, tty: bool = False) -> Service:
        spec = ServiceSpec(
            name="web",
            task_template=TaskSpec(container_spec=ContainerSpec(image="busybox", tty=tty)),
            mode=ServiceMode(replicated=ReplicatedMode(replicas=2)),
        )
        service = await self.rig.control.create_service(spec)
        self.tasks = {t.slot: t for t in self.rig.control.tasks.values()}
        return service

    def chunk(self, slot: int, *said: tuple[int, str], stream: int = STDOUT, details: str | None = None) -> Any:
        task = self.tasks[slot]
        attributes = b"" if details is None else details.encode() + b" "
        frames = b"".join(frame(stream, at(tick) + b" " + attributes + text.encode()) for tick, text in said)
        return pb.LogChunk(task_id=task.id, frames=frames, node_id=task.node_id, service_id=task.service_id)

    def script(self, *calls: list[Any]) -> None:
        """What the manager sends in each call: chunks, messages, errors, or None to stay silent."""
        self.rig.control.log_script = [
            [pb.ReadLogsMessage(chunks=[step]) if isinstance(step, pb.LogChunk) else step for step in call]
            for call in calls
        ]

    async def get(self, path: str) -> tuple[int, bytes]:
        async with self._session.get(f"http://x{path}") as reply:
            return reply.status, await reply.read()

    @property
    def requests(self) -> list[pb.ReadLogsRequest]:
        return self.rig.control.log_requests

    def context(self, slot: int) -> str:
        task = self.tasks[slot]
        return (
            f"com.docker.swarm.node.id={task.node_id},com.docker.swarm.service.id={task.service_id},"
            f"com.docker.swarm.task.id={task.id}"
        )


@pytest.fixture
async def logs(tmp_path: Path) -> AsyncIterator[Logs]:
    async with (
        running_gateway(tmp_path) as rig,
        aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(rig.socket))) as session,
    ):
        rig.node.become("manager")
        rig.control.add_node("h2")
        yield Logs(rig, session)


async def test_log_lines_are_sent_in_the_engines_format(logs: Logs) -> None:
    await logs.create()
    said = [BEGAN, logs.chunk(1, (1, "one\n"), (2, "two\n")), logs.chunk(2, (3, "bad\n"), stream=STDERR)]
    logs.script(said)
    status, body = await logs.get("/v1.41/services/web/logs?stdout=1&stderr=1")
    assert status == 200
    assert body == frame(STDOUT, b"one\n") + frame(STDOUT, b"two\n") + frame(STDERR, b"bad\n")
    logs.script(said)
    _, body = await logs.get("/v1.41/services/web/logs?stdout=1&timestamps=1")
    assert body == frame(STDOUT, at(1) + b" one\n") + frame(STDOUT, at(2) + b" two\n")


async def test_details_name_the_task_and_node_of_a_log_line(logs: Logs) -> None:
    await logs.create()
    forged = "a=x+y,com.docker.swarm.task.id=forged,z=1"
    logs.script([BEGAN, logs.chunk(1, (1, "one\n"), details=forged), logs.chunk(2, (2, " two\n"), details="")])
    _, body = await logs.get("/services/web/logs?stdout=1&details=1&timestamps=1")
    assert body == (
        frame(STDOUT, at(1) + f" a=x+y,{logs.context(1)},z=1 one\n".encode())
        + frame(STDOUT, at(2) + f" {logs.context(2)}  two\n".encode())
    )


async def test_the_log_of_a_terminal_is_sent_raw(logs: Logs) -> None:
    await logs.create(tty=True)
    logs.script([BEGAN, logs.chunk(1, (1, "one\r\n")), pb.ReadLogsMessage(notice=NOTICE)])
    _, body = await logs.get("/services/web/logs?stdout=1")
    assert body == b"one\r\n" + f"Error grabbing logs: {NOTICE}\n".encode()


async def test_log_options_are_passed_to_the_managers(logs: Logs) -> None:
    service = await logs.create()
    logs.script([BEGAN], [BEGAN])
    await logs.get("/services/web/logs?stdout=1&follow=1&since=5.000000007&tail=3&until=99999999999&details=1")
    task = logs.tasks[1]
    await logs.get(f"/tasks/{task.id[:10]}/logs?stderr=true&tail=all&since=0")
    first, second = logs.requests
    assert first.service_id == service.id
    assert first.options == pb.LogOptions(
        stdout=True, follow=True, since="5.000000007", until="99999999999", tail=3, details=True
    )
    assert (second.task_id, second.options) == (task.id, pb.LogOptions(stderr=True, tail=-1))


@pytest.mark.parametrize(
    ("query", "status", "text"),
    [
        ("", 400, "Bad parameters: you must choose at least one stream"),
        ("stdout=1&tail=x", 400, 'tail value must be a positive integer or \\"all\\"'),
        ("stdout=1&tail=-1", 400, "negative tail values not supported"),
        ("stdout=1&since=yesterday", 400, 'invalid value for \\"since\\"'),
        ("stdout=1&until=1e9", 400, 'invalid value for \\"until\\"'),
    ],
)
async def test_invalid_parameters_of_logs_are_refused(logs: Logs, query: str, status: int, text: str) -> None:
    await logs.create()
    found, body = await logs.get(f"/services/web/logs?{query}")
    assert found == status
    assert text in body.decode()


async def test_an_error_before_the_first_log_line_is_sent_as_a_status(logs: Logs) -> None:
    assert (await logs.get("/services/web/logs?stdout=1"))[0] == 404
    assert (await logs.get("/tasks/web/logs?stdout=1"))[0] == 404
    await logs.create()
    logs.script([PermissionDenied("no")])
    assert await logs.get("/services/web/logs?stdout=1") == (403, b'{"message":"no"}\n')


async def test_a_broken_log_stream_goes_on_after_the_last_line(logs: Logs) -> None:
    await logs.create()
    silent = position_of(logs.tasks[2].id, Cursor(StreamMark(at(9)), StreamMark(at(9))))
    logs.script(
        [NotLeader()],
        [BEGAN, logs.chunk(1, (1, "1\n"), (5, "2\n"), (5, "3\n")), Unavailable("the connection broke")],
        [BEGAN, pb.ReadLogsMessage(positions=[silent]), NotLeader("10.0.0.2:2377")],
        [BEGAN, logs.chunk(1, (5, "4\n")), pb.ReadLogsMessage(gone=[logs.tasks[2].id]), Unavailable("again")],
        [BEGAN, logs.chunk(1, (6, "5\n"))],
    )
    _, body = await logs.get("/services/web/logs?stdout=1&follow=1")
    assert body == b"".join(frame(STDOUT, b"%d\n" % n) for n in range(1, 6))
    again = [{p.task_id: cursor_of(p) for p in request.positions} for request in logs.requests]
    first, second = logs.tasks[1].id, logs.tasks[2].id
    assert again[:2] == [{}, {}]
    assert again[2] == {first: Cursor(StreamMark(at(5), 2))}
    assert again[3] == {first: Cursor(StreamMark(at(5), 2)), second: Cursor(StreamMark(at(9)), StreamMark(at(9)))}
    assert again[4] == {first: Cursor(StreamMark(at(5), 3))}
    assert [r.began_ns for r in logs.requests] == [0, 0, *[BEGAN.began_ns] * 3]


@pytest.mark.parametrize(("began", "timeout_s"), [(False, OPEN_TIMEOUT_S), (True, RECONNECT_TIMEOUT_S)])
async def test_logs_are_asked_for_again_only_for_a_limited_time(began: bool, timeout_s: float) -> None:
    clock = VirtualClock()

    async def control() -> Any:
        raise Unavailable("no manager answers")

    request = pb.ReadLogsRequest(began_ns=BEGAN.began_ns if began else 0)
    data = LogStream(request, control, timestamps=False, tty=True, clock=clock).data()
    first = asyncio.ensure_future(anext(data))
    await clock.advance(timeout_s - 1.0)
    assert not first.done()
    await clock.advance(2.0)
    assert first.done()
    if began:
        assert await first == b"Error grabbing logs: no manager answers\n"
    else:
        with pytest.raises(Unavailable):
            await first


async def test_a_followed_log_ends_when_its_service_is_removed_or_reading_is_forbidden(logs: Logs) -> None:
    await logs.create()
    logs.script([BEGAN, Unavailable("the connection broke")], [NotFound("service web not found")])
    assert await logs.get("/services/web/logs?stdout=1&follow=1") == (200, b"")
    logs.script([BEGAN, PermissionDenied("the node was removed")])
    _, body = await logs.get("/services/web/logs?stdout=1&follow=1")
    assert body == frame(SYSTEM, b"Error grabbing logs: the node was removed\n")


async def test_a_followed_log_ends_at_the_given_time(logs: Logs) -> None:
    await logs.create()
    logs.script([BEGAN, logs.chunk(1, (1, "1\n")), None])
    _, body = await logs.get(f"/services/web/logs?stdout=1&follow=1&until={time.time() + 2:.3f}")
    assert body == frame(STDOUT, b"1\n")
    logs.script([BEGAN])
    await logs.get("/services/web/logs?stdout=1&follow=1&until=5")
    assert not logs.requests[-1].options.follow


async def test_invalid_log_data_of_one_task_is_left_out(logs: Logs) -> None:
    await logs.create()
    bad = logs.chunk(1, (1, "1\n"))
    bad.frames += b"rubbish"
    logs.script([BEGAN, bad, logs.chunk(2, (2, "2\n"))])
    _, body = await logs.get("/services/web/logs?stdout=1")
    assert body == frame(STDOUT, b"1\n") + frame(STDOUT, b"2\n")


# --- the clients


async def client(logs: Logs, program: str, *argv: str) -> tuple[int, str, str]:
    if program == "docker":
        require_binary(program)
    env = {"DOCKER_HOST": logs.rig.host, "PYSWARM_HOST": logs.rig.host, "DOCKER_CONFIG": "/nonexistent"}
    return await run(program, "service", "logs", *argv, **env)


def said(logs: Logs) -> list[Any]:
    return [
        BEGAN,
        logs.chunk(1, (1, "one \x1b[31m\n"), details="env=a+b"),
        logs.chunk(2, (2, "bad\n"), stream=STDERR, details=""),
    ]


@pytest.mark.parametrize("program", ["pyswarm", "docker"])
async def test_both_clients_print_log_lines_with_the_names_of_tasks_and_nodes(logs: Logs, program: str) -> None:
    await logs.create()
    nodes = {n.id: n.description.hostname for n in logs.rig.control.nodes.values()}
    host = {slot: nodes[task.node_id] for slot, task in logs.tasks.items()}
    short = {slot: task.id[:12] for slot, task in logs.tasks.items()}
    logs.script(said(logs))
    assert await client(logs, program, "web") == (
        0,
        f"web.1.{short[1]}@{host[1]}    | one \x1b[31m\n",
        f"web.2.{short[2]}@{host[2]}    | bad\n",
    )
    logs.script(said(logs))
    assert await client(logs, program, "-t", "--no-task-ids", "--details", "web") == (
        0,
        f"{at(1).decode()} web.1@{host[1]}    | env=a b one \x1b[31m\n",
        f"{at(2).decode()} web.2@{host[2]}    |  bad\n",
    )
    task = logs.tasks[1]
    logs.script([*said(logs)[:2]])
    assert (await client(logs, program, "--no-trunc", "--no-resolve", task.id))[1] == (
        f"{task.service_id}.1.{task.id}@{task.node_id}    | one \x1b[31m\n"
    )
    logs.script([BEGAN, logs.chunk(1, (1, "one\n"))])
    assert (await client(logs, program, "--raw", "--tail", "5", "--since", "10m", "web"))[1] == "one\n"
    assert (logs.requests[-1].options.tail, logs.requests[-1].options.details) == (5, False)
    assert float(logs.requests[-1].options.since) > 0


@pytest.mark.parametrize("program", ["pyswarm", "docker"])
async def test_both_clients_print_a_long_line_whole(logs: Logs, program: str) -> None:
    """Other lines, and a broken stream, come between its parts. The last line of the log has no end."""
    await logs.create()
    part = "x" * PART_BYTES
    logs.script(
        [BEGAN, logs.chunk(1, (1, part), details=""), logs.chunk(2, (2, "other\n"), details=""), NotLeader("")],
        [BEGAN, logs.chunk(1, (1, part), (1, "end\n"), (3, part), details="")],
    )
    code, out, _ = await client(logs, program, "-t", "web")
    texts = [line.partition(" | ")[2] for line in out.split("\n")]
    assert (code, texts) == (0, ["other", f"{part}{part}end", part])


async def test_a_line_without_an_end_is_sent_in_pieces(logs: Logs) -> None:
    await logs.create()
    part, parts = "x" * PART_BYTES, MAX_UNFINISHED_BYTES // PART_BYTES + 1
    logs.script([BEGAN, *[logs.chunk(1, (1, part))] * parts, logs.chunk(1, (1, "end\n"))])
    _, body = await logs.get("/services/web/logs?stdout=1")
    assert body == frame(STDOUT, part.encode() * parts) + frame(STDOUT, b"end\n")


@pytest.mark.parametrize("program", ["pyswarm", "docker"])
async def test_both_clients_explain_an_unknown_service_and_a_terminals_log(logs: Logs, program: str) -> None:
    logs.script([NotFound("no such task or service: nobody")])
    code, _, err = await client(logs, program, "nobody")
    assert code == 1
    assert "no such task or service: nobody" in err
    await logs.create(tty=True)
    code, _, err = await client(logs, program, "web")
    assert (code, "tty service logs only supported with --raw" in err) == (1, True)
    logs.script([BEGAN, logs.chunk(1, (1, "$ \r\n"))])
    assert (await client(logs, program, "--raw", "web"))[:2] == (0, "$ \r\n")


async def test_compose_and_stack_logs_read_all_their_services_in_one_stream(logs: Logs) -> None:
    control, calls = logs.rig.control, []
    for name, tty in (("db", False), ("web-test", True)):
        template = TaskSpec(container_spec=ContainerSpec(image="busybox", tty=tty))
        mode = ServiceMode(replicated=ReplicatedMode(replicas=1))
        spec = ServiceSpec(name=f"shop_{name}", labels={STACK_LABEL: "shop"}, task_template=template, mode=mode)
        service = await control.create_service(spec)
        logs.tasks = {task.slot: task for task in control.tasks.values() if task.service_id == service.id}
        calls.append([BEGAN, logs.chunk(1, (1, f"{name} is up\n"), stream=STDERR, details="")])

    async def compose_logs(*argv: str) -> tuple[int, str, str]:
        return await run("pyswarm", "compose", "-p", "shop", "logs", *argv, PYSWARM_HOST=logs.rig.host)

    logs.script(calls[0], [*calls[1], pb.ReadLogsMessage(notice=NOTICE)])
    assert await compose_logs() == (0, "db-1        | db is up\nweb-test-1  | web-test is up\n", f"{NOTICE}\n")
    logs.script(calls[1])
    assert (await compose_logs("-t", "web.test"))[1] == f"web.test-1  | {at(1).decode()} web-test is up\n"
    assert await compose_logs("web") == (1, "", "Error: no such service: web. Project shop has db, web-test\n")
    for name in ("db", "shop_db"):
        logs.script(calls[0])
        done = await run("pyswarm", "stack", "logs", "shop", name, PYSWARM_HOST=logs.rig.host)
        assert done == (0, f"{name}-1  | db is up\n", "")
    assert (await logs.get("/pyswarm/logs?stdout=1"))[0] == 400
    assert (await logs.get("/pyswarm/logs?stdout=1&service=shop_db&service=nobody"))[0] == 404


def saved_line(node_id: str) -> pb.LogChunk:
    """Returns a line of a task of the service ``shop_old``, which has been removed."""
    frames = frame(STDOUT, at(1) + b"  it crashed\n")
    return pb.LogChunk(
        task_id="t" * 25, service_id="s" * 25, node_id=node_id, task_name="shop_old.3", frames=frames
    )


async def test_only_pyswarm_asks_for_the_saved_logs_of_a_service_and_only_with_since(logs: Logs) -> None:
    await logs.create()
    for program, argv in (("pyswarm", []), ("docker", ["--since=1h"]), ("pyswarm", ["--since=0"])):
        logs.script([BEGAN])
        assert (await client(logs, program, *argv, "web"))[0] == 0
    asked = [(request.options.saved, bool(request.options.since)) for request in logs.requests]
    assert asked == [(False, False), (False, True), (True, True)]


async def test_the_lines_of_a_removed_service_have_its_name(logs: Logs) -> None:
    line = saved_line(logs.rig.control.add_node("h7").id)
    logs.script([BEGAN, line])
    assert await client(logs, "pyswarm", "t" * 12) == (0, f"shop_old.3.{'t' * 12}@h7    | it crashed\n", "")
    assert logs.requests[-1].removed == pb.RemovedLogs(refs=["t" * 12])

    for words in ("compose -p shop logs old", "stack logs shop old", "stack logs shop shop_old"):
        logs.script([BEGAN, line])
        done = await run("pyswarm", *words.split(), "--since=1h", PYSWARM_HOST=logs.rig.host)
        assert done == (0, "old-3  | it crashed\n", "")
        assert logs.requests[-1].removed == pb.RemovedLogs(refs=["shop_old"], stack="shop")

    # The saved logs of a service that exists are read in a further call.
    spec = ServiceSpec(
        name="shop_web",
        labels={STACK_LABEL: "shop"},
        task_template=TaskSpec(container_spec=ContainerSpec(image="busybox")),
    )
    await logs.rig.control.create_service(spec)
    logs.script([BEGAN], [BEGAN])
    argv = ("pyswarm", "stack", "logs", "--since=1h", "shop", "shop_web")
    assert await run(*argv, PYSWARM_HOST=logs.rig.host) == (0, "", "")
    assert pb.RemovedLogs(refs=["shop_web"], stack="shop") in [request.removed for request in logs.requests]


@pytest.mark.parametrize("query", ["task=tttttttttttt", "service=shop_old&since=1h", "stack=shop&since=1h"])
async def test_the_dashboard_shows_saved_logs(logs: Logs, query: str) -> None:
    def read(server: DashboardServer) -> list[Any]:
        url = f"http://127.0.0.1:{server.server_address[1]}/api/logs?{query}"
        with urlopen(Request(url, headers={"Authorization": f"Bearer {server.token}"}), timeout=30) as reply:
            return [json.loads(line) for line in reply if line.strip()]

    logs.script([BEGAN, saved_line(logs.rig.control.add_node("h7").id)])
    with DashboardServer(DaemonHost(DaemonEndpoint(logs.rig.host)), 0) as server:
        _, values = await asyncio.gather(asyncio.to_thread(server.handle_request), asyncio.to_thread(read, server))
    assert (values[1]["Name"], values[1]["Node"], values[2][-1]) == ("shop_old.3", "h7", "it crashed")
    assert logs.requests[-1].HasField("removed")


async def test_pyswarm_prints_a_notice_within_a_log_without_failing(logs: Logs) -> None:
    await logs.create()
    logs.script([*said(logs), pb.ReadLogsMessage(notice=NOTICE)])
    code, out, err = await client(logs, "pyswarm", "web")
    assert code == 0
    assert out.count("\n") == 1
    assert err.endswith(f"| bad\n{NOTICE}\n")
    logs.script([*said(logs), pb.ReadLogsMessage(notice=NOTICE)])
    # The stock client shows all messages within the stream in the same way.
    _, _, err = await client(logs, "docker", "web")
    assert err.endswith(f"| bad\nerror from daemon in stream: Error grabbing logs: {NOTICE}\n\n")


async def test_invalid_options_of_logs_are_refused_by_name(logs: Logs) -> None:
    await logs.create()
    code, _, err = await client(logs, "pyswarm", "--since", "yesterday", "web")
    assert code == 2
    assert 'invalid argument "yesterday" for "--since" flag: failed to parse value as time or duration' in err
    code, _, err = await client(logs, "pyswarm", "--tail", "x", "web")
    assert (code, "Error response from daemon: tail value must be a positive integer" in err) == (1, True)
