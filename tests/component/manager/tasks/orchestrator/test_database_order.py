"""A database never runs beside its replacement, whatever the order says, in virtual time."""

from typing import Any

import pytest
from msgspec.structs import replace
from support.swarm import SETTLE_S, Swarm, service_spec
from support.user import User

from pyswarm.common.docker.image_volumes import with_volumes
from pyswarm.common.docker.labels import PROJECT_LABEL
from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.types import (
    GlobalService,
    Mount,
    NodeAvailability,
    Placement,
    ServiceMode,
    ServiceSpec,
    UpdateConfig,
)
from pyswarm.common.types.container import Driver, VolumeOptions
from pyswarm.common.types.service import ServiceExtras
from pyswarm.common.types.task import ContainerTraits
from pyswarm.manager.tasks.rebalance.movable import why_stays

DATA = "/var/lib/postgresql/data"
START_FIRST = UpdateConfig(order="start-first")
NFS = VolumeOptions(driver_config=Driver(name="local", options={"type": "nfs", "device": ":/db"}))
VOLUME, BIND = Mount(type="volume", source="db", target=DATA), Mount(type="bind", source="/srv/db", target=DATA)
DATABASES: dict[str, dict[str, Any]] = {
    "volume": {"mount": VOLUME},
    "volume of the slot": {"mount": replace(VOLUME, source="db-{{.Task.Slot}}")},
    "free placement": {"mount": VOLUME, "pyswarm": ServiceExtras(volume_placement="free")},
    "bind mount": {"mount": BIND},
    "file server": {"mount": replace(VOLUME, volume_options=NFS)},
    "file server without a name": {"mount": replace(VOLUME, source="", volume_options=NFS)},
    "PGDATA": {"mount": replace(BIND, target="/pg"), "env": ("PGDATA=/pg/data",)},
}
OTHERS = {
    "uploads": replace(VOLUME, target="/uploads"),
    "read-only": replace(VOLUME, read_only=True),
    "anonymous": replace(VOLUME, source=""),
    "volume of the task": replace(VOLUME, source="db-{{.Task.ID}}"),
    "tmpfs": Mount(type="tmpfs", target=DATA),
}


def spec_of(image: str, mount: Mount | None = None, env: tuple[str, ...] = (), **more: Any) -> ServiceSpec:
    spec = service_spec("db", 1, image, update_config=START_FIRST, rollback_config=START_FIRST, **more)
    container = replace(spec.task_template.container_spec, mounts=(mount,) if mount else (), env=env)
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))


async def create(swarm: Swarm, user: User, spec: ServiceSpec) -> None:
    await user.actions.create(spec)
    await swarm.clock.advance(SETTLE_S)
    swarm.agents.stop_s = 2.0


async def update(swarm: Swarm, user: User, spec: ServiceSpec) -> None:
    await user.actions.update("db", user.service("db").version.index, spec)
    await swarm.clock.advance(60)


def most_running(swarm: Swarm, user: User) -> int:
    return swarm.agents.most_running[user.service("db").id]


@pytest.mark.parametrize("kind", DATABASES)
async def test_a_database_stops_first_in_an_update_and_a_rollback(swarm: Swarm, user: User, kind: str) -> None:
    await create(swarm, user, spec_of("db:1", **DATABASES[kind]))
    await update(swarm, user, spec_of("db:2", **DATABASES[kind]))
    assert user.status("db")[0] == "completed"
    await user.roll_back("db")
    await swarm.clock.advance(60)
    assert (user.status("db")[0], most_running(swarm, user)) == ("rollback_completed", 1)


@pytest.mark.parametrize("kind", OTHERS)
async def test_other_mounts_keep_start_first(swarm: Swarm, user: User, kind: str) -> None:
    await create(swarm, user, spec_of("db:1", OTHERS[kind]))
    await update(swarm, user, spec_of("db:2", OTHERS[kind]))
    assert (user.status("db")[0], most_running(swarm, user)) == ("completed", 2)


@pytest.mark.parametrize("targets", [(DATA, "/data"), ("/data", DATA)])
async def test_one_release_that_is_a_database_is_enough(
    swarm: Swarm, user: User, targets: tuple[str, str]
) -> None:
    await create(swarm, user, spec_of("db:1", replace(VOLUME, target=targets[0])))
    await update(swarm, user, spec_of("db:2", replace(VOLUME, target=targets[1])))
    assert (user.status("db")[0], most_running(swarm, user)) == ("completed", 1)


async def test_a_global_database_stops_first_on_each_node(swarm: Swarm, user: User) -> None:
    mode = ServiceMode(everywhere=GlobalService())
    await create(swarm, user, spec_of("db:1", VOLUME, mode=mode))
    await update(swarm, user, spec_of("db:2", VOLUME, mode=mode))
    assert (user.status("db")[0], most_running(swarm, user)) == ("completed", len(swarm.store.view.nodes))


