"""On a simulated swarm: which messages people get, and when."""

import asyncio
import json
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from msgspec.structs import replace
from support.control_context import control_context
from support.notified_admin import OPS, Admin, notified_admin
from support.synchronous_user import SIZED

from pyswarm.common.errors import Unavailable
from pyswarm.common.types import ManagerStatus, Node, NodeDescription, NodeRole, NodeSpec
from pyswarm.manager.control import notify as control
from pyswarm.proto.v1 import control_pb2 as pb

pytestmark = pytest.mark.slow

MAIL, PING = "mailto://s3cret@mail.test", "https://ping.test/s3cret"


@pytest.fixture
def admin(tmp_path: Path) -> Iterator[Admin]:
    with notified_admin(tmp_path) as made:
        yield made


def test_a_lost_host_is_one_message_whose_command_helps_and_another_when_it_is_back(admin: Admin) -> None:
    user = admin.user
    user.up(data={**SIZED, "pyswarm.standby": "1"})
    assert admin.titles(130) == []
    host = user.primary

    user.cut_off(host, 55)
    assert admin.titles(0) == []
    (message,) = admin.received(20)
    (told,) = message["Notifications"]
    assert (told["Title"], told["Affected"]) == (f"Node {host.name} is down", ["app_db"])
    admin.world.run(admin.start())
    assert admin.titles(600) == []

    assert "app_db: 1/1 running" in user.run(" ".join([*shlex.split(told["Commands"][0])[1:], "--force"]))
    user.bring_back(host)
    (message,) = admin.received(300)
    assert message["Title"] == f"[pyswarm] RESOLVED: Node {host.name} is down"


def test_deployments_and_a_short_absence_send_nothing(admin: Admin) -> None:
    for number in range(10):
        admin.user.write_project({"environment": {"N": str(number)}}, data=SIZED)
        admin.user.run("compose up -d")
        admin.world.wait(10)
    admin.user.cut_off(admin.user.primary, 40)
    admin.user.bring_back(admin.user.primary)

    assert admin.titles(200) == []


def test_a_host_that_comes_and_goes_does_not_flood(admin: Admin) -> None:
    host = admin.world.host("h1")
    for _ in range(6):
        admin.user.cut_off(host, 100)
        admin.user.bring_back(host)
        admin.world.wait(100)

    down, resolved = "ERROR: Node h1 is down", "RESOLVED: Node h1 is down"
    assert admin.titles(0) == [down, resolved, down]
    assert admin.titles(3600) == [resolved]


def test_only_an_automatic_failover_is_announced_and_the_next_leader_delivers_it(admin: Admin) -> None:
    user = admin.user
    user.up()
    user.run(f"volume move app_data {user.standby.name}")
    assert admin.titles(60) == []
    first, second = user.primary, user.standby

    admin.world.run(admin.owner.stop())
    user.cut_off(first, 30)
    admin.world.run(admin.start())

    assert admin.titles(10) == [f"FAILOVER: Volume app_data failed over from {first.name} to {second.name}"]
    assert admin.titles(600) == [f"ERROR: Node {first.name} is down"]
    told = user.run("timeline --format {{.Text}} app")
    assert told.count("Failed over") == 1
    assert f"Failed over automatically from {first.name} to {second.name}" in told


def test_a_failing_target_shows_in_status_and_gets_its_messages_later(admin: Admin) -> None:
    admin.user.run(f"notify add mail {MAIL}")
    admin.broken.add(MAIL)
    admin.user.cut_off(admin.world.host("h1"), 0)

    assert admin.titles(200) == ["ERROR: Node h1 is down", "WARNING: Notifications to mail fail"]
    shown = admin.user.refused("status") + admin.user.run("notify ls") + admin.user.refused("notify test mail")
    assert shown.count("server refused the connection") == 3
    assert "s3cret" not in shown + admin.user.run("info --format json") + admin.user.run("notify ls --format json")

    admin.broken.clear()
    assert admin.titles(400, MAIL) == ["ERROR: Node h1 is down"]
    assert admin.titles(0) == ["RESOLVED: Notifications to mail fail"]


def test_a_silence_holds_back_all_but_what_outlasts_it(admin: Admin) -> None:
    admin.user.run("notify silence 10m")
    assert "no problem is announced until" in admin.user.run("notify ls")
    admin.user.cut_off(admin.world.host("h1"), 200)
    admin.user.bring_back(admin.world.host("h1"))
    admin.user.cut_off(admin.world.host("h2"), 300)

    assert admin.titles(0) == []
    assert admin.titles(100) == ["ERROR: Node h2 is down"]


