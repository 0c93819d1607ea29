"""The plan for the loss of a host, and its words."""

from datetime import timedelta
from itertools import permutations

import pytest
from msgspec.structs import replace
from support.loss_world import backup, node, running, service, volume
from support.status_world import NOW, ago, status_in, view_of

from pyswarm.common.nodes.engine_support import with_lacking
from pyswarm.common.types import Cluster, Service, Task, TaskState, User, Volume, VolumeClaim
from pyswarm.common.types.backup_store import BackupStore, BackupStores
from pyswarm.common.types.container import DeviceMapping, HostOptions
from pyswarm.common.types.host_loss import DrainEffect, HostLossPlan
from pyswarm.common.types.node import NodeImage
from pyswarm.common.types.service import (
    Endpoint,
    GlobalService,
    PortConfig,
    ReplicatedMode,
    RestartPolicy,
    ServiceMode,
    ServiceStop,
)
from pyswarm.common.types.volume import RestoreState
from pyswarm.manager.access.users import view_for
from pyswarm.manager.consensus.state import Stored, View
from pyswarm.manager.volume_data.recovery.host_loss import HostLossFacts, LossPlanner
from pyswarm.manager.volume_data.recovery.loss_wording import advice_for, service_advice, visible_part, with_texts
from pyswarm.manager.volume_data.recovery.placement import plan_recovery

DB, WEB = service("db", "data"), service("web")
DOWN = node("h1", is_down=True)
NOTHING = HostLossFacts()
CUT_OFF = (
    ". If the host is only cut off and still running, "
    f"everything written there since {NOW:%Y-%m-%d %H:%M} UTC is lost too"
)


def swarm(*objects: Stored) -> View:
    return view_of(*map(node, ("h1", "h2", "h3")), *objects)


def plan_of(*objects: Stored, facts: HostLossFacts = NOTHING) -> HostLossPlan:
    view = swarm(*objects)
    return with_texts(view, LossPlanner(view, NOW, facts).plan("h1"))


def texts(*objects: Stored, facts: HostLossFacts = NOTHING) -> dict[str, str]:
    return {each.name: each.text for each in plan_of(*objects, facts=facts).services}


def changed(of: Service, **fields: object) -> Service:
    return replace(of, spec=replace(of.spec, **fields))


def test_only_the_services_of_the_host_are_planned() -> None:
    assert texts(*running(WEB, "h1"), *running(service("other"), "h2")) == {"web": "continues on h3 by itself"}


@pytest.mark.parametrize(
    ("copies", "text"),
    [
        ((volume("data", DB, standby="h2"), backup("data")), "h2 from a standby, and loses up to 3 seconds"),
        (
            (volume("data", DB, standby="h3", age_s=3000), backup("data")),
            "h2 from a backup, and loses up to 40 minutes",
        ),
        (
            (volume("data", DB), backup("data", on="h1", age_s=5), backup("data")),
            "h2 from a backup, and loses up to 40 minutes",
        ),
    ],
)
def test_the_newest_copy_outside_the_host_is_used(copies: tuple[Stored, ...], text: str) -> None:
    assert texts(*running(DB, "h1"), *copies) == {"db": f"continues on {text} of writes to data"}


def test_the_promised_loss_is_never_less_than_the_age_of_the_copy() -> None:
    view = swarm(*running(DB, "h1"), volume("data", DB, standby="h2", age_s=25))
    plan = with_texts(view, LossPlanner(view, NOW + timedelta(seconds=0.4), NOTHING).plan("h1"))
    assert "loses up to 26 seconds" in plan.services[0].text


def test_a_volume_without_a_copy_elsewhere_blocks_its_service_and_names_those_that_need_it() -> None:
    found = texts(*running(DB, "h1"), volume("data", DB), backup("data", on="h1"), service("web", needs="db"))
    assert found == {
        "db": "cannot continue: volume data has no standby or backup outside the lost hosts; "
        "make a backup with 'pyswarm volume backup h1/data'; it is needed by web"
    }


def test_a_restored_volume_that_no_task_has_used_is_planned_once() -> None:
    outside_projects = changed(service("db", "data", "wal"), labels={})
    restored = replace(volume("data", DB), claims=(), restore=RestoreState.COMPLETE)
    volumes = (restored, volume("wal", DB), backup("data"), backup("wal"))
    (group,) = plan_of(*running(outside_projects, "h1"), *volumes).groups
    assert (group.service_ids, sorted(planned.name for planned in group.volumes)) == (("db",), ["data", "wal"])


