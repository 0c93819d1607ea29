"""A project moves in from real Docker Compose, under writes, with every kind of mount."""

import json
import re
import signal
import sys
from pathlib import Path
from typing import Any

import pytest
from support import killed_client
from support.cluster import Cluster
from support.compose_server import PLACES, SERVER, ComposeServer, compose_server, files_of, project
from support.env import wait_until
from support.image_registry import ADDRESS, PASSWORD, USER, client_folder, image_registries
from support.volume_commands import pyswarm

from pyswarm.common.docker.secret_archives import MAX_BYTES

pytestmark = [pytest.mark.e2e, pytest.mark.usefixtures("without_default_backups")]

MOVE_IN = ("up", "--move-in", "--yes", "--no-build", "--pull", "never")
#: The command ``pyswarm``. Its first argument is a command that runs after the plan was made.
_CRON = """
import json, subprocess, sys
from pyswarm.cli.commands.compose import move_in
from pyswarm.cli.start import main
command, prepare = json.loads(sys.argv.pop(1)), move_in.prepare
move_in.prepare = lambda *args: (subprocess.run(command, check=True), prepare(*args))
main()
"""


def serves(server: ComposeServer, host: str, port: int) -> None:
    url = f"http://{server.lab.ip(host)}:{port}"
    fetch = ("curl", "--silent", "--max-time", "2", url)
    wait_until(lambda: server.lab.sh("h1", *fetch, check=False).stdout == "hello\n", 20, f"{url} answers")


def assert_moved(server: ComposeServer, old: dict[str, Any], rows: int) -> None:
    (task,) = server.cluster.wait_running(f"{server.name}_db", 1)
    assert (task.node, server.old_containers()) == (SERVER, {})
    server.wait_for_rows(SERVER, task.container, rows)
    image = server.lab.docker(SERVER, "inspect", "--format={{.Image}}", task.container).stdout.strip()
    assert image == old["db"]["Image"]
    placement = server.cluster.get(f"/services/{server.name}_db")["Spec"]["TaskTemplate"].get("Placement") or {}
    assert not placement.get("Constraints")


def test_a_project_moves_in_from_a_copy_that_has_no_data(cluster: Cluster, tmp_path: Path) -> None:
    with compose_server(cluster, project("movein", 18471), tmp_path) as server:
        old = server.old_containers()
        assert "run 'pyswarm compose up --move-in'" in server.compose("up").stdout
        (tmp_path / ".env").rename(tmp_path / "env")
        said = server.compose(*MOVE_IN).stdout
        assert "db has other variables (PASSWORD)" in said
        assert "hunter2" not in said
        (tmp_path / "env").rename(tmp_path / ".env")
        rows = server.rows(SERVER, old["db"]["Id"])

        said = server.succeeds(*MOVE_IN)

        assert "18471/tcp (movein_web)" in said
        assert f"{SERVER}:/srv/movein/data, as ./data" in said
        assert_moved(server, old, rows)
        serves(server, "h3", 18471)
        assert not (tmp_path / "data").exists()
        assert "Nothing to change" in server.succeeds("up", "--no-build", "--pull", "never")


@pytest.mark.long
def test_a_port_that_the_servers_firewall_guards_needs_a_list_of_clients(cluster: Cluster, tmp_path: Path) -> None:
    lab, model = cluster.lab, project("guarded", 18479)
    rule = ("DOCKER-USER", "-p", "tcp", "-m", "conntrack", "--ctorigdstport", "18479", "-j", "DROP")
    with compose_server(cluster, model, tmp_path) as server:
        lab.sh(SERVER, "iptables", "-I", *rule)
        try:
            refused = server.compose(*MOVE_IN)
            assert (refused.returncode, cluster.get("/services")) == (1, [])
            assert f"the firewall of {SERVER} guards the port 18479/tcp of web" in refused.stdout
            labels = {"services": {"web": {"deploy": {"labels": {"pyswarm.ports.allow": "192.0.2.7"}}}}}
            (tmp_path / "compose.override.yaml").write_text(json.dumps(labels))
            server.succeeds(*MOVE_IN)
        finally:
            lab.sh(SERVER, "iptables", "-D", *rule)
        fetch = ("curl", "--silent", "--max-time", "2", f"http://{lab.ip('h3')}:18479")
        wait_until(lambda: lab.sh("h3", *fetch, check=False).stdout, 20, "h3 has the port")
        assert lab.sh("h1", *fetch, check=False).returncode


