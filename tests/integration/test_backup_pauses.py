"""Copies of volumes whose writers are paused, with a real engine and rsync."""

import asyncio
import mmap
import os
import signal
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path

import pytest
from support.dockerd import Dockerd
from support.env import require_binary, require_root, wait_until
from support.path_host import PathHost
from support.volume_files import described, fill, has_holes

from pyswarm.agent.engine.client import EngineClient
from pyswarm.agent.engine.docker import DockerEngine
from pyswarm.agent.engine.pauses import EnginePauses
from pyswarm.agent.volumes.backups.incremental.copy import IncrementalCopy
from pyswarm.agent.volumes.backups.survey import is_unchanged, survey
from pyswarm.agent.volumes.backups.together import Pause, copy_together
from pyswarm.agent.volumes.local.directories import flush
from pyswarm.agent.volumes.paths.files import Files
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.system.programs import output_of

pytestmark = [pytest.mark.integration_docker, pytest.mark.slow]

_DAEMON = """
import asyncio, pathlib, sys
from pyswarm.agent.engine.client import EngineClient
from pyswarm.agent.engine.pauses import EnginePauses

async def main():
    async with EnginePauses(EngineClient(sys.argv[1]), pathlib.Path(sys.argv[2])).paused({"data"}, 600):
        print("paused", flush=True)
        await asyncio.Event().wait()

asyncio.run(main())
"""


@pytest.fixture
async def pauses(dockerd: Dockerd, tmp_path: Path) -> AsyncIterator[EnginePauses]:
    _run(dockerd, "writer", "data:/data")
    client = EngineClient(dockerd.url)
    yield EnginePauses(client, tmp_path / "pauses")
    await client.close()
    dockerd.clean()
    dockerd.docker("volume", "rm", "data")


def _run(dockerd: Dockerd, name: str, mount: str, *options: str) -> None:
    options = ("--network=none", "--name", name, "-v", mount, *options)
    dockerd.docker("run", "-d", *options, "busybox:latest", "sleep", "600")


def _paused(dockerd: Dockerd) -> set[str]:
    return set(dockerd.docker("ps", "--filter", "status=paused", "--format", "{{.Names}}").split())


@pytest.mark.long
async def test_writers_are_paused_only_as_long_as_allowed(pauses: EnginePauses, dockerd: Dockerd) -> None:
    _run(dockerd, "reader", "data:/data:ro")
    async with pauses.paused({"data"}, 600):
        assert _paused(dockerd) == {"writer"}
    assert _paused(dockerd) == set()

    with pytest.raises(FailedPrecondition, match="no pause is allowed"):
        async with pauses.paused({"data"}, 0):
            pytest.fail("the copy began")
    with pytest.raises(FailedPrecondition, match="needs a longer pause than 200ms"):
        async with pauses.paused({"data"}, 0.2):
            await asyncio.Event().wait()
    assert _paused(dockerd) == set()

    with pytest.raises(FailedPrecondition, match="started or ended during the copy"):
        async with pauses.paused({"data"}, 600):
            _run(dockerd, "late", "data:/data")
    dockerd.docker("pause", "late")
    async with pauses.paused({"data"}, 600):
        assert _paused(dockerd) == {"writer", "late"}
    assert _paused(dockerd) == {"late"}


@pytest.mark.long
async def test_the_writers_of_several_volumes_share_a_pause(pauses: EnginePauses, dockerd: Dockerd) -> None:
    _run(dockerd, "logger", "log:/log")
    async with pauses.paused({"data", "log"}, 600):
        assert _paused(dockerd) == {"writer", "logger"}
    assert _paused(dockerd) == set()
    dockerd.clean()
    dockerd.docker("volume", "rm", "log")


@pytest.mark.long
async def test_the_writers_of_a_path_and_of_those_below_it_are_paused(
    pauses: EnginePauses, dockerd: Dockerd, tmp_path: Path
) -> None:
    (tmp_path / "app" / "db").mkdir(parents=True)
    dockerd.docker(
        "volume", "create", "-o", "type=none", "-o", "o=bind", "-o", f"device={tmp_path}/app/db", "bound"
    )
    mounts = {"own": f"{tmp_path}/app:/a", "nested": f"{tmp_path}/app/db/:/a", "through-volume": "bound:/a"}
    for name, mount in (mounts | {"reader": f"{tmp_path}/app:/a:ro", "beside": f"{tmp_path}/apple:/a"}).items():
        _run(dockerd, name, mount)
    async with pauses.paused({f"{tmp_path}/app"}, 600):
        assert _paused(dockerd) == mounts.keys()
    dockerd.clean()
    dockerd.docker("volume", "rm", "bound")


