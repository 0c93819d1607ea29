"""On a simulated swarm: after a restore of the swarm, no task runs on the old copy of a path that has moved."""

from collections.abc import Iterator
from datetime import datetime
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.encodings import is_encoded_as
from support.simulated.host import Data, Host
from support.simulated.path_user import DATA, User
from support.simulated.world import simulated_swarm

from pyswarm.common.ids import new_id
from pyswarm.common.types import TaskState, Volume, timestamp
from pyswarm.common.types.copies import MovedAway
from pyswarm.manager.consensus.state import Transaction, entry
from pyswarm.manager.resources.volume_records.claims import keep

pytestmark = pytest.mark.slow

GOLDEN = Path(__file__).parents[3] / "golden/state/moved_path_v9.hex"


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    """The project runs, and has written 1 to its path. No backup of the path can show where it is."""
    user = User()
    with simulated_swarm(tmp_path, 0, user, workers=2) as user.world:
        user.run("swarm update --volume-backup-every 0")
        user.up()
        user.write(1)
        yield user


def move(user: User) -> tuple[Host, Host]:
    """Moves the path and writes 2 there. Returns its former and its new host."""
    former = user.home()
    (target,) = user.others(former)
    user.run(f"volume move {DATA} {target.name}")
    return former, user.write(1, 2)


def restore(user: User, swarm_backup: bytes) -> None:
    user.started_on.clear()
    user.world.run(user.world.restore_swarm(swarm_backup))
    user.world.wait(30)


@pytest.mark.parametrize(("keeps_earlier", "data"), [(False, (1, 2)), (True, (1,))])
def test_the_tasks_wait_until_the_user_chooses_a_copy(user: User, keeps_earlier: bool, data: Data) -> None:
    swarm_backup = user.world.back_up_swarm()
    former, target = move(user)
    restore(user, swarm_backup)
    assert user.started_on == []
    command = f"volume adopt {(former if keeps_earlier else target).name}:{DATA}"
    status = " ".join(user.run("status", is_ok=False).split())
    assert f"{DATA} is outdated on {former.name}" in status
    assert f"'pyswarm {command}'" in status
    user.run(command)
    user.world.wait(70)
    assert user.started_on == [data]
    assert "outdated on" not in user.run("status")


def test_a_path_that_neither_host_has_any_more_can_be_given_up(user: User) -> None:
    swarm_backup = user.world.back_up_swarm()
    former, target = move(user)
    restore(user, swarm_backup)
    del target.volumes[DATA]
    user.lose(former)
    user.run(f"volume adopt {target.name}:{DATA}", is_ok=False)
    command = f"volume rm --force {former.node_id}:{DATA}"
    (waiting,) = (task for task in user.world.store.view.tasks.values() if task.is_wanted)
    assert f"'pyswarm {command}'" in waiting.status.err
    user.run(command)
    user.world.wait(70)
    assert user.started_on == [()]


def test_a_task_that_was_placed_before_the_backup_does_not_start_on_the_old_copy(user: User) -> None:
    store = user.world.store
    (task,) = store.view.tasks.values()
    assigned = replace(task, id=new_id(), status=replace(task.status, state=TaskState.ASSIGNED))

    def exchange(tx: Transaction) -> None:
        tx.delete(task)
        tx.create(assigned)

    async def back_up_while_assigned() -> bytes:
        await store.update(exchange)
        return user.world.back_up_swarm()

    swarm_backup = user.world.run(back_up_while_assigned())
    user.world.wait(5)
    move(user)
    restore(user, swarm_backup)
    assert user.started_on == []
    assert store.view.tasks.find(assigned.id).status.state is TaskState.REJECTED


def test_a_task_is_told_of_a_path_that_had_no_data_in_the_backup(user: User) -> None:
    restore(user, user.world.back_up_swarm())
    store, record = user.world.store, user.records[DATA]
    (task,) = store.view.tasks.values()

    def place(tx: Transaction) -> list[datetime | None]:
        tx.update(replace(record, has_data=False))
        keep(tx, task, task.node_id)
        return [volume.recorded_at for volume in tx.view.tasks.find(task.id).volumes]

    assert user.world.run(store.update(place)) == [record.created_at]


def test_the_old_copy_is_known_after_a_failover(user: User) -> None:
    user.back_up()
    swarm_backup, former = user.world.back_up_swarm(), user.home()
    user.lose(former)
    user.run(f"node failover --force {former.name}")
    user.bring_back(former)
    restore(user, swarm_backup)
    assert user.started_on == []
    assert f"{DATA} is outdated on {former.name}" in user.run("status", is_ok=False)


def test_the_old_copy_is_known_after_its_host_has_joined_again(user: User) -> None:
    swarm_backup = user.world.back_up_swarm()
    former, _ = move(user)
    user.lose(former)
    restore(user, swarm_backup)
    user.run(f"node rm --force {former.name}")
    user.bring_back(former)
    assert user.records[DATA].node_id == former.node_id
    assert user.started_on == []


def test_a_swarm_from_before_the_project_uses_the_old_copy_only_once_it_is_adopted(tmp_path: Path) -> None:
    user = User()
    with simulated_swarm(tmp_path, 0, user, workers=2) as user.world:
        swarm_backup = user.world.back_up_swarm()
        user.up()
        user.write(1)
        former, target = move(user)
        user.lose(target)
        restore(user, swarm_backup)
        user.run(f"node rm --force {target.name}")
        command = f"volume adopt {former.name}:{DATA}"
        assert f"'pyswarm {command}'" in user.run("compose -p app up -d", is_ok=False)
        assert user.started_on == []
        user.run(command)
        user.up()
        assert (user.home(), user.started_on, user.users_of(DATA)) == (former, [(1,)], {"app_db"})


def test_a_path_that_has_moved_back_is_current(user: User) -> None:
    swarm_backup = user.world.back_up_swarm()
    former, _ = move(user)
    user.run(f"volume move {DATA} {former.name}")
    restore(user, swarm_backup)
    assert user.home().volumes[DATA].data == (1, 2)


def test_a_copy_that_was_adopted_before_the_backup_is_current(user: User) -> None:
    former, _ = move(user)
    user.run(f"volume adopt {former.name}:{DATA}")
    restore(user, user.world.back_up_swarm())
    user.run("service update --force app_db")
    assert (user.home(), user.started_on) == (former, [(1,)])


def test_the_mark_of_a_path_is_stored_in_format_9() -> None:
    mark = MovedAway(at=timestamp(1_800_000_060), hostname="h3")
    volume = Volume(id="v", moved_away=mark, first_recorded_at=timestamp(1_800_000_000))
    assert is_encoded_as(entry.encode_object(volume), GOLDEN.read_text().strip())
