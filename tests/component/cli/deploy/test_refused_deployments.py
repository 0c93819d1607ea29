"""A deployment of which the leader would refuse any part changes nothing, whatever its size."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from support.htpasswd import BCRYPT
from support.own_certificates import own_certificate
from support.simulated.world import World, simulated_swarm
from support.synchronous_user import SIZED, SYNC, synchronous_user

from pyswarm.cli.api.client import Client
from pyswarm.common.ids import new_id
from pyswarm.common.types import Task, TaskSpec, TaskState, TaskStatus, User
from pyswarm.common.types.node import VolumeSpace
from pyswarm.common.types.service import NetworkAttachmentSpec
from pyswarm.common.types.task import TaskNetwork

pytestmark = pytest.mark.slow

UP = ("compose", "-p", "app", "up", "-d")
DEPLOY = ("stack", "deploy", "--resolve-image", "never", "-c", "compose.yaml", "app")
IDLE = {"image": "web", "deploy": {"replicas": 0}}
TOO_MANY_CONSTRAINTS = {"placement": {"constraints": [f"node.labels.k{number}!=v" for number in range(101)]}}


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    with simulated_swarm(tmp_path, 1, mock.Mock(), workers=1) as made:
        yield made


def ok(world: World, *argv: str) -> None:
    outcome = world.pyswarm(*argv)
    assert outcome.is_ok, outcome.output


def refused_without_change(world: World, *argv: str) -> str:
    """Runs a command that must fail and leave the stack's objects as they are, and returns its output."""

    def objects() -> list[object]:
        view = world.store.view
        specs = [
            obj.spec
            for table in (view.services, view.networks, view.secrets, view.configs)
            for obj in table.values()
        ]
        return [*specs, *(volume.settings for volume in view.volumes.values())]

    before = objects()
    outcome = world.pyswarm(*argv)
    assert not outcome.is_ok, outcome.output
    assert objects() == before, outcome.output
    return outcome.output


def write_large(world: World, last: dict[str, Any]) -> None:
    """Writes a project whose specs have more than the 4 MiB of one request, and that ends with a service z."""
    large = {**IDLE, "environment": {f"V{number}": "x" * 100_000 for number in range(5)}}
    services = {f"s{number}": large for number in range(9)}
    world.write_project({**services, "z": {**IDLE, **last}}, {})


def test_a_stack_above_the_size_of_a_request_is_checked(world: World) -> None:
    write_large(world, {"deploy": TOO_MANY_CONSTRAINTS})
    assert "failed to create service app_z: 101 constraints" in refused_without_change(world, *UP)


def test_a_large_stack_is_sent_again_after_an_election_and_deployed(world: World) -> None:
    post, paths = Client.post, list[str]()

    def with_election(client: Client, path: str, *args: Any, **kwargs: Any) -> Any:
        paths.append(path)
        if path == "/pyswarm/stacks/stage" and paths.count(path) == 2:
            world.run(world.elect())
        return post(client, path, *args, **kwargs)

    write_large(world, {})
    with mock.patch.object(Client, "post", with_election):
        ok(world, *UP)
    assert (paths.count("/pyswarm/stacks/check"), len(world.store.view.services)) == (2, 10)


@pytest.mark.parametrize("command", [UP, DEPLOY])
def test_a_refused_secret_leaves_the_earlier_secrets_alone(
    world: World, tmp_path: Path, command: tuple[str, ...]
) -> None:
    def write(content: str, more: dict[str, Any]) -> None:
        (tmp_path / "token").write_text(content)
        secrets = {"a": {"file": "token"}, **more}
        stack = {"services": {"web": {**IDLE, "secrets": list(secrets)}}, "secrets": secrets}
        (tmp_path / "compose.yaml").write_text(json.dumps(stack))

    write("first", {})
    ok(world, *command)
    write("second", {"b": {"file": "token", "labels": {"note": "x" * 9000}}})
    assert "failed to create secret app_b" in refused_without_change(world, *command)


def test_a_new_domain_is_checked_against_the_stacks_own_certificate(world: World, tmp_path: Path) -> None:
    def write(release: str, domain: str) -> None:
        labels = {"pyswarm.domain": domain, "pyswarm.domain.port": "80", "pyswarm.domain.certificate": "tls"}
        web = {"image": "web", "deploy": {"replicas": 0, "labels": labels}}
        services = {"a": {**IDLE, "command": release}, "web": web}
        world.write_project(services, {}, secrets={"tls": {"file": "tls.pem"}})

    (tmp_path / "tls.pem").write_bytes(own_certificate("a.test"))
    write("one", "a.test")
    ok(world, *UP)
    write("two", "b.test")
    assert "b.test" in refused_without_change(world, *UP)
    (tmp_path / "tls.pem").write_bytes(own_certificate("b.test"))
    ok(world, *UP)


