"""``pyswarm support`` with a real gateway, manager and report script. The programs that the script runs are
replaced, as this machine is no host. ``tests/e2e/test_status_faults.py`` has real ones."""

import asyncio
import json
import os
import re
import socket
import subprocess
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from click.testing import CliRunner, Result
from msgspec.structs import replace
from support.feed_hosts import FeedHost, all_ready, query_feed
from support.managers import eventually
from support.support_archive import files_of, leaks
from support.user_api import UserApi, serving_users

from pyswarm.agent.leader.queries import QueryFeed
from pyswarm.cli.commands.support import command
from pyswarm.cli.main import root
from pyswarm.cli.shared.errors import NoDaemon
from pyswarm.common.nodes.host_report import collect_report, files_in
from pyswarm.common.runtime.failures import FailureRecord
from pyswarm.common.runtime.process_end import reason_file
from pyswarm.common.runtime.shared_failures import SharedFailures, failures_dir, write_json
from pyswarm.common.types import NodeState, NodeStatus, Task, TaskState, TaskStatus
from pyswarm.common.types.failures import FailedObject
from pyswarm.manager.consensus.state import Transaction
from pyswarm.proto import queries

_PROGRAMS = {
    "pyswarm": 'for last; do :; done; echo "output of $last"',
    "journalctl": 'cat "$HOME/journal"',
    "uname": 'echo "${BY_SSH:-h1}"',
    "id": "echo 0",
    "ssh": """
        case " $* " in *' -G '* | *' -O '*) exit ;; esac
        for last; do :; done
        BY_SSH=old exec sh -c "$last"
    """,
}
STARTED = '{"event": "daemon started", "level": "info"}\n'


def reporting_feed(run_dir: str) -> QueryFeed:
    return query_feed(
        lambda handlers: handlers.register(
            queries.NODE_REPORT, lambda _: asyncio.to_thread(collect_report, run_dir)
        )
    )


@pytest.fixture(autouse=True)
def host_programs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "bin").mkdir()
    for name, text in _PROGRAMS.items():
        (tmp_path / "bin" / name).write_text(f"#!/bin/sh\n{text}")
        (tmp_path / "bin" / name).chmod(0o755)
    (tmp_path / "journal").write_text(STARTED)
    monkeypatch.setenv("PATH", f"{tmp_path}/bin:{os.environ['PATH']}")
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setattr(sys, "executable", str(tmp_path / "bin" / "pyswarm"))
    monkeypatch.chdir(tmp_path)


@pytest.fixture
async def api(tmp_path: Path) -> AsyncIterator[UserApi]:
    """A manager, a worker, a worker that knows no reports, and one that is down."""
    async with serving_users(tmp_path) as api:
        cluster = api.cluster
        api.rig.backend.run_dir = str(tmp_path)
        api.rig.node.state = replace(api.rig.node.state, node_id=cluster.managers[0].seat.node_id)
        hosts = [
            FeedHost(await cluster.add_worker("w1"), reporting_feed(str(tmp_path))),
            FeedHost(await cluster.add_worker("old"), query_feed()),
        ]
        hosts.append(FeedHost(cluster.managers[0].identity, query_feed()))
        lost = (await cluster.add_worker("lost")).node_id

        def lose(tx: Transaction) -> None:
            tx.update(replace(tx.view.nodes.find(lost), status=NodeStatus(state=NodeState.DOWN)))

        await cluster.store.update(all_ready)
        await cluster.store.update(lose)
        for host in hosts:
            host.connect(cluster.managers[0].addr)
        await eventually(lambda: len(cluster.managers[0].queries.listening()) == len(hosts), "the hosts listen")
        try:
            yield api
        finally:
            for host in hosts:
                host.disconnect()


async def pyswarm(host: str, *args: str, stdin: str = "") -> Result:
    return await asyncio.to_thread(CliRunner().invoke, root, ["-H", host, *args], stdin)


async def archive(host: str, *args: str) -> tuple[dict[str, str], str]:
    """Returns the files and the warnings."""
    done = await pyswarm(host, "support", *args)
    assert done.exception is None, done.exception
    path = Path(done.stdout.strip())
    assert path.stat().st_mode & 0o777 == 0o600
    return files_of(path), done.stderr


