"""On a simulated swarm: new replicas take the volumes that the hosts had before, however they are created."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from support.simulated.host import Container, Data, Directory, Host
from support.simulated.world import World, simulated_swarm

from pyswarm.common.types.volume import ForeignUse, RestoreState
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.resources.volume_records.start_gate import StartGate

pytestmark = pytest.mark.slow

SETTLE_S = 30
EMPTY = "may start with an empty volume"
HOST_PORT = "-p mode=host,published=80,target=80"
JOB = {"mode": "replicated-job"}
IN_USE = ForeignUse(containers=("old",), running=("old",))


class User:
    """Runs services on the hosts h1 to h3. The data of an existing volume is the number of its host."""

    world: World

    def started(self, host: Host, container: Container) -> None: ...
    def stopping(self, host: Host, container: Container) -> None: ...
    def deleted(self, host: Host, data: Data, is_backup: bool) -> None: ...

    def has(self, name: str, *numbers: int, **fields: Any) -> None:
        for number in numbers:
            self.world.hosts[number].volumes[name] = Directory(data=(number,), is_foreign=True, **fields)

    def run(self, command: str) -> str:
        outcome = self.world.pyswarm(*command.split())
        assert outcome.is_ok, outcome.output
        self.world.wait(SETTLE_S)
        return " ".join(outcome.output.split())

    def create(self, options: str = "", source: str = "data", name: str = "db") -> str:
        mount = f"--mount source={source},target=/data"
        return self.run(f"service create -d --no-resolve-image --name {name} {mount} {options} db")

    def deploy(self, **deploy_by_service: dict[str, Any]) -> str:
        """Deploys the stack ``shop``, all of whose services mount ``shop_data``."""
        service = {"image": "db", "volumes": ["data:/data"]}
        services = {name: service | {"deploy": deploy} for name, deploy in deploy_by_service.items()}
        return self.run(
            f"stack deploy -d --resolve-image never -c {self.world.write_stack(services, {'data': {}})} shop"
        )

    def data(self, service: str = "db") -> list[Data]:
        """Returns what the service's running tasks find in their volumes, in the order of their slots."""
        view = self.world.store.view
        tasks = sorted(view.tasks.by_service(view.services.find(service).id), key=lambda task: task.slot)
        found = []
        for task in (task for task in tasks if task.is_serving):
            host = self.world.host(task.node_id)
            found += [host.volumes[name].data for name in host.containers[task.id].volumes.values()]
        return found

    def host_of(self, job: str) -> str:
        """Returns the name of the host on which the job's latest task has been placed."""
        view = self.world.store.view
        task = max(view.tasks.by_service(view.services.find(job).id), key=lambda task: task.created_at)
        return self.world.host(task.node_id).name

    def wait_of(self, job: str) -> str:
        """Returns why the job's latest task, which must have no host, waits."""
        view = self.world.store.view
        task = max(view.tasks.by_service(view.services.find(job).id), key=lambda task: task.created_at)
        assert not task.is_placed
        return task.status.err

    def adopt(self, output: str, hostname: str) -> None:
        """Runs the ``volume adopt`` command that the output suggests, for this host."""
        (command,) = re.findall(r"'pyswarm (volume adopt [^']*)'", output)
        self.run(command.replace("HOST", hostname))


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    user = User()
    with simulated_swarm(tmp_path, 1, user) as user.world:
        yield user


def on(hostname: str) -> dict[str, Any]:
    return {"placement": {"constraints": [f"node.hostname=={hostname}"]}}


def test_a_plain_service_starts_on_the_only_host_that_has_its_volume(user: User) -> None:
    for name, number in {"db": 3, "wiki": 3, "mail": 1, "chat": 2}.items():
        user.has(name, number)
        assert "volume" not in user.create(source=name, name=name)
        assert user.data(name) == [(number,)]