def unused_restored(name: str) -> Volume:
    return replace(volume(name, DB), claims=(), restore=RestoreState.COMPLETE)


def outside_compose(name: str, own: str, *shared: str, host: str = "h1") -> list[Stored]:
    """Returns a service that has used only its ``own`` volume, with its task, that volume and a backup."""
    in_project = service(name, own, *shared)
    return [*running(changed(in_project, labels={}), host), volume(own, in_project, on=host), backup(own)]


@pytest.mark.parametrize("own_names", list(permutations("amz")))
def test_services_that_are_linked_by_unused_restored_volumes_are_one_group(own_names: tuple[str, ...]) -> None:
    first, second, third = own_names
    (group,) = plan_of(
        *outside_compose("one", first, "left"),
        *outside_compose("two", second, "left", "right"),
        *outside_compose("three", third, "right"),
        *map(unused_restored, ("left", "right")),
        *map(backup, ("left", "right")),
    ).groups
    assert (sorted(group.service_ids), group.problem) == (["one", "three", "two"], None)
    assert sorted(planned.name for planned in group.volumes) == ["a", "left", "m", "right", "z"]


def test_an_unused_restored_volume_joins_the_services_of_two_lost_hosts() -> None:
    view = view_of(
        DOWN,
        node("h2", is_down=True),
        *map(node, ("h3", "h4")),
        *outside_compose("db", "wal", "data"),
        *outside_compose("cron", "spool", "data", host="h2"),
        unused_restored("data"),
        backup("data"),
    )
    planned = {restore.name: restore.hostname for restore in plan_recovery(view).volumes}
    assert planned == {"h1/data": "h3", "h1/wal": "h3", "h2/spool": "h3"}


def test_an_unused_restored_volume_goes_to_the_remaining_volume_of_its_service() -> None:
    cron = outside_compose("cron", "spool", "data", host="h3")
    (group,) = plan_of(*cron, unused_restored("data"), backup("data")).groups
    assert (group.service_ids, group.hostname) == (("cron",), "h3")


def test_a_service_with_a_volume_on_each_host_finds_its_volume_after_it_was_created_again() -> None:
    template = DB.spec.task_template
    spread = changed(
        DB,
        mode=ServiceMode(replicated=ReplicatedMode(replicas=2)),
        task_template=replace(template, placement=replace(template.placement, max_replicas=1)),
    )
    released = replace(volume("data", DB), claims=(VolumeClaim(service_name="db", slot=1),))
    (group,) = plan_of(spread, released, backup("data")).groups
    assert group.service_ids == ("db",)


def test_a_group_goes_to_its_standby_with_the_backups_of_its_other_volumes() -> None:
    both, cron = service("db", "data", "wal"), service("cron", "wal")
    volumes = (volume("data", both, standby="h3"), volume("wal", both), backup("wal", on="h2"))
    (group,) = plan_of(*running(both, "h1"), *running(cron, "h1"), *volumes).groups
    assert (group.hostname, sorted(group.service_ids)) == ("h3", ["cron", "db"])
    assert [(each.name, each.source) for each in group.volumes] == [("data", "standby"), ("wal", "backup")]


def test_capacity_is_counted_across_all_that_has_to_move() -> None:
    web, one, two = service("web", gib=3), service("one", "a", gib=3), service("two", "b", gib=3)
    data = (volume("a", one), volume("b", two), backup("a"), backup("b"))
    view = swarm(*running(web, "h1"), *running(one, "h1"), *running(two, "h1"), *data)
    planner = LossPlanner(view, NOW)
    plan = planner.plan("h1")
    assert [(each.name, each.hostnames) for each in plan.services] == [
        ("one", ("h3",)),
        ("two", ()),
        ("web", ("h2",)),
    ]
    assert [each.name for each in plan.blocked] == ["two"]
    planner.plan("h2")
    assert planner.plan("h1") == plan


def test_an_older_backup_does_not_replace_a_standby_whose_host_is_full() -> None:
    db, big = service("db", "data", gib=2), service("big", gib=3)
    found = texts(*running(db, "h1"), *running(big, "h2"), volume("data", db, standby="h2"), backup("data"))
    assert (
        found["db"] == "cannot continue: db could not run on h2: insufficient resources on 1 node; make room there"
    )


