"""Drawn sequences of commands and faults on a simulated swarm, with the real client, gateway and leader.

After each step, no task has run on empty or older data unless a command has asked for that, and the last copy of
any data exists unless a command has removed it by name. A failure prints all commands with their output.
"""

from pathlib import Path

import pytest
from support.simulated.admin import Admin
from support.simulated.draws import (
    LAYOUT_CHAINS,
    LAYOUT_WEIGHTS,
    OUTAGE_CHAINS,
    OUTAGE_WEIGHTS,
    PATH_CHAINS,
    REMEDY_CHAINS,
    REMEDY_WEIGHTS,
    REMOVAL_CHAINS,
    REMOVAL_WEIGHTS,
    REPEATED_CHAINS,
    REPEATED_WEIGHTS,
    ROLLBACK_CHAINS,
    ROLLBACK_WEIGHTS,
    SERVICE_CHAINS,
    SERVICE_WEIGHTS,
    UNDO_CHAINS,
    UNDO_WEIGHTS,
    UNNAMED_CHAINS,
    UNNAMED_WEIGHTS,
    UNSENT_CHAINS,
    UNSENT_WEIGHTS,
    WEIGHTS,
    draw,
)
from support.simulated.model import Model
from support.simulated.walk import walking
from support.simulated.world import simulated_swarm

pytestmark = pytest.mark.slow

STEPS, OUTAGE_STEPS = 20, 12


@pytest.mark.seeds(quick=16, new_for_s=180)
def test_no_data_is_lost(tmp_path: Path, seed: int) -> None:
    with walking(tmp_path, seed) as walk:
        for step in draw(seed, STEPS):
            walk.take(*step)


@pytest.mark.seeds(quick=2, new_for_s=60)
def test_no_data_is_lost_while_the_clock_jumps(tmp_path: Path, seed: int) -> None:
    jumps = {4: ("set_clock_ahead", "set_clock_behind")[seed % 2], 10: "correct_clock"}
    with walking(tmp_path, seed) as walk:
        # A clock cannot be behind the swarm's beginning, as no certificate would be valid.
        walk.world.loop.start_s += 100 * 86_400
        for number, step in enumerate(draw(seed, STEPS)):
            if number in jumps:
                walk.take(jumps[number], seed)
            walk.take(*step)


@pytest.mark.seeds(quick=3, new_for_s=120)
def test_no_data_is_lost_in_outages(tmp_path: Path, seed: int) -> None:
    with walking(tmp_path, seed, db_volumes=1 if seed % 3 == 2 else 2) as walk:
        for step in draw(seed, OUTAGE_STEPS, OUTAGE_WEIGHTS, OUTAGE_CHAINS):
            walk.take(*step)


@pytest.mark.seeds(quick=4, new_for_s=120)
def test_no_data_is_lost_in_paths(tmp_path: Path, seed: int) -> None:
    with walking(tmp_path, seed, db_volumes=1 + seed % 2, draws_paths=True) as walk:
        for step in draw(seed, STEPS, OUTAGE_WEIGHTS if seed % 4 == 3 else WEIGHTS, PATH_CHAINS):
            walk.take(*step)


@pytest.mark.seeds(quick=3, new_for_s=120)
def test_no_data_is_lost_in_rollbacks(tmp_path: Path, seed: int) -> None:
    with walking(tmp_path, seed, db_volumes=1 + seed % 2) as walk:
        for step in draw(seed, OUTAGE_STEPS, ROLLBACK_WEIGHTS, ROLLBACK_CHAINS):
            walk.take(*step)


@pytest.mark.seeds(quick=4, new_for_s=120)
def test_plans_and_commands_agree_with_links_disks_and_late_answers(tmp_path: Path, seed: int) -> None:
    with walking(tmp_path, seed, db_volumes=2, draws_paths=True, draws_layouts=True) as walk:
        for step in draw(seed, OUTAGE_STEPS, LAYOUT_WEIGHTS, LAYOUT_CHAINS):
            walk.take(*step)


