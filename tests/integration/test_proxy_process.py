"""The life of a real haproxy on loopback: start, reload, crashes, the next daemon, and the end."""

import asyncio
import os
import signal
import socket
import tempfile
import time
from collections.abc import AsyncIterator
from pathlib import Path
from unittest import mock

import pytest
from support.agents import until
from support.env import require_root
from support.etcd_lab import free_port

from pyswarm.agent.host.listening import read_sockets
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.host.leftovers import remove_leftover_proxy
from pyswarm.overlay.linux.tcp_sockets import tcp_listeners
from pyswarm.overlay.proxy import process, watchdog
from pyswarm.overlay.proxy.names import ADMIN_SOCKET, CONFIG_FILE, HTTP_BIND, HTTPS_BIND
from pyswarm.overlay.proxy.process import HaproxyProcess
from pyswarm.overlay.types.proxy import PROXY_UID

pytestmark = [pytest.mark.integration_netns, pytest.mark.usefixtures("haproxy_release")]

LOOPBACK = "127.0.0.1"


class Host:
    """A run directory and two ports. ``proxy`` is what the present daemon has."""

    def __init__(self, run_dir: Path) -> None:
        self.run_dir = run_dir
        self.http_port, self.https_port = free_port(LOOPBACK), free_port(LOOPBACK)
        self.restart_daemon()

    def restart_daemon(self) -> None:
        self.proxy = HaproxyProcess(
            self.run_dir, SystemClock(), address=LOOPBACK, http_port=self.http_port, https_port=self.https_port
        )

    def configure(self, answer: str, more: str = "") -> None:
        self.proxy.write("answers/text", answer)
        self.proxy.write(
            CONFIG_FILE,
            f"global\n fd-hard-limit 1000\n stats socket unix@{ADMIN_SOCKET}\n"
            "defaults\n mode http\n timeout client 60s\n"
            f"frontend web\n bind {HTTP_BIND}\n bind {HTTPS_BIND}\n {more}\n"
            " http-request return status 200 content-type text/plain file answers/text\n",
        )

    async def get(self, port: int = 0) -> str:
        reader, writer = await asyncio.open_connection(LOOPBACK, port or self.http_port)
        writer.write(b"GET / HTTP/1.0\r\n\r\n")
        answer = await asyncio.wait_for(reader.read(), 30)
        writer.close()
        return answer.decode().partition("\r\n\r\n")[2]

    async def pids(self) -> dict[str, int]:
        worker = (await self.proxy.workers()).current
        master = int(status(worker)["PPid"])
        return {"worker": worker, "master": master, "supervisor": int(status(master)["PPid"])}


def status(pid: int) -> dict[str, str]:
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return {key: value.strip() for key, _, value in (line.partition(":") for line in lines)}


def has_ended(pid: int) -> bool:
    try:
        found = status(pid)
    except (FileNotFoundError, ProcessLookupError):
        return True
    # The first thread is a zombie while the others still hold the ports.
    return found["State"].startswith("Z") and int(found["Threads"]) == 1


@pytest.fixture
async def host() -> AsyncIterator[Host]:
    require_root()
    with tempfile.TemporaryDirectory(prefix="r ü") as run_dir:  # the proxy's user cannot enter tmp_path
        Path(run_dir).chmod(0o711)
        made = Host(Path(run_dir))
        made.configure("one")
        yield made
        await made.proxy.stop()


async def test_no_process_is_privileged_and_the_files_are_in_memory(host: Host) -> None:
    await host.proxy.start()

    assert [await host.get(), await host.get(host.https_port)] == ["one", "one"]
    for role, pid in (await host.pids()).items():
        found = status(pid)
        assert {*found["Uid"].split(), *found["Gid"].split(), *found["Groups"].split()} == {str(PROXY_UID)}, role
        assert int(found["CapPrm"], 16) == 0, role
        assert role == "supervisor" or found["NoNewPrivs"] == "1"
        assert "Max core file size 0 0" in " ".join(Path(f"/proc/{pid}/limits").read_text().split())
    assert not {found.port for found in read_sockets()[0]} & {host.http_port, host.https_port}
    assert os.path.ismount(host.proxy.directory)
    file = (host.proxy.directory / "answers/text").stat()
    assert (file.st_uid, file.st_gid, file.st_mode & 0o777) == (0, PROXY_UID, 0o640)


async def test_the_next_daemon_takes_the_proxy_over_and_can_end_it(host: Host) -> None:
    await host.proxy.start()
    pids = await host.pids()

    host.restart_daemon()
    await host.proxy.start()

    assert await host.pids() == pids
    assert host.proxy.names("answers") == ["text"]
    await remove_leftover_proxy(host.run_dir)
    assert not host.proxy.running
    assert not host.proxy.directory.exists()
    assert all(map(has_ended, pids.values()))
    with pytest.raises(ConnectionRefusedError):
        await host.get()


async def test_a_proxy_that_stops_refuses_new_connections_and_finishes_requests(host: Host) -> None:
    await host.proxy.start()
    reader, writer = await asyncio.open_connection(LOOPBACK, host.http_port)
    writer.write(b"GET / HTTP/1.0\r\n")
    await host.get()  # so the connection before it was accepted

    stopping = asyncio.create_task(host.proxy.stop())

    await until(lambda: all(each.port != host.http_port for each in tcp_listeners(socket.AF_INET)), "it is closed")
    writer.write(b"\r\n")
    assert (await reader.read()).endswith(b"one")
    writer.close()
    await stopping


