"""What a user could see and do in a recorded swarm still holds once this release has opened the swarm's data.

These tests need no lab. ``record.py`` makes the archives, and says what their files are.
"""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from fuzz.recorded import VERSIONS, archive_of
from support.fake_engine import BlockedEngine
from support.saved_logs import saved_logs
from support.simulated.host import Container, Host
from support.simulated.world import World, simulated_swarm
from support.virtual_clock import VirtualClock

from pyswarm.agent.engine import LogQuery
from pyswarm.agent.logs.saved import LogSaver
from pyswarm.agent.logs.saved.reading import read_saved
from pyswarm.cli.api.client import Client
from pyswarm.cli.api.host import UnixTransport
from pyswarm.common.backups.swarm_file import decode_backup
from pyswarm.common.docker.log_frames import STDERR, STDOUT, lines
from pyswarm.common.security.encrypted_backup import decrypt_backup, encryption_header_of
from pyswarm.common.types import TaskState
from pyswarm.common.types.saved_logs import SavedLogQuery

#: For how long the swarm runs before a test looks at its tasks.
SETTLE_S = 30.0


@pytest.fixture(scope="module", params=VERSIONS[VERSIONS.index("0.10") :])
def recorded(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The directory with the files of a release's archive."""
    directory = tmp_path_factory.mktemp("recorded")
    subprocess.run(["tar", "-x", "-C", directory, "-f", archive_of(request.param)], check=True)
    return directory


@pytest.fixture
def world(recorded: Path, tmp_path: Path) -> Iterator[World]:
    """The swarm that the recovery key restores from the daily backup, with hosts that still run its tasks."""
    content = (recorded / "daily.backup").read_bytes()
    assert encryption_header_of(content) is not None
    backup = decode_backup(decrypt_backup(content, (recorded / "recovery.key").read_text().strip()))
    with simulated_swarm(tmp_path, 1, mock.Mock(), workers=0) as world:
        world.loop.start_s = backup.head.made_at_s
        world._proposer.index = backup.head.index
        world.run(world._leader.stop())
        world.store.restore(backup.state, backup.head.index)
        view = world.store.view
        world.hosts[:] = [
            Host(node.description.hostname, node.id, mock.Mock(), world.loop) for node in view.nodes.values()
        ]
        world.manager = world.host("h1")
        for task in view.tasks.values():
            if task.status.state is TaskState.RUNNING:
                world.host(task.node_id).containers[task.id] = Container(task, is_running=True)
        world.run(world.restore_swarm(backup.state))
        yield world


def get(world: World, path: str) -> Any:
    with mock.patch.object(UnixTransport, "open", world._connect):
        return Client(world._rig.host).get(path)


def ok(world: World, *argv: str) -> str:
    outcome = world.pyswarm(*argv)
    assert outcome.is_ok, outcome.output
    return outcome.output


def without_new_keys(found: Any, old: Any) -> Any:
    """Returns an answer of the API without the keys that the ``old`` answer lacks, as a release may add keys."""
    if isinstance(found, dict) and isinstance(old, dict):
        return {key: without_new_keys(value, old[key]) for key, value in found.items() if key in old}
    if isinstance(found, list) and isinstance(old, list) and len(found) == len(old):
        return list(map(without_new_keys, found, old))
    return found


def running(world: World, service: str) -> dict[str, str]:
    """Returns the variable ``RELEASE`` of each running container of a service, by the ID of its task."""
    return {
        task_id: dict(variable.split("=", 1) for variable in container.task.spec.container_spec.env)["RELEASE"]
        for host in world.hosts
        for task_id, container in host.containers.items()
        if container.is_running and container.task.service_name == service
    }


def ports(world: World, service: str) -> list[int]:
    return [port["PublishedPort"] for port in get(world, f"/services/{service}")["Endpoint"]["Ports"]]


def test_the_timeline_the_histories_and_the_canaries_read_the_same(world: World, recorded: Path) -> None:
    answers = json.loads((recorded / "answers.json").read_text())
    # The history of 0.10 called a deployment whose canaries wait "starting".
    answers["/pyswarm/projects/news/deployments"][-1]["State"] = "awaiting promotion"
    found = {path: get(world, path) for path in answers}
    # The swarm was opened by a restore, which is the timeline's last line.
    assert found["/pyswarm/timeline"].pop()["Kind"] == "recovery"
    for path, answer in answers.items():
        assert answer, path
        assert without_new_keys(found[path], answer) == answer, path


def test_canaries_still_wait_and_are_promoted(world: World) -> None:
    before = running(world, "beta"), running(world, "news_web")
    assert [sorted(releases.values()) for releases in before] == [["1", "2"], ["2", "2", "3"]]
    world.wait(SETTLE_S)
    assert (running(world, "beta"), running(world, "news_web")) == before
    assert ok(world, "service", "ls").count("1 canary awaits promotion") == 2

    ok(world, "service", "promote", "beta")
    ok(world, "service", "promote", "news_web")
    assert list(running(world, "beta").values()) == ["2"] * 2
    assert list(running(world, "news_web").values()) == ["3"] * 3
    assert ports(world, "beta") == [8093]


def test_canaries_are_rolled_back_and_the_stable_replicas_stay(world: World) -> None:
    stable = {task_id for task_id, release in running(world, "beta").items() if release == "1"}
    stable |= {task_id for task_id, release in running(world, "news_web").items() if release == "2"}
    ok(world, "service", "rollback", "beta")
    assert "back at deployment 2" in ok(world, "stack", "rollback", "news")
    assert list(running(world, "beta").values()) == ["1"] * 2
    assert list(running(world, "news_web").values()) == ["2"] * 3
    assert stable <= {*running(world, "beta"), *running(world, "news_web")}
    assert ports(world, "beta") == [8092]

    ok(world, "stack", "rollback", "news", "1")
    assert list(running(world, "news_web").values()) == ["1"] * 3


async def test_the_saved_log_of_a_removed_service_is_found_and_read(recorded: Path) -> None:
    files = {path.name for path in (recorded / "saved-logs").iterdir()}
    store = saved_logs(recorded / "saved-logs")
    assert (await store.all()).keys() == files
    saver = LogSaver(BlockedEngine(), store, VirtualClock(), dict)
    (saved,) = await saver.find(SavedLogQuery(refs=("talker",), since_s=0))
    found = [line async for frames in read_saved(store, saved, LogQuery()) for line in lines(frames)]
    assert {line.stream: line.time + b" " + line.text for line in found} == {
        STDOUT: (recorded / "talker.out").read_bytes(),
        STDERR: (recorded / "talker.err").read_bytes(),
    }
