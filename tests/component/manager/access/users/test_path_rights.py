"""On a simulated swarm: what users may do with the paths of hosts, by whichever name they ask for them."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from msgspec.structs import replace
from support.simulated.host import Directory, Host
from support.simulated.world import World, simulated_swarm

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.types import User
from pyswarm.manager.consensus.state import Transaction

pytestmark = pytest.mark.slow

DATA = "/srv/shop/data"
BOUND = {"driver_opts": {"type": "none", "o": "bind", "device": DATA}}
OPERATOR = User(name="olga", role="operator")
SHOP = User(name="ann", role="operator", stacks=("shop",), allowed=("bind",))
BLOG = User(name="bob", role="operator", stacks=("blog",), allowed=("bind",))


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    with simulated_swarm(tmp_path, 1, mock.Mock()) as made:
        yield made


def ok(world: World, command: str) -> str:
    outcome = world.pyswarm(*command.split())
    assert outcome.is_ok, outcome.output
    world.wait(5)
    return outcome.output


def refused(world: World, command: str) -> str:
    outcome = world.pyswarm(*command.split())
    assert not outcome.is_ok, outcome.output
    return outcome.output


def up(world: World, project: str, *mounts: str, image: str = "db:1", **volumes: Any) -> None:
    service = {"image": image, "pull_policy": "never", "volumes": list(mounts or [f"{DATA}:/data"])}
    world.write_project({"db": service}, volumes)
    ok(world, f"compose -p {project} up -d")


def home(world: World) -> Host:
    return next(host for host in world.hosts if DATA in host.volumes)


def back_up(world: World) -> str:
    """Returns the ID of a backup of ``DATA`` that has 1. The path has 2 afterwards."""
    home(world).volumes[DATA].data = (1,)
    ok(world, f"volume backup {DATA}")
    home(world).volumes[DATA].data = (2,)
    return ok(world, "backup ls -q").split()[0]


def seen_by(world: World, user: User) -> tuple[bool, bool, bool]:
    """Whether the user's lists of volumes, backups and operations name ``DATA``."""
    with world.as_user(user):
        volumes, backups, operations = (ok(world, f"{kind} ls") for kind in ("volume", "backup", "operation"))
    return DATA in volumes, DATA in backups, DATA in operations


@pytest.mark.parametrize("name", [DATA, "shop_data"])
def test_replacing_a_path_needs_bind_by_either_name(world: World, name: str) -> None:
    bound = Directory(labels={STACK_LABEL: "shop"}, options=BOUND["driver_opts"])
    world.host("h1").volumes |= {DATA: Directory((1,)), "shop_data": bound}
    up(world, "shop", "data:/data", data=BOUND)
    command = f"volume restore --replace {back_up(world)} {name}"
    with world.as_user(OPERATOR):
        assert "--allow bind" in refused(world, command)
    assert home(world).volumes[DATA].data == (2,)
    with world.as_user(SHOP):
        ok(world, command)
    assert home(world).volumes[DATA].data == (1,)


@pytest.mark.parametrize("source", ["shop_data", "shop_{{.Node.Hostname}}"])
def test_mounting_a_bound_volume_by_its_name_needs_bind(world: World, source: str) -> None:
    up(world, "shop", "data:/data", data=BOUND)
    create = "service create -d --no-resolve-image --name {} --mount src={},dst=/data db:1"
    with world.as_user(OPERATOR):
        assert "which is a bind mount" in refused(world, create.format("reader", source))
        ok(world, create.format("other", "plain"))
    with world.as_user(replace(OPERATOR, allowed=("bind",))):
        ok(world, create.format("reader", source))


def test_the_plan_of_a_restore_is_refused_like_the_restore(world: World) -> None:
    up(world, "shop")
    back_up(world)
    with world.as_user(OPERATOR):
        output = refused(world, "compose -p shop restore")
    assert "--allow bind" in output
    assert "Are you sure" not in output


def test_a_limited_user_has_the_path_of_the_stack_and_its_replaced_data(world: World) -> None:
    with world.as_user(SHOP):
        up(world, "shop")
        home(world).volumes[DATA].data = (1,)
        ok(world, "compose -p shop backup")
        home(world).volumes[DATA].data = (2,)
        (way_back,) = re.findall(r"Bring it back: pyswarm (.*)", ok(world, "compose -p shop restore --force"))
        assert home(world).volumes[DATA].data == (1,)
        assert f"{DATA}-replaced-" in ok(world, "volume ls")
        ok(world, f"{way_back} --force")
    assert home(world).volumes[DATA].data == (2,)
    assert seen_by(world, SHOP) == (True, True, True)
    assert seen_by(world, BLOG) == (False, False, False)


def test_a_limited_user_sees_the_problems_of_the_path(world: World) -> None:
    up(world, "shop")
    back_up(world)
    del home(world).volumes[DATA]
    world.wait(120)
    for user, is_told in ((SHOP, True), (BLOG, False)):
        with world.as_user(user):
            assert (DATA in world.pyswarm("status").output) == is_told


