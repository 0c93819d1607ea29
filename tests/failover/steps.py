"""The steps of the story. Each begins and ends with both guests ready.

``create`` makes the database that all later steps use, and ``adopt`` gives it its standby. Between ``compose``
and ``remove`` the faults also hit a second one.
"""

import time
from collections.abc import Callable
from pathlib import Path
from statistics import median

from failover.clients import pgbench, stored_ids
from failover.guest_swarm import wait
from failover.guests import Guest
from failover.swarm import HEARTBEAT_S, Database, Swarm, holds

XFS = Database("db", "data", 5432)
BTRFS = Database("shop_db", "shop_data", 5433)
_COMPOSE = ("compose", "--project-name", "shop", "--file", str(Path(__file__).with_name("compose.yaml")))
_VOLUMES = "/var/lib/pyswarm-volumes/volumes"
#: Longer than any failover in this test takes to begin.
_WATCH_S = 3 * HEARTBEAT_S
_PGBENCH_ROUNDS, _PGBENCH_S = 3, 10
_MIB = 2**20


def create(swarm: Swarm) -> None:
    """PostgreSQL runs on an xfs volume without a standby"""
    mount = f"source={XFS.volume},target=/data,volume-opt=size=300M,volume-opt=fs=xfs"
    swarm.pyswarm(
        *("service", "create", "--quiet", "--no-resolve-image", "--name", XFS.service, "--mount", mount),
        *("--publish", f"mode=host,target=5432,published={XFS.port}"),
        *("--stop-signal", "SIGINT", "--stop-grace-period", "1m", "postgres:15"),
    )


def restart_task(swarm: Swarm) -> None:
    """for comparison, the task is replaced on its host, once in order and once after a crash"""
    with swarm.under_load(XFS):
        began_s = time.monotonic()
        swarm.pyswarm("service", "update", "--quiet", "--force", XFS.service)
    _pause(swarm, "restart of the task on its host", began_s)
    with swarm.under_load(XFS):
        began_s = time.monotonic()
        swarm.hosts(XFS)[0].sh(
            "kill -KILL $(docker inspect --format '{{.State.Pid}}' $(docker ps -q -f name=^db))"
        )
    _pause(swarm, "restart of the task after a crash", began_s)


def adopt(swarm: Swarm) -> None:
    """the volume gets a synchronous standby, with one restart of its task"""
    with swarm.under_load(XFS):
        began_s = time.monotonic()
        _switch_standby(swarm, "sync")
        swarm.wait_for_state(XFS, "current")
        swarm.figure("adoption of 300M until the standby is current", f"{time.monotonic() - began_s:.0f} s")


def compose(swarm: Swarm) -> None:
    """a Compose project gets a btrfs volume with a synchronous standby by a label"""
    swarm.pyswarm(*_COMPOSE, "up", "--detach")
    with swarm.under_load(BTRFS):
        swarm.wait_for_state(BTRFS, "current")
    if (primary := swarm.hosts(XFS)[0]) is not swarm.hosts(BTRFS)[0]:
        with swarm.under_load(BTRFS):
            swarm.pyswarm("volume", "move", "--quiet", BTRFS.volume, primary.name)


def power_cut(swarm: Swarm) -> None:
    """the primary's power is cut, the standby has every commit, and the host returns as the standby"""
    databases, primary, standby = _protected(swarm)
    with swarm.under_load(*databases):
        cut_at_s = time.monotonic()
        primary.cut_power()
        swarm.wait_for_node(primary, "down")
        noticed_s = time.monotonic() - cut_at_s
        for database in databases:
            swarm.wait_for_commits(database, standby)
            swarm.check_commits(database)
        _pause(swarm, f"power cut (databases: {len(databases)}, node down after {noticed_s:.0f} s)", cut_at_s)
        swarm.switch_on(primary)
        assert _protected(swarm)[1] is standby


def cut_off(swarm: Swarm) -> None:
    """the primary is cut off, acknowledges nothing after that, and becomes the standby without a reboot"""
    databases, primary, standby = _protected(swarm)
    with swarm.under_load(*databases):
        primary.cut_off()
        cut_at_s = time.monotonic()
        boot_id = primary.sh("cat /proc/sys/kernel/random/boot_id")
        for database in databases:
            swarm.wait_for_commits(database, standby)
            swarm.check_commits(database)
        _pause(swarm, "partition", cut_at_s)
        primary.reconnect()
        swarm.wait_for_node(primary, "ready")
        assert _protected(swarm)[1] is standby
    assert primary.sh("cat /proc/sys/kernel/random/boot_id") == boot_id
    for load in swarm.loads.values():
        assert not load.since(cut_at_s, primary.name)


