"""The job of a restore drill, with a real engine and real restic."""

import asyncio
import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.dockerd import Dockerd
from support.drill_host import a_copy, drill_host

from pyswarm.agent.drills import job, room
from pyswarm.agent.drills.data import CopiedData
from pyswarm.agent.volumes.local.trash import Parcel, Record
from pyswarm.common.types import SECOND_NS, Limit, NetworkAttachmentConfig, Secret, SecretSpec
from pyswarm.common.types.container import FileTarget, HealthConfig, Mount, SecretReference
from pyswarm.common.types.copies import TrashEntry
from pyswarm.common.types.drill_order import (
    DrillCause,
    DrillCopyState,
    DrillData,
    DrillLevel,
    DrillMount,
    DrillOrder,
)
from pyswarm.common.types.operation import JobOrder
from pyswarm.common.volumes.settings import MIB

pytestmark = [pytest.mark.integration_docker, pytest.mark.slow]

_SERVER = "exec httpd -f -h /data"
_DATA = (DrillMount(data="db", target="/data"),)
_SECRET = Secret(id="s1", spec=SecretSpec(name="password", data=b"hunter2"))
_WITH_SECRET = {"secrets": (SecretReference(FileTarget(name="password"), "s1", "password"),)}


def _healthy_if(command: str, interval_s: float = 0.1, retries: int = 30) -> dict[str, HealthConfig]:
    interval_ns = int(interval_s * SECOND_NS)
    return {"healthcheck": HealthConfig(test=("CMD-SHELL", command), interval_ns=interval_ns, retries=retries)}


async def test_copies_start_from_the_backup_and_leave_the_live_data_alone(
    dockerd: Dockerd, tmp_path: Path
) -> None:
    async with drill_host(dockerd, tmp_path) as host:
        data = await host.back_up("db", {"orders": "3", "uploads/a": "picture"})
        live = tmp_path / "live" / "db"
        spec = {**_WITH_SECRET, "mounts": (Mount(type="bind", source=str(live), target="/live"),)}
        database = a_copy("shop_db", _SERVER, mounts=_DATA, aliases=("db",), ports=(80,))
        script = "grep hunter2 /run/secrets/password && rm /uploads/a && touch /cache/x && ! ls /live"
        web = a_copy(
            "shop_web",
            "sleep 600",
            spec | _healthy_if("true"),
            mounts=(DrillMount("db", "/uploads", "uploads"), DrillMount("cache", "/cache")),
            depends_on=("shop_db",),
            check=("sh", "-c", f"{script} && wget -qO- db/orders | grep 3"),
        )
        order = DrillOrder((data, DrillData("cache")), (database, web), (_SECRET,), settle_s=0.1)
        report = await host.drill(order)
    assert (report.level, report.cause) == (DrillLevel.CHECKED, None), report
    seen = [(copy.state, copy.has_health_check) for copy in report.services]
    assert seen == [(DrillCopyState.HEALTHY, False), (DrillCopyState.CHECKED, True)]
    assert (live / "uploads" / "a").read_text() == "picture"


@pytest.mark.long
@pytest.mark.parametrize(
    ("script", "fields", "level", "cause", "error", "log"),
    [
        ("sleep 600", {}, "started", None, "", ""),
        ("echo no table; exit 3", {}, "restored", "start", "db: it exited with 3", "no table"),
        ("sleep 600", {"ports": (80,)}, "restored", "start", "db: it does not listen on port 80 after 8 s", ""),
        (
            "sleep 600",
            {"spec": _healthy_if("echo no table; false", 0.01, 1)},
            *("restored", "start", "db: it is unhealthy", "Health check: no table"),
        ),
        ("sleep 3; touch /up; sleep 600", {"spec": _healthy_if("ls /up", 0.2, 1)}, "started", None, "", ""),
        ("exit 3", {"is_optional": True}, "started", None, "", ""),
        ("sleep 600", {"spec": _healthy_if("true", 600)}, "started", None, "", ""),
        (
            "echo up; sleep 600",
            {"check": ("sh", "-c", "echo 0 orders >&2; exit 1")},
            *("started", "check", "db: its check exited with 1", "0 orders"),
        ),
        (
            "sleep 600",
            {"check": ("sleep", "600")},
            "started",
            "check",
            "db: its check has not ended after 8 s",
            "",
        ),
        (
            "tail /dev/zero",
            {"spec": {"limits": Limit(memory_bytes=16 * 2**20)}},
            *("restored", "start", "db: it was killed at its service's memory limit of 16", ""),
        ),
        ("true", {"memory_bytes": 2**50}, "none", "no-room", "there is no memory for the drill", ""),
        ("true", {"spec": _WITH_SECRET}, "restored", "start", "db: secret password is not available", ""),
    ],
)
async def test_a_drill_claims_only_what_it_has_seen(
    dockerd: Dockerd,
    tmp_path: Path,
    script: str,
    fields: dict,
    level: str,
    cause: str | None,
    error: str,
    log: str,
) -> None:
    async with drill_host(dockerd, tmp_path) as host:
        report = await host.drill(DrillOrder(services=(a_copy("db", script, **fields),), settle_s=3, timeout_s=8))
    assert (report.level.value, report.cause and report.cause.value) == (level, cause), report
    assert report.error.startswith(error)
    assert report.services[0].log.removesuffix("Killed") == log