@pytest.mark.long
def test_the_data_is_backed_up_and_outlasts_down_and_a_new_build(cluster: Cluster, tmp_path: Path) -> None:
    with compose_server(cluster, project("again", 18472), tmp_path) as server:
        assert "WARNING: not all data" not in server.succeeds(*MOVE_IN)
        listed = cluster.get("/pyswarm/volumes")["Volumes"]
        own = [v for v in listed if any(claim["ServiceName"] == "again_db" for claim in v["Pyswarm"]["Claims"])]
        assert [bool(volume["Pyswarm"].get("LastBackupAt")) for volume in own] == [True] * 5
        rows = server.rows(SERVER, cluster.wait_running("again_db", 1)[0].container)
        server.succeeds("down")
        (tmp_path / "data").mkdir()
        (tmp_path / "data" / "mark").write_text("an edit")
        server.succeeds("up", "--pull", "never")
        server.wait_for_rows(SERVER, cluster.wait_running("again_db", 1)[0].container, rows)


def run_killed(server: ComposeServer, journal: Path, *options: str) -> tuple[int, str]:
    """Repeats the move, which is killed after each of its steps. Returns the exit code and output of the last."""
    journal.touch()
    client = (sys.executable, killed_client.__file__, str(journal))
    while (done := server.compose(*MOVE_IN, *options, client=client)).returncode in (
        -signal.SIGKILL,
        128 + signal.SIGKILL,
    ):
        writers = server.data_users()
        assert len(writers) <= 1, journal.read_text()
    return done.returncode, done.stdout


@pytest.mark.long
def test_a_move_that_is_killed_after_each_step_goes_on(cluster: Cluster, tmp_path: Path) -> None:
    with compose_server(cluster, project("killed", 18473), tmp_path / "copy") as server:
        old = server.old_containers()
        rows = server.rows(SERVER, old["db"]["Id"])
        code, said = run_killed(server, tmp_path / "journal")
        assert code == 0, said
        steps = (tmp_path / "journal").read_text()
        for step in ("/adopt", "/configs/create", "/stop", "/services/create killed_web", "/configs/update"):
            assert step in steps
        assert "DELETE /services" not in steps
        assert_moved(server, old, rows)
        serves(server, "h1", 18473)


@pytest.mark.long
def test_the_old_project_runs_again_if_ours_is_not_healthy(cluster: Cluster, tmp_path: Path) -> None:
    model = project("back1", 18475)
    # Only the old container gets this file.
    model["services"]["web"]["healthcheck"] = {"test": "test -e /tmp/well", "interval": "1s", "retries": 1}
    model["services"]["db"]["networks"] = {"default": {"aliases": ["store"]}}
    model["networks"] = {"default": {"ipam": {"config": [{"subnet": "172.30.72.0/24"}]}}}
    with compose_server(cluster, model, tmp_path / "copy") as server:
        server.docker_compose("exec", "-T", "web", "touch", "/tmp/well")
        old = server.old_containers()
        rows = server.rows(SERVER, old["db"]["Id"])

        code, said = run_killed(server, tmp_path / "journal", "--wait-timeout=15")

        assert code == 1, said
        assert "runs with Docker Compose on h2 as before" in said, said
        assert "is not up after 15s" in said
        assert re.search(r"Nothing serves .* press Ctrl-C and run: .* down\n", said), said
        for service, now in server.old_containers().items():
            assert (now["Id"], now["State"]["Running"]) == (old[service]["Id"], True)
            assert now["HostConfig"]["RestartPolicy"] == old[service]["HostConfig"]["RestartPolicy"]
        assert cluster.get("/services") == []
        server.wait_for_rows(SERVER, old["db"]["Id"], rows)
        serves(server, SERVER, 18475)
        server.docker_compose("exec", "-T", "web", "sh", "-c", "ping -c1 db && ping -c1 store")
        server.docker_compose("up", "-d", "--pull", "never")
        assert server.old_containers()["db"]["Id"] == old["db"]["Id"]