def hosts_in(files: dict[str, str]) -> set[str]:
    return {name.split("/")[1] for name in files if name.startswith("hosts/")}


async def test_hosts_that_are_lost_or_old_are_named_and_the_others_collected(api: UserApi) -> None:
    files, warnings = await archive(api.rig.host)
    assert hosts_in(files) == {"h1", "w1"}
    assert (files["hosts/w1/pyswarmd.log"], files["hosts/w1/doctor.txt"]) == (STARTED, "output of doctor\n")
    assert len(json.loads(files["swarm/nodes.json"])) == 4
    for said in (warnings, files["summary.txt"]):
        assert "left out host lost: the node is down" in said
        assert 'left out host old: this node does not support "node.report"' in said
    assert "add --ssh USER@HOST" in warnings


async def test_a_node_is_chosen_by_its_id_or_in_any_letter_case(api: UserApi) -> None:
    for ref in ("OLD", api.cluster.store.view.nodes.find("old").id):
        _, warnings = await archive(api.rig.host, "--node", ref)
        assert "left out host old" in warnings
        assert "left out host lost" not in warnings


async def test_a_host_is_collected_over_ssh_and_others_can_be_left_out(api: UserApi) -> None:
    files, warnings = await archive(api.rig.host, "--ssh", "root@127.0.0.1", "--node", "old")
    assert hosts_in(files) == {"h1", "old"}
    assert files["hosts/old/pyswarmd.log"] == STARTED
    assert "left out host" not in warnings
    assert str((await pyswarm(api.rig.host, "support", "--node", "w9")).exception) == "node w9 not found"


async def test_without_a_leader_it_has_what_this_manager_knows(api: UserApi) -> None:
    api.cluster.raft.leader = None
    files, warnings = await archive(api.rig.host)
    assert hosts_in(files) == {"h1"}
    assert len(json.loads(files["swarm/nodes.json"])) == 4
    assert "left out host lost, host old, host w1: the swarm has no leader" in warnings
    assert "no leader answered, so these may be stale: configs" in warnings


async def test_without_a_daemon_it_has_this_hosts_log(tmp_path: Path) -> None:
    host = f"unix://{tmp_path}/docker.sock"
    assert isinstance((await pyswarm(host, "support")).exception, NoDaemon)
    assert not list(tmp_path.glob("*.tar.gz"))
    (tmp_path / "pyswarmd.pid").write_text("0")
    files, warnings = await archive(host)
    assert files["hosts/h1/pyswarmd.log"] == STARTED
    assert "left out the swarm's state: Cannot connect" in warnings


def record_failures(run_dir: Path, message: str) -> None:
    """Writes the records of a part that has failed with ``message``, and of a daemon that has died of it."""
    record = FailureRecord()
    record.report("overlay.mesh", ValueError(message), FailedObject("service", "s1"))
    write_json(failures_dir(run_dir) / "daemon.json", SharedFailures(record.failing(), record.tracebacks()))
    reason_file(run_dir, "daemon").write_text(f"KeyError in pyswarm.daemon.main\nKeyError: {message}")


async def test_after_a_crash_it_has_the_tracebacks_and_says_what_is_missing(tmp_path: Path) -> None:
    record_failures(tmp_path, "first line\nsecond line")
    (tmp_path / "journal").write_text("")
    files, warnings = await archive(f"unix://{tmp_path}/docker.sock", "--node", "w1")
    records = files["hosts/h1/failures.txt"]
    assert re.search(r"part: overlay.mesh\nat: 20\S+ \S+ UTC\ntext:\nValueError: first line\nsecond", records)
    assert "=== daemon.failed\nKeyError in pyswarm.daemon.main\n" in records
    for said in (warnings, files["summary.txt"]):
        assert "left out the log of h1: " in said
        assert "left out the other hosts: " in said
        assert "the values of their variables are not redacted" in said


async def test_the_tracebacks_of_a_record_that_is_too_long_are_kept(tmp_path: Path) -> None:
    record = FailureRecord()
    for number in range(1000):
        record.report("overlay.mesh", ValueError("a\nbug"), FailedObject("service", str(number)))
    write_json(failures_dir(tmp_path) / "manager.json", SharedFailures(record.failing(), record.tracebacks()))
    (tmp_path / "pyswarmd.pid").write_text("0")
    files, _ = await archive(f"unix://{tmp_path}/docker.sock")
    assert "text:\nValueError: a\nbug\n" in files["hosts/h1/failures.txt"]