@pytest.mark.long
async def test_a_copy_that_lacked_another_is_started_again_and_the_dependants_of_a_failure_are_checked(
    dockerd: Dockerd, tmp_path: Path
) -> None:
    services = (
        a_copy("web", "wget -qO- db/hosts && sleep 600"),
        a_copy("db", "sleep 3; exec httpd -f -h /etc", ports=(80,)),
        a_copy("broken", "exit 1", ports=(80,)),
        a_copy("worker", "sleep 600", depends_on=("broken",), check=("true",)),
    )
    async with drill_host(dockerd, tmp_path) as host:
        report = await host.drill(DrillOrder(services=services, settle_s=8))
    assert [copy.state.value for copy in report.services] == ["healthy", "healthy", "failed", "checked"], report
    assert report.error == "broken: it exited with 1"


@pytest.mark.long
async def test_a_failed_restore_and_a_missing_build_stop_no_other_check(dockerd: Dockerd, tmp_path: Path) -> None:
    rebuilt = a_copy("mail", "sleep 600")
    services = (
        replace(rebuilt, task=replace(rebuilt.task, image_key="0" * 64)),
        a_copy("web", "sleep 600", mounts=(DrillMount("files", "/files"),), check=("true",)),
        a_copy("db", _SERVER, mounts=_DATA, depends_on=("mail", "web"), check=("grep", "3", "/data/orders")),
    )
    async with drill_host(dockerd, tmp_path) as host:
        unfit = replace(await host.back_up("files", {"a": "1", "b": "2"}), is_file=True)
        order = DrillOrder((unfit, await host.back_up("db", {"orders": "3"})), services, settle_s=0)
        report = await host.drill(order)
    assert (report.level, report.cause, report.unrestored) == (DrillLevel.NONE, DrillCause.RESTORE, ("files",))
    assert [copy.state.value for copy in report.services] == ["failed", "waiting", "checked"]


@pytest.mark.long
async def test_a_damaged_backup_a_missing_build_and_a_full_disk_have_their_own_causes(
    dockerd: Dockerd, tmp_path: Path
) -> None:
    service = a_copy("db", _SERVER, mounts=_DATA)
    async with drill_host(dockerd, tmp_path) as host:
        order = DrillOrder((await host.back_up("db", {"orders": "3"}),), (service,))
        rebuilt = replace(service, task=replace(service.task, image_key="0" * 64))
        report = await host.drill(replace(order, services=(rebuilt,)))
        assert (report.level, report.cause) == (DrillLevel.RESTORED, DrillCause.IMAGE), report
        for pack in (tmp_path / "backups").rglob("data/*/*"):
            pack.write_bytes(bytes(pack.stat().st_size))
        report = await host.drill(order)
        assert (report.level, report.cause, report.failed_data) == (DrillLevel.NONE, DrillCause.RESTORE, "db")
    async with drill_host(dockerd, tmp_path, floor_bytes=2**60) as host:
        report = await host.drill(order)
    assert (report.cause, report.failed_data) == (DrillCause.NO_ROOM, "")