@pytest.mark.long
def test_down_undoes_a_move_that_was_interrupted(cluster: Cluster, tmp_path: Path) -> None:
    with compose_server(cluster, project("undone", 18477), tmp_path / "copy") as server:
        old = server.old_containers()
        rows = server.rows(SERVER, old["db"]["Id"])
        # The client is killed at the first change that the journal lacks.
        (journal := tmp_path / "journal").touch()
        while "/services/create undone_web" not in journal.read_text():
            done = server.compose(*MOVE_IN, client=(sys.executable, killed_client.__file__, str(journal)))
            assert done.returncode in (-signal.SIGKILL, 128 + signal.SIGKILL), done.stdout
        (server.copy / ".env").write_text("PASSWORD=edited\n")
        said = server.compose(*MOVE_IN).stdout
        assert "'pyswarm compose down' returns to Docker Compose" in said
        assert "docker compose up" not in said
        assert "without --volumes" in server.compose("down", "-v").stdout

        assert "runs with Docker Compose on h2 as before" in server.succeeds("down")

        for service, now in server.old_containers().items():
            assert now["HostConfig"]["RestartPolicy"] == old[service]["HostConfig"]["RestartPolicy"]
        server.wait_for_rows(SERVER, old["db"]["Id"], rows)
        serves(server, SERVER, 18477)


@pytest.mark.long
def test_nothing_starts_beside_containers_that_came_later(cluster: Cluster, tmp_path: Path) -> None:
    with compose_server(cluster, project("later", 18478), tmp_path / "copy") as server:
        (tmp_path / "cron.py").write_text(_CRON)
        run = ["docker", f"--host=unix://{cluster.lab.engine(SERVER)}", "run", "-d", "--name=cron", "--init"]
        run += ["--network=none", "--volume=later_data:/data", "busybox", "sleep", "999"]
        try:
            said = server.compose(*MOVE_IN, client=(sys.executable, str(tmp_path / "cron.py"), json.dumps(run)))
        finally:
            cluster.lab.docker(SERVER, "rm", "-f", "cron", check=False)
        assert "the container cron on h2 writes to later_data" in said.stdout
        assert "runs with Docker Compose on h2 as before" in said.stdout

        server.succeeds(*MOVE_IN)
        number = server.compose("history", "--format={{.Number}}").stdout.split()[-1]
        server.succeeds("down")
        server.docker_compose("create", "--pull", "never", "db", check=False)
        assert "a rollback would start the project beside them" in server.compose("rollback", number).stdout


@pytest.mark.long
def test_services_keep_images_whose_tags_have_moved(cluster: Cluster, tmp_path: Path) -> None:
    lab, pulled, loaded = cluster.lab, f"{ADDRESS}/team/moved:latest", "loaded:latest"
    configuration = f"--config={client_folder(tmp_path / 'client', PASSWORD)}"

    def release(version: str) -> None:
        lab.docker(SERVER, "create", "--name=release", "busybox", "true")
        for name in (pulled, loaded):
            lab.docker(SERVER, "commit", f"--change=LABEL version={version} name={name}", "release", name)
        lab.docker(SERVER, "rm", "release")
        lab.docker(SERVER, configuration, "push", pulled)

    model = project("tags", 18476)
    idle = {"init": True, "command": "sleep 9999", "deploy": {"placement": {"constraints": ["node.hostname==h3"]}}}
    model["services"] |= {"pulled": {**idle, "image": pulled}, "loaded": {**idle, "image": loaded}}
    with image_registries(lab, cluster.hosts, tmp_path):
        release("1")
        lab.sh("h1", "pyswarm", "login", "-u", USER, "-p", PASSWORD, ADDRESS)
        try:
            with compose_server(cluster, model, tmp_path / "copy") as server:
                release("2")
                server.succeeds("up", "--move-in", "--yes")
                for service in ("tags_pulled", "tags_loaded"):
                    (task,) = cluster.wait_running(service, 1)
                    assert cluster.containers("h3")[task.container]["Config"]["Labels"]["version"] == "1"
                assert "tags_pulled" not in server.succeeds("diff")
        finally:
            pyswarm(cluster, "logout", ADDRESS)


