"""While an update is paused, the replacement of an old task keeps the old settings, and a new task
inherits the old task's open ports. In virtual time.
"""

from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from msgspec.structs import replace
from support.swarm import SETTLE_S, Swarm, service_spec
from support.user import User

from pyswarm.common.causes import TaskCause
from pyswarm.common.docker.labels import EXPOSE_LABEL, PORTS_ALLOW_LABEL, PROJECT_LABEL
from pyswarm.common.docker.recorded_paths import PATHS_LABEL, PathUse, encode_paths
from pyswarm.common.services.published_ports import allowed_at_creation
from pyswarm.common.types import (
    EndpointSpec,
    FileTarget,
    GlobalService,
    Mount,
    NodeAvailability,
    Placement,
    PortConfig,
    RestartPolicy,
    Secret,
    SecretReference,
    SecretSpec,
    ServiceMode,
    ServiceSpec,
    Task,
    TaskState,
    UpdateConfig,
    timestamp,
)
from pyswarm.common.types.deployment import Deployment, DeploymentNote, DeploymentSpec
from pyswarm.common.types.service import CANARY_LABEL, ServiceExtras
from pyswarm.common.types.task import ContainerTraits
from pyswarm.manager.monitoring.status.services import examine, service_problem
from pyswarm.manager.tasks.orchestrator.replacement import replace_tasks

START_FIRST, STOP_FIRST = UpdateConfig(order="start-first"), UpdateConfig()
VOLUME = Mount(type="volume", source="uploads", target="/v")
BIND = Mount(type="bind", source="/srv/uploads", target="/v")
ONE_NODE = Placement(constraints=("node.hostname==h1",))
SECRET = SecretReference(secret_id="key", secret_name="key", file=FileTarget(name="key"))


def spec_of(image: str, replicas: int = 1, labels: dict[str, str] | None = None, **more: Any) -> ServiceSpec:
    of_container = {name: more.pop(name) for name in ("mounts", "secrets") if name in more}
    spec = service_spec("web", replicas, image, **{"update_config": START_FIRST, **more})
    container = replace(spec.task_template.container_spec, **of_container)
    return replace(spec, labels=labels or {}, task_template=replace(spec.task_template, container_spec=container))


class Site:
    """The service ``web``, and what happens to it."""

    def __init__(self, swarm: Swarm, user: User) -> None:
        self.swarm, self.user = swarm, user

    async def create(self, spec: ServiceSpec) -> None:
        await self.user.actions.create(spec, "old login")
        await self.swarm.clock.advance(SETTLE_S)

    async def update(self, spec: ServiceSpec, wait_s: float = 20) -> None:
        await self.user.actions.update("web", self.user.service("web").version.index, spec, "new login")
        await self.swarm.clock.advance(wait_s)

    async def pause(self, old: ServiceSpec, new: ServiceSpec) -> Task:
        """Lets an update fail, and returns the last of the old tasks that still run."""
        await self.create(old)
        await self.update(new)
        assert self.user.status("web")[0] == "paused"
        return [task for task in self.user.wanted("web") if task.is_serving][-1]

    async def replaced(self, old: Task, event: "Event | None" = None) -> Task:
        """Lets the event happen to a task, by default a crash, and returns the one task that its slot then has."""
        await (event or crash)(self.swarm, old)
        await self.swarm.clock.advance(21)
        (new,) = [task for task in self.user.wanted("web") if task.slot_key == old.slot_key]
        assert new.id != old.id
        return new

    async def change(self, task: Task, **status: Any) -> None:
        """Changes the status of a task, as a report of its node does."""
        present = self.swarm.store.view.tasks.find(task.id)
        await self.swarm.store.update(
            lambda tx: tx.update(replace(present, status=replace(present.status, **status)))
        )

    async def configure(self, **changes: Any) -> None:
        cluster = self.swarm.store.view.cluster
        assert cluster is not None
        await self.swarm.store.update(
            lambda tx: tx.update(replace(cluster, spec=replace(cluster.spec, **changes)))
        )

    def said(self) -> str:
        """Returns the cause that ``status`` gives for the service's problem."""
        view, now = self.swarm.store.view, timestamp(self.swarm.clock.now())
        problem = service_problem(view, examine(view, self.user.service("web"), now), None, now)
        assert problem is not None
        return problem.cause