def test_each_replica_takes_a_volume_and_placed_replicas_stay(user: User) -> None:
    user.has("data", 3)
    user.create()
    user.has("data", 1, 2)
    assert "volume" not in user.run("service update -d --force db")
    assert "volume" not in user.run("service scale -d db=3")
    assert user.data() == [(3,), (1,), (2,)]


def test_a_replica_takes_the_volume_of_its_slot_before_others_take_the_room(user: User) -> None:
    for number in (1, 2, 3):
        name = f"db{number}"
        user.has(f"{name}-3", number)
        user.create("--replicas 3 --replicas-max-per-node 1", f"{name}-{{{{.Task.Slot}}}}", name)
        assert user.data(name) == [(), (), (number,)]


def test_the_volumes_of_two_slots_on_a_host_for_one_replica_let_both_start(user: User) -> None:
    user.has("d1", 2)
    user.has("d2", 2)
    assert f"db.2 {EMPTY} d2" in user.create("--replicas 2 --replicas-max-per-node 1", "d{{.Task.Slot}}")
    assert user.data() == [(2,), ()]


@pytest.mark.parametrize(
    ("before", "options", "reason"),
    [
        ("node update --availability drain h3", "", "h3 is drained"),
        ("node update --availability pause h3", "", "h3 is paused"),
        ("node ls", "--constraint node.hostname!=h3", "constraints not satisfied"),
        (
            f"service create -d --no-resolve-image --constraint node.hostname==h3 {HOST_PORT} web",
            HOST_PORT,
            "port already in use",
        ),
    ],
)
def test_a_replica_that_cannot_run_beside_its_volume_starts_with_a_warning(
    user: User, before: str, options: str, reason: str
) -> None:
    user.has("data", 3)
    user.run(before)
    assert re.search(f"db.1 {EMPTY} data, although h3 has .*{reason}", user.create(options))
    assert user.data() == [()]
    assert "pyswarm volume adopt h3/data db.1" in user.run("service why db")


def test_a_volume_that_a_container_or_another_service_uses_is_not_taken(user: User) -> None:
    user.has("data", 1, foreign_use=IN_USE)
    user.has("data", 3)
    assert "volume" not in user.create()
    assert user.data() == [(3,)]
    assert "a running container uses that volume" in user.create("--constraint node.hostname==h2", name="second")
    user.has("other", 3)
    user.create(source="other", name="third")
    assert "another service uses that volume" in user.create(source="other", name="fourth")
    assert user.data("fourth") == [()]


def test_a_replica_goes_where_most_of_its_volumes_are(user: User) -> None:
    user.has("data", 1)
    user.has("logs", 3)
    user.has("keys", 3)
    output = user.create("--mount source=logs,target=/logs --mount source=keys,target=/keys")
    assert f"db.1 {EMPTY} data, although h1 has a volume of that name: its other data is on h3" in output
    assert sorted(user.data()) == [(), (3,), (3,)]


def test_a_new_mount_moves_no_replica_that_has_data(user: User) -> None:
    user.has("shop_data", 2)
    user.deploy(db={})
    user.has("logs", 3)
    assert f"{EMPTY} logs" in user.run("service update -d --mount-add source=logs,target=/logs shop_db")
    assert sorted(user.data("shop_db")) == [(), (2,)]


def test_a_service_that_is_refused_leaves_no_record(user: User) -> None:
    user.create(source="first")
    user.has("data", 3)
    command = "service create -d --no-resolve-image --name db --mount source=data,target=/data db"
    assert "already exists" in user.world.pyswarm(*command.split()).output
    assert [volume.spec.name for volume in user.world.store.view.volumes.values()] == ["first"]


@pytest.mark.parametrize("options", ["--mode global", "--volume-placement free"])
def test_a_service_that_does_not_follow_its_data_takes_nothing(user: User, options: str) -> None:
    user.has("data", 3)
    assert "volume" not in user.create(f"{options} --constraint node.hostname==h1")
    assert user.data() == [()]


