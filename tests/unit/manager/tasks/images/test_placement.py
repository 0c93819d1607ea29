"""Which nodes get a copy of an image, and which images may go."""

import pytest
from msgspec.structs import replace
from support.plans import node_of

from pyswarm.common.docker.labels import PROJECT_LABEL
from pyswarm.common.types import (
    ContainerSpec,
    ImageArrival,
    ImageInfo,
    Node,
    Placement,
    Platform,
    ServiceSpec,
    TaskSpec,
)
from pyswarm.common.types.image import FAILED, ImageInventory, WantedImage
from pyswarm.common.types.node import ManagerStatus, NodeImage
from pyswarm.manager.tasks.images.placement import (
    CopyPlan,
    Demand,
    missing_keys,
    needed_as,
    plan_copies,
    records,
    removable,
)

BUILT = Demand(WantedImage(name="app:1", key="k"), ServiceSpec())
PROJECT = {PROJECT_LABEL: "shop"}
DIGEST = "sha256:" + "a" * 64
HAS, EMPTY = ImageInventory(images=(ImageInfo(id="i", key="k"),)), ImageInventory()


def ordered(demand: Demand, *changed: Node, **inventories: ImageInventory) -> list[str]:
    nodes = {node.id: node for node in (*map(node_of, inventories), *changed)}
    return sorted(plan_copies([demand, demand], nodes, inventories).orders)


def test_the_copy_goes_to_a_node_with_a_task_or_else_one_that_meets_the_constraints() -> None:
    for node_id in ("b", "c"):
        placement = Placement(constraints=(f"node.id=={node_id}",))
        constrained = BUILT._replace(spec=ServiceSpec(task_template=TaskSpec(placement=placement)))
        for demand in (constrained, BUILT._replace(task_nodes={node_id})):
            assert ordered(demand, a=HAS, b=EMPTY, c=EMPTY) == [node_id]


def test_a_standbys_copy_is_the_second_one_or_a_third() -> None:
    demand = BUILT._replace(standby_nodes={"c"}, task_nodes={"b"})
    assert ordered(demand, a=HAS, b=EMPTY, c=EMPTY) == ordered(demand, a=HAS, b=HAS, c=EMPTY) == ["c"]


def test_a_standbys_node_pulls_a_registrys_image_once() -> None:
    demand = Demand(WantedImage(name=f"db:16@{DIGEST}"), ServiceSpec(), standby_nodes={"b"})
    assert ordered(demand, a=EMPTY, b=EMPTY) == ["b"]
    assert ordered(demand, a=EMPTY, b=ImageInventory(images=(ImageInfo(digests=(f"db@{DIGEST}",)),))) == []


def test_no_copy_is_ordered_that_is_needless_or_impossible() -> None:
    other = node_of("b")
    arm = replace(other, description=replace(other.description, platform=Platform(architecture="riscv64")))
    assert ordered(BUILT, arm, a=HAS, b=EMPTY) == []
    assert ordered(BUILT, a=EMPTY, b=EMPTY) == []
    assert ordered(BUILT, a=HAS, b=EMPTY, c=ImageInventory(arrivals=(ImageArrival(key="k"),))) == []
    assert ordered(BUILT, replace(node_of("silent"), images=(NodeImage(key="k"),)), a=HAS, b=EMPTY) == []


def test_a_source_is_learnt_from_managers_and_outlasts_the_build_host() -> None:
    tag = "app:1-source-" + "a" * 16
    nodes = {"m": replace(node_of("m"), manager_status=ManagerStatus()), "w": node_of("w")}
    tagged = ImageInventory(images=(ImageInfo(key="k", names=("app:1", tag)),))
    known = (NodeImage(key="k", source_tags=(tag,)),)
    assert records(nodes, {"m": tagged, "w": HAS}, {"k"}, {}) == {"m": known, "w": known}
    assert records(nodes, {"w": HAS}, {"k"}, {"k": (tag,)}) == {"w": known}
    assert records(nodes, {"w": tagged}, {"k"}, {}) == {"w": (NodeImage(key="k"),)}


def test_an_image_that_is_needed_by_its_key_or_digest_is_not_removed() -> None:
    images = (
        ImageInfo(id="built", key="k"),
        ImageInfo(id="pulled", digests=(f"db@{DIGEST}",)),
        ImageInfo(id="sent", names=("db:from-swarm-" + "a" * 12,)),
        ImageInfo(id="old", key="earlier"),
    )
    inventory = ImageInventory(images=images, superseded=tuple(image.id for image in images))
    needed = needed_as("app:1", "k") | needed_as(f"docker.io/library/db:16@{DIGEST}", "")
    assert removable(inventory, needed) == ["old"]


def reserve(task_nodes: str, having: str, failed: str = "", labels: dict[str, str] = PROJECT) -> CopyPlan:
    """The plan for a registry's image among the managers a, b and c and the workers v and w."""
    name = f"db:16@{DIGEST}"
    nodes = {n: replace(node_of(n), manager_status=ManagerStatus() if n in "abc" else None) for n in "abcvw"}
    inventories = dict.fromkeys(nodes, EMPTY)
    inventories |= dict.fromkeys(
        having, ImageInventory(images=(ImageInfo(digests=(f"db@{DIGEST}",), size_bytes=7),))
    )
    inventories |= dict.fromkeys(failed, ImageInventory(arrivals=(ImageArrival(name=name, state=FAILED),)))
    spec = ServiceSpec(labels=labels, task_template=TaskSpec(container_spec=ContainerSpec(image=name)))
    return plan_copies([Demand(WantedImage(name=name), spec, set(task_nodes))] * 2, nodes, inventories)


@pytest.mark.parametrize(("task_nodes", "having"), [("v", "v"), ("vw", "vw"), ("a", "a"), ("a", "av"), ("", "a")])
def test_another_manager_pulls_a_projects_image_in_the_background(task_nodes: str, having: str) -> None:
    plan = reserve(task_nodes, having)
    ((node_id, (image,)),) = plan.orders.items()
    assert node_id in set("abc") - set(having)
    assert (image.size_bytes, plan.arrivals, len(plan.background)) == (7, [], 1)


def test_no_manager_pulls_what_is_safe_or_has_just_failed() -> None:
    for plan in (reserve("v", "av"), reserve("ab", "ab"), reserve("v", ""), reserve("v", "v", labels={})):
        assert plan.orders == {}
    assert list(reserve("a", "a", failed="b").orders) == ["c"]
    assert reserve("a", "a", failed="bc").orders == {}


def test_an_image_is_missing_once_every_node_that_is_up_has_said_so() -> None:
    nodes = {
        "a": node_of("a"),
        "b": node_of("b"),
        "c": replace(node_of("c", "down"), images=(NodeImage(key="j"),)),
    }
    assert missing_keys({"j", "k"}, (), nodes, "ab") == {"k"}
    assert missing_keys({"k"}, (), nodes, "a") == set()
    assert missing_keys({"k"}, {"k"}, nodes, "a") == {"k"}