async def test_a_pause_begins_between_two_health_checks(pauses: EnginePauses, dockerd: Dockerd) -> None:
    _run(dockerd, "checked", "data:/data", "--health-cmd=sleep 2", "--health-interval=2s")
    wait_until(lambda: "sleep 2" in dockerd.docker("top", "checked"), 30, "a health check runs")
    async with pauses.paused({"data"}, 600):
        assert "checked" in _paused(dockerd)
        assert "sleep 2" not in dockerd.docker("top", "checked")


@pytest.fixture
def stalled_disk(pauses: EnginePauses, dockerd: Dockerd, tmp_path: Path) -> Iterator[Path]:
    """A frozen file system. The volume's writer "stalled" waits for a loop device whose file is on it."""
    if not Path("/sys/fs/cgroup/freezer").exists():
        pytest.skip("runc gives up a pause early only with cgroup v1")
    require_binary("mkfs.ext4", "losetup", "fsfreeze")
    disk, image = tmp_path / "disk", tmp_path / "disk.img"
    disk.mkdir()
    subprocess.run(["mkfs.ext4", "-q", image, "8M"], check=True)
    with ExitStack() as cleanup:
        subprocess.run(["mount", "-o", "loop", image, disk], check=True)
        cleanup.callback(subprocess.run, ["umount", "--lazy", disk], check=True)
        (disk / "file").write_bytes(bytes(4096))
        device = subprocess.check_output(["losetup", "--find", "--show", disk / "file"], text=True).strip()
        cleanup.callback(subprocess.run, ["losetup", "--detach", device], check=True)
        subprocess.run(["fsfreeze", "--freeze", disk], check=True)
        cleanup.callback(subprocess.run, ["fsfreeze", "--unfreeze", disk], capture_output=True, check=False)
        options = ("--network=none", "--volume=data:/data", f"--device={device}:/dev/slow")
        script = "dd if=/dev/zero of=/dev/slow count=1 conv=fsync; sleep 600"
        dockerd.docker("run", "-d", "--name=stalled", *options, "busybox:latest", "sh", "-c", script)
        wait_until(lambda: "D" in dockerd.docker("top", "stalled", "-o", "pid,s").split(), 30, "a write waits")
        # The engine lists the newest container first, so this one is already paused when the other fails.
        _run(dockerd, "newer", "data:/data", "--health-cmd=true", "--health-interval=5s")
        yield disk


@pytest.mark.long
async def test_a_pause_is_tried_again_while_a_writer_waits_for_its_disk(
    pauses: EnginePauses, dockerd: Dockerd, stalled_disk: Path
) -> None:
    failures = dockerd.log().count("unable to freeze")

    def recover() -> None:
        wait_until(lambda: dockerd.log().count("unable to freeze") > failures, 30, "a pause has failed")
        subprocess.run(["fsfreeze", "--unfreeze", stalled_disk], check=True)

    recovery = asyncio.create_task(asyncio.to_thread(recover))
    async with pauses.paused({"data"}, 600):
        assert _paused(dockerd) == {"writer", "stalled", "newer"}
    await recovery
    assert _paused(dockerd) == set()


@pytest.mark.long
@pytest.mark.usefixtures("stalled_disk")
async def test_a_disk_that_stays_stalled_is_not_reported_as_a_long_pause(
    pauses: EnginePauses, dockerd: Dockerd
) -> None:
    with pytest.raises(FailedPrecondition, match=r"^cannot pause container \w{12}: .*unable to freeze"):
        # A deployment waits this long for its backup.
        async with asyncio.timeout(30), pauses.paused({"data"}, 1):
            pytest.fail("the copy began")
    assert _paused(dockerd) == set()


@pytest.mark.long
async def test_a_pause_that_is_cancelled_while_it_waits_never_begins(
    pauses: EnginePauses, dockerd: Dockerd
) -> None:
    _run(dockerd, "checked", "data:/data", "--health-cmd=sleep 25", "--health-interval=1s")
    wait_until(lambda: "sleep 25" in dockerd.docker("top", "checked"), 30, "a health check runs")
    began_s = time.time()
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(1), pauses.paused({"data"}, 600):
            pytest.fail("the copy began")
    assert not dockerd.docker("events", f"--since={began_s}", f"--until={time.time()}", "--filter=event=pause")