async def test_a_daemon_that_hangs_counts_as_down(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(command, "_PROBE_TIMEOUT_S", 0.1)
    (tmp_path / "pyswarmd.pid").write_text("0")
    with socket.create_server(str(tmp_path / "docker.sock"), family=socket.AF_UNIX):
        files, warnings = await archive(f"unix://{tmp_path}/docker.sock")
    assert files["hosts/h1/pyswarmd.log"] == STARTED
    assert "left out the swarm's state: " in warnings


async def test_it_fails_if_the_archive_cannot_be_written(tmp_path: Path) -> None:
    (tmp_path / "pyswarmd.pid").write_text("0")
    done = await pyswarm(f"unix://{tmp_path}/docker.sock", "support", "--output", "missing/report.tar.gz")
    assert str(done.exception).startswith("cannot write missing/report.tar.gz: ")


async def test_nothing_private_is_in_the_archive(api: UserApi, tmp_path: Path) -> None:
    host = api.rig.host
    for kind in ("secret", "config"):
        assert (await pyswarm(host, kind, "create", "key", "-", stdin=f"planted-{kind}")).exception is None
    created = await pyswarm(
        host, "service", "create", "-d", "--no-resolve-image", "--name", "web", "--secret", "key",
        "--env", 'PASSWORD=planted-"variable"', "--env", "PIN=q#7", "--label", "auth=planted-label",
        "--container-label", "auth=planted-container-label", "--health-cmd", "check planted-check",
        "--mount", "source=share,target=/share,volume-opt=password=planted-option",
        "--log-driver", "json-file", "--log-opt", "tag=planted-log-option",
        "--entrypoint", "planted-entrypoint", "web:1", "planted-argument",
    )  # fmt: skip
    assert created.exception is None, created.exception
    assert (
        await pyswarm(host, "service", "update", "-d", "--env-add", "PASSWORD=planted-new", "web")
    ).exit_code == 0
    service = api.cluster.store.view.services.find("web")
    failed = TaskStatus(state=TaskState.FAILED, err='unhealthy: the health check printed "planted-output"')
    await api.cluster.store.update(lambda tx: tx.create(Task(id="t1", service_id=service.id, status=failed)))
    quoting = json.dumps({"event": "cannot start", "reason": 'invalid value planted-"variable"'})
    (tmp_path / "journal").write_text(f"{quoting}\nexec: planted-entrypoint\njoin SWMTKN-1-planted-token\n")
    # In a record's JSON, the quotes that Python has escaped are escaped again.
    record_failures(tmp_path, f"""invalid {'planted-"variable"'!r} in {json.dumps('planted-"variable"')}""")

    files, _ = await archive(host)
    assert "ValueError: invalid '<redacted>' in \"<redacted>\"" in files["hosts/w1/failures.txt"]
    # The second text is the first in base64. The short PIN has a character that no random ID or key contains.
    assert leaks(files, ["planted", "cGxhbnRlZC", "q#7"]) == []
    (shown,) = json.loads(files["swarm/services.json"])
    container = shown["Spec"]["TaskTemplate"]["ContainerSpec"]
    assert (container["Image"], sorted(container["Env"])) == ("web:1", ["PASSWORD=<redacted>", "PIN=<redacted>"])
    assert "unhealthy: the health check printed <redacted>" in files["swarm/tasks.json"]
    assert json.loads(files["hosts/w1/pyswarmd.log"].splitlines()[0])["reason"] == "invalid value <redacted>"


def test_a_log_file_is_read_in_whole_lines_and_only_if_it_is_the_daemons(tmp_path: Path) -> None:
    log, line = tmp_path / "log", f"{'x' * 998}\n"
    log.write_text(line * 3000)
    for name, expected in (("pyswarmd", line * 2002), ("application", STARTED)):
        with (
            log.open("a") as out,
            subprocess.Popen([name], executable="cat", stdin=subprocess.PIPE, stderr=out) as ran,
        ):
            (tmp_path / "pyswarmd.pid").write_text(str(ran.pid))
            assert files_in(collect_report(str(tmp_path)).decode())["pyswarmd.log"] == expected