def test_constraints_block_with_and_without_data() -> None:
    db, web = service("db", "data", on="h1"), service("web", on="h1")
    found = texts(*running(db, "h1"), *running(web, "h1"), volume("data", db), backup("data"))
    cause, remedy = "no other host meets the constraint node.hostname==h1", "change the service's constraints"
    assert found["db"] == f"cannot continue: {cause} of db; {remedy}"
    assert found["web"] == f"cannot continue: {cause}; {remedy}"


def test_a_replica_whose_port_is_taken_everywhere_leaves_the_others() -> None:
    endpoint = Endpoint(ports=(PortConfig(published_port=80, publish_mode="host"),))
    web = changed(service("web", endpoint=endpoint), mode=ServiceMode(replicated=ReplicatedMode(replicas=3)))
    plan = plan_of(*running(web, "h1", "h2", "h3"))
    assert plan.is_survivable
    assert plan.summary == "Can lose h1, but web would have fewer tasks."
    assert plan.services[0].text.startswith("continues with fewer tasks: no suitable node (host-mode port")


def test_a_global_service_continues_only_if_it_runs_elsewhere() -> None:
    agent = changed(service("agent"), mode=ServiceMode(everywhere=GlobalService()))
    assert plan_of(*running(agent, "h1", "h2")).is_survivable
    assert not plan_of(*running(agent, "h1")).is_survivable


def test_a_sidecar_goes_with_the_data_of_its_owner() -> None:
    template = replace(
        WEB.spec.task_template, pyswarm=replace(WEB.spec.task_template.pyswarm, network_service="db")
    )
    found = texts(
        *running(DB, "h1"), *running(changed(WEB, task_template=template), "h1"), volume("data", DB, standby="h3")
    )
    assert (
        found["web"]
        == found["db"]
        == "continues on h3 from a standby, and loses up to 3 seconds of writes to data"
    )


@pytest.mark.parametrize(("holders", "continues"), [(("h1",), False), (("h1", "h3"), True), ((), True)])
def test_a_built_image_has_to_be_on_another_host(holders: tuple[str, ...], continues: bool) -> None:
    web = changed(WEB, pyswarm=replace(WEB.spec.pyswarm, image_key="key"))
    nodes = (replace(node(name), images=(NodeImage(key="key"),)) for name in holders)
    assert plan_of(*running(web, "h1"), *nodes).is_survivable is continues


def test_an_image_in_a_store_is_promised_only_once_it_was_seen_there() -> None:
    web = changed(WEB, pyswarm=replace(WEB.spec.pyswarm, image_key="key"))
    cluster = Cluster(id="c", backup_stores=BackupStores(stores=(BackupStore(name="s3"),)))
    objects, images = (*running(web, "h1"), cluster), (NodeImage(key="key"),)
    up, down = replace(node("h1"), images=images), replace(DOWN, images=images)
    assert not plan_of(*objects, up).is_survivable
    assert plan_of(*objects, up, facts=HostLossFacts(stored_images=frozenset({"key"}))).is_survivable
    assert plan_of(*objects, down).is_survivable


def test_the_volume_of_a_global_service_is_not_moved() -> None:
    agent = changed(service("agent", "data"), mode=ServiceMode(everywhere=GlobalService()))
    data = replace(volume("data", agent), claims=(VolumeClaim(service_id=agent.id),))
    plan = plan_of(*running(agent, "h1", "h2"), data, backup("data"))
    assert (plan.groups, plan.summary) == ((), "Can lose h1.")


def test_a_host_path_has_to_exist_on_the_new_host() -> None:
    tasks, lacking = running(service("web", "/srv/www"), "h1"), frozenset({"/srv/www"})
    found = texts(*tasks, facts=HostLossFacts(missing_paths={"h2": lacking}))
    assert found == {"web": "continues on h3 by itself; the files in /srv/www stay behind"}
    found = texts(*tasks, facts=HostLossFacts(missing_paths={"h2": lacking, "h3": lacking}))
    assert found["web"].startswith("cannot continue: h2 lacks /srv/www")


def with_options(of: Service, options: HostOptions) -> Service:
    return changed(of, task_template=replace(of.spec.task_template, pyswarm=options))


