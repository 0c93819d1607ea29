"""Which nodes can run an image, and that each choice of a node follows that."""

import pytest
from msgspec.structs import replace
from support.loss_world import node, running, service, volume
from support.plans import nodes_of
from support.status_world import NOW, view_of

from pyswarm.common.docker.labels import PORT_HOST_LABEL
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.types import ImageInfo, Node, Platform
from pyswarm.common.types.image import ImageInventory
from pyswarm.common.types.node import NodeImage
from pyswarm.manager.resources.volume_records.groups import Group, Slot, next_task
from pyswarm.manager.tasks.images.foreign import (
    UNUSED_KEPT,
    ImageArchitectures,
    PlatformFinding,
    after_round,
    as_newcomer,
    use_of,
)
from pyswarm.manager.tasks.scheduler.platforms import PlatformNeeds
from pyswarm.manager.tasks.scheduler.port_hosts import port_host_of
from pyswarm.manager.volume_data.drills.hosts import fits
from pyswarm.manager.volume_data.operations.targets import require_open
from pyswarm.manager.volume_data.recovery.host_loss import LossPlanner
from pyswarm.manager.volume_data.standby.decisions import choose_target
from pyswarm.manager.volume_data.synchronous.hosts import why_unfit


def host(name: str, machine: str) -> Node:
    return node(name, platform=Platform(architecture=machine, os="linux"))


H1, ARM, H3 = host("h1", "x86_64"), host("h2", "aarch64"), host("h3", "x86_64")
WEB, DB = service("web"), service("db", "data")
USE = use_of(view_of(), WEB.spec, WEB.pull_auth)._replace(key="k")
UNABLE = as_newcomer(view_of(H1, WEB, DB), ARM, NOW)


def having(made_for: str) -> ImageInventory:
    return ImageInventory(images=(ImageInfo(key="k", architecture=made_for),))


@pytest.mark.parametrize(
    ("architectures", "machines"),
    [
        (["amd64"], ["x86_64"]),
        (["aarch64"], ["aarch64"]),
        (["386"], ["x86_64", "i686"]),
        (["arm"], ["aarch64", "armv7l"]),
        (["", "arm64"], ["aarch64", "armv7l"]),
        ([""], ["x86_64", "i686", "aarch64", "armv7l"]),
    ],
)
def test_the_machines_that_run_an_image(architectures: list[str], machines: list[str]) -> None:
    needs = PlatformNeeds(tuple(Platform(architecture=name, os="linux") for name in architectures))
    known = ("x86_64", "i686", "aarch64", "armv7l")
    assert [machine for machine in known if needs.are_met_by(host("h1", machine))] == machines


@pytest.mark.parametrize(
    ("copies", "in_registry", "foreign_to"),
    [
        ({}, [], set()),
        ({"h1": "amd64"}, [], {"h2"}),
        ({"h1": ""}, [], {"h2"}),
        ({"h1": "amd64"}, ["amd64", "arm64"], set()),
        ({"h2": "amd64"}, ["amd64", "arm64"], {"h2"}),
        ({"h1": "riscv64"}, [], {"h2", "h3"}),
        ({}, ["riscv64"], {"h1", "h2", "h3"}),
    ],
)
def test_the_nodes_to_which_an_image_is_foreign(
    copies: dict[str, str], in_registry: list[str], foreign_to: set[str]
) -> None:
    inventories = {node_id: having(made_for) for node_id, made_for in copies.items()}
    assert ImageArchitectures(view_of(H1, ARM, H3), inventories).foreign_to(USE, in_registry) == foreign_to


def test_an_image_is_not_foreign_to_a_node_that_emulates_it_for_a_task() -> None:
    known = ImageArchitectures(view_of(H1, ARM, *running(WEB, "h2")), {"h2": having("amd64")})
    assert known.foreign_to(USE, ()) == set()


def test_an_image_stays_foreign_while_its_only_host_is_silent() -> None:
    view = view_of(H1, replace(ARM, images=(NodeImage(key="k"),)))
    assert ImageArchitectures(view, {"h1": ImageInventory()}).foreign_to(USE, ()) == {"h1"}


def test_a_round_spares_a_silent_node_and_the_record_for_a_service_that_is_being_created() -> None:
    sure, unsure = {"mark": PlatformFinding({"h2"})}, {"mark": PlatformFinding({"h2"}, {"h2"})}
    assert after_round(ARM, unsure, NOW) == ARM
    noted = after_round(ARM, sure, NOW)
    assert noted != ARM
    assert after_round(noted, unsure, NOW + UNUSED_KEPT) == noted
    assert after_round(noted, {}, NOW + UNUSED_KEPT / 2) == noted
    assert after_round(noted, {}, NOW + UNUSED_KEPT) == ARM


def test_a_new_node_waits_for_the_leaders_look_only_in_a_swarm_of_several_architectures() -> None:
    assert not PlatformNeeds.of_service(WEB.spec).are_met_by(UNABLE)
    assert as_newcomer(view_of(H1, WEB), H3, NOW) == H3


def test_data_does_not_go_where_its_image_is_foreign() -> None:
    data = volume("data", DB, standby="h2")
    assert choose_target(view_of(H1, UNABLE, H3, data, *running(DB, "h1")), data, NOW, {}, ()) == "h3"
    assert why_unfit(UNABLE, [DB]) == "it has another platform than the image of db"
    assert [fits(next_task(DB, 1), drill_host) for drill_host in (H3, UNABLE)] == [True, False]
    with pytest.raises(FailedPrecondition, match="h2 has another platform than the image of db"):
        require_open(Group((Slot(DB.id, 1),), {DB.id: DB}, ()), UNABLE)


def test_the_plan_for_a_lost_host_says_that_the_image_is_foreign_to_the_others() -> None:
    view = view_of(H1, UNABLE, replace(UNABLE, id="h3"), *running(WEB, "h1"))
    (blocked,) = LossPlanner(view, NOW).plan("h1").services
    assert blocked.problem is not None
    assert blocked.problem.cause == "no other host has the platform of its image"


def test_a_service_does_not_wait_for_a_port_host_that_cannot_run_it() -> None:
    web = replace(WEB, spec=replace(WEB.spec, labels={PORT_HOST_LABEL: "h2"}))
    group = Group((Slot(web.id, 1),), {web.id: web}, ())
    assert [port_host_of(group, nodes_of(found).get) for found in (ARM, UNABLE)] == [ARM, None]
