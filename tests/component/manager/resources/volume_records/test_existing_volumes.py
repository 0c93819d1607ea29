"""A new service of a stack finds the volumes that were there before the swarm."""

from functools import partial

import pytest
from msgspec.structs import replace
from support.managers import TestCluster
from support.volume_hosts import SERVICE, running

from pyswarm.common.docker.labels import PROJECT_LABEL, STACK_LABEL
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import ContainerSpec, ServiceSpec, Task, TaskSpec
from pyswarm.common.types.container import Mount, VolumeOptions
from pyswarm.common.types.service import Placement, ReplicatedMode, ServiceMode
from pyswarm.common.types.volume import ImageMount
from pyswarm.manager.control.services import ServiceChanges
from pyswarm.manager.control.volumes.existing import find_existing
from pyswarm.manager.resources.volume_records import VolumeIndex

STACK = {STACK_LABEL: "shop"}
PROJECT = {**STACK, PROJECT_LABEL: "shop"}


def spec(name: str, labels: dict[str, str], *constraints: str) -> ServiceSpec:
    mount = Mount(type="volume", source="shop_data", target="/data", volume_options=VolumeOptions(labels=STACK))
    container = ContainerSpec(image="db", mounts=(mount,))
    template = TaskSpec(container_spec=container, placement=Placement(constraints=constraints))
    return ServiceSpec(name=name, labels=labels, task_template=template)


async def hosts_of(cluster: TestCluster, wanted: ServiceSpec) -> list[str]:
    """Creates the service. Returns where its task has to run."""
    await cluster.client(0).create_service(wanted)
    view = cluster.store.view
    service, index = view.services.find(wanted.name), VolumeIndex(view.volumes.values(), view.services.values())
    task = Task(id="t", service_id=service.id, service_name=wanted.name, slot=1, spec=wanted.task_template)
    names = {node.id: node.description.hostname for node in view.nodes.values()}
    return [names[n] for n in index.nodes_for(task) or ()]


async def warnings_about(cluster: TestCluster, wanted: ServiceSpec) -> list[str]:
    """Creates the service, and returns the warnings."""
    existing = await find_existing(cluster.store.view, cluster.managers[0].queries, wanted, None)
    return (await ServiceChanges(cluster.store, SystemClock()).create(wanted, existing=existing)).warnings


async def test_a_project_runs_where_the_only_volume_is_and_owns_it() -> None:
    async with running(3) as (cluster, hosts):
        hosts[1].has("shop_data")
        assert await hosts_of(cluster, spec("shop_db", PROJECT)) == ["h2"]
        (volume,) = cluster.store.view.volumes.values()
        assert volume.spec.labels == STACK


async def test_each_service_of_a_stack_goes_to_that_host() -> None:
    async with running(3) as (cluster, hosts):
        hosts[2].has("shop_data")
        for name in ("shop_db", "shop_dump"):
            assert await hosts_of(cluster, spec(name, STACK)) == ["h3"]


async def test_a_service_that_may_not_run_beside_the_first_user_of_a_volume_gets_its_own() -> None:
    async with running(2) as (cluster, hosts):
        hosts[1].has("shop_data")
        assert await hosts_of(cluster, spec("shop_db", STACK)) == ["h2"]
        assert await hosts_of(cluster, spec("shop_web", STACK, "node.hostname==h1")) == []


async def test_a_stack_is_not_led_to_a_volume_that_docker_compose_still_uses() -> None:
    async with running(2) as (cluster, hosts):
        labels = {"com.docker.compose.project": "shop"}
        hosts[1].has("shop_data", labels=labels, used_by=("old",), has_running_user=True)
        _, name, error = await cluster.client().check_stack([], [], [spec("shop_db", STACK)])
        assert (name, "containers on h2 use Docker Compose's volume shop_data" in error) == ("shop_db", True)
        with pytest.raises(FailedPrecondition, match="containers on h2 use Docker Compose's volume shop_data"):
            await hosts_of(cluster, spec("shop_db", STACK))
        # As after "docker compose stop", which was enough for release 0.4.
        hosts[1].has("shop_data", labels=labels, used_by=("old",))
        assert await hosts_of(cluster, spec("shop_db", STACK)) == ["h2"]
        hosts[1].has("shop_data", labels=labels, used_by=("task",), has_running_user=True)
        assert await hosts_of(cluster, spec("shop_dump", STACK)) == ["h2"]


@pytest.mark.parametrize("by_constraint", [True, False])
async def test_a_constraint_or_an_adoption_chooses_among_several(by_constraint: bool) -> None:
    async with running(3) as (cluster, hosts):
        for host in hosts[1:]:
            host.has("shop_data")
        if not by_constraint:
            await cluster.client(0).adopt_volume("shop_data", "h3", "")
        wanted = spec("shop_db", PROJECT, *["node.hostname==h3"] * by_constraint)
        assert await hosts_of(cluster, wanted) == ["h3"]


async def test_an_adoption_without_a_slot_may_be_repeated() -> None:
    async with running(1) as (cluster, (host,)):
        host.has("shop_data")
        await cluster.client(0).adopt_volume("shop_data", "h1", "")
        (adopted,) = cluster.store.view.volumes.values()
        await cluster.client(0).adopt_volume("shop_data", "h1", "")
        assert [volume.uid for volume in cluster.store.view.volumes.values()] == [adopted.uid]


async def test_a_stack_is_warned_of_several_volumes_and_of_silent_hosts() -> None:
    async with running(2) as (cluster, hosts):
        await cluster.add_worker("silent")
        (warning,) = await warnings_about(cluster, spec("shop_db", STACK))
        assert warning.startswith("silent did not answer, and may have a volume shop_data")
        for host in hosts:
            host.has("shop_data")
        (warning,) = await warnings_about(cluster, spec("shop_web", STACK))
        assert warning.startswith("there is a volume shop_data on each of h1, h2, and shop_web.1 takes that on h1")


async def test_an_anonymous_volume_goes_to_a_slot_also_when_that_is_repeated() -> None:
    async with running(1) as (cluster, (host,)):
        host.has("a" * 64)
        adopt = partial(cluster.client(0).adopt_volume, "a" * 64, "h1")
        await adopt("shop/shop_db.1:/data")
        (volume,) = cluster.store.view.volumes.values()
        assert (volume.spec.image_mount, volume.has_data) == (
            ImageMount(service_name="shop_db", slot=1, target="/data"),
            True,
        )
        claims = (replace(volume.claims[0], service_id=SERVICE),)
        await cluster.store.update(lambda tx: tx.update(replace(tx.view.volumes.find(volume.id), claims=claims)))
        await adopt("shop/shop_db.1:/data")
        with pytest.raises(FailedPrecondition, match="has the data of shop_db"):
            await adopt("shop/shop_other.1:/data")


async def test_replicas_whose_volumes_are_not_looked_up_cause_a_warning() -> None:
    container = ContainerSpec(image="db", mounts=(Mount(type="volume", source="d{{.Task.Slot}}", target="/d"),))
    mode = ServiceMode(replicated=ReplicatedMode(replicas=101))
    wanted = replace(spec("shop_db", STACK), task_template=TaskSpec(container_spec=container), mode=mode)
    async with running(1) as (cluster, (host,)):
        host.has("d2")
        (warning,) = await warnings_about(cluster, wanted)
    assert "only 100 replicas" in warning