def silence_reboot(admin: Admin, node_id: str, duration_s: int) -> None:
    """Does what ``node reboot`` does, which itself needs SSH."""
    service = control.NotifyControl(
        control_context(admin.world.store, admin.world.loop, raft=admin.raft), admin.world.manager.node_id
    )
    unused: Any = None
    admin.world.run(service.silence(pb.SilenceRequest(duration_s=duration_s, rebooted_node_id=node_id), unused))


def test_a_reboot_silences_its_own_problems_and_not_the_loss_of_another_host(admin: Admin) -> None:
    user = admin.user
    user.up(data=SIZED)
    rebooted = user.primary
    other = admin.world.host("h2" if rebooted.name == "h1" else "h1")

    silence_reboot(admin, rebooted.node_id, 900)
    user.run(f"node update --availability drain --label-add pyswarm.reboot=active {rebooted.name}")
    assert admin.titles(150) == []
    user.cut_off(rebooted, 150)
    assert admin.titles(0) == []

    user.cut_off(other, 100)
    assert admin.titles(400) == [f"ERROR: Node {other.name} is down"]
    # The command has been killed, and its silence ends by itself.
    assert admin.titles(200) == [f"ERROR: Node {rebooted.name} is down"]


def test_a_reboot_leaves_the_users_silence_alone_and_the_user_can_end_both(admin: Admin) -> None:
    first, second = admin.world.host("h1"), admin.world.host("h2")
    admin.user.run("notify silence 1h")
    silence_reboot(admin, first.node_id, 5)
    admin.user.cut_off(second, 200)
    admin.user.bring_back(second)
    silence_reboot(admin, first.node_id, 3600)
    admin.user.cut_off(first, 200)
    assert admin.titles(0) == []

    admin.user.run("notify silence 0")
    assert admin.titles(100) == ["ERROR: Node h1 is down"]


def test_without_a_quorum_the_heartbeat_stops_and_a_manager_says_what_it_sees(admin: Admin) -> None:
    world = admin.world
    admin.user.run(f"swarm update --heartbeat-url {PING}")
    assert len(admin.received(298, PING)) == 5
    other = Node(id="z", spec=NodeSpec(role=NodeRole.MANAGER), manager_status=ManagerStatus(addr="192.0.2.9:2377"))
    others = [replace(other, id=name, description=NodeDescription(hostname=name)) for name in ("m2", "m3")]
    world.run(world.store.update(lambda tx: [tx.create(each) for each in others]))
    admin.raft = mock.Mock(is_leader=False, leader=None, read_barrier=lambda: asyncio.sleep(0))
    world.run(admin.start())

    (message,) = admin.received(300)
    assert message["Title"] == "[pyswarm] ERROR: Manager m1 cannot reach the other managers"
    assert "force-new-cluster" not in json.dumps(message)
    assert admin.received(0, PING) == []

    admin.raft.leader = mock.Mock(node_id=world.manager.node_id)
    assert admin.titles(300) == ["RESOLVED: Manager m1 cannot reach the other managers"]


def test_mistakes_are_refused_without_the_url(admin: Admin) -> None:
    for command in (f"notify add {OPS} ops", "notify add ops s3cret", f"swarm update --heartbeat-url {OPS}"):
        error = admin.user.refused(command)
        assert ("invalid" in error, "s3cret" in error) == (True, False)
    assert "not found" in admin.user.refused("notify rm other")
    admin.user.run("notify rm ops")
    assert "nobody is told" in admin.user.refused("notify test")


def test_a_message_that_is_given_up_blocks_no_other_and_stays_in_the_status(admin: Admin) -> None:
    user, world = admin.user, admin.world
    admin.refusing.add(OPS)
    user.cut_off(world.host("h1"), 100)
    admin.refusing.clear()
    user.cut_off(world.host("h2"), 0)

    assert admin.titles(100) == ["ERROR: Node h2 is down"]
    assert "A message to ops was not delivered" in user.refused("status")
    assert "given up: the server answered with HTTP status 413" in user.run("notify ls")
    user.run("notify test ops")
    world.wait(2)
    assert "A message to ops" not in user.refused("status")