@pytest.mark.seeds(quick=2, new_for_s=60)
def test_no_data_is_lost_when_unsent_data_returns(tmp_path: Path, seed: int) -> None:
    with walking(tmp_path, seed, db_volumes=2, draws_paths=seed % 3 != 0) as walk:
        for step in draw(seed, OUTAGE_STEPS, UNSENT_WEIGHTS, UNSENT_CHAINS):
            walk.take(*step)


@pytest.mark.seeds(quick=3, new_for_s=120)
def test_no_data_is_lost_outside_compose(tmp_path: Path, seed: int) -> None:
    with walking(tmp_path, seed) as walk:
        for step in draw(seed, OUTAGE_STEPS, SERVICE_WEIGHTS, SERVICE_CHAINS):
            walk.take(*step)


@pytest.mark.seeds(quick=2, new_for_s=60)
def test_unnamed_data_is_kept_or_goes_into_the_trash(tmp_path: Path, seed: int) -> None:
    with walking(tmp_path, seed) as walk:
        for step in draw(seed, OUTAGE_STEPS, UNNAMED_WEIGHTS, UNNAMED_CHAINS):
            walk.take(*step)


@pytest.mark.seeds(quick=3, new_for_s=120)
def test_no_data_is_lost_in_removals(tmp_path: Path, seed: int) -> None:
    with walking(tmp_path, seed, db_volumes=2 if seed % 5 > 2 else 1, has_database=True) as walk:
        for step in draw(seed, OUTAGE_STEPS, REMOVAL_WEIGHTS, REMOVAL_CHAINS):
            walk.take(*step)


@pytest.mark.seeds(quick=1, new_for_s=60)
def test_no_data_is_lost_in_repeated_failovers(tmp_path: Path, seed: int) -> None:
    with walking(tmp_path, seed, db_volumes=1 + seed % 2) as walk:
        for step in draw(seed, OUTAGE_STEPS, REPEATED_WEIGHTS, REPEATED_CHAINS):
            walk.take(*step)


@pytest.mark.seeds(quick=3, new_for_s=120)
def test_no_data_is_lost_when_removals_are_undone(tmp_path: Path, seed: int) -> None:
    with walking(tmp_path, seed, db_volumes=1 + seed % 2) as walk:
        for step in draw(seed, OUTAGE_STEPS, UNDO_WEIGHTS, UNDO_CHAINS):
            walk.take(*step)


@pytest.mark.seeds(quick=2, new_for_s=60)
def test_the_remedies_of_the_status_end_their_problems(tmp_path: Path, seed: int) -> None:
    with walking(tmp_path, seed, db_volumes=1 + seed % 2, draws_paths=seed % 3 == 0) as walk:
        for step in draw(seed, OUTAGE_STEPS, REMEDY_WEIGHTS, REMEDY_CHAINS):
            walk.take(*step)


def test_a_missing_volume_fails_over_without_those_that_have_no_standby(tmp_path: Path) -> None:
    model, log = Model(), list[str]()
    with simulated_swarm(tmp_path, 0, model) as world:
        model.hosts, admin = world.hosts, Admin(world, model, log)
        world.write_project(
            {"db": {"image": "db", "pull_policy": "never", "volumes": ["data:/data", "files:/files"]}},
            {"data": {"labels": {"pyswarm.size": "1G", "pyswarm.standby": "1"}}, "files": {}},
        )
        assert admin.run("compose", "up", "-d")
        world.wait(5)
        (host,) = (host for host in world.hosts if host.containers)
        model.write(host, *host.containers.values())
        world.wait(60)
        assert not admin.fail_over(admin.volumes()[0])
        host.remove_containers("app_data")
        del host.volumes["app_data"]
        world.wait(65)
        assert admin.fail_over(admin.volumes()[0])
        (target,) = (each for each in world.hosts if "app_data" in each.volumes)
        move = f"volume move {host.name}/app_files {target.name}"
        assert f"'pyswarm {move}'" in "".join(log)
        assert admin.run(*move.split())
        world.wait(10)
        assert target.containers
        assert {name: each.data for name, each in target.volumes.items()} == {"app_data": (1,), "app_files": (2,)}