def test_an_invalid_password_file_of_an_unchanged_service_is_named(world: World, tmp_path: Path) -> None:
    labels = {"pyswarm.domain": "a.test", "pyswarm.domain.port": "80", "pyswarm.domain.auth": "users"}
    web = {"image": "web", "deploy": {"replicas": 0, "labels": labels}}
    stack = {"services": {"web": web}, "secrets": {"users": {"file": "users.txt"}}}
    (tmp_path / "compose.yaml").write_text(json.dumps(stack))
    (tmp_path / "users.txt").write_text(f"ann:{BCRYPT}\n")
    ok(world, *DEPLOY)
    (tmp_path / "users.txt").write_text("ann")
    assert "users.txt" in refused_without_change(world, *DEPLOY)


def test_the_name_of_a_standalone_container_is_refused_first(world: World) -> None:
    world.write_project({"a": IDLE}, {}, networks={"default": {"attachable": True}})
    ok(world, *UP)
    # A simulated host that is up would report that it has no such container.
    world.run(world.lose(host := world.hosts[-1]))
    container = Task(
        id=new_id(),
        node_id=host.node_id,
        spec=TaskSpec(network_attachment_spec=NetworkAttachmentSpec(names=("app_z",))),
        networks=(TaskNetwork(network_id=world.store.view.networks.find("app_default").id),),
        status=TaskStatus(state=TaskState.RUNNING),
        desired_state=TaskState.RUNNING,
    )
    world.run(world.store.update(lambda tx: tx.create(container)))
    world.write_project(
        {"a": {**IDLE, "command": "two"}, "z": IDLE}, {}, networks={"default": {"attachable": True}}
    )
    assert "the name app_z is that of container" in refused_without_change(world, *UP)


def test_a_refused_volume_leaves_the_earlier_volumes_alone(world: World) -> None:
    def write(a: dict[str, str], b: dict[str, str]) -> None:
        service = {"image": "db", "volumes": ["aa:/a", "bb:/b"]}
        world.write_project({"db": service}, {"aa": {"labels": a}, "bb": {"labels": b}})

    write({}, {})
    ok(world, *UP)
    world.wait(10)
    write({"pyswarm.size": "600M"}, {"pyswarm.size": "600M"})
    with world.as_user(User(name="ann", role="operator", stacks=("app",), volume_allowance_bytes=2**30)):
        assert "failed to update volume app_bb" in refused_without_change(world, *UP)


def test_the_settings_of_a_path_are_checked_first_and_against_its_record(world: World) -> None:
    def write(volume_labels: dict[str, str], path_labels: dict[str, str]) -> None:
        service = {"image": "db", "volumes": ["aa:/a", "/srv/config:/config"], "labels": path_labels}
        world.write_project({"db": service}, {"aa": {"labels": volume_labels}})

    write({}, {})
    ok(world, *UP)
    world.wait(10)
    write({"pyswarm.backup-keep": "3"}, {"pyswarm.path./config": "backup-every=6h"})
    output = refused_without_change(world, *UP)
    assert "failed to record the paths of app_db: volume /srv/config has no snapshots" in output
    ok(world, "volume", "update", "--backup-max-pause", "30s", "/srv/config")
    ok(world, *UP)


def test_an_adoption_is_checked_first_although_its_mount_is_not_new(tmp_path: Path) -> None:
    with synchronous_user(tmp_path) as user:
        user.up(data=SYNC)
        user.run("volume update app_data --standby 0")
        user.world.wait(30)
        for host in user.world.hosts:
            if host is not user.primary:
                user.describe(host, volume_space=VolumeSpace())
        user.write_project({"command": "two"}, data=SYNC)
        assert "failed to update volume app_data: no node can" in refused_without_change(user.world, *UP)


def test_an_adoption_is_checked_against_the_new_constraints(tmp_path: Path) -> None:
    with synchronous_user(tmp_path) as user:
        only_one = {"placement": {"constraints": [f"node.hostname=={user.world.hosts[1].name}"]}}
        user.up({"deploy": only_one}, data=SIZED)
        user.up(data=SYNC)
        assert user.volume().settings.is_synchronous


@pytest.mark.parametrize(
    ("before", "sizes", "fits"),
    [
        ({}, ("600M", "2G"), False),
        (SIZED, ("1700M", "1700M"), False),
        # The first conversion may free as much as it takes.
        ({}, ("900M", "900M"), True),
        # The node does not report that it has a little more room.
        ({}, ("600M", "1050M"), True),
    ],
)
def test_new_sizes_are_refused_first_if_they_cannot_fit(
    tmp_path: Path, before: dict[str, str], sizes: tuple[str, str], fits: bool
) -> None:
    with synchronous_user(tmp_path, workers=1) as user:
        user.up(data=before, more=before)
        user.describe(user.primary, volume_space=VolumeSpace(free_bytes=2**30, file_systems=("btrfs",)))
        user.write_project(data={"pyswarm.size": sizes[0]}, more={"pyswarm.size": sizes[1]})
        if fits:
            ok(user.world, *UP)
        else:
            assert "failed to update volume app_more" in refused_without_change(user.world, *UP)