def test_the_warning_about_a_lost_message_ends_after_a_day(admin: Admin) -> None:
    admin.refusing.add(OPS)
    admin.user.cut_off(admin.world.host("h1"), 100)
    assert "given up" in admin.user.run("notify ls")

    admin.world.loop.offset_s += 24 * 3600
    admin.world.wait(10)
    assert "given up" not in admin.user.run("notify ls")


def test_a_delivery_that_the_store_cannot_record_is_not_repeated(admin: Admin) -> None:
    world = admin.world
    admin.broken.add(OPS)
    admin.user.cut_off(world.host("h1"), 80)
    admin.broken.clear()

    with mock.patch(
        "pyswarm.manager.monitoring.notify.loop.update_notifications", side_effect=Unavailable("the disk is full")
    ):
        assert admin.titles(300) == ["ERROR: Node h1 is down"]
    assert admin.titles(300) == []
    assert world.store.view.cluster.notifications.queue == ()


def test_a_lost_host_is_announced_on_time_although_the_leader_changes_every_few_seconds(admin: Admin) -> None:
    admin.user.cut_off(admin.world.host("h1"), 0)
    titles = []
    for _ in range(13):
        admin.world.run(admin.start())
        titles += admin.titles(7)

    assert titles == ["ERROR: Node h1 is down"]


def test_a_leader_that_gets_no_answer_from_a_majority_announces_once_to_every_target(admin: Admin) -> None:
    async def hang(*_arguments: object) -> None:
        await asyncio.Event().wait()

    admin.user.run(f"notify add mail {MAIL}")
    admin.user.cut_off(admin.world.host("h1"), 0)
    with (
        mock.patch.object(admin.raft, "read_barrier", hang),
        mock.patch("pyswarm.manager.monitoring.notify.loop.update_notifications", hang),
    ):
        for messages in (admin.received(100), admin.received(0, MAIL)):
            titles = [entry["Title"] for message in messages for entry in message["Notifications"]]
            assert sorted(titles) == ["Node h1 is down", "The leader does not answer in time"]
        assert admin.titles(200) == []
    assert admin.titles(100) == admin.titles(0, MAIL) == ["RESOLVED: The leader does not answer in time"]

    admin.world.run(admin.start())
    assert admin.titles(200) == admin.titles(0, MAIL) == []


def test_the_only_manager_says_that_its_disk_is_full_although_raft_still_names_it(admin: Admin) -> None:
    admin.raft.is_leader, admin.raft.leader = False, mock.Mock(node_id=admin.world.manager.node_id)
    admin.disk_trouble = "no space left"
    assert admin.titles(200) == ["ERROR: Manager m1 cannot store changes"]

    admin.raft.is_leader, admin.disk_trouble = True, ""
    assert admin.titles(200) == ["RESOLVED: Manager m1 cannot store changes"]


def test_a_problem_that_a_restored_swarm_has_on_its_new_hosts_too_is_not_resolved(admin: Admin) -> None:
    user, world = admin.user, admin.world
    only_h1 = {"deploy": {"placement": {"constraints": ["node.hostname==h1"]}}}
    user.up(only_h1, data={**SIZED, "pyswarm.standby": "1"})
    user.run("volume backup app_data")
    assert admin.titles(200) == ["WARNING: Volume app_data has no standby"]

    backup = world.back_up_swarm()
    world.run(world.lose(world.host("h1"), for_good=True))
    world.run(world.restore_swarm(backup))
    world.run(admin.start())
    world.wait(200)
    successor = world.add_host()
    successor.name = "h1"
    user.describe(successor, hostname="h1")
    user.run("backup recover --force")

    entries = [entry for message in admin.received(1200) for entry in message["Notifications"]]
    assert "Volume app_data has no standby" in user.run("status")
    assert [entry["Title"] for entry in entries if entry["Event"] == "resolved"] == ["Node h1 is down"]


def test_a_resolution_that_has_waited_is_not_sent_while_its_problem_is_back(admin: Admin) -> None:
    user, world = admin.user, admin.world
    user.cut_off(world.host("h1"), 0)
    assert admin.titles(200) == ["ERROR: Node h1 is down"]
    admin.broken.add(OPS)
    user.bring_back(world.host("h1"))
    world.wait(100)
    user.cut_off(world.host("h1"), 30)

    admin.broken.clear()
    world.run(admin.start())
    (message,) = admin.received(200)
    assert message["Title"] == "[pyswarm] ERROR: Node h1 is down"
    assert [entry["Event"] for entry in message["Notifications"]] == ["resolved", "problem"]
