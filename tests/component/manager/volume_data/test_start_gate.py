"""On a simulated swarm: a task gets the data that it is owed, or waits until the user has chosen."""

import re
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import pytest
from support.simulated.host import Container, Data, Host
from support.simulated.world import World, simulated_swarm

from pyswarm.manager.resources.volume_records.locations import Namesakes
from pyswarm.manager.resources.volume_records.presence import INTERVAL_S
from pyswarm.manager.resources.volume_records.start_gate import StartGate

pytestmark = pytest.mark.slow

SETTLE_S = 30
ON_H1, ON_H2 = "--constraint node.hostname==h1", "--constraint node.hostname==h2"


class User:
    """Runs services outside Compose projects that mount the volume ``data``."""

    world: World

    def started(self, host: Host, container: Container) -> None: ...
    def stopping(self, host: Host, container: Container) -> None: ...
    def deleted(self, host: Host, data: Data, is_backup: bool) -> None: ...

    def run(self, command: str) -> str:
        outcome = self.world.pyswarm(*command.split())
        assert outcome.is_ok, outcome.output
        self.world.wait(SETTLE_S)
        return outcome.output

    def create(self, name: str = "db", options: str = "", mount: str = "source=data") -> None:
        self.run(f"service create -d --no-resolve-image --name {name} --mount {mount},target=/data {options} db")

    def leave_data(self, options: str = ON_H1, mount: str = "source=data") -> None:
        """Runs the service ``db``, writes its host's number into each of its volumes, and removes the service."""
        self.create("db", options, mount)
        for number, host in enumerate(self.world.hosts):
            for name in (name for each in host.containers.values() for name in each.volumes.values()):
                host.volumes[name].data = (number,)
        self.run("service rm db")

    def back_up(self, ref: str) -> str:
        return re.findall(r"^[0-9a-z]{12,25}$", self.run(f"volume backup {ref}"), re.MULTILINE)[-1]

    def lose(self, hostname: str) -> None:
        self.world.run(self.world.lose(self.world.host(hostname)))
        self.world.wait(SETTLE_S)

    def data(self, service: str = "db") -> list[Data]:
        """Returns what the service's running tasks find in their volumes, in the order of their slots."""
        view = self.world.store.view
        tasks = sorted(view.tasks.by_service(view.services.find(service).id), key=lambda task: task.slot)
        found = []
        for task in (task for task in tasks if task.is_serving):
            host = self.world.host(task.node_id)
            found += [host.volumes[name].data for name in host.containers[task.id].volumes.values()]
        return found

    def error(self, service: str = "db") -> str:
        view = self.world.store.view
        tasks = view.tasks.by_service(view.services.find(service).id)
        (waiting,) = (task for task in tasks if task.is_wanted and not task.is_placed)
        return waiting.status.err

    def choose(self, words: str, service: str = "db") -> None:
        """Runs the commands with these words that the waiting task's error suggests."""
        commands = [each for each in re.findall(r"'pyswarm ([^']*)'", self.error(service)) if words in each]
        assert commands, self.error(service)
        for command in commands:
            self.run(command)


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    user = User()
    with simulated_swarm(tmp_path, 1, user) as user.world:
        yield user


@pytest.fixture
def blind_scheduler(monkeypatch: pytest.MonkeyPatch) -> None:
    """Leaves the gate as the only one who knows where data is."""
    monkeypatch.setattr(Namesakes, "locate", lambda *_: None)


@pytest.fixture(params=["scheduler", "gate alone"])
def either(request: pytest.FixtureRequest) -> None:
    """Runs a test as it is, and with a scheduler that does not know where data is."""
    if request.param == "gate alone":
        request.getfixturevalue("blind_scheduler")


@pytest.mark.parametrize("recovery", ["node failover --force h3", "backup recover --force h3"])
def test_a_restored_volume_of_a_removed_node_is_recovered_for_its_waiting_task(user: User, recovery: str) -> None:
    user.leave_data()
    backup_id = user.back_up("h1/data")
    user.run(f"volume restore {backup_id} h3/ledger")
    user.run("volume backup h3/ledger")
    user.lose("h3")
    user.create("ledger", "--constraint node.hostname!=h1 --constraint node.role==worker", "source=ledger")
    user.run("node rm --force h3")
    assert user.data("ledger") == []
    assert "ledger" in user.world.pyswarm("node", "failover", "--dry-run", "h3").output.partition("SERVICE")[2]
    user.run(recovery)
    assert user.data("ledger") == [(1,)]


@pytest.mark.usefixtures("either")
@pytest.mark.parametrize("name", ["db", "renamed"])
def test_a_new_service_waits_for_the_data_that_a_removed_one_has_left(user: User, name: str) -> None:
    user.leave_data()
    user.lose("h1")
    user.create(name)
    assert user.data(name) == []
    assert re.search("the data of volume data .*is on h1", user.error(name))
    user.choose("volume rm", name)
    assert user.data(name) == [()]