@pytest.mark.usefixtures("pauses")
async def test_only_a_users_pause_takes_a_task_out_of_its_service(dockerd: Dockerd, tmp_path: Path) -> None:
    engine = DockerEngine(dockerd.url)
    try:
        async with engine.pauses(tmp_path / "pauses").paused({"data"}, 600):
            assert (_paused(dockerd), (await engine.inspect("writer")).paused) == ({"writer"}, False)
        dockerd.docker("pause", "writer")
        assert (await engine.inspect("writer")).paused
    finally:
        await engine.close()


@pytest.mark.parametrize("kills_guard", [False, pytest.param(True, marks=pytest.mark.long)])
async def test_a_pause_ends_when_the_daemon_dies(
    pauses: EnginePauses, dockerd: Dockerd, tmp_path: Path, kills_guard: bool
) -> None:
    argv = (sys.executable, "-c", _DAEMON, dockerd.url, tmp_path / "pauses")
    daemon = await asyncio.create_subprocess_exec(*argv, stdout=asyncio.subprocess.PIPE)
    try:
        assert daemon.stdout is not None
        assert await daemon.stdout.readline() == b"paused\n"
        if kills_guard:
            os.kill(int(Path(f"/proc/{daemon.pid}/task/{daemon.pid}/children").read_text()), signal.SIGKILL)
    finally:
        daemon.kill()
        await daemon.wait()
    if kills_guard:
        assert _paused(dockerd) == {"writer"}
        await pauses.end_abandoned()
    wait_until(lambda: not any((tmp_path / "pauses").iterdir()), 20, "the pause has ended")
    assert _paused(dockerd) == set()


async def _copy(source: Path, script: str, pause: Pause) -> Path:
    """Copies a directory, and returns the copy. A writer runs the shell script after the first pass."""

    class Disturbed(IncrementalCopy):
        async def first_pass(self) -> None:
            await super().first_pass()
            await output_of(["sh", "-ec", script], cwd=source.parent)

    host, scratch = PathHost(source.parent / "host"), source.parent / "scratch"
    scratch.mkdir()
    copy = Disturbed("data", Files(source), scratch, host.sources.floor, host.copy_options("data")["data"])
    assert await copy_together({"data": copy}, pause, {})
    return copy.target


@pytest.mark.parametrize("name", ["hard", "large"])
async def test_the_second_pass_finds_every_change(tmp_path: Path, name: str) -> None:
    require_root()
    source = fill(tmp_path / "source")
    (source / "tree").mkdir()
    for large in ("large", "grows", "shrinks", "vanishes", "tree/behind-a-link"):
        (source / large).write_bytes(os.urandom(5 << 20))
    script = (
        "cd source; echo more >> grows; truncate -s 4500000 shrinks; chmod 600 shrinks; rm vanishes; "
        "mv tree ..; ln -s ../tree"
    )
    with open(source / name, "r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:  # noqa: ASYNC230

        @asynccontextmanager
        async def pause(_volumes: object) -> AsyncIterator[None]:
            # As a write to a page that is dirty already, this leaves the file's time as it is.
            status = os.fstat(file.fileno())
            mapped[:3] = b"new"
            os.utime(file.fileno(), ns=(status.st_atime_ns, status.st_mtime_ns))
            (source / "program").unlink()
            yield

        copy = await _copy(source, script, pause)
    assert described(copy) == described(source)
    assert (copy / name).read_bytes().startswith(b"new")
    assert has_holes(copy)


async def test_nothing_is_paused_if_nothing_changes(tmp_path: Path) -> None:
    require_root()
    source = fill(tmp_path / "source")
    copy = await _copy(source, "cat source/hard > /dev/null", lambda _: pytest.fail("a pause began"))
    assert described(copy) == described(source)


async def test_a_survey_notices_writes_that_leave_size_and_time(tmp_path: Path) -> None:
    path = tmp_path / "a file\n"
    path.write_bytes(b"x" * 65536)
    os.link(path, tmp_path / "link")
    with path.open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        mapped[:1] = b"a"
        before, status = await survey(Files(tmp_path)), path.stat()
        await flush(tmp_path)
        assert 65536 <= before.size_bytes < 2 * 65536
        assert await is_unchanged(Files(tmp_path), before)
        mapped[:1] = b"b"
        assert not await is_unchanged(Files(tmp_path), before)
    before = await survey(Files(tmp_path))
    os.utime(path, ns=(status.st_atime_ns, status.st_mtime_ns))
    assert not await is_unchanged(Files(tmp_path), before)