async def test_a_volume_of_the_image_counts(swarm: Swarm, user: User) -> None:
    labels = {PROJECT_LABEL: "shop"}
    await create(swarm, user, replace(spec_of("db:1"), labels=labels))
    await swarm.store.update(lambda tx: tx.update(with_volumes(user.wanted("db")[0], {DATA: "db-data"})))
    await update(swarm, user, replace(spec_of("db:2"), labels=labels))
    assert (user.status("db")[0], most_running(swarm, user)) == ("completed", 1)


async def test_a_database_that_hangs_is_waited_for(swarm: Swarm, user: User) -> None:
    await create(swarm, user, spec_of("db:1", BIND))
    swarm.agents.hung.add(user.wanted("db")[0].id)
    await update(swarm, user, spec_of("db:2", BIND))
    await swarm.clock.advance(120)
    assert (user.states("db"), most_running(swarm, user)) == (["ready"], 1)


@pytest.mark.parametrize("kind", ["free placement", "bind mount", "file server"])
async def test_a_database_stops_first_in_a_drain_and_is_not_rebalanced(
    swarm: Swarm, user: User, kind: str
) -> None:
    await create(swarm, user, spec_of("db:1", **DATABASES[kind]))
    (old,) = user.wanted("db")
    inspected = replace(old, status=replace(old.status, traits=ContainerTraits()))
    node = swarm.store.view.nodes.find(old.node_id)
    db = user.service("db")
    assert why_stays(db, versions_of(db).newest, [inspected], node, {}) == "it has a volume or a bind mount"
    await swarm.agents.set_availability(old.node_id, NodeAvailability.DRAIN, "start-first")
    await swarm.clock.advance(30)
    assert (user.states("db"), most_running(swarm, user)) == (["running"], 1)
    stop_reason = swarm.store.view.tasks.find(old.id).stop_reason
    assert stop_reason == "node drained (its database must not have two writers)"


@pytest.mark.parametrize("kind", ["free placement", "bind mount", "file server"])
@pytest.mark.parametrize("mode", [{}, {"mode": ServiceMode(everywhere=GlobalService())}], ids=["one", "global"])
async def test_a_database_stops_first_on_a_node_that_returns_after_an_update(
    swarm: Swarm, user: User, kind: str, mode: dict[str, Any]
) -> None:
    more = {"placement": Placement(constraints=("node.hostname==h1",)), **DATABASES[kind], **mode}
    await create(swarm, user, spec_of("db:1", **more))
    (old,) = user.wanted("db")
    await swarm.agents.lose(old.node_id)
    await update(swarm, user, spec_of("db:2", **more))
    await swarm.agents.heal(old.node_id)
    await swarm.clock.advance(60)
    (new,) = user.wanted("db")
    assert (new.spec.container_spec.image, new.is_serving, most_running(swarm, user)) == ("db:2", True, 1)


async def test_a_database_waits_for_that_of_a_removed_service_on_its_path(swarm: Swarm, user: User) -> None:
    spec = spec_of("db:1", BIND, placement=Placement(constraints=("node.hostname==h1",)))
    await create(swarm, user, spec)
    swarm.agents.stop_s = 8.0
    await swarm.store.update(lambda tx: tx.delete(user.service("db")))
    await user.actions.create(spec)
    await swarm.clock.advance(4)
    assert user.states("db") == ["pending"]
    await swarm.clock.advance(20)
    assert user.states("db") == ["running"]


async def test_a_database_waits_for_that_of_a_removed_service_on_another_node(swarm: Swarm, user: User) -> None:
    mount = DATABASES["file server"]["mount"]
    await create(swarm, user, spec_of("db:1", mount, placement=Placement(constraints=("node.hostname==h1",))))
    swarm.agents.stop_s = 8.0
    await swarm.store.update(lambda tx: tx.delete(user.service("db")))
    await user.actions.create(spec_of("db:1", mount, placement=Placement(constraints=("node.hostname==h2",))))
    await swarm.clock.advance(4)
    assert user.states("db") == ["pending"]
    await swarm.clock.advance(20)
    assert user.states("db") == ["running"]


async def test_a_prepared_successor_waits_for_a_database_whose_node_falls_silent(swarm: Swarm, user: User) -> None:
    mount = DATABASES["file server"]["mount"]
    await create(swarm, user, spec_of("db:1", mount, placement=Placement(constraints=("node.hostname==h1",))))
    (old,) = user.wanted("db")
    swarm.agents.hung.add(old.id)
    await update(swarm, user, spec_of("db:2", mount, placement=Placement(constraints=("node.hostname==h2",))))
    await swarm.agents.lose(old.node_id)
    await swarm.clock.advance(120)
    assert user.states("db") == ["ready"]