def test_a_volume_that_was_given_up_does_not_count(user: User) -> None:
    user.has("data", 1)
    user.create()
    user.world.run(user.world.lose(user.world.host("h1")))
    user.world.wait(SETTLE_S)
    user.run("volume rm --force h1/data")
    user.run("service rm db")
    user.world.bring_back(user.world.host("h1"))
    user.world.wait(SETTLE_S)
    assert "volume" not in user.create("--replicas 2 --constraint node.hostname!=h1", name="other")


@pytest.mark.parametrize("replicas", [0, 1])
def test_the_adopt_command_of_a_warning_chooses_among_several_volumes(user: User, replicas: int) -> None:
    user.has("shop_data", 2, 3)
    output = user.deploy(db={"replicas": replicas})
    assert "there is a volume shop_data on each of h2, h3" in output
    assert user.data("shop_db") == [(2,)] * replicas
    user.adopt(output, "h3")
    assert "volume" not in user.run("service scale -d shop_db=1")
    assert user.data("shop_db") == [(3,)]


def test_an_adoption_before_the_first_task_can_be_changed_and_takes_the_other_volumes_along(user: User) -> None:
    user.has("data", 2, 3)
    user.has("logs", 2, 3)
    user.create("--replicas 0 --mount source=logs,target=/logs")
    for hostname in ("h2", "h3", "h3"):
        user.run(f"volume adopt {hostname}/data db")
    user.run("service scale -d db=1")
    assert user.data() == [(3,), (3,)]


def test_an_adoption_before_the_first_task_refuses_the_volume_of_another_service(user: User) -> None:
    user.has("data", 3)
    user.create("--replicas 0", name="first")
    user.run("volume adopt h3/data first")
    user.create("--replicas 0")
    assert "holds the data of first.1" in user.world.pyswarm("volume", "adopt", "h3/data", "db").output


def test_a_stack_waits_for_the_only_volume_unless_its_constraints_rule_that_out(user: User) -> None:
    user.has("shop_data", 3)
    user.run("node update --availability drain h3")
    output = user.deploy(db={}, web=on("h1"))
    assert f"shop_web.1 {EMPTY}" in output
    assert "shop_db.1 needs the volume shop_data on h3, and may have to wait: h3 is drained" in output
    assert (user.data("shop_db"), user.data("shop_web")) == ([], [()])
    user.run("node update --availability active h3")
    assert user.data("shop_db") == [(3,)]


@pytest.mark.parametrize("hostname", ["h1", "h3"])
def test_a_job_runs_on_the_host_of_the_volume_that_its_stack_has_made(user: User, hostname: str) -> None:
    user.deploy(db=on(hostname))
    user.has("shop_data", 2)
    assert "volume" not in user.deploy(db=on(hostname), dump=JOB)
    assert user.host_of("shop_dump") == hostname


def test_a_new_job_waits_for_the_volume_of_its_stack(user: User) -> None:
    user.deploy(db=on("h3"))
    user.run("node update --availability pause h3")
    output = user.deploy(db=on("h3"), dump=JOB)
    assert "shop_dump.0 needs the volume shop_data on h3, and may have to wait: h3 is paused" in output
    assert "the data of volume shop_data (slot 0) is on h3, which is paused" in user.wait_of("shop_dump")
    user.run("node update --availability active h3")
    assert user.host_of("shop_dump") == "h3"


def test_each_run_of_a_job_waits_for_the_volume_of_its_stack(user: User) -> None:
    user.deploy(db=on("h3"))
    user.deploy(db=on("h3"), dump=JOB | {"replicas": 2})
    assert {task.node_id for task in user.world.store.view.tasks.values()} == {user.world.host("h3").node_id}
    user.run("node update --availability drain h3")
    assert "may have to wait: h3 is drained" in user.run("service update -d --force shop_dump")
    assert "is on h3, which is drained" in user.wait_of("shop_dump")
    user.run("node update --availability active h3")
    assert "volume" not in user.run("service update -d --force shop_dump")
    assert user.host_of("shop_dump") == "h3"
    assert [host.name for host in user.world.hosts if "shop_data" in host.volumes] == ["h3"]


