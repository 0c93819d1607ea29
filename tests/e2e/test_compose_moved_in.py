"""After a move from real Docker Compose, loopback ports stay on the server, and no edit is ignored silently."""

import json
import re
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from support.cluster import Cluster
from support.compose_server import SERVER, ComposeServer
from support.env import wait_until
from support.mounted_project import files
from support.volume_commands import pyswarm

pytestmark = pytest.mark.e2e

UP = ("up", "--pull", "never")
FILES = {"conf/app.conf": "one", "conf/state": "one", "single.conf": "one", "certs/site.pem": "one"}


def start_and_move_in(server: ComposeServer, port: int, *options: str) -> str:
    """Returns what the move prints. ``web`` has no data, and ``app`` has each kind of live path."""
    busybox = {"image": "busybox", "init": True, "restart": "always"}
    services: dict[str, Any] = {
        "web": {**busybox, "command": "httpd -f -h /etc", "ports": [f"127.0.0.1:{port}:80"]},
        "app": {
            **busybox,
            "command": "sleep 9999",
            "volumes": ["./conf:/conf", "./single.conf:/single.conf", "./certs:/certs:ro"],
        },
    }
    server.write({"compose.yaml": json.dumps({"name": server.name, "services": services}), **FILES})
    server.docker_up()
    return server.succeeds(*UP, "--move-in", "--yes", "--keep-live", "./certs", *options)


def wait_for_answer(cluster: Cluster, host: str, port: int) -> None:
    fetch = ("curl", "--silent", "--fail", "--max-time", "2", f"http://127.0.0.1:{port}/hostname")
    wait_until(lambda: cluster.lab.sh(host, *fetch, check=False).returncode == 0, 60, f"{host} answers on {port}")


def run_suggestions(server: ComposeServer, said: str) -> None:
    commands = re.findall(r"run 'pyswarm compose (up --send .*?)'(?:,|$)", said, re.MULTILINE)
    assert commands, said
    for command in commands:
        server.succeeds(*shlex.split(command))


def in_app(server: ComposeServer, script: str) -> str:
    return server.succeeds("exec", "-T", "app", "sh", "-c", script)


def test_the_port_stays_and_an_edit_is_named_with_a_command_that_sends_it(
    cluster: Cluster, tmp_path: Path
) -> None:
    with ComposeServer(cluster, "stays", tmp_path) as server:
        said = start_and_move_in(server, 18520)
        assert f"web: stays on {SERVER} for its ports" in said
        assert "not sent" not in said
        wait_for_answer(cluster, SERVER, 18520)

        in_app(server, "echo written > /conf/state; echo made > /conf/log; chown 33 /conf/app.conf")
        assert "not sent" not in server.succeeds(*UP)

        files(tmp_path, {"conf/app.conf": "two", "conf/new dir/added.conf": "two"})
        said = server.succeeds(*UP)
        assert f"edits in ./conf are not sent, as it is live data at {SERVER}:/srv/stays/conf" in said
        assert "up to date" not in said
        assert in_app(server, "cat /conf/app.conf") == "one"
        run_suggestions(server, said)
        found = in_app(server, "cat /conf/app.conf /conf/new*/added.conf /conf/state; stat -c %u /conf/app.conf")
        assert found == "twotwowritten\n33\n"

        in_app(server, "echo rewritten > /conf/app.conf")
        assert "up to date" in server.succeeds(*UP)


@pytest.mark.long
def test_a_file_a_read_only_directory_and_a_conflict(cluster: Cluster, tmp_path: Path) -> None:
    with ComposeServer(cluster, "kinds", tmp_path) as server:
        start_and_move_in(server, 18521)
        in_app(server, "echo written > /conf/state")
        files(tmp_path, {"single.conf": "two", "certs/site.pem": "two", "conf/state": "two"})
        assert "may be the application's data" in server.compose(*UP, "--send", "./conf").stdout
        assert in_app(server, "cat /conf/state") == "written\n"
        said = server.succeeds(*UP, "--no-recreate")
        assert "which replaces the host's own version of state" in said
        run_suggestions(server, said)
        assert in_app(server, "cat /single.conf /certs/site.pem /conf/state") == "twotwotwo"
        assert "not sent" not in server.succeeds("run", "-T", "app", "true")

        server.succeeds("down")
        files(tmp_path, {f"conf/page{number}": "new" for number in range(9)})
        said = server.succeeds(*UP)
        wait_for_answer(cluster, SERVER, 18521)
        assert "up --send ./conf'" in said
        run_suggestions(server, said)
        assert in_app(server, "cat /conf/page*") == "new" * 9


@pytest.fixture
def own_cluster() -> Iterator[Cluster]:
    with Cluster.on_a_new_lab("stays", hosts=3, managers=1, default_backups=False) as cluster:
        yield cluster


@pytest.mark.long
@pytest.mark.timeout(900)
def test_the_port_and_later_edits_follow_a_failover(own_cluster: Cluster, tmp_path: Path) -> None:
    cluster, server = own_cluster, ComposeServer(own_cluster, "lost", tmp_path)
    start_and_move_in(server, 18522)
    cluster.lab.off(SERVER)
    dry_run = ("pyswarm", "node", "failover", "--dry-run", SERVER)
    wait_until(
        lambda: "is down" in cluster.lab.sh("h1", *dry_run, check=False).stdout, 120, "the host is down", 2.0
    )
    assert "port 127.0.0.1:18522 then answers only on the new host" in cluster.lab.sh("h1", *dry_run).stdout

    pyswarm(cluster, "node", "failover", "--force", SERVER)
    (web,), (app,) = cluster.wait_running("lost_web", 1), cluster.wait_running("lost_app", 1)
    wait_for_answer(cluster, web.node, 18522)
    cluster.lab.up(3)
    cluster.wait_ready()
    files(tmp_path, {"conf/app.conf": "two"})
    said = server.succeeds(*UP, "--force-recreate")
    assert cluster.wait_running("lost_web", 1)[0].node == web.node != SERVER
    assert f"live data at {app.node}:/srv/lost/conf" in said
    run_suggestions(server, said)
    assert in_app(server, "cat /conf/app.conf") == "two"