def test_a_failover_interrupts_a_move_from_the_lost_host_to_its_own_target(tmp_path: Path) -> None:
    model = Model()
    with simulated_swarm(tmp_path, 0, model, workers=2) as world:
        model.hosts, admin = world.hosts, Admin(world, model, [])
        world.write_project(
            {"db": {"image": "db", "pull_policy": "never", "volumes": ["data:/data"]}}, {"data": {}}
        )
        assert admin.run("compose", "up", "-d")
        world.wait(5)
        target, host = sorted(world.hosts[1:], key=lambda host: len(host.containers))
        model.write(host, *host.containers.values())
        assert admin.run("volume", "backup", "app_data")
        world.run(world.lose(host))
        assert admin.run("volume", "move", "--detach", "app_data", target.name)
        world.wait(15)
        assert admin.fail_over_node(host.node_id), admin.output
        assert target.volumes["app_data"].data == (1,)


def test_a_swarm_restored_from_before_a_standby_keeps_it_if_the_volume_is_missing(tmp_path: Path) -> None:
    model = Model()
    with simulated_swarm(tmp_path, 0, model) as world:
        model.hosts, admin = world.hosts, Admin(world, model, [])
        for standby in "01":
            if standby == "1":
                admin.back_up_swarm()
            world.write_project(
                {"db": {"image": "db", "pull_policy": "never", "volumes": ["data:/data"]}},
                {"data": {"labels": {"pyswarm.size": "1G", "pyswarm.standby": standby}}},
            )
            assert admin.run("compose", "up", "-d")
            world.wait(5)
        (host,) = (host for host in world.hosts if host.containers)
        model.write(host, *host.containers.values())
        world.wait(60)
        host.remove_containers("app_data")
        del host.volumes["app_data"]
        admin.restore_swarm()
        world.wait(20)
        assert [each.volumes["app_data-standby"].data for each in world.hosts if each.volumes] == [(1,)]


def test_a_restore_stays_the_newest_copy_when_its_host_joins_again(tmp_path: Path) -> None:
    model = Model()
    with simulated_swarm(tmp_path, 0, model) as world:
        model.hosts, admin = world.hosts, Admin(world, model, [])
        world.write_project(
            {"db": {"image": "db", "pull_policy": "never", "volumes": ["data:/data"]}}, {"data": {}}
        )
        assert admin.run("compose", "up", "-d")
        world.wait(5)
        (host,) = (host for host in world.hosts if host.containers)
        for _ in range(2):
            model.write(host, *host.containers.values())
            assert admin.run("volume", "backup", "app_data")
        assert admin.replace(admin.backups()[0], *admin.volumes())
        world.run(world.lose(host))
        world.wait(10)
        assert admin.run("node", "rm", "--force", host.name)
        world.bring_back(host)
        world.wait(10)
        world.run(world.lose(host, for_good=True))
        world.wait(10)
        assert admin.recover()
        assert [each.volumes["app_data"].data for each in world.hosts if each.volumes] == [(1,)]


@pytest.mark.seeds(quick=2, new_for_s=60)
def test_fixed_addresses_follow_their_services(tmp_path: Path, seed: int) -> None:
    kind = (OUTAGE_WEIGHTS, OUTAGE_CHAINS) if seed % 2 else ()
    with walking(tmp_path, seed, has_fixed_addresses=True) as walk:
        assert any(service.endpoint.fixed_addresses for service in walk.world.store.view.services.values())
        for step in draw(seed, OUTAGE_STEPS, *kind):
            walk.take(*step)
