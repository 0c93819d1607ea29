"""On a simulated swarm: backups while the leader's clock is wrong, and after its correction."""

from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path

import pytest
from support.simulated.admin import Admin
from support.simulated.model import Model
from support.simulated.world import World, simulated_swarm

from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import timestamp
from pyswarm.manager.consensus.state.past_times import past_times
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.backups.keeping import retention

DAY_S = 86_400


class Shop:
    """Has one volume, which is backed up every minute."""

    def __init__(self, world: World, model: Model) -> None:
        self.world, self.model = world, model
        model.hosts, self.admin = world.hosts, Admin(world, model, [])
        world.loop.start_s += 100 * DAY_S

    def up(self, **labels: str) -> None:
        assert self.admin.run("swarm", "update", "--volume-backup-every", "60s")
        service = {"image": "db", "pull_policy": "never", "volumes": ["data:/data"]}
        named = {f"pyswarm.{key.replace('_', '-')}": value for key, value in labels.items()}
        self.world.write_project({"db": service}, {"data": {"labels": named}})
        assert self.admin.run("compose", "up", "-d")
        self.world.wait(5)
        self.write_and_wait()

    def write_and_wait(self, seconds: float = 75) -> tuple[int, ...]:
        (host,) = (host for host in self.world.hosts if host.containers)
        self.model.write(host, *host.containers.values())
        self.world.wait(seconds)
        return host.volumes["app_data"].data

    def backup_ids(self) -> list[str]:
        return list(records.by_original(records.listed(self.world.store.view)))

    def data_after_failover(self) -> tuple[int, ...]:
        (host,) = (host for host in self.world.hosts if host.containers)
        self.world.run(self.world.lose(host, for_good=True))
        self.world.wait(15)
        assert self.admin.fail_over_node(host.node_id)
        (data,) = (each.volumes["app_data"].data for each in self.world.hosts if "app_data" in each.volumes)
        return data


@pytest.fixture
def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Shop]:
    model = Model()
    with simulated_swarm(tmp_path, 0, model) as world:
        monkeypatch.setattr(SystemClock, "now", lambda _clock: world.loop.now())
        yield Shop(world, model)


@pytest.mark.parametrize("is_elected", [False, True])
@pytest.mark.parametrize("labels", [{}, {"backup_every": "1m", "backup_max_pause": "10s"}])
def test_backups_go_on_after_a_clock_was_ahead(shop: Shop, labels: dict[str, str], is_elected: bool) -> None:
    shop.up(**labels)
    shop.world.loop.offset_s = 80 * DAY_S
    shop.write_and_wait()
    before = shop.backup_ids()
    shop.world.loop.offset_s = 0
    if is_elected:
        shop.world.run(shop.world.elect())
    written = shop.write_and_wait()
    assert shop.backup_ids()[: len(before)] == before != shop.backup_ids()
    assert shop.world.pyswarm("backup", "ls", "-q").output.split()[0] not in before
    stored = (obj for table in shop.world.store.view.tables.values() for obj in table.values())
    assert max(time for obj in stored for time in past_times(obj)) <= timestamp(shop.world.loop.now())
    assert shop.data_after_failover() == written


def test_a_restore_under_a_clock_that_was_ahead_does_not_supersede_later_backups(shop: Shop) -> None:
    shop.up()
    shop.world.loop.offset_s = 2 * DAY_S
    assert shop.admin.replace(shop.admin.backups()[0], *shop.admin.volumes())
    shop.world.loop.offset_s = 0
    written = shop.write_and_wait()
    assert shop.data_after_failover() == written


def test_a_standby_is_newer_than_a_backup_from_the_future(shop: Shop) -> None:
    shop.up(size="1G", standby="1", backup_every="24h")
    shop.world.loop.offset_s = 7200
    assert shop.admin.run("volume", "backup", "app_data")
    shop.world.loop.offset_s = 0
    written = shop.write_and_wait()
    assert shop.data_after_failover() == written


def three_days_of_backups(shop: Shop) -> list[str]:
    shop.up(backup_keep="3d")
    for _ in range(2):
        shop.world.loop.start_s += DAY_S
        shop.write_and_wait()
    return shop.backup_ids()


@pytest.mark.parametrize("is_elected", [False, True])
def test_a_jump_forward_pushes_out_no_backup(shop: Shop, is_elected: bool) -> None:
    before = three_days_of_backups(shop)
    shop.world.loop.offset_s = 80 * DAY_S
    if is_elected:
        shop.world.run(shop.world.elect())
    shop.write_and_wait()
    shop.world.run(shop.world.elect())
    shop.write_and_wait()
    shop.world.loop.offset_s = 0
    shop.write_and_wait()
    assert set(before) < set(shop.backup_ids())


def test_retention_goes_on_some_time_after_a_jump(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(retention, "WAIT_AFTER_GAP", timedelta(seconds=200))
    before = three_days_of_backups(shop)
    shop.world.loop.offset_s = 80 * DAY_S
    shop.write_and_wait(400)
    assert len(shop.backup_ids()) == 3
    assert before[0] not in shop.backup_ids()


def test_a_clock_that_was_behind_costs_no_backup_and_no_date(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(retention, "after_gaps", lambda _view, _now: ())
    before = three_days_of_backups(shop)
    dates = [shop.world.store.view.backups.find(each).started_at for each in before]
    shop.world.loop.offset_s = -30 * DAY_S
    # After only one more backup, the rules for a volume's first and latest backups would keep all of them anyway.
    shop.write_and_wait()
    shop.write_and_wait()
    assert len(shop.backup_ids()) > len(before)
    assert [shop.world.store.view.backups.find(each).started_at for each in before] == dates


@pytest.mark.parametrize(("jump_s", "is_elected"), [(7 * DAY_S, False), (7 * DAY_S, True), (80 * DAY_S, True)])
def test_a_jump_forward_deletes_no_backup_of_a_removed_volume(shop: Shop, jump_s: int, is_elected: bool) -> None:
    shop.up()
    assert shop.world.pyswarm("compose", "down", "-v").is_ok
    shop.world.wait(5)
    before = shop.backup_ids()
    shop.world.loop.offset_s = jump_s
    if is_elected:
        shop.world.run(shop.world.elect())
    shop.world.wait(70)
    assert shop.backup_ids() == before != []
    shop.world.loop.offset_s = 0
    shop.world.wait(70)
    (backup,) = shop.admin.backups()
    assert backup.expires_at is not None
    assert backup.expires_at.timestamp() <= shop.world.loop.now() + 7 * DAY_S