@pytest.fixture
async def site(swarm: Swarm, user: User) -> Site:
    return Site(swarm, user)


def image_of(task: Task) -> str:
    return task.spec.container_spec.image


Event = Callable[[Swarm, Task], Awaitable[None]]


async def crash(swarm: Swarm, task: Task) -> None:
    await swarm.agents.fail(task.id)


async def drain(swarm: Swarm, task: Task) -> None:
    await swarm.agents.set_availability(task.node_id, NodeAvailability.DRAIN)


async def drain_start_first(swarm: Swarm, task: Task) -> None:
    await swarm.agents.set_availability(task.node_id, NodeAvailability.DRAIN, "start-first")


async def lose_node(swarm: Swarm, task: Task) -> None:
    await swarm.agents.lose(task.node_id)


async def move_volume(swarm: Swarm, task: Task) -> None:
    reason = "move of its volume"
    await swarm.store.update(lambda tx: replace_tasks(tx, task.service_id, task.slot, task.node_id, reason))


async def reboot(swarm: Swarm, task: Task) -> None:
    await drain(swarm, task)
    await swarm.clock.advance(10)
    await swarm.agents.set_availability(task.node_id, NodeAvailability.ACTIVE)


EVENTS = [crash, drain, drain_start_first, lose_node]


@pytest.mark.parametrize("event", [*EVENTS, move_volume])
@pytest.mark.parametrize(("image", "order"), [("crash", START_FIRST), ("missing", STOP_FIRST)])
async def test_the_replacement_keeps_the_old_settings(
    site: Site, event: Event, image: str, order: UpdateConfig
) -> None:
    old = await site.pause(spec_of("web:1"), spec_of(image, update_config=order))
    for _ in range(2):
        new = await site.replaced(old, event)
        assert (new.spec, new.pull_auth.value, new.is_serving) == (old.spec, "old login", True)
        assert "kept" in [entry.event for entry in new.history]
        old = new
    assert site.user.status("web")[0] == "paused"


@pytest.mark.parametrize("event", EVENTS)
@pytest.mark.parametrize("order", [START_FIRST, STOP_FIRST])
async def test_a_new_task_that_is_stuck_does_not_take_the_place(
    site: Site, event: Event, order: UpdateConfig
) -> None:
    site.swarm.agents.health_s = 10_000
    site.swarm.agents.pull_s = 10_000
    stuck = spec_of("unhealthy", update_config=order, pyswarm=ServiceExtras(progress_deadline_ns=10 * 10**9))
    old = await site.pause(spec_of("web:1"), stuck)
    assert len(site.user.wanted("web")) == 2
    new = await site.replaced(old, event)
    assert (image_of(new), new.is_serving) == ("web:1", True)


async def test_a_start_first_drain_keeps_the_old_task_until_its_replacement_runs(site: Site) -> None:
    old = await site.pause(spec_of("web:1"), spec_of("crash"))
    site.swarm.agents.start_s = 5
    await drain_start_first(site.swarm, old)
    await site.swarm.clock.advance(2)
    assert [task.is_serving for task in site.user.wanted("web")].count(True) == 1
    await site.swarm.agents.set_availability(old.node_id, NodeAvailability.ACTIVE)
    await site.swarm.clock.advance(20)
    assert [task.id for task in site.user.wanted("web")] == [old.id]