def test_a_device_has_to_exist_on_the_new_host() -> None:
    modem = HostOptions(devices=(DeviceMapping(path_on_host="/dev/ttyUSB0"),))
    allowing = Cluster(id="c")
    settings = replace(allowing.spec.pyswarm, policy=replace(allowing.spec.pyswarm.policy, allowed=("device",)))
    allowing = replace(allowing, spec=replace(allowing.spec, pyswarm=settings))
    facts = HostLossFacts(missing_paths=dict.fromkeys(("h2", "h3"), frozenset({"/dev/ttyUSB0"})))
    found = texts(allowing, *running(with_options(WEB, modem), "h1"), facts=facts)
    assert found["web"].startswith("cannot continue: h2 lacks the device /dev/ttyUSB0")


def test_the_new_host_has_to_support_the_options() -> None:
    template = WEB.spec.task_template
    web = changed(WEB, task_template=replace(template, resources=replace(template.resources, memory_swappiness=0)))
    h2, h3 = (
        replace(each, description=with_lacking(each.description, ["memory-swappiness"]))
        for each in map(node, ("h2", "h3"))
    )
    assert texts(h2, *running(web, "h1")) == {"web": "continues on h3 by itself"}
    text = texts(h2, h3, *running(web, "h1"))["web"]
    assert text.startswith("cannot continue: no suitable node (memory-swappiness not supported on 2 nodes")
    assert text.endswith("remove it with --memory-swappiness -1")


def test_the_data_of_a_stopped_service_moves_and_an_ended_task_is_not_planned() -> None:
    web, task = running(WEB, "h1")
    ended = replace(task, status=replace(task.status, state=TaskState.COMPLETE))
    found = texts(replace(DB, stopped=ServiceStop()), volume("data", DB, standby="h2"), web, ended)
    assert found == {
        "db": "is stopped; its data moves to h2 from a standby, and loses up to 3 seconds of writes to data"
    }


def test_a_service_that_is_not_restarted_may_give_up_before_its_database_is_back() -> None:
    web = service("web", needs="db")
    web = changed(
        web, task_template=replace(web.spec.task_template, restart_policy=RestartPolicy(condition="none"))
    )
    found = texts(*running(DB, "h1"), *running(web, "h1"), volume("data", DB, standby="h2"))
    assert found["web"].endswith("it starts before db is back, and its restart policy may give up meanwhile")


@pytest.mark.parametrize(
    ("managers", "unreachable", "remedy"),
    [
        ("h1", "", "run 'pyswarm node promote h2 h3'"),
        ("h1 h2", "", "run 'pyswarm node promote h3'"),
        ("h1 h2 h3", "h2", "bring back h2"),
    ],
)
def test_nothing_moves_without_a_quorum(managers: str, unreachable: str, remedy: str) -> None:
    nodes = (node(name, is_manager=True) for name in managers.split())
    plan = plan_of(*nodes, *running(WEB, "h1"), facts=HostLossFacts(unreachable=frozenset(unreachable.split())))
    assert (plan.quorum and plan.quorum.remedy) == remedy
    assert plan.summary == "Cannot lose h1: the managers would lose their quorum, and web would not continue."


def test_only_a_manager_is_said_to_be_needed_for_the_quorum() -> None:
    status = status_in(swarm(node("h1", is_manager=True), *running(DB, "h2"), volume("data", DB, on="h2")))
    assert status.host_loss == (
        "Cannot lose h1: the managers would lose their quorum. Cannot lose h2: db would not continue. "
        "See 'pyswarm node failover --dry-run h1'."
    )


def test_a_drain_needs_no_quorum_and_moves_no_volume() -> None:
    pinned, shards = service("pinned", on="h1"), service("shards", "shard")
    tasks = (*running(WEB, "h1"), *running(DB, "h1"), *running(pinned, "h1"), *running(shards, "h1", "h2"))
    volumes = (volume("data", DB, standby="h2"), volume("shard", shards))
    plan = plan_of(node("h1", is_manager=True), *tasks, *volumes)
    assert {planned.name: planned.if_drained for planned in plan.services} == {
        "web": DrainEffect.NONE,
        "db": DrainEffect.DOWN,
        "pinned": DrainEffect.DOWN,
        "shards": DrainEffect.FEWER_TASKS,
    }