def test_a_job_whose_constraints_rule_out_its_stacks_volume_waits_until_it_is_freed(user: User) -> None:
    user.deploy(db=on("h3"))
    assert "shop_dump.0 needs the volume shop_data on h3" in user.deploy(db=on("h3"), dump=JOB | on("h1"))
    # The database keeps its volume from being moved or removed, so the message has no other command.
    (command,) = re.findall(r"'pyswarm ([^']*)'", user.wait_of("shop_dump"))
    user.run(f"{command} -d")
    assert user.host_of("shop_dump") == "h1"


@pytest.mark.parametrize("is_removed", [False, True])
@pytest.mark.parametrize("writer", [on("h3"), JOB | on("h3")])
def test_a_job_waits_for_the_volume_of_another_job_or_of_a_removed_service(
    user: User, writer: dict[str, Any], is_removed: bool
) -> None:
    user.deploy(writer=writer)
    if is_removed:
        user.run("service rm shop_writer")
    user.run("node update --availability drain h3")
    user.deploy(dump=JOB)
    assert "is on h3, which is drained" in user.wait_of("shop_dump")
    user.run("node update --availability active h3")
    assert user.host_of("shop_dump") == "h3"


def test_a_job_that_is_deployed_again_waits_for_its_earlier_volume(user: User) -> None:
    user.deploy(dump=JOB | on("h3"))
    user.run("service rm shop_dump")
    user.run("node update --availability drain h3")
    user.deploy(dump=JOB)
    assert "is on h3, which is drained" in user.wait_of("shop_dump")


def test_a_job_waits_for_the_only_volume_that_the_hosts_had_before_its_stack(user: User) -> None:
    user.has("shop_data", 3)
    user.run("node update --availability drain h3")
    user.deploy(dump=JOB)
    assert "is on h3, which is drained" in user.wait_of("shop_dump")


def test_a_job_keeps_to_one_of_its_stacks_volumes_while_it_can(user: User) -> None:
    user.deploy(db={"replicas": 2, "placement": {"constraints": ["node.role==worker"]}})
    user.deploy(db={"replicas": 2, "placement": {"constraints": ["node.role==worker"]}}, dump=JOB)
    first = user.host_of("shop_dump")
    user.run(
        f"service create -d --no-resolve-image --name busy --replicas 3 --constraint node.hostname=={first} db"
    )
    user.run("service update -d --force shop_dump")
    assert user.host_of("shop_dump") == first
    user.run(f"node update --availability pause {first}")
    user.run("service update -d --force shop_dump")
    assert user.host_of("shop_dump") != first
    assert sum("shop_data" in host.volumes for host in user.world.hosts) == 2


@pytest.mark.parametrize("is_partial", [False, True])
def test_a_job_does_not_run_on_a_volume_of_its_stack_that_lacks_data(user: User, is_partial: bool) -> None:
    user.deploy(db=on("h3"))
    user.deploy(db=on("h3"), dump=JOB)
    store = user.world.store
    (volume,) = store.view.volumes.values()
    (task,) = store.view.tasks.by_service(store.view.services.find("shop_dump").id)
    assert StartGate(store.view).refusal(task, volume.node_id) == ""
    lacking = replace(volume, restore=RestoreState.FAILED) if is_partial else replace(volume, is_missing=True)

    def refusal(tx: Transaction) -> str:
        tx.update(lacking)
        return StartGate(tx.view).refusal(task, volume.node_id)

    assert "volume shop_data lacks its data on h3" in user.world.run(store.update(refusal))


def test_a_job_with_a_volume_of_its_own_on_another_host_is_told_to_move_it(user: User) -> None:
    user.deploy(dump=JOB | on("h1"))
    user.run("service update -d --mount-add source=dumps,target=/dumps shop_dump")
    user.deploy(db=on("h3"))
    output = user.run("service update -d --constraint-rm node.hostname==h1 shop_dump")
    assert "its other data is on another host" in output
    (command,) = re.findall(r"'pyswarm (volume move [^']*)'", user.wait_of("shop_dump"))
    user.run(f"{command} -d")
    assert user.host_of("shop_dump") == user.host_of("shop_db")