@pytest.mark.long
async def test_a_copy_that_gets_less_memory_than_its_service_allows_says_nothing_about_the_backups(
    dockerd: Dockerd, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(job.KernelCounters, "available_bytes", lambda _self: room.RESERVE_BYTES + 32 * MIB)
    service = a_copy("db", "tail /dev/zero", {"limits": Limit(memory_bytes=64 * MIB)})
    async with drill_host(dockerd, tmp_path) as host:
        report = await host.drill(DrillOrder(services=(service,)))
    assert (report.cause, report.error) == (DrillCause.NO_ROOM, "db: it was killed for lack of memory")


@pytest.mark.long
async def test_the_progress_of_the_restore_never_goes_back(dockerd: Dockerd, tmp_path: Path) -> None:
    shown: list[int] = []
    async with drill_host(dockerd, tmp_path) as host:
        backups = [await host.back_up(name, {"orders": "3"}) for name in ("db", "web", "mail")]
        await CopiedData("id", backups, tmp_path).restore(host.repositories, lambda done, _all: shown.append(done))
    assert shown == sorted(shown)
    assert shown[-1] == 3


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """Gives the directory of a host's volumes a disk of 300 MiB, and yields the host's folder."""
    (point := tmp_path / "volumes").mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=300m", "tmpfs", point], check=True)
    yield tmp_path
    subprocess.run(["umount", "--lazy", point], check=True)


@pytest.mark.long
async def test_a_disk_that_has_just_filled_up_is_not_blamed_on_the_backups(
    dockerd: Dockerd, small_disk: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(job, "_DISK_POLL_S", 1000)
    async with drill_host(dockerd, small_disk) as host:
        service = a_copy("db", "cat /dev/zero > /data/log", mounts=_DATA)
        report = await host.drill(DrillOrder((await host.back_up("db", {"orders": "3"}),), (service,)))
    assert report.cause is DrillCause.NO_ROOM, report


@pytest.mark.long
async def test_a_drill_does_not_take_the_space_for_which_the_trash_would_be_emptied(
    dockerd: Dockerd, small_disk: Path
) -> None:
    async with drill_host(dockerd, small_disk, floor_bytes=260 * MIB) as host:
        order = DrillOrder((await host.back_up("db", {"orders": "3" * 30 * MIB}),))
        assert (await host.drill(order)).level is DrillLevel.RESTORED
        deleted = Parcel(
            small_disk / "volumes" / "transit" / "old", Record(entry=TrashEntry("old", disk_bytes=50 * MIB))
        )
        deleted.data.mkdir(parents=True)
        host.trash.add(deleted)
        assert (await host.drill(order)).cause is DrillCause.NO_ROOM


@pytest.mark.long
async def test_a_link_does_not_lead_a_mount_to_the_live_data(dockerd: Dockerd, tmp_path: Path) -> None:
    live = tmp_path / "live" / "db"
    async with drill_host(dockerd, tmp_path) as host:
        data = await host.back_up("db", {"link": live, "part/a": "a", "precious": "x"})
        linked = a_copy("web", "rm /data/precious; sleep 600", mounts=(DrillMount("db", "/data", "link"),))
        report = await host.drill(DrillOrder((data,), (linked,), settle_s=1))
        assert report.error == 'web: "link" leads out of the backup of db'

        relinks = a_copy("db", f"cd /data; mv part old; ln -s {live} part; {_SERVER}", mounts=_DATA, ports=(80,))
        later = replace(
            linked, mounts=(DrillMount("db", "/data", "part"),), depends_on=("db",), check=("cat", "/data/a")
        )
        report = await host.drill(DrillOrder((data,), (relinks, later), settle_s=1))
        assert report.level is DrillLevel.CHECKED, report
    assert (live / "precious").exists()


@pytest.mark.long
async def test_a_single_file_is_mounted_as_a_file(dockerd: Dockerd, tmp_path: Path) -> None:
    async with drill_host(dockerd, tmp_path) as host:
        data = replace(await host.back_up("db", {"shop.sqlite": "3"}), is_file=True)
        service = a_copy("db", "sleep 600", mounts=_DATA, check=("grep", "3", "/data"))
        assert (await host.drill(DrillOrder((data,), (service,), settle_s=0))).level is DrillLevel.CHECKED


@pytest.mark.long
async def test_nobody_takes_notice_of_a_copy(dockerd: Dockerd, tmp_path: Path) -> None:
    labels = "traefik.enable=true com.docker.compose.project=shop com.pyswarm.task=x com.pyswarm.drill=x"
    dockerd.docker("create", "--name", "bystander", "--label", "com.pyswarm.drill", "busybox", "true")
    dockerd.docker("commit", "-c", f"LABEL {labels}", "-c", "VOLUME /declared", "bystander", "labelled")
    service = a_copy("db", "sleep 600", {"image": "labelled"}, mounts=(DrillMount("cache", "/cache"),))
    async with drill_host(dockerd, tmp_path) as host:
        volumes, before = await host.engine.volumes(), host.inventory()
        order = DrillOrder((DrillData("cache"),), (service,))
        await host.follow(order, "op", lambda status: status.waits_for == "db to become healthy")
        (shown,) = json.loads(dockerd.docker("inspect", "pyswarm-drill.op.copy.db"))
        assert set(shown["Config"]["Labels"].values()) == {"", "false"}
        assert shown["Config"]["Labels"]["traefik.enable"] == "false"
        assert len(shown["Mounts"]) == 2
        assert await host.engine.volumes() == volumes
        assert await host.engine.all_of_ours() == []
        assert {user.project for user in await host.engine.mount_users()} == {""}
        await host.jobs.stop()
        assert host.inventory() == before
    dockerd.docker("rmi", "labelled")


@pytest.mark.long
async def test_nothing_is_left_whenever_a_drill_is_cancelled(dockerd: Dockerd, tmp_path: Path) -> None:
    async with drill_host(dockerd, tmp_path) as host:
        mounts = (DrillMount("db", "/data", "part"), DrillMount("cache", "/cache"))
        data = (await host.back_up("db", {"part/a": "a"}), DrillData("cache"))
        order = DrillOrder(data, (a_copy("db", "sleep 600", _WITH_SECRET, mounts=mounts),), (_SECRET,))
        before = host.inventory()
        for number, delay_s in enumerate(0.02 * 1.5**step for step in range(15)):
            following = asyncio.ensure_future(host.follow(order, f"op{number}", lambda _status: False))
            await asyncio.wait([following], timeout=delay_s)
            following.cancel()
            while not (await host.jobs.run(JobOrder(key=f"op{number}", sequence=2))).ended:
                pass
            assert host.inventory() == before, delay_s


@pytest.mark.long
async def test_a_copy_is_tried_without_its_fixed_address(dockerd: Dockerd, tmp_path: Path) -> None:
    services = []
    for name, address, script in (
        ("db", "172.29.0.2", _SERVER),
        ("dns", "172.29.0.3", "httpd -f -p 172.29.0.3:80"),
    ):
        copy = a_copy(name, script, mounts=_DATA, ports=(80,), check=("grep", "3", "/data/orders"))
        spec = replace(copy.task.spec, networks=(NetworkAttachmentConfig(target="lan", ipv4_address=address),))
        services.append(replace(copy, task=replace(copy.task, spec=spec)))
    async with drill_host(dockerd, tmp_path) as host:
        report = await host.drill(
            DrillOrder((await host.back_up("db", {"orders": "3"}),), tuple(services), settle_s=0)
        )
    assert [copy.state.value for copy in report.services] == ["checked", "failed"], report
    assert report.error.endswith("lack fixed addresses: 172.29.0.2 of db, 172.29.0.3 of dns")


@pytest.mark.parametrize("exit_code", [0, 3])
async def test_a_job_runs_once_and_its_dependants_need_its_success(
    dockerd: Dockerd, tmp_path: Path, exit_code: int
) -> None:
    async with drill_host(dockerd, tmp_path) as host:
        data = await host.back_up("db", {"orders": "3"})
        database = a_copy("db", _SERVER, mounts=_DATA, ports=(80,))
        # A second run would succeed.
        script = f"test ! -e /data/migrated || exit 0; touch /data/migrated; wget -qO- db/orders; exit {exit_code}"
        migrate = a_copy("migrate", script, mounts=_DATA, depends_on=("db",), is_job=True)
        web = a_copy("web", "test -e /data/migrated && exec sleep 600", mounts=_DATA, depends_on=("migrate",))
        proxy = a_copy("proxy", "exec sleep 600", depends_on=("web",))
        report = await host.drill(DrillOrder((data,), (database, migrate, web, proxy), settle_s=0.1))
    states = [copy.state.value for copy in report.services]
    if exit_code:
        assert states == ["healthy", "failed", "waiting", "waiting"]
        assert (report.error, report.services[1].log) == ("migrate: it exited with 3", "3")
    else:
        assert (states, report.level) == (["healthy", "completed", "healthy", "healthy"], DrillLevel.STARTED)


async def test_a_sidecar_joins_its_owner_and_starts_again_with_it(dockerd: Dockerd, tmp_path: Path) -> None:
    async with drill_host(dockerd, tmp_path) as host:
        data = await host.back_up("db", {"orders": "3"})
        # The owner fails at first, and its port is that of the sidecar.
        script = "test -e /tmp/tried && exec sleep 600; touch /tmp/tried; sleep 1; exit 1"
        owner = a_copy(
            "tunnel", script, _healthy_if("test -e /tmp/tried && wget -qO- 127.0.0.1/orders && sleep 2")
        )
        sidecar = a_copy("db", _SERVER, mounts=_DATA, owner="tunnel")
        client = a_copy("web", "exec sleep 600", check=("wget", "-qO-", "tunnel/orders"))
        report = await host.drill(DrillOrder((data,), (owner, sidecar, client), settle_s=0.1, timeout_s=30))
    assert (report.error, report.level) == ("", DrillLevel.CHECKED)
