"""On a simulated swarm: the volumes that one task writes share the rounds of their standbys."""

from unittest import mock

from support.simulated.host import Host
from support.simulated.jobs import Job
from support.simulated.world import World

from pyswarm.common.errors import Unavailable
from pyswarm.common.types.replication import ReplicaOrder

NAMES = ("app_data", "app_wal")
LABELS = {"pyswarm.size": "1G", "pyswarm.standby": "1", "pyswarm.backup-every": "0"}


def deployed(world: World, wal: str = "wal:/wal") -> Host:
    service = {"image": "db", "pull_policy": "never", "volumes": ["data:/data", wal]}
    world.write_project({"db": service}, {name: {"labels": dict(LABELS)} for name in ("data", "wal")})
    assert world.pyswarm("compose", "up", "-d").is_ok
    world.wait(60)
    return next(host for host in world.hosts if NAMES[0] in host.volumes)


def write(world: World, host: Host, number: int) -> None:
    for name in NAMES:
        host.volumes[name].data = (number,)
    world.wait(40)


def test_a_host_that_dies_between_two_transfers_fails_over_to_one_moment(world: World) -> None:
    host, receive = deployed(world), Job.replica_receive
    write(world, host, 1)

    def without_wal(job: Job, order: ReplicaOrder) -> None:
        if order.name == "app_wal":
            raise Unavailable("the stream has ended")
        receive(job, order)

    with mock.patch.object(Job, "replica_receive", without_wal):
        write(world, host, 2)
        world.run(world.lose(host, for_good=True))
    (moment,) = {volume.replication.copied_at for volume in world.store.view.volumes.values()}
    assert moment is not None
    world.wait(30)
    assert world.pyswarm("node", "failover", "-f", host.name).is_ok
    assert [each.volumes[name].data for each in world.hosts for name in NAMES if each.volumes] == [(1,), (1,)]


def test_a_new_volume_holds_up_no_standby_until_it_has_one(world: World) -> None:
    host, receive = deployed(world, "wal:/wal:ro"), Job.replica_receive
    service = {"image": "db", "pull_policy": "never", "volumes": ["data:/data", "wal:/wal", "new:/new"]}
    world.write_project({"db": service}, {name: {"labels": dict(LABELS)} for name in ("data", "wal", "new")})

    def without_new(job: Job, order: ReplicaOrder) -> None:
        if order.name == "app_new":
            raise Unavailable("the stream has ended")
        receive(job, order)

    with mock.patch.object(Job, "replica_receive", without_new):
        assert world.pyswarm("compose", "up", "-d").is_ok
        world.wait(40)
        write(world, host, 1)
    assert [each.data for other in world.hosts for each in other.standbys.values()].count((1,)) == 2
    world.wait(70)
    assert len({volume.replication.copied_at for volume in world.store.view.volumes.values()}) == 1


def test_a_read_only_volume_is_copied_on_its_own(world: World) -> None:
    with mock.patch.object(Job, "replica_snapshot", side_effect=AssertionError):
        write(world, deployed(world, "wal:/wal:ro"), 1)
    assert [each.data for host in world.hosts for each in host.standbys.values()] == [(1,), (1,)]
