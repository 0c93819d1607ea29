"""The problems below services, and which services are listed under them."""

from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace
from support.causes import node_message
from support.pki import Pki
from support.status_world import (
    ago,
    crashing,
    node,
    running,
    service,
    status_in,
    status_of,
    titles,
    unplaced,
    view_of,
    volume,
)

from pyswarm.common.compatibility.node_formats import with_format
from pyswarm.common.security.credentials import as_reported, credentials_in, with_credentials
from pyswarm.common.types import Cluster, Node, NodeAvailability, NodeRole, NodeSpec, NodeState, NodeStatus, User
from pyswarm.common.types.node import VolumeSpace
from pyswarm.common.types.paths import PathKind
from pyswarm.common.types.service import GlobalService, ServiceMode
from pyswarm.common.types.status import Severity
from pyswarm.common.types.usage import NodeUsage
from pyswarm.common.types.volume import VolumeUsage
from pyswarm.manager.access.users import view_for
from pyswarm.manager.monitoring.status.nodes import NoLeader
from pyswarm.manager.monitoring.status.tunnels import FailedPath
from pyswarm.manager.monitoring.usage.ledger import Ledger
from pyswarm.manager.monitoring.usage.metrics import node_metrics
from pyswarm.manager.tasks.dispatcher.liveness import LEFT_MESSAGE, SUSPECT_MESSAGE

DB, WORKER, WEB = service("db"), service("worker", needs="db"), service("web", needs="worker")
LOST = node("h3", is_down=True)
MANAGERS = [node(name, is_manager=True, is_down=name == "h3") for name in ("h1", "h2", "h3")]
NO_IMAGE = "No such image: app"


def inactive(name: str, availability: NodeAvailability = NodeAvailability.DRAIN) -> Node:
    return replace(node(name), spec=NodeSpec(availability=availability))


def test_a_lost_node_is_one_problem_with_the_services_that_need_it() -> None:
    pinned, picky = service("pinned", on="h3"), service("picky", on="h9")
    waiting = (each for one in (DB, pinned, picky) for each in (one, unplaced(one)))
    status = status_of(LOST, volume("h3"), *waiting, *crashing(WORKER))
    assert [*titles(status).items()] == [
        ("Node h3 is down", ("db", "pinned", "worker")),
        ("Service picky has no node to run on", ()),
    ]
    assert (status.summary.nodes.ready, status.summary.services.healthy) == (2, 0)


@pytest.mark.parametrize(("silent_s", "is_healthy"), [(29, True), (31, False)])
def test_a_suspect_node_is_a_warning_and_then_an_error(silent_s: int, is_healthy: bool) -> None:
    suspect = NodeStatus(state=NodeState.DISCONNECTED, since=ago(silent_s), **node_message(SUSPECT_MESSAGE))
    status = status_of(replace(node("h3"), status=suspect))
    assert ([*titles(status)], status.healthy) == (["Node h3 is disconnected"], is_healthy)


@pytest.mark.parametrize("severity", Severity)
@pytest.mark.parametrize(("missing_s", "is_healthy"), [(29, True), (31, False)])
def test_an_unreachable_manager_becomes_an_error(severity: Severity, missing_s: int, is_healthy: bool) -> None:
    first_seen = {("node/h2/role", severity): ago(missing_s)}
    status = status_of(*MANAGERS[:2], unreachable_managers={"h2"}, first_seen=first_seen)
    assert ([*titles(status)], status.healthy) == (["Manager h2 is unreachable"], is_healthy)


def test_the_warnings_of_a_node_stay_while_it_is_away_without_commands() -> None:
    host = node("h1", volume_space=VolumeSpace(1, (), {"data": 100 << 20}, ("data",)))
    facts = {"node_usage": {"h1": NodeUsage(0, 0, 19 << 30, 20 << 30)}, "keeper_faults": {"h1": "no space"}}
    off = replace(host, spec=NodeSpec(availability=NodeAvailability.DRAIN), status=LOST.status)
    before, after = (status_of(each, volume("h1"), **facts) for each in (host, off))
    assert (len(before.problems), titles(after), after.healthy) == (3, titles(before), True)
    assert not any(problem.commands for problem in after.problems)


