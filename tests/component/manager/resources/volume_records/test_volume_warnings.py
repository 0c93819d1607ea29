"""Warnings about volumes that an update empties, or lets two tasks write to."""

from typing import Any

import pytest
from msgspec.structs import replace
from support.swarm import service_spec
from support.volume_hosts import running

from pyswarm.common.types import (
    ContainerSpec,
    Service,
    ServiceSpec,
    TaskSpec,
    UpdateConfig,
)
from pyswarm.common.types.container import Driver, Mount, VolumeOptions
from pyswarm.common.types.service import Endpoint, PortConfig
from pyswarm.manager.control.volumes.warnings import order_warnings, volume_warnings

START_FIRST = UpdateConfig(order="start-first")
PINNED = "app:1@sha256:" + "a" * 64


def volume(source: str = "data", target: str = "/data", read_only: bool = False, **options: str) -> Mount:
    driver = VolumeOptions(driver_config=Driver(name="local", options=options)) if options else None
    return Mount(type="volume", source=source, target=target, read_only=read_only, volume_options=driver)


def spec_with(*mounts: Mount, **fields: Any) -> ServiceSpec:
    container = ContainerSpec(image="postgres:16", mounts=mounts)
    return ServiceSpec(name="pg", task_template=TaskSpec(container_spec=container), **fields)


@pytest.mark.parametrize(
    ("mount", "warned"),
    [
        (volume(), True),
        (volume("data-{{.Task.Slot}}"), True),
        (volume("data-{{.Node.Hostname}}"), True),
        (volume(type="nfs", device=":/export"), True),
        (volume(read_only=True), False),
        (volume("data-{{.Task.ID}}"), False),
        (volume(type="tmpfs", device="tmpfs"), False),
        (Mount(type="tmpfs", target="/data"), False),
    ],
)
def test_start_first_is_a_risk_where_both_tasks_write_to_one_volume(mount: Mount, warned: bool) -> None:
    found = order_warnings(Service(id="s", spec=spec_with(mount, update_config=START_FIRST)))
    assert [text.partition(":")[0] for text in found] == ["service pg has the update order start-first"] * warned
    assert not any(order_warnings(Service(id="s", spec=spec_with(mount, update_config=UpdateConfig()))))


def test_the_order_of_rollbacks_counts_unless_a_host_port_makes_tasks_stop_first() -> None:
    service = Service(id="s", spec=spec_with(volume(), rollback_config=START_FIRST))
    (warning,) = order_warnings(service)
    assert "rollback order start-first: the old and the new task write to volume data" in warning
    port = PortConfig(target_port=5432, published_port=5432, publish_mode="host")
    assert not any(order_warnings(replace(service, endpoint=Endpoint(ports=(port,)))))


@pytest.mark.parametrize("is_of_image", [False, True])
def test_a_database_gets_a_notice_that_it_stops_first_in_place_of_the_warning(is_of_image: bool) -> None:
    data = volume(target="/var/lib/mysql")
    own = (volume("uploads"),) if is_of_image else (volume("uploads"), data)
    service = Service(id="s", spec=spec_with(*own, update_config=START_FIRST, rollback_config=START_FIRST))
    assert list(order_warnings(service, [data] * is_of_image)) == [
        "service pg has the update and rollback order start-first, but its old task stops first, because two "
        "writers would corrupt the data of MySQL or MariaDB at /var/lib/mysql"
    ]


@pytest.mark.parametrize(
    ("mount", "declared", "where"),
    [
        (volume(""), (), "/data"),
        (volume(""), ("/data",), "/data"),
        (volume(), ("/data/db",), "/data/db (a VOLUME of the image)"),
        (volume(target="/data/"), ("/data",), None),
        (Mount(type="tmpfs", target="/data"), ("/data/",), None),
        (volume("", read_only=True), (), None),
        (volume("", type="none", o="bind", device="/srv"), (), None),
    ],
)
def test_anonymous_volumes_are_named(mount: Mount, declared: tuple[str, ...], where: str | None) -> None:
    found = volume_warnings(Service(id="s", spec=spec_with(mount)), declared)
    expected = [f"service pg has an anonymous volume at {where}"] if where else []
    assert [text.partition(":")[0] for text in found] == expected


async def test_a_volume_of_the_image_is_found_on_a_node_and_named_except_when_scaling() -> None:
    async with running(2) as (cluster, (_, two)):
        two.engine.image_store.add("postgres:16", b"layer", Volumes={"/var/lib/postgresql/data": {}, "/logs": {}})
        client, said = cluster.client(), list[str]()
        service = await client.create_service(spec_with(), warn=said.append)
        # The database's own volume is kept.
        assert ["at /logs (a VOLUME of the image)" in text for text in said] == [True]
        forced = replace(service.spec.task_template, force_update=1)
        for spec, warnings in (
            (service.spec, 1),
            (replace(service.spec, mode=service_spec("pg", 2).mode), 0),
            (replace(service.spec, task_template=forced), 1),
            (spec_with(volume(target="/logs")), 0),
            (spec_with(labels={"pyswarm.image-volumes": "cache"}), 2),
        ):
            said.clear()
            service = await client.update_service(service.id, service.version.index, spec, warn=said.append)
            assert len(said) == warnings


@pytest.mark.parametrize(
    ("image", "other_path", "is_remembered"),
    [(PINNED, "/logs", True), (PINNED, "/other", False), ("app:1", "/logs", False)],
)
async def test_the_nodes_are_asked_only_once_about_a_pinned_image_on_which_they_agree(
    image: str, other_path: str, is_remembered: bool
) -> None:
    async with running(2) as (cluster, hosts):
        for host, path in zip(hosts, ("/logs", other_path), strict=True):
            host.engine.image_store.add(image, b"layer", Volumes={path: {}})
        client, said = cluster.client(), list[str]()
        spec = ServiceSpec(name="app", task_template=TaskSpec(container_spec=ContainerSpec(image=image)))
        service = await client.create_service(spec)
        for host in hosts:
            host.engine.image_store.add(image, b"layer", Volumes={"/new": {}})
        await client.update_service(service.id, service.version.index, spec, warn=said.append)
        (warning,) = said
        assert f"at {'/logs' if is_remembered else '/new'} (a VOLUME of the image)" in warning


async def test_the_warning_is_about_the_services_own_build_after_another_has_taken_its_name() -> None:
    async with running(1) as (cluster, (host,)):
        images, client, said = host.engine.image_store, cluster.client(), list[str]()
        images.add("app:1", b"layer", Volumes={"/logs": {}})
        spec = ServiceSpec(name="app", task_template=TaskSpec(container_spec=ContainerSpec(image="app:1")))
        created = await client.create_service(spec)

        def pin(tx: Any) -> None:
            stored = tx.view.services.find(created.id)
            extras = replace(stored.spec.pyswarm, image_key=images.key("app:1"))
            tx.update(replace(stored, spec=replace(stored.spec, pyswarm=extras)))

        await cluster.store.update(pin)
        images.images["app:old"] = images.images["app:1"]
        images.add("app:1", b"layer", Volumes={"/new": {}})
        service = await client.get_service(created.id)
        await client.update_service(service.id, service.version.index, spec, warn=said.append)
        (warning,) = said
        assert "at /logs (a VOLUME of the image)" in warning