async def test_a_refused_reload_names_the_cause_and_a_later_one_works(host: Host) -> None:
    await host.proxy.start()
    host.configure("two", "no-such-keyword")

    with pytest.raises(OverlayError, match=r"haproxy refused its configuration: parsing .*no-such-keyword"):
        await host.proxy.reload()

    assert await host.get() == "one"
    host.configure("three")
    await host.proxy.reload()
    assert await host.get() == "three"


@pytest.mark.parametrize(
    ("role", "number"), [("worker", signal.SIGKILL), ("worker", signal.SIGTERM), ("master", signal.SIGKILL)]
)
async def test_haproxy_is_restarted_without_a_daemon_and_no_connection_is_refused(
    host: Host, role: str, number: int
) -> None:
    await host.proxy.start()
    with socket.create_connection((LOOPBACK, host.http_port)):  # keeps the first worker as an old one
        await host.get()
        await host.proxy.reload()
        assert len((await host.proxy.workers()).old) == 1
        pids = await host.pids()
        host.configure("two")

        os.kill(pids[role], number)
        await until(lambda: has_ended(pids["worker"]), "the worker has ended")

        assert await host.get() == "two"


async def test_haproxy_ends_with_a_killed_supervisor_and_can_be_started_again(host: Host) -> None:
    await host.proxy.start()
    pids = await host.pids()

    os.kill(pids["supervisor"], signal.SIGKILL)

    await until(lambda: all(map(has_ended, pids.values())), "all have ended")
    assert not host.proxy.running
    await host.proxy.start()
    assert await host.get() == "one"


async def test_a_start_that_fails_names_the_cause_and_holds_no_port(host: Host) -> None:
    with (
        socket.create_server((LOOPBACK, host.https_port)),
        pytest.raises(OverlayError, match=rf"port {host.https_port} is in use by \S+ \(pid {os.getpid()}\)"),
    ):
        await host.proxy.start()
    host.configure("one", "no-such-keyword")
    with pytest.raises(OverlayError, match=r"haproxy does not run: parsing .*no-such-keyword"):
        await host.proxy.start()
    host.run_dir.chmod(0o700)
    with pytest.raises(OverlayError, match=f"cannot enter {host.run_dir}"):
        await host.proxy.start()

    assert not host.proxy.running
    with pytest.raises(ConnectionRefusedError):
        await host.get()


@pytest.mark.parametrize("frozen", [("worker",), ("worker", "master", "supervisor")])
async def test_a_proxy_that_hangs_is_replaced_and_serves_the_waiting_connections(
    host: Host, monkeypatch: pytest.MonkeyPatch, frozen: tuple[str, ...]
) -> None:
    assert not await host.proxy.is_silent()
    await host.proxy.start()
    pids = await host.pids()
    assert not await host.proxy.is_silent()
    for role in frozen:
        os.kill(pids[role], signal.SIGSTOP)
    monkeypatch.setattr(watchdog, "ASK_S", 0.1)
    monkeypatch.setattr(process, "_ANSWER_TIMEOUT_S", 0.25)
    await until(lambda: status(pids["worker"])["State"].startswith("T"), "the worker has stopped")
    assert await host.proxy.is_silent()
    watching = asyncio.create_task(watchdog.replace_when_hung(host.proxy, SystemClock()))
    try:
        assert await host.get() == "one"
    finally:
        watching.cancel()
    assert has_ended(pids["worker"])
    assert (await host.pids())["supervisor"] == pids["supervisor"]


async def test_a_master_that_hangs_is_replaced_at_the_next_reload(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    await host.proxy.start()
    os.kill((await host.pids())["master"], signal.SIGSTOP)
    host.configure("two")
    with monkeypatch.context() as patched, pytest.raises(OverlayError):  # noqa: PT012
        patched.setattr(process, "_ANSWER_TIMEOUT_S", 0.1)
        patched.setattr(process, "_LOAD_TIMEOUT_S", 0.1)
        await host.proxy.reload()
    await host.proxy.workers()
    assert await host.get() == "two"


async def test_an_answer_counts_although_the_daemon_was_held_up(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    await host.proxy.start()
    worker = (await host.pids())["worker"]
    os.kill(worker, signal.SIGSTOP)
    await until(lambda: status(worker)["State"].startswith("T"), "the worker has stopped")
    monkeypatch.setattr(process, "_ANSWER_TIMEOUT_S", 1.0)

    def hold_up_the_daemon() -> None:
        os.kill(worker, signal.SIGCONT)
        time.sleep(1.5)

    asyncio.get_running_loop().call_soon(hold_up_the_daemon)
    assert not await host.proxy.is_silent()


async def test_a_reload_that_runs_out_of_time_spares_a_master_that_answers(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    await host.proxy.start()
    pids = await host.pids()
    with monkeypatch.context() as patched, pytest.raises(OverlayError):  # noqa: PT012
        patched.setattr(process, "_LOAD_TIMEOUT_S", 0.0)
        patched.setattr(host.proxy, "_serves", mock.AsyncMock(return_value=False))  # It still reads its files.
        await host.proxy.reload()
    assert await host.pids() == pids