def test_draining_all_nodes_is_one_problem_with_the_services_that_wait() -> None:
    drained = [inactive("h1"), inactive("h2"), inactive("h3", NodeAvailability.PAUSE)]
    assert not status_of(*drained).problems
    agent, picky = service("agent"), service("picky", on="h9")
    agent = replace(agent, spec=replace(agent.spec, mode=ServiceMode(everywhere=GlobalService())))
    status = status_of(*drained, agent, *(each for one in (DB, WEB, picky) for each in (one, unplaced(one))))
    assert [*titles(status).items()] == [
        ("Nodes h1, h2, h3 are drained or paused", ("agent", "db", "web")),
        ("Service picky has no node to run on", ()),
    ]
    assert status.problems[0].commands == tuple(f"pyswarm node update --availability active h{n}" for n in "123")


def test_only_a_drained_node_that_a_service_needs_is_blamed() -> None:
    pinned = service("pinned", on="h2")
    status = status_of(inactive("h1"), inactive("h2"), pinned, unplaced(pinned), DB, unplaced(DB))
    assert titles(status) == {"Node h2 is drained": ("pinned",), "Service db has no node to run on": ()}
    assert (status.problems[0].kind, status.problems[0].name) == ("node", "h2")
    assert titles(status_of(inactive("h1"), inactive("h2"), LOST, DB, unplaced(DB))) == {
        "Node h3 is down": ("db",)
    }


def test_a_drained_node_may_be_down_unless_a_task_needs_its_data() -> None:
    drained = replace(LOST, spec=NodeSpec(availability=NodeAvailability.DRAIN))
    assert not status_of(drained).problems
    assert not status_of(drained, volume("h3")).problems, "the service was removed"
    assert not status_of(drained, volume("h3"), DB, replace(running(DB), slot=2)).problems, "it was scaled down"
    assert titles(status_of(drained, volume("h3"), DB, unplaced(DB))) == {"Node h3 is down": ("db",)}


@pytest.mark.parametrize("has_data", [False, True], ids=["unused", "needed"])
@pytest.mark.parametrize("how", ["lost", "drained", "left"])
@pytest.mark.parametrize("role", NodeRole, ids=lambda role: role.value)
def test_the_alert_of_a_node_that_is_down_agrees_with_the_status(role: NodeRole, how: str, has_data: bool) -> None:
    spec = NodeSpec(
        role=role, availability=NodeAvailability.DRAIN if how == "drained" else NodeAvailability.ACTIVE
    )
    down = replace(
        LOST, spec=spec, status=replace(LOST.status, **node_message(LEFT_MESSAGE if how == "left" else ""))
    )
    view = view_of(down, volume("h3"), *([DB, unplaced(DB, age_s=1)] if has_data else []))
    usage: Any = SimpleNamespace(ledger=Ledger(0))
    (metric,) = (each for each in node_metrics(view, usage) if each.name == "pyswarm_node_down_on_purpose")
    is_fine = how != "lost" and role is NodeRole.WORKER and not has_data
    assert {each.labels["node"]: each.value for each in metric.samples} == {"h1": 0, "h2": 0, "h3": is_fine}
    assert status_in(view).healthy is is_fine


def test_a_node_without_its_engine_is_not_called_down() -> None:
    broken = node("h3", is_down=True, engine_error="connection refused")
    broken = replace(broken, status=replace(broken.status, engineless=True))
    (problem,) = status_of(broken, DB, running(DB, on="h3")).problems
    assert (problem.title, problem.detail) == ("Docker does not work on node h3", "connection refused")
    assert problem.since == ago(60)


def test_the_last_engine_error_of_a_lost_node_is_not_its_cause() -> None:
    assert [*titles(status_of(node("h3", is_down=True, engine_error="refused")))] == ["Node h3 is down"]


def test_a_command_names_a_node_by_its_id_if_its_host_has_joined_again() -> None:
    (problem,) = status_of(replace(LOST, id="old")).problems
    assert problem.commands == ("pyswarm node rm old",)


def test_a_lost_manager_is_removed_with_one_command() -> None:
    (problem,) = (each for each in status_of(*MANAGERS).problems if each.name == "h3")
    assert problem.commands == ("pyswarm node rm --force h3",)