def test_a_job_that_is_deployed_first_keeps_no_service_of_its_stack_from_the_data(user: User) -> None:
    user.has("shop_data", 3)
    user.deploy(dump=JOB)
    user.deploy(dump=JOB, db={})
    assert (user.host_of("shop_dump"), user.data("shop_db")) == ("h3", [(3,)])


@pytest.mark.parametrize("is_used_by_task", [False, True])
def test_a_stack_does_not_wait_if_another_volume_of_the_name_is_in_use(user: User, is_used_by_task: bool) -> None:
    if is_used_by_task:
        user.create("--constraint node.hostname==h1", "shop_data", "other")
    else:
        user.has("shop_data", 1, foreign_use=IN_USE)
    user.has("shop_data", 3)
    user.run("node update --availability drain h3")
    assert "shop_db.1 may" in user.deploy(db={})
    assert len(user.data("shop_db")) == 1


@pytest.mark.parametrize(("options", "data"), [("", (3,)), ("--constraint-add node.hostname==h1", ())])
def test_a_plain_service_takes_no_volume_until_it_has_a_replica(user: User, options: str, data: Data) -> None:
    user.has("data", 3)
    assert "volume" not in user.create("--replicas 0")
    user.run(f"service update -d --replicas 1 {options} db")
    assert user.data() == [data]


@pytest.mark.parametrize("options", ["", "--constraint node.hostname==h2"])
def test_a_warning_says_that_a_replica_may_share_a_volume_with_a_container(user: User, options: str) -> None:
    user.has("data", 2, foreign_use=IN_USE)
    output = user.create(options)
    assert "db.1 may share the volume data on h2 with a running container" in output
    assert ("or start with an empty volume" in output) == (not options)
    assert len(user.data()) == 1


@pytest.mark.parametrize("command", ["service update -d --force shop_dump", "service rm shop_dump"])
def test_no_service_waits_for_the_volume_that_a_job_has_had_before_its_stack(user: User, command: str) -> None:
    user.deploy(dump=JOB)
    user.run(f"node update --availability pause {(own := user.host_of('shop_dump'))}")
    assert own != "h3"
    user.deploy(db=on("h3"))
    user.run(f"node update --availability active {own}")
    user.run(command)
    user.deploy(db=on("h3"), web=on("h3"))
    assert len(user.data("shop_web")) == 1


def test_no_service_prefers_the_volume_that_a_job_has_left(user: User) -> None:
    user.deploy(dump=JOB | on("h2"))
    user.deploy(db=on("h3"))
    user.run("service update -d --constraint-rm node.hostname==h2 shop_dump")
    assert user.host_of("shop_dump") == "h3"
    user.create("--constraint node.hostname==h2", "other", "busy")
    user.deploy(db=on("h3"), web={})
    assert user.host_of("shop_web") == "h1"


@pytest.mark.parametrize("job", ["backup", "migrate"])
@pytest.mark.parametrize("db", [{}, on("h3")])
def test_a_job_and_a_service_of_one_first_deployment_get_one_volume(
    user: User, job: str, db: dict[str, Any]
) -> None:
    user.deploy(**dict(sorted({"db": db, job: JOB}.items())))
    assert user.host_of(f"shop_{job}") == user.host_of("shop_db")


@pytest.mark.parametrize("availability", ["active", "drain"])
def test_a_service_prefers_the_volume_of_a_job_of_its_stack_and_does_not_wait(
    user: User, availability: str
) -> None:
    user.deploy(seed=JOB | on("h3"))
    user.run(f"node update --availability {availability} h3")
    output = user.deploy(seed=JOB | on("h3"), db={})
    assert len(user.data("shop_db")) == 1
    assert (user.host_of("shop_db") == "h3") == (f"shop_db.1 {EMPTY}" not in output) == (availability == "active")