@pytest.mark.parametrize(
    ("event", "mounts", "hostname"),
    [(drain, (), "h2"), (lose_node, (), "h2"), (crash, (), "h1"), (reboot, (VOLUME,), "h1")],
)
async def test_the_new_constraints_apply_if_only_they_leave_a_node(
    site: Site, event: Event, mounts: tuple[Mount, ...], hostname: str
) -> None:
    moved = Placement(constraints=("node.hostname==h2",))
    old = await site.pause(
        spec_of("web:1", placement=ONE_NODE, mounts=mounts), spec_of("missing", placement=moved)
    )
    new = await site.replaced(old, event)
    assert (image_of(new), new.is_serving) == ("web:1", True)
    assert site.swarm.store.view.nodes.find(new.node_id).display_name == hostname


async def test_a_global_service_returns_from_a_reboot_as_it_was(site: Site) -> None:
    mode = ServiceMode(everywhere=GlobalService())
    await site.pause(spec_of("web:1", mode=mode), spec_of("crash", mode=mode))
    for old in site.user.wanted("web"):
        assert image_of(await site.replaced(old, reboot)) == "web:1"


@pytest.mark.parametrize("labels", [{}, {CANARY_LABEL: "1"}], ids=["rolling", "canary"])
async def test_a_returning_node_does_not_bring_back_a_replaced_release(site: Site, labels: dict[str, str]) -> None:
    mode = ServiceMode(everywhere=GlobalService())
    await site.create(spec_of("web:1", mode=mode))
    away = site.user.wanted("web")[-1]
    await drain(site.swarm, away)
    await site.update(spec_of("web:2", mode=mode), wait_s=60)
    await site.update(spec_of("crash", labels=labels, mode=mode))
    assert site.user.status("web")[0] == "paused"
    assert image_of(await site.replaced(away, reboot)) == "web:2"


async def test_a_reboot_during_a_pause_does_not_spread_a_release_that_was_never_completed(site: Site) -> None:
    mode = ServiceMode(everywhere=GlobalService())
    await site.create(spec_of("web:1", mode=mode))
    all_but_one = UpdateConfig(parallelism=len(site.user.wanted("web")) - 1, delay_ns=3600 * 10**9)
    await site.update(spec_of("web:2", mode=mode, update_config=all_but_one))
    await site.update(spec_of("crash", mode=mode))
    assert site.user.status("web")[0] == "paused"
    (last,) = [task for task in site.user.wanted("web") if image_of(task) == "web:1"]
    assert image_of(await site.replaced(last, reboot)) == "web:1"


async def test_a_second_failed_release_does_not_bring_the_first_one_back(site: Site) -> None:
    old = await site.pause(spec_of("web:1"), spec_of("crash"))
    await site.update(spec_of("missing"))
    assert image_of(await site.replaced(old)) == "web:1"


async def test_a_slot_that_has_the_new_release_keeps_it_and_a_later_update_replaces_all(site: Site) -> None:
    old = await site.pause(spec_of("web:1", 2), spec_of("crash", 2, update_config=STOP_FIRST))
    await site.replaced(old)
    assert list(map(image_of, site.user.wanted("web"))) == ["crash", "web:1"]
    await site.update(spec_of("web:2", 2))
    assert list(map(image_of, site.user.wanted("web"))) == ["web:2"] * 2


async def test_the_old_build_and_ports_are_kept_with_the_new_restrictions(site: Site) -> None:
    def published(target: int) -> EndpointSpec:
        return EndpointSpec(ports=(PortConfig(target_port=target, published_port=80, publish_mode="host"),))

    labels = {PORTS_ALLOW_LABEL: "192.0.2.0/24"}
    old = await site.pause(
        spec_of("web", endpoint_spec=published(8000), pyswarm=ServiceExtras(image_key="1")),
        spec_of("missing", labels=labels, endpoint_spec=published(9000), pyswarm=ServiceExtras(image_key="2")),
    )
    new = await site.replaced(old)
    assert (new.image_key, new.ports, allowed_at_creation(new)) == ("1", old.ports, ("192.0.2.0/24",))


async def test_the_restart_policy_counts_the_restarts_of_the_old_release(site: Site) -> None:
    policy = RestartPolicy(max_attempts=2)
    old = await site.pause(spec_of("web:1", restart_policy=policy), spec_of("crash", restart_policy=policy))
    last = await site.replaced(await site.replaced(old))
    await crash(site.swarm, last)
    await site.swarm.clock.advance(20)
    assert site.user.wanted("web") == []