def failed_disk(swarm: Swarm) -> None:
    """the standby's disk fails and then the primary dies: nothing is promoted until the primary is back"""
    databases, primary, standby = _protected(swarm)

    def waits() -> bool:
        is_in_place = all(swarm.hosts(database)[0] is primary for database in databases)
        return is_in_place and "ro:Primary" not in standby.sh("cat /proc/drbd", check=False)

    with swarm.under_load(*databases):
        standby.fail_volume_disk()
        failed_at_s = time.monotonic()
        for database in databases:
            swarm.wait_for_commits(database, primary)
        primary.cut_power()
        swarm.wait_for_node(primary, "down")
        holds(waits, _WATCH_S, "nothing is promoted")
        print(swarm.pyswarm("status", check=False), flush=True)
        # The disk that comes back looks whole, but lacks the last commits.
        standby.cut_power()
        swarm.switch_on(standby)
        for database in databases:
            swarm.wait_for_state(database, "standby-outdated", "standby-restarted")
        holds(waits, _WATCH_S, "nothing is promoted")
        status = swarm.pyswarm("status", check=False)
        print(status, flush=True)
        assert all(database.volume in status for database in databases)
        swarm.switch_on(primary)
        assert _protected(swarm)[1] is primary
    for load in swarm.loads.values():
        assert not load.since(failed_at_s, standby.name)


def restart_daemon(swarm: Swarm) -> None:
    """pyswarmd is restarted on both hosts, and nothing else happens"""
    databases, primary, standby = _protected(swarm)
    tasks = [swarm.cluster.running(database.service) for database in databases]
    with swarm.under_load(*databases):
        began_s = time.monotonic()
        for guest in (primary, standby):
            guest.restart_daemon()
            swarm.wait_for_node(guest, "ready")
        assert _protected(swarm)[1] is primary
    assert [swarm.cluster.running(database.service) for database in databases] == tasks
    _pause(swarm, "restart of pyswarmd", began_s)


def reboot_standby(swarm: Swarm) -> None:
    """the standby's host is rebooted, and the primary continues"""
    databases, primary, standby = _protected(swarm)
    tasks = [swarm.cluster.running(database.service) for database in databases]
    with swarm.under_load(*databases):
        began_s = time.monotonic()
        standby.shut_down()
        for database in databases:
            swarm.wait_for_commits(database, primary)
            swarm.wait_for_state(database, "degraded")
        swarm.switch_on(standby)
        assert _protected(swarm)[1] is primary
    assert [swarm.cluster.running(database.service) for database in databases] == tasks
    _pause(swarm, "reboot of the standby's host", began_s)


def drain(swarm: Swarm) -> None:
    """the primary's host is drained"""
    databases, primary, standby = _protected(swarm)
    with swarm.under_load(*databases):
        swarm.pyswarm("node", "update", "--availability", "drain", "--move-data", primary.name)
        for database in databases:
            swarm.wait_for_commits(database, standby)
        swarm.pyswarm("node", "update", "--availability", "active", primary.name)
        assert _protected(swarm)[1] is standby


def remove(swarm: Swarm) -> None:
    """the Compose project is removed, and neither host keeps anything of its volume"""
    swarm.pyswarm(*_COMPOSE, "down", "--volumes")
    for guest in swarm.guests:
        wait(lambda guest=guest: BTRFS.volume not in guest.sh(f"ls {_VOLUMES}"), f"{guest.name} has no copy")
        assert guest.sh("cat /proc/drbd").count(" cs:") == 1


def move(swarm: Swarm) -> None:
    """the volume moves to its standby"""
    _, _, standby = _protected(swarm)
    with swarm.under_load(XFS):
        began_s = time.monotonic()
        swarm.pyswarm("volume", "move", "--quiet", XFS.volume, standby.name)
        assert swarm.hosts(XFS)[0] is standby
        swarm.wait_for_state(XFS, "current")
    _pause(swarm, "move", began_s)