def test_each_report_names_the_data_and_the_choices(user: User) -> None:
    user.leave_data()
    user.create("other", ON_H2)
    for command in ("service ps --no-trunc other", "service why other", "status", "service update --force other"):
        output = " ".join(user.world.pyswarm(*command.split()).output.split())
        assert "data of volume data (slot 1) is on h1" in output, command
        assert "'pyswarm volume move h1/data h2', or start empty with 'pyswarm volume rm h1/data'" in output
    user.run("volume move h1/data h2")
    assert user.data("other") == [(1,)]


@pytest.mark.parametrize("mount", ["source=data", "source=data,volume-opt=size=1G"])
def test_a_service_can_start_empty_while_the_data_stays(user: User, mount: str) -> None:
    user.leave_data(mount=mount)
    user.create("db", ON_H2, mount)
    user.choose("--volume-placement")
    assert (user.data(), user.world.host("h1").volumes["data"].data) == ([()], (1,))
    user.run("service update --force db")
    assert user.data() == [()]


@pytest.mark.usefixtures("either")
def test_a_volume_that_its_host_has_lost_is_not_made_again(user: User) -> None:
    user.leave_data()
    del user.world.host("h1").volumes["data"]
    user.world.wait(INTERVAL_S)
    user.create("db", ON_H1)
    assert user.data() == []
    user.choose("volume rm")
    assert user.data() == [()]


def test_a_loss_that_the_leader_has_not_noticed_yet_is_no_empty_start(user: User) -> None:
    user.leave_data()
    del user.world.host("h1").volumes["data"]
    user.create("db", ON_H1)
    assert "volume data is missing on h1" in user.error()


def test_a_new_host_with_the_name_of_a_removed_node_has_the_data_only_if_the_user_says_so(user: User) -> None:
    user.leave_data()
    user.lose("h1")
    user.run("node rm --force h1")
    host = user.world.host("h1")
    user.world.bring_back(host)
    host.proofs.clear()
    user.create("db", ON_H1)
    assert user.data() == []
    (adopt,) = re.findall("pyswarm (volume adopt .*)", user.run("service why db"))
    user.run(adopt)
    assert user.data() == [(1,)]


@pytest.mark.usefixtures("either")
@pytest.mark.parametrize("replicas", [1, 3])
def test_an_unused_copy_is_owed_to_one_replica(user: User, replicas: int) -> None:
    user.leave_data()
    user.lose("h1")
    user.create("other", f"--replicas {replicas}")
    assert user.data("other") == [()] * (replicas - 1)
    assert "is on h1" in user.error("other")


@pytest.mark.usefixtures("either")
def test_a_name_from_a_template_is_owed_to_the_replica_that_mounts_it(user: User) -> None:
    user.leave_data(mount="source=data-1")
    user.lose("h1")
    user.create("other", "--replicas 3", "source=data-{{.Task.Slot}}")
    assert "volume data-1" in user.error("other")


@pytest.mark.usefixtures("either")
def test_a_volume_that_its_service_no_longer_mounts_is_unused(user: User) -> None:
    user.create("db", ON_H1)
    user.run("service update -d --mount-rm /data db")
    user.create("other", ON_H2)
    assert "is on h1" in user.error("other")


@pytest.mark.parametrize("limit", ["", "--replicas-max-per-node 1"])
def test_replicas_keep_their_volumes_through_scaling_and_removal(user: User, limit: str) -> None:
    workers = f"--constraint node.role==worker {limit}"
    user.leave_data(f"--replicas 2 {workers}")
    user.create("db", workers)
    (first,) = user.data()
    user.run("service scale -d db=3")
    assert user.data()[0] == first
    assert (len(set(user.data())), user.data()[2]) == (3, ())
    before = user.data()
    user.run("service rm db")
    user.create("other", f"--replicas 3 {workers}")
    assert sorted(user.data("other")) == sorted(before)


def test_one_replica_takes_any_of_the_unused_copies_that_it_can_reach(user: User) -> None:
    user.leave_data("--replicas 3 --constraint node.role==worker")
    user.lose("h1")
    user.lose("h3")
    user.create("other")
    assert user.data("other") == [(2,)]


def test_a_restored_volume_does_not_draw_replicas_from_their_own_data(user: User) -> None:
    user.leave_data("--replicas 2 --constraint node.role==worker --constraint node.hostname!=h3")
    user.back_up("h1/data")
    user.lose("h1")
    user.run("node failover --force h1")
    user.create("db", "--replicas 2")
    assert sorted(user.data()) == [(1,), (2,)]


def test_a_volume_that_was_restored_after_the_removal_replaces_the_lost_one(user: User) -> None:
    user.leave_data()
    backup_id = user.back_up("h1/data")
    user.lose("h1")
    user.create()
    user.run(f"volume restore {backup_id} h2/data")
    assert user.data() == [(1,)]


