"""A Compose build keeps its tasks and standbys on hosts that can run it."""

from msgspec.structs import replace
from support.loss_world import node, running, service, volume
from support.plans import mode_of, nodes_of, summary
from support.status_world import NOW, view_of

from pyswarm.common.types import ImageCopy, Node, NodeAvailability, Placement, Platform, Service
from pyswarm.common.types.node import NodeImage
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.tasks.images.builds import build_architecture, unmarked_builds
from pyswarm.manager.tasks.orchestrator.features.order import plan_service
from pyswarm.manager.tasks.orchestrator.fitness import Fitness
from pyswarm.manager.tasks.orchestrator.replacement import replace_tasks
from pyswarm.manager.volume_data.recovery.host_loss import LossPlanner
from pyswarm.manager.volume_data.standby.decisions import choose_target
from pyswarm.manager.volume_data.synchronous.hosts import why_unfit


def host(name: str, machine: str, *, is_manager: bool = False) -> Node:
    return node(name, platform=Platform(architecture=machine, os="linux"), is_manager=is_manager)


def built(of: Service, architecture: str = "amd64") -> Service:
    extras = replace(of.spec.pyswarm, image_key="k", build_architecture=architecture)
    return replace(of, spec=replace(of.spec, pyswarm=extras))


H1, ARM, H3 = host("h1", "x86_64"), host("h2", "aarch64"), host("h3", "x86_64")
WEB, DB = built(service("web")), built(service("db", "data"))


def test_only_a_managers_tag_makes_the_image_of_a_project_a_build() -> None:
    view = view_of(host("h1", "x86_64", is_manager=True), ARM)
    copy = ImageCopy(node_id="h1", key="k", architecture="amd64", has_source_tag=True)
    assert build_architecture(view, WEB.spec, [copy]) == "amd64"
    assert build_architecture(view, WEB.spec, [replace(copy, architecture="arm64")]) == "arm64"
    assert build_architecture(view, WEB.spec, [replace(copy, architecture="riscv64")]) == "amd64", "emulated"
    assert build_architecture(view, WEB.spec, [replace(copy, has_source_tag=False)]) == ""
    assert build_architecture(view, WEB.spec, [replace(copy, node_id="h2")]) == ""
    assert build_architecture(view, replace(WEB.spec, labels={}), [copy]) == ""


def test_a_build_of_an_earlier_release_is_marked_unless_a_task_would_lose_its_host() -> None:
    holder, old = replace(H1, images=(NodeImage(key="k", source_tags=("t",)),)), built(WEB, "")
    assert list(unmarked_builds(view_of(holder, ARM, H3, *running(old, "h3")))) == [(old, "amd64")]
    assert list(unmarked_builds(view_of(holder, ARM, H3, *running(old, "h2")))) == []


def test_the_plan_for_a_lost_host_leaves_out_other_platforms() -> None:
    (moved,) = LossPlanner(view_of(H1, ARM, H3, *running(WEB, "h1")), NOW).plan("h1").services
    assert moved.hostnames == ("h3",)
    (blocked,) = LossPlanner(view_of(H1, ARM, host("h3", "i686"), *running(WEB, "h1")), NOW).plan("h1").services
    assert blocked.problem is not None
    assert blocked.problem.cause == "no other host has the platform of its image"


def test_a_standby_needs_the_platform_of_a_build_or_of_a_registrys_image() -> None:
    pulled = service("db", "data")
    template = replace(pulled.spec.task_template, placement=Placement(platforms=(Platform(architecture="amd64"),)))
    for db in (DB, replace(pulled, spec=replace(pulled.spec, task_template=template))):
        data = volume("data", db, standby="h2")
        assert choose_target(view_of(H1, ARM, H3, data, *running(db, "h1")), data, NOW, {}, ()) == "h3"
        assert why_unfit(ARM, [db]) == "it has another platform than the image of db"


def test_a_global_service_leaves_other_platforms_and_a_replicated_one_waits_for_its_update() -> None:
    everywhere = replace(WEB, spec=replace(WEB.spec, mode=mode_of("global")))
    nodes = nodes_of(H1, ARM)
    (created,) = summary(plan_service(everywhere, [], nodes, 0.0))
    assert "h1" in created
    task = running(WEB, "h2")[1]
    assert Fitness(everywhere, nodes).lost_because(task)
    assert not Fitness(WEB, nodes).lost_because(task)


def test_an_update_of_a_global_service_to_an_image_that_no_host_can_run_ends_no_task() -> None:
    everywhere = replace(WEB, spec=replace(WEB.spec, mode=mode_of("global")))
    task, foreign = running(WEB, "h1")[1], built(everywhere, "arm64")
    drained = replace(ARM, spec=replace(ARM.spec, availability=NodeAvailability.DRAIN))
    for nodes in (nodes_of(H1, H3), nodes_of(H1, drained)):
        fitness = Fitness(foreign, nodes)
        assert not fitness.lost_because(task)
        assert fitness.is_open(H1), "or the update would complete with the old image"


def test_the_task_that_follows_a_volume_to_another_host_has_the_build() -> None:
    tx = Transaction(view_of(H1, H3, *running(DB, "h1")), NOW)
    replace_tasks(tx, DB.id, 1, "h1", "move of its volume")
    (new,) = (task for task in tx.view.tasks.by_service(DB.id) if task.is_wanted)
    assert (new.image_key, new.build_architecture) == ("k", "amd64")