def test_a_host_that_has_joined_again_is_not_told_to_join() -> None:
    old = replace(LOST, id="old", status=replace(LOST.status, **node_message(LEFT_MESSAGE)))
    assert status_of(old).problems[0].remedy == "Join the host again.", (
        "an older node of that name is another host"
    )
    new = replace(node("h3"), created_at=ago(50))
    (problem,) = status_of(old, new).problems
    assert problem.cause == "It has left the swarm. A new node has joined under its hostname."
    assert problem.remedy == "If that is the same host, or replaces it, remove the old node."
    assert problem.commands == ("pyswarm node rm old",)
    (problem,) = status_of(old, new, volume("old")).problems
    assert problem.remedy == "If the host still has the data, 'pyswarm service why' shows how to use that data."
    assert problem.last_resort.startswith("Only if the old node's data is gone for good")


def test_services_are_listed_under_the_dependency_that_is_down() -> None:
    root = {"Service db is in a crash loop": ("web", "worker")}
    assert titles(status_of(*crashing(DB), *crashing(WORKER), *crashing(WEB))) == root
    root = {"Service db is in a crash loop": ("web",)}
    assert titles(status_of(*crashing(DB), WORKER, running(WORKER), *crashing(WEB))) == root


def test_a_global_dependency_without_a_node_is_down() -> None:
    db = service("db", on="h9")
    db = replace(db, spec=replace(db.spec, mode=ServiceMode(everywhere=GlobalService())))
    assert titles(status_of(db, *crashing(WORKER))) == {"Service db has no node to run on": ("worker",)}


def test_a_dependency_does_not_explain_a_missing_image() -> None:
    assert len(status_of(*crashing(DB), *crashing(WORKER, err=NO_IMAGE)).problems) == 2


@pytest.mark.parametrize(
    ("used", "expected"),
    [
        (96, {"Volume data on h1 is full": ("db",)}),
        (85, {"Service db is in a crash loop": (), "Volume data on h1 is nearly full": ()}),
    ],
)
def test_only_a_full_volume_explains_a_crash(used: int, expected: dict[str, tuple[str, ...]]) -> None:
    host, data = node("h1", volume_space=VolumeSpace(1, (), {"data": 100 << 20}, ("data",))), volume("h1")
    status = status_of(host, data, *crashing(DB), usages={data.id: VolumeUsage(100, used)})
    assert titles(status) == expected
    assert status.problems[-1].commands == ("pyswarm volume update --size 200M h1/data",)


@pytest.mark.parametrize(
    ("used_gib", "size_gib", "is_low"), [(19, 20, True), (17, 20, False), (950, 1000, False), (0, 0, False)]
)
def test_a_nearly_full_disk_is_a_warning(used_gib: int, size_gib: int, is_low: bool) -> None:
    host = node("h1")
    status = status_of(host, node_usage={host.id: NodeUsage(0, 0, used_gib << 30, size_gib << 30)})
    assert status.healthy
    assert [*titles(status)] == ["The disk of node h1 is nearly full"] * is_low


@pytest.mark.parametrize(
    "usage",
    [
        NodeUsage(0, 0, 20 << 30, 20 << 30, disk_path="/var/lib/containerd"),
        NodeUsage(0, 0, 19 << 30, 20 << 30, 0, 1 << 20, "/", "/var/lib/containerd"),
    ],
)
def test_a_full_disk_is_an_error_that_names_its_file_system(usage: NodeUsage) -> None:
    status = status_of(node_usage={"h1": usage})
    assert (status.healthy, [*titles(status)]) == (False, ["The disk of node h1 is full"])
    assert "The file system with /var/lib/containerd has 0" in status.problems[0].cause


@pytest.mark.parametrize(
    ("reads", "remedy"), [(5, "h3 runs pyswarm 0.5: upgrade it to 0.9 and then to 0.10"), (10, "Start the host")]
)
def test_a_node_that_is_down_is_to_be_upgraded_if_its_release_is_refused(reads: int, remedy: str) -> None:
    (problem,) = status_in(view_of(replace(LOST, description=with_format(LOST.description, reads)))).problems
    assert problem.remedy.startswith(remedy)


def test_a_leader_that_gives_no_status_is_an_error() -> None:
    status = status_of(no_leader=NoLeader("no answer", None, is_elected=True))
    assert not status.healthy


@pytest.mark.parametrize(("transport", "port"), [("vxlan", 4789), ("wireguard", 4790)])
def test_the_host_with_most_failing_paths_is_blamed(transport: str, port: int) -> None:
    paths = [FailedPath(source, "h3", PathKind((transport,), "no answer")) for source in ("h1", "h2")]
    status = status_of(*crashing(DB), failed_paths=paths)
    assert titles(status) == {"The tunnel between h3 and h1, h2 is blocked": ("db",)}
    assert f"Allow {port}/udp" in status.problems[0].remedy
    assert [*titles(status_of(LOST, failed_paths=paths))] == ["Node h3 is down"]