async def test_a_paused_rollback_keeps_the_settings_only_if_a_user_has_asked_for_it(site: Site) -> None:
    await site.create(spec_of("web:1"))
    await site.update(spec_of("web:2"))
    site.swarm.agents.missing.add("web:1")
    await site.user.roll_back("web")
    await site.swarm.clock.advance(20)
    assert site.user.status("web")[0] == "rollback_paused"
    kept = await site.replaced(site.user.wanted("web")[0])
    assert image_of(kept) == "web:2"
    automatic = replace(site.user.service("web"), previous_spec=None)
    await site.swarm.store.update(lambda tx: tx.update(automatic))
    assert image_of(await site.replaced(kept)) == "web:1"


@pytest.mark.parametrize(
    ("old_mount", "new_mount", "named"),
    [
        (VOLUME, VOLUME, "volume uploads"),
        (replace(VOLUME, read_only=True), VOLUME, "volume uploads"),
        (BIND, replace(BIND, source="/srv"), "/srv/uploads"),
    ],
)
async def test_nothing_goes_back_on_data_of_the_new_release(
    site: Site, old_mount: Mount, new_mount: Mount, named: str
) -> None:
    await site.configure(task_history_limit=0)
    old = await site.pause(spec_of("web:1", mounts=(old_mount,)), spec_of("crash", mounts=(new_mount,)))
    assert image_of(await site.replaced(old)) == "crash"
    assert f"web.1 could not keep its old settings, because the new release has run on {named}." in site.said()


@pytest.mark.parametrize(
    ("image", "mount"),
    [
        ("missing", VOLUME),
        ("crash", replace(VOLUME, read_only=True)),
        ("crash", replace(VOLUME, source="")),
        ("crash", replace(BIND, source="/var/run/app.sock")),
    ],
)
async def test_data_that_the_new_release_could_not_write_to_is_no_obstacle(
    site: Site, image: str, mount: Mount
) -> None:
    old = await site.pause(spec_of("web:1", mounts=(mount,)), spec_of(image, mounts=(mount,)))
    assert image_of(await site.replaced(old)) == "web:1"


async def test_a_prepared_database_has_not_run(site: Site) -> None:
    site.swarm.agents.pull_s = 10_000
    mounts = (replace(VOLUME, target="/var/lib/mysql"),)
    stuck = spec_of("db:2", mounts=mounts, pyswarm=ServiceExtras(progress_deadline_ns=10 * 10**9))
    old = await site.pause(spec_of("db:1", mounts=mounts), stuck)
    assert image_of(await site.replaced(old)) == "db:1"


async def test_a_new_task_that_works_on_the_data_is_not_interrupted(site: Site) -> None:
    site.swarm.agents.health_s = 10_000
    stuck = spec_of("unhealthy", mounts=(VOLUME,), pyswarm=ServiceExtras(progress_deadline_ns=10 * 10**9))
    old = await site.pause(spec_of("web:1", mounts=(VOLUME,)), stuck)
    (starting,) = [task for task in site.user.wanted("web") if task.id != old.id]
    assert (await site.replaced(old)).id == starting.id


@pytest.mark.parametrize(
    ("mount", "placement", "expected"),
    [
        pytest.param(VOLUME, ONE_NODE, "crash", id="one volume"),
        pytest.param(BIND, Placement(), "crash", id="a path on any node"),
        pytest.param(VOLUME, Placement(max_replicas=1), "web:1", id="a volume on each node"),
        pytest.param(replace(VOLUME, source="v{{.Task.Slot}}"), ONE_NODE, "web:1", id="a volume for each slot"),
    ],
)
async def test_another_replica_counts_if_it_shares_the_data(
    site: Site, mount: Mount, placement: Placement, expected: str
) -> None:
    await site.configure(task_history_limit=0)
    more = {"mounts": (mount,), "placement": placement, "update_config": STOP_FIRST}
    old = await site.pause(spec_of("web:1", 2, **more), spec_of("crash", 2, **more))
    assert image_of(await site.replaced(old)) == expected


