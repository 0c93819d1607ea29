"""On a simulated swarm: the leader takes over the services of a Docker Swarm, with their data."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
from support.encodings import is_encoded_as
from support.simulated.host import Container, Data, Directory, Host
from support.simulated.world import World, simulated_swarm
from support.takeover_model import service

from pyswarm.cli.shared.errors import DaemonError
from pyswarm.common.types import Cluster, Service, Volume, VolumeSpec
from pyswarm.common.types.cluster import ReservedNode
from pyswarm.common.types.service import TakeoverStage
from pyswarm.common.types.volume import ImageMount
from pyswarm.manager.consensus.state import entry

pytestmark = pytest.mark.slow

GOLDEN = Path(__file__).parents[3] / "golden/state/moved_in_v9.hex"
SERVICE_ID, ANONYMOUS = "s" * 25, "a" * 64
SETTLE_S = 30


class Mover:
    """Sends the client's requests for the service ``db``. The data of a volume is the number of its host."""

    world: World

    def started(self, host: Host, container: Container) -> None: ...
    def stopping(self, host: Host, container: Container) -> None: ...
    def deleted(self, host: Host, data: Data, is_backup: bool) -> None: ...

    def has(self, name: str, *numbers: int) -> None:
        for number in numbers:
            self.world.hosts[number].volumes[name] = Directory(data=(number,), is_foreign=True)

    def send(self, source: str = "data", **start: Any) -> None:
        """Prepares the service, or starts its replica on h2 if ``start`` has that replica's fields."""
        body = {"Spec": service("db", "data")["Spec"]}
        body["Spec"]["TaskTemplate"]["RestartPolicy"] = {"Condition": "on-failure"}
        body["Spec"]["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["Source"] = source
        if start:
            body["Start"] = {"Replicas": [{"Slot": 1, "NodeID": self.world.hosts[2].node_id, **start}]}
        self.world.post(f"/pyswarm/move-in/services/{SERVICE_ID}", body)
        self.world.wait(SETTLE_S)

    def run(self, command: str) -> None:
        outcome = self.world.pyswarm(*command.split())
        assert outcome.is_ok, outcome.output
        assert "with an empty one" not in outcome.output
        self.world.wait(SETTLE_S)

    def data(self) -> list[Data]:
        """Returns what the running tasks find in their volumes."""
        found = []
        for task in (task for task in self.world.store.view.tasks.by_service(SERVICE_ID) if task.is_serving):
            host = self.world.host(task.node_id)
            found += [host.volumes[name].data for name in host.containers[task.id].volumes.values()]
        return found


@pytest.fixture
def mover(tmp_path: Path) -> Iterator[Mover]:
    mover = Mover()
    with simulated_swarm(tmp_path, 1, mover) as mover.world:
        yield mover


def test_a_prepared_service_has_no_task(mover: Mover) -> None:
    mover.send()
    mover.send()
    assert not mover.world.store.view.tasks.by_service(SERVICE_ID)


def test_services_keep_their_virtual_ips_although_an_earlier_service_starts_its_tasks(mover: Mover) -> None:
    world, paths = (
        mover.world,
        {name: f"/pyswarm/move-in/services/{name[0] * 25}" for name in ("web", "db", "far")},
    )
    mover.run("network create -d overlay --subnet 10.0.1.0/24 front")
    # The third address is from a subnet that the network has not kept.
    former = {"web": "10.0.1.5", "db": "10.0.1.2", "far": "10.9.9.9"}
    specs = {name: service(name, count=3)["Spec"] for name in former}
    for name, spec in specs.items():
        spec["TaskTemplate"]["Networks"] = [{"Target": "front"}]
        world.post(paths[name], {"Spec": spec, "VirtualIPs": {"front": former[name]}})
    for name, spec in specs.items():
        world.post(paths[name], {"Spec": spec, "Start": {}})
        world.wait(SETTLE_S)
    mover.run("service update -d --force db")
    web, db, far = (world.store.view.services.find(name).endpoint.virtual_ips[0].addr for name in former)
    assert (web, db) == ("10.0.1.5/24", "10.0.1.2/24")
    assert far.startswith("10.0.1.")
    odd = {"Spec": service("odd")["Spec"], "VirtualIPs": {"front": "::1"}}
    with pytest.raises(DaemonError, match="invalid virtual IP"):
        world.post(f"/pyswarm/move-in/services/{SERVICE_ID}", odd)


def test_a_replica_stays_with_its_volume_although_other_hosts_have_that_name(mover: Mover) -> None:
    mover.has("data", 1, 2, 3)
    mover.send()
    mover.send(IsWanted=True)
    mover.send(IsWanted=True)
    assert mover.data() == [(2,)]
    mover.run("service update -d --force db")
    assert mover.data() == [(2,)]
    assert not mover.world.store.view.services.find("db").spec.task_template.placement.constraints


@pytest.mark.parametrize("number", [1, 2, 3])
def test_a_replica_that_did_not_run_finds_its_volume(mover: Mover, number: int) -> None:
    mover.has("data", 1, 2, 3)
    mover.send()
    mover.send(NodeID=mover.world.hosts[number].node_id, IsWanted=False)
    assert mover.data() == [(number,)]


def test_an_anonymous_volume_outlasts_an_update(mover: Mover) -> None:
    mover.has(ANONYMOUS, 2)
    mover.send("")
    mover.send("", IsWanted=True, AnonymousVolumes={"/data": ANONYMOUS})
    mover.run("service update -d --force db")
    assert mover.data() == [(2,)]


def test_a_service_whose_anonymous_volume_is_gone_does_not_start(mover: Mover) -> None:
    mover.send("")
    with pytest.raises(DaemonError, match="is gone"):
        mover.send("", IsWanted=True, AnonymousVolumes={"/data": ANONYMOUS})
    assert not mover.world.store.view.tasks.by_service(SERVICE_ID)


def test_a_replica_that_has_ended_does_not_run_again(mover: Mover) -> None:
    mover.send()
    mover.send(IsWanted=True, ExitCode=0)
    assert not mover.data()


def test_the_new_fields_are_stored_in_format_9() -> None:
    stored = (
        Cluster(id="c", reserved_nodes=(ReservedNode(id="n", token_digest="d"),)),
        Service(id="s", move_in=TakeoverStage.PREPARED),
        Volume(id="v", spec=VolumeSpec(image_mount=ImageMount("db", 1, "/data", "s"))),
    )
    for each, golden in zip(stored, GOLDEN.read_text().split(), strict=True):
        assert is_encoded_as(entry.encode_object(each), golden)
        assert entry.decode_object(entry.kind_of(each), msgspec.Raw(bytes.fromhex(golden))) == each