@pytest.mark.long
def test_a_copy_that_grows_too_large_becomes_the_servers_live_path(cluster: Cluster, tmp_path: Path) -> None:
    with compose_server(cluster, project("grown", 18479), tmp_path) as server:
        assert "--keep-live ./site" in server.succeeds(*MOVE_IN)
        for directory in (tmp_path, server.directory):
            (directory / "site" / "film").write_bytes(bytes(MAX_BYTES + 1))
        up = ("up", "--no-build", "--pull", "never")
        assert "run 'up' with --keep-live ./site" in server.compose(*up).stdout
        assert "nothing was changed" in server.compose(*up, "--keep-live", "./site", answer="n").stdout

        said = server.succeeds("up", "--pull", "never", "--keep-live", "./site", "--yes")

        assert f"{SERVER}:/srv/grown/site, as ./site" in said
        (server.directory / "site" / "index.html").write_text("renewed\n")
        assert server.succeeds("exec", "-T", "web", "cat", "/site/index.html") == "renewed\n"
        volumes = {volume["Name"]: volume["Pyswarm"] for volume in cluster.get("/pyswarm/volumes")["Volumes"]}
        assert volumes["/srv/grown/site"]["LastBackupAt"]
        assert "grown_web" not in server.succeeds("diff", *up[1:])
        server.succeeds("config", "-q")


@pytest.mark.long
@pytest.mark.parametrize("release", [1, 5])
def test_commands_have_their_effect_after_the_move(cluster: Cluster, tmp_path: Path, release: int) -> None:
    name = f"commands{release}"
    model = project(name, 18460 + release)
    del model["name"]  # Docker Compose 1 does not know this key.
    with ComposeServer(cluster, name, tmp_path / name, uses_compose_1=release == 1) as server:
        server.write(files_of(model))
        server.docker_up()
        server.docker_compose("exec", "-T", "db", "sh", "-c", "; ".join(f"echo mark > {at}/mark" for at in PLACES))
        old = server.old_containers()["db"]
        server.succeeds(*MOVE_IN)

        def rows() -> int:
            return server.rows(SERVER, cluster.wait_running(f"{name}_db", 1)[0].container)

        assert server.succeeds("port", "web", "80").strip().endswith(f":{18460 + release}")
        ping = f"ping -c1 {old['Name'].lstrip('/')} && cat /named/mark && ls /anonymous"
        job = server.compose("run", "--no-build", "--interactive=false", "-T", "db", "sh", "-c", ping)
        assert job.returncode == 0, job.stdout
        assert "mark" in job.stdout.split()
        assert "log" not in job.stdout.split()
        for commands in (["restart"], ["stop", "start"]):
            written = rows()
            for command in commands:
                server.succeeds(command)
            assert rows() >= written

        (server.copy / "image" / "Dockerfile").write_text("FROM busybox\nVOLUME /image\nENV RELEASE=2\n")
        server.succeeds("build")
        assert "Building" not in server.succeeds("up", "--pull", "never")
        assert server.succeeds("exec", "-T", "db", "sh", "-c", "echo $RELEASE") == "2\n"
        assert old["Config"]["Image"] in server.succeeds("images", "db")
        assert rows()


@pytest.mark.long
@pytest.mark.parametrize(
    "deploy", ["pyswarm compose -p left -f {} up --pull never", "docker stack deploy -c {} left"]
)
def test_the_volumes_and_bridges_that_are_left_are_no_obstacle(
    cluster: Cluster, tmp_path: Path, deploy: str
) -> None:
    lab, label = cluster.lab, "--label=com.docker.compose.project=left"
    service = {"image": "busybox", "init": True, "command": "sleep 9999", "volumes": ["data:/data"]}
    model = {"version": "3.8", "services": {"db": service, "dump": service}, "volumes": {"data": {}}}
    (tmp_path / "left.yaml").write_text(json.dumps(model))
    lab.docker("h3", "run", "--rm", "--network=none", "--volume=left_data:/data", "busybox", "touch", "/data/row")
    for host in ("h1", "h3"):
        lab.docker(host, "network", "create", label, "left_default")
    try:
        argv = deploy.format(tmp_path / "left.yaml").split()
        lab.sh("h1", *argv, *(["--resolve-image=never"] if argv[0] == "docker" else []))
        for name in ("left_db", "left_dump"):
            (task,) = cluster.wait_running(name, 1)
            assert cluster.inside(task.node, task.container, "ls", "/data").stdout == "row\n"
            assert (
                not cluster.get(f"/services/{name}")["Spec"]["TaskTemplate"]
                .get("Placement", {})
                .get("Constraints")
            )
    finally:
        pyswarm(cluster, "stack", "rm", "--detach=false", "left")
        remove = ("pyswarm", "volume", "rm", "h3/left_data")
        wait_until(lambda: lab.sh("h1", *remove, check=False).returncode == 0, 30, "the volume is removed")
        for host in ("h1", "h3"):
            lab.docker(host, "network", "rm", "left_default", check=False)