async def test_a_removed_replica_is_remembered_until_the_update_is_over(site: Site) -> None:
    more = {"mounts": (VOLUME,), "placement": ONE_NODE, "update_config": STOP_FIRST}
    old = await site.pause(spec_of("web:1", 2, **more), spec_of("crash", 2, **more))
    await site.update(spec_of("crash", 1, **more))
    assert image_of(await site.replaced(old)) == "crash"
    await site.update(spec_of("web:2", 1, **more))
    assert {task.slot for task in site.swarm.tasks(site.user.service("web"))} == {old.slot}


async def test_a_secret_that_is_gone_is_named(site: Site) -> None:
    await site.swarm.store.update(lambda tx: tx.create(Secret(id="key", spec=SecretSpec(name="key", data=b"1"))))
    old = await site.pause(spec_of("web:1", secrets=(SECRET,)), spec_of("crash"))
    kept = await site.replaced(old)
    assert kept.spec.container_spec.secrets == old.spec.container_spec.secrets
    await site.swarm.store.update(lambda tx: tx.delete(tx.view.secrets.find("key")))
    assert image_of(await site.replaced(kept)) == "crash"
    assert "because secret key is gone." in site.said()


async def test_a_network_that_is_gone_is_named(site: Site) -> None:
    network = await site.swarm.network("back")
    mode = ServiceMode(everywhere=GlobalService())
    more = {"mode": mode, "placement": ONE_NODE}
    old = await site.pause(spec_of("web:1", networks=(network,), **more), spec_of("crash", **more))

    async def remove_network(swarm: Swarm, task: Task) -> None:
        await drain(swarm, task)
        await swarm.clock.advance(10)
        await swarm.store.update(lambda tx: tx.delete(tx.view.networks.find(network)))
        await swarm.agents.set_availability(task.node_id, NodeAvailability.ACTIVE)

    assert image_of(await site.replaced(old, remove_network)) == "crash"
    assert f"because network {network} is gone." in site.said()


async def test_a_path_that_no_longer_ties_the_service_to_its_host_is_named(site: Site) -> None:
    old = await site.pause(spec_of("web:1", mounts=(BIND,)), spec_of("missing"))
    labels = {PROJECT_LABEL: "shop", PATHS_LABEL: encode_paths({BIND.source: PathUse()})}
    await site.swarm.store.update(lambda tx: tx.update(replace(old, service_labels=labels)))
    assert image_of(await site.replaced(old)) == "missing"
    assert "because the mount of /srv/uploads is gone." in site.said()


async def test_an_image_that_is_gone_is_tried_once_and_named(site: Site) -> None:
    old = await site.pause(spec_of("web:1"), spec_of("crash"))
    await crash(site.swarm, old)
    await site.swarm.clock.advance(1)
    (attempt,) = site.user.wanted("web")

    async def reject(_swarm: Swarm, task: Task) -> None:
        await site.change(task, state=TaskState.REJECTED, err="No such image", causes=(TaskCause.NO_IMAGE,))

    assert image_of(await site.replaced(attempt, reject)) == "crash"
    assert "because the old image web:1 is gone." in site.said()


@pytest.mark.parametrize("event", [drain, drain_start_first, lose_node])
async def test_an_image_that_is_gone_leaves_no_slot_empty_without_restarts(site: Site, event: Event) -> None:
    never = RestartPolicy(condition="none")
    old = await site.pause(spec_of("web:1", restart_policy=never), spec_of("missing", restart_policy=never))
    site.swarm.agents.missing.clear()
    site.swarm.agents.start_s = 5
    await event(site.swarm, old)
    await site.swarm.clock.advance(2)
    (attempt,) = [task for task in site.user.wanted("web") if task.id != old.id]
    assert image_of(attempt) == "web:1"
    await site.change(attempt, state=TaskState.REJECTED, err="No such image", causes=(TaskCause.NO_IMAGE,))
    await site.swarm.clock.advance(30)
    assert [(image_of(task), task.is_serving) for task in site.user.wanted("web")] == [("missing", True)]