def test_a_path_keeps_its_stack_after_down_although_another_name_fits(world: World) -> None:
    up(world, "shop_old")
    back_up(world)
    ok(world, "compose -p shop_old down -v")
    assert seen_by(world, replace(SHOP, stacks=("shop_old",))) == (True, True, True)
    assert seen_by(world, SHOP) == (False, False, False)


def test_a_backup_outlasts_the_record_and_can_be_restored_by_its_user(world: World) -> None:
    up(world, "shop")
    backup_id, host = back_up(world), home(world)
    ok(world, "compose -p shop down")
    ok(world, f"volume rm {DATA}")
    with world.as_user(SHOP):
        ok(world, f"volume restore {backup_id} {host.name}:/srv/copy")
        assert "/srv/copy" in ok(world, "volume ls")
    assert host.volumes["/srv/copy"].data == (1,)


def test_a_path_and_its_backups_from_before_the_label_get_their_stack(world: World) -> None:
    up(world, "shop")
    back_up(world)

    def remove_labels(tx: Transaction) -> None:
        for stored in (*tx.view.volumes.values(), *tx.view.backups.values()):
            tx.update(replace(stored, spec=replace(stored.spec, labels={})))

    world.run(world.store.update(remove_labels))
    world.wait(5)
    ok(world, "compose -p shop down")
    assert seen_by(world, SHOP)[:2] == (True, True)
    assert seen_by(world, BLOG)[:2] == (False, False)


@pytest.mark.parametrize("is_blog_down", [False, True])
def test_a_shared_path_gives_no_access_to_the_other_stack(world: World, is_blog_down: bool) -> None:
    up(world, "blog")
    up(world, "shop", f"{DATA}/inner:/data")
    backup_id, host = back_up(world), home(world)
    if is_blog_down:
        ok(world, "compose -p blog down -v")
    assert seen_by(world, SHOP) == (False, False, False)
    assert seen_by(world, replace(SHOP, stacks=("shop", "blog"))) == (True, True, True)
    with world.as_user(SHOP):
        for command in (
            f"volume backup {DATA}",
            f"volume update {DATA} --backup-every 0",
            f"volume restore --replace {backup_id} {DATA}",
            f"backup rm {backup_id}",
            "compose -p shop backup",
            "compose -p shop restore --force",
        ):
            assert "blog" not in refused(world, command)
    assert host.volumes[DATA].data == (2,)


@pytest.mark.parametrize("path", ["/srv/blog", "/srv/blog/inner", "/srv"])
def test_nothing_is_restored_into_or_around_the_path_of_another_stack(world: World, path: str) -> None:
    up(world, "shop")
    backup_id = back_up(world)
    up(world, "blog", "/srv/blog:/data")
    host = next(host for host in world.hosts if "/srv/blog" in host.volumes)
    with world.as_user(SHOP):
        assert "may not write to" in refused(world, f"volume restore {backup_id} {host.name}:{path}")


def up_on(world: World, host: Host, project: str, path: str) -> None:
    deploy = {"placement": {"constraints": [f"node.hostname=={host.name}"]}}
    service = {"image": "db:1", "pull_policy": "never", "volumes": [f"{path}:/data"], "deploy": deploy}
    world.write_project({"db": service}, {})
    ok(world, f"compose -p {project} up -d")


def test_a_refusal_for_a_link_does_not_name_the_path_of_another_stack(world: World) -> None:
    host = world.host("h1")
    host.volumes |= {DATA: Directory((1,)), "/srv/blog": Directory((7,))}
    host.links["/srv/blog"] = f"{DATA}/posts"
    up_on(world, host, "blog", "/srv/blog")
    up_on(world, host, "shop", DATA)
    for command in ("compose -p shop restore --force", f"volume restore --replace {back_up(world)} {DATA}"):
        assert "contains /srv/blog by way of" in refused(world, command)
        with world.as_user(SHOP):
            output = refused(world, command)
        assert "blog" not in output
        assert "contains a path of another stack" in output


def test_a_refused_move_does_not_name_the_path_of_another_stack(world: World) -> None:
    target = world.host("h2")
    up_on(world, world.host("h1"), "shop", DATA)
    up_on(world, target, "blog", f"{DATA}/blog")
    with world.as_user(SHOP):
        output = refused(world, f"volume move {DATA} {target.name}")
    assert "blog" not in output
    assert f"{DATA} contains another recorded path" in output


def test_a_limited_user_does_not_fail_over_the_volumes_of_another_stack(world: World) -> None:
    with_standby = {"labels": {"pyswarm.size": "300M", "pyswarm.standby": "1"}}
    for project in ("blog", "shop"):
        up(world, project, f"{DATA}:/shared", "data:/data", data=with_standby)
    world.wait(60)
    with world.as_user(SHOP):
        output = refused(world, "volume failover --force shop_data")
    assert "does not belong to the stack shop alone" in output
    assert "blog" not in output