@pytest.mark.parametrize(
    ("unreachable", "title"),
    [({"h3"}, "The swarm has no leader"), ({"h2", "h3"}, "Manager h1 cannot reach the other managers")],
)
def test_a_new_cluster_is_suggested_only_without_a_quorum(unreachable: set[str], title: str) -> None:
    missing = NoLeader("no leader", ago(5))
    status = status_of(
        *MANAGERS, volume("h3"), DB, unplaced(DB), no_leader=missing, unreachable_managers=unreachable
    )
    assert titles(status) == {title: ("db",)}
    assert (status.stale, status.summary.managers.reachable) == (True, 3 - len(unreachable))
    assert bool(status.problems[0].commands) is (len(unreachable) == 2)


@pytest.mark.parametrize("autolock", [False, True])
def test_with_autolock_the_remedy_for_a_lost_quorum_is_also_to_unlock(autolock: bool) -> None:
    cluster = Cluster(id="c")
    cluster = replace(cluster, spec=replace(cluster.spec, auto_lock_managers=autolock))
    missing = NoLeader("no leader", ago(5))
    (problem,) = status_of(cluster, *MANAGERS, no_leader=missing, unreachable_managers={"h2", "h3"}).problems
    assert ("pyswarm swarm unlock" in problem.remedy) is autolock


def test_a_locked_manager_needs_its_key_and_not_the_doctor() -> None:
    about = MANAGERS[1].description
    about = as_reported(
        with_credentials(about, credentials_in(Pki("c").identity("worker", "h2"))), about, is_locked=True
    )
    (problem,) = status_of(replace(MANAGERS[1], description=about), unreachable_managers={"h2"}).problems
    assert (problem.title, problem.remedy) == ("Manager h2 is locked", "Run 'pyswarm swarm unlock' on h2.")


def test_a_user_who_is_limited_to_a_stack_learns_nothing_of_others() -> None:
    blog = service("blog", stack="blog", on="h3")
    view = view_of(LOST, volume("h3"), DB, unplaced(DB), *crashing(service("web")), blog, unplaced(blog))
    status = status_in(view_for(User(name="u", stacks=("blog",)), view))
    assert titles(status) == {"Node h3 is down": ("blog",)}
    assert "data" not in repr(status)
    assert (status.summary.services.total, status.summary.tasks.desired) == (1, 1)


def test_the_quorum_is_called_lost_only_if_the_others_cannot_have_one() -> None:
    missing = NoLeader("no leader", ago(5))
    (problem,) = status_of(*MANAGERS[:2], no_leader=missing, unreachable_managers={"h2"}).problems
    assert problem.title == "The swarm has lost its quorum"
    (problem,) = status_of(*MANAGERS, no_leader=missing, unreachable_managers={"h2", "h3"}).problems
    assert "quorum" not in problem.title + problem.cause
    assert "not just cut off" in problem.last_resort


@pytest.mark.parametrize(
    ("free", "inodes", "is_low"), [(0, 5000, True), (600, 5000, False), (10**6, 10**8, False), (0, 0, False)]
)
def test_a_disk_without_inodes_is_full(free: int, inodes: int, is_low: bool) -> None:
    status = status_of(node_usage={"h1": NodeUsage(0, 0, 1 << 30, 20 << 30, free, inodes)})
    assert ["inodes left" in each.cause for each in status.problems] == [True] * is_low


@pytest.mark.parametrize(
    ("offsets_s", "found"),
    [
        ((0, 50, -5), {}),
        ((0, 1, 7300), {"h3": "2 hours ahead"}),
        ((0, 3 * 86_400, 3 * 86_400), {"h1": "3 days behind"}),
    ],
)
def test_a_clock_that_differs_from_most_is_a_warning(offsets_s: tuple[int, ...], found: dict[str, str]) -> None:
    status = status_of(clock_offsets_s=dict(zip(("h1", "h2", "h3"), offsets_s, strict=True)))
    assert status.healthy
    assert [each.name for each in status.problems] == [*found]
    assert all(found[each.name] in each.cause for each in status.problems)