@pytest.mark.parametrize("event", [crash, drain_start_first])
async def test_the_present_policy_applies(site: Site, event: Event) -> None:
    old = await site.pause(spec_of("web:1", mounts=(BIND,)), spec_of("missing"))
    extras = site.swarm.store.view.cluster.spec.pyswarm
    await site.configure(pyswarm=replace(extras, policy=replace(extras.policy, allowed=())))
    await event(site.swarm, old)
    await site.swarm.clock.advance(120)
    assert list(map(image_of, site.user.wanted("web"))) == ["missing"]
    assert "because the swarm's policy no longer allows" in site.said()


async def test_a_port_that_cannot_be_restricted_is_not_opened_again(site: Site) -> None:
    def published(port: int) -> EndpointSpec:
        return EndpointSpec(ports=(PortConfig(target_port=80, published_port=port, publish_mode="host"),))

    restricted = spec_of("missing", labels={PORTS_ALLOW_LABEL: "192.0.2.0/24"}, endpoint_spec=published(80))
    old = await site.pause(spec_of("web:1", endpoint_spec=published(0)), restricted)
    assert image_of(await site.replaced(old)) == "missing"


EXPOSED = {PROJECT_LABEL: "shop", EXPOSE_LABEL: "8000,9100,5678"}


async def begin_release(site: Site, order: UpdateConfig) -> tuple[Task, Task]:
    """Returns a task that listens on two of its ports, and the task of a release that does not become ready."""
    site.swarm.agents.health_s = 10_000
    await site.create(spec_of("web:1", labels=EXPOSED))
    (old,) = site.user.wanted("web")
    await site.change(old, has_listened=True, traits=ContainerTraits(open_ports=(8000, 9100)))
    await site.update(spec_of("unhealthy", labels=EXPOSED, update_config=order))
    (new,) = [task for task in site.user.wanted("web") if task.id != old.id]
    return old, new


@pytest.mark.parametrize("event", [crash, drain])
async def test_a_successor_inherits_the_open_ports_while_the_old_task_serves(site: Site, event: Event) -> None:
    old, new = await begin_release(site, START_FIRST)
    assert new.inherited_ports == (8000, 9100)
    alone = await site.replaced(old, event)
    assert (alone.id, alone.inherited_ports, alone.must_listen) == (new.id, (), True)


async def test_a_successor_inherits_no_ports_from_a_task_that_stops_first(site: Site) -> None:
    _, new = await begin_release(site, STOP_FIRST)
    assert (new.status.state, new.inherited_ports, new.must_listen) == (TaskState.STARTING, (), True)


@pytest.mark.parametrize("change", ["service rollback", "compose rollback", "restart", "compose up"])
async def test_only_a_new_release_inherits_ports(site: Site, change: str) -> None:
    more = {"labels": EXPOSED, "rollback_config": START_FIRST}
    await site.create(spec_of("web:1", **more))
    await site.update(spec_of("web:2", **more))
    (old,) = site.user.wanted("web")
    await site.change(old, has_listened=True, traits=ContainerTraits(open_ports=(8000, 9100)))
    site.swarm.agents.start_s = 10_000
    if change == "service rollback":
        await site.user.roll_back("web")
    elif change == "restart":
        await site.user.actions.restart("web", site.user.service("web").version.index)
    else:
        note = DeploymentNote(rollback_to=1 if change == "compose rollback" else 0)
        deployment = Deployment(id="third", number=3, spec=DeploymentSpec(name="shop"), note=note)
        await site.swarm.store.update(lambda tx: tx.create(deployment))
        await site.update(spec_of("web:1", **more))
    await site.swarm.clock.advance(5)
    (new,) = [task for task in site.user.wanted("web") if task.id != old.id]
    assert (new.must_listen, new.inherited_ports) == (True, (8000, 9100) if change == "compose up" else ())