def test_a_domain_of_this_host_alone_does_not_continue() -> None:
    plan = plan_of(facts=HostLossFacts(domain_hosts={"a.example": "h1", "b.example": "h2"}))
    assert (plan.domains, plan.is_survivable) == (("a.example",), False)


def test_the_status_ends_with_what_is_at_stake_and_stays_healthy() -> None:
    managers = [node(name, is_manager=True) for name in ("h1", "h2", "h3")]
    status = status_in(swarm(*managers, *running(DB, "h1"), volume("data", DB), backup("data")))
    assert status.host_loss == "Can lose any one host, and with it up to 40 minutes of writes to data."
    status = status_in(swarm(*managers, *running(DB, "h1"), volume("data", DB)))
    assert status.host_loss == "Cannot lose h1: db would not continue. See 'pyswarm node failover --dry-run h1'."
    assert status.healthy


def test_the_status_promises_nothing_while_data_is_on_a_lost_host() -> None:
    status = status_in(swarm(DOWN, *running(DB, "h1"), volume("data", DB, standby="h2")))
    assert status.host_loss == "Data of db is on a host that is down: recover that data first."
    assert status_in(swarm(DOWN, *running(WEB, "h1"))).host_loss == "Can lose any one more host."


@pytest.mark.parametrize(
    ("db", "copies", "command"),
    [
        (DB, [backup("data")], "pyswarm node failover h1"),
        (service("db", "data", on="h1"), [backup("data")], "pyswarm node failover --dry-run h1"),
        (DB, [], "pyswarm volume rm --force h1/data"),
    ],
)
def test_a_failover_is_advised_only_where_it_works(db: Service, copies: list[Stored], command: str) -> None:
    status = status_in(swarm(DOWN, *running(db, "h1"), volume("data", db), *copies))
    assert status.problems[0].commands[0] == command


def test_a_failover_is_advised_only_to_the_services_that_it_helps() -> None:
    web = service("web", on="h1")
    view = swarm(DOWN, *running(DB, "h1"), *running(web, "h1"), volume("data", DB), backup("data"))
    plan = LossPlanner(view, NOW).plan("h1")
    assert service_advice(view, plan, "db") == (
        "h1 is down: bring it back. Only if the host is gone for good, run 'pyswarm node failover h1' to continue "
        f"db elsewhere from backups. That loses up to 40 minutes of writes to data{CUT_OFF}. "
        "Note that web cannot continue"
    )
    assert service_advice(view, plan, "web").endswith("node.hostname==h1; change the service's constraints")


def test_the_loss_counts_the_time_since_the_host_went_down() -> None:
    view = swarm(DOWN, *running(DB, "h1"), volume("data", DB, standby="h2", age_s=70))
    advice = advice_for(view, LossPlanner(view, NOW, HostLossFacts()).plan("h1"))
    # The host has been down for a minute, during which it may have been only cut off.
    assert advice == (
        f"continue db elsewhere from standbys. That loses up to 70 seconds of writes to data{CUT_OFF}",
        ("pyswarm node failover h1",),
    )


@pytest.mark.parametrize(("state", "loss_s"), [(TaskState.SHUTDOWN, 20), (TaskState.ORPHANED, 70)])
def test_the_loss_ends_when_the_host_has_reported_the_end_of_its_tasks(state: TaskState, loss_s: int) -> None:
    db, task = running(DB, "h1")
    assert isinstance(task, Task)
    ended = replace(task, status=replace(task.status, state=state, ended_at=ago(50)))
    (group,) = plan_of(DOWN, db, ended, volume("data", DB, standby="h2", age_s=70)).groups
    assert group.volumes[0].loss_s == loss_s


def test_a_user_of_one_stack_learns_nothing_of_another() -> None:
    secret = service("secret", "data", "vault", stack="bank", needs="db")
    view = swarm(
        *running(DB, "h1"), *running(secret, "h1"), volume("data", DB), backup("data"), volume("vault", secret)
    )
    limited = view_for(User(name="ann", stacks=("shop",)), view)
    whole = LossPlanner(view, NOW, HostLossFacts(domain_hosts={"bank.example": "h1"})).plan("h1")
    plan = with_texts(limited, visible_part(whole, limited))
    assert [each.name for each in plan.blocked] == ["db"]
    assert [word for word in ("secret", "vault", "bank") if word in repr(plan)] == []