@pytest.mark.parametrize(
    ("earlier", "later", "mount"),
    [
        ("", "--volume-placement free", "source=data"),
        ("", "--mode global", "source=data"),
        ("", "--mode replicated-job", "source=data"),
        ("--mode global", "", "source=data"),
        ("", "", "source=data,volume-opt=cache=true"),
        ("", "", "source=data,volume-opt=device=/srv/data,volume-opt=o=bind,volume-opt=type=none"),
        ("", "", "source=data-{{.Node.ID}}"),
    ],
)
def test_a_task_that_is_owed_nothing_starts_elsewhere(user: User, earlier: str, later: str, mount: str) -> None:
    user.leave_data(f"{ON_H1} {earlier}", mount)
    user.create("db", f"{ON_H2} {later}", mount)
    assert user.world.host("h2").containers


def test_the_volume_of_another_stack_is_owed_only_to_a_mount_that_makes_none_of_its_own(user: User) -> None:
    of_stack = "source=data,volume-label=com.docker.stack.namespace="
    user.leave_data(mount=f"{of_stack}shop")
    user.create("tool", ON_H2)
    user.create("blog", "--constraint node.hostname==h3", f"{of_stack}blog")
    assert (user.data("tool"), user.data("blog")) == ([], [()])


@pytest.mark.usefixtures("blind_scheduler")
def test_the_gate_alone_keeps_a_new_service_of_a_project_from_starting_empty(user: User) -> None:
    service = {"image": "db", "pull_policy": "never", "volumes": ["data:/data"]}
    user.world.write_project({"db": service}, {"data": {}})
    user.run("compose up -d")
    user.world.write_project({"db": service, "dump": service}, {"data": {}})
    user.world.pyswarm("compose", "up", "-d")
    user.world.wait(SETTLE_S)
    assert "the data of volume app_data is on" in user.error("app_dump")


def test_a_sidecar_waits_with_the_service_whose_data_it_joins(user: User) -> None:
    apart = {"replicas": 2, "placement": {"max_replicas_per_node": 1, "constraints": ["node.role==worker"]}}
    db = {"image": "db", "pull_policy": "never", "volumes": ["data:/data"], "deploy": apart}
    sidecar = {"image": "db", "pull_policy": "never", "network_mode": "service:db", "deploy": {"replicas": 2}}
    user.world.write_project({"db": db, "vpn": sidecar}, {"data": {}})
    user.run("compose up -d")
    lost, kept = (host for host in user.world.hosts if host.containers)
    user.run("compose down")
    user.lose(lost.name)
    user.world.pyswarm("compose", "up", "-d")
    user.world.wait(SETTLE_S)
    assert [(host, len(host.containers)) for host in user.world.hosts if host.containers] == [(kept, 2)]


def test_a_volume_that_no_container_has_made_is_owed_to_nobody(user: User) -> None:
    user.world.run(user.world.lose(user.world.host("h1")))
    user.create("db", ON_H1)
    user.run("service rm db")
    user.world.bring_back(user.world.host("h1"))
    user.create("db", ON_H2)
    assert user.data() == [()]


def is_gate_asked_after_an_unrelated_change(user: User) -> bool:
    with mock.patch.object(StartGate, "refusal", autospec=True, side_effect=StartGate.refusal) as refusal:
        # Any change of the store wakes the scheduler, but a new network cannot open the gate.
        user.run("network create --driver overlay unrelated")
    return refusal.called


@pytest.mark.usefixtures("blind_scheduler")
def test_a_refusal_of_the_gate_is_not_retried_until_something_changes(user: User) -> None:
    user.leave_data()
    user.create("db", ON_H2)
    assert not is_gate_asked_after_an_unrelated_change(user)
    user.run("volume move h1/data h2")
    assert user.data() == [(1,)]


def test_the_sidecar_of_a_refused_task_is_not_retried_until_something_changes(user: User) -> None:
    db = {"image": "db", "pull_policy": "never", "volumes": ["data:/var/lib/postgresql/data"]}
    sidecar = {"image": "db", "pull_policy": "never", "network_mode": "service:postgres"}
    user.world.write_project({"db": db}, {"data": {}})
    user.run("compose up -d")
    (host,) = (host for host in user.world.hosts if host.containers)
    host.stop_s = 600
    user.run("service rm app_db")
    user.world.write_project({"postgres": db, "vpn": sidecar}, {"data": {}})
    user.world.pyswarm("compose", "up", "-d", "--wait-timeout", "10")
    user.world.wait(SETTLE_S)
    assert "has yet to stop" in user.error("app_postgres")
    assert not is_gate_asked_after_an_unrelated_change(user)
    user.world.wait(host.stop_s)
    assert len(host.containers) == 2