def grow(swarm: Swarm) -> None:
    """the volumes grow while they are in use"""
    databases, primary, standby = _protected(swarm)
    for database in databases:
        tasks, before_bytes = swarm.cluster.running(database.service), _file_system_bytes(primary, database)
        size_bytes = swarm.volume(database)["Settings"]["SizeBytes"] + 100 * _MIB
        with swarm.under_load(database):
            swarm.pyswarm("volume", "update", database.volume, "--size", str(size_bytes))
            assert _file_system_bytes(primary, database) > before_bytes + 90 * _MIB
            assert int(standby.sh(f"stat --format=%s {_VOLUMES}/{database.volume}/disk.img")) == size_bytes
            swarm.wait_for_state(database, "current")
        assert swarm.cluster.running(database.service) == tasks


def restore(swarm: Swarm) -> None:
    """a backup replaces the volume's data, on the standby too"""
    _, primary, standby = _protected(swarm)
    before = stored_ids(primary.address, XFS.port)
    backup = swarm.pyswarm("volume", "backup", XFS.volume).split()[-1]
    with swarm.under_load(XFS):
        pass
    replaced = swarm.pyswarm("volume", "restore", "--replace", backup, XFS.volume).split()[-1]
    with swarm.under_load(XFS):
        swarm.wait_for_state(XFS, "current")
        swarm.pyswarm("volume", "move", "--quiet", XFS.volume, standby.name)
    since_restore = {row for row in stored_ids(standby.address, XFS.port) if row >= swarm.loads[XFS].first_id}
    assert stored_ids(standby.address, XFS.port) - since_restore == before
    swarm.pyswarm("volume", "rm", replaced)


def go_back(swarm: Swarm) -> None:
    """the volume gives up its standby, with one restart of its task"""
    _, _, standby = _protected(swarm)
    with swarm.under_load(XFS):
        _switch_standby(swarm, "0")
    wait(lambda: XFS.volume not in standby.sh(f"ls {_VOLUMES}"), f"{standby.name} has no copy")
    for guest in swarm.guests:
        assert " cs:" not in guest.sh("cat /proc/drbd")


def benchmark(swarm: Swarm) -> None:
    """pgbench runs on the xfs volume as it is now"""
    has_standby = bool(swarm.state(XFS))
    primary = _protected(swarm)[1] if has_standby else swarm.hosts(XFS)[0]
    with swarm.under_load(XFS):
        pass
    rate = median(pgbench(primary.address, XFS.port, _PGBENCH_S) for _ in range(_PGBENCH_ROUNDS))
    swarm.figure(f"pgbench on xfs {'with' if has_standby else 'without'} a standby", f"{rate:.1f}/s")


_STORY = (
    *(create, restart_task, benchmark, adopt, power_cut, cut_off, failed_disk, move, benchmark, restore),
    *(compose, restart_daemon, reboot_standby, grow, power_cut, drain, remove, go_back),
)
#: The steps of a whole run, in their order.
STORY = [step.__name__.replace("_", "-") for step in _STORY]
STEPS: dict[str, Callable[[Swarm], None]] = dict(zip(STORY, _STORY, strict=True))


def _protected(swarm: Swarm) -> tuple[list[Database], Guest, Guest]:
    """Returns the databases, their primary and their standby, once that is current."""
    databases = [XFS, BTRFS] if swarm.volume(BTRFS) else [XFS]
    for database in databases:
        swarm.wait_for_state(database, "current")
    primary, standby = swarm.hosts(XFS)
    for database in databases:
        assert swarm.volume(database)["Standby"]["Hostname"] == standby.name
    return databases, primary, standby


def _switch_standby(swarm: Swarm, value: str) -> None:
    before, (primary, _) = swarm.tasks(XFS), swarm.hosts(XFS)
    swarm.pyswarm("volume", "update", XFS.volume, "--standby", value)

    def is_switched() -> bool:
        device = primary.sh(f"findmnt --noheadings --output=SOURCE {_VOLUMES}/{XFS.volume}/mnt", check=False)
        return device.startswith("/dev/drbd" if value == "sync" else "/dev/loop")

    wait(is_switched, "the volume is mounted from the other device")
    swarm.wait_for_commits(XFS, primary)
    assert len(swarm.tasks(XFS) - before) == 1, swarm.cluster.tasks(XFS.service)


def _pause(swarm: Swarm, what: str, since_s: float) -> None:
    swarm.figure(f"no commit in a {what}", f"{swarm.loads[XFS].longest_pause_s(since_s):.1f} s")


def _file_system_bytes(guest: Guest, database: Database) -> int:
    return int(guest.sh(f"df --block-size=1 --output=size {_VOLUMES}/{database.volume}/mnt").split()[-1])
