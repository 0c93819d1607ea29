"""Deleted volumes go into the trash, and come back with ``volume undelete``."""

import json
import re
from pathlib import Path

import pytest
from support import postgres
from support.cluster import Cluster
from support.env import require_binary
from support.postgres_project import PostgresProject
from support.volume_commands import pyswarm, refused

pytestmark = [pytest.mark.e2e, pytest.mark.usefixtures("without_default_backups")]


def undo_in(output: str) -> list[str]:
    """Returns the arguments of the ``volume undelete`` command that the output suggests."""
    (command,) = re.findall(r"'pyswarm (volume undelete [^']*)'", output)
    return str(command).split()


def deleted(cluster: Cluster, name: str) -> list[str]:
    return pyswarm(cluster, "volume", "ls", "--deleted", "--quiet", "--filter", f"name={name}").split()


def test_a_removed_volume_is_gone_for_docker_and_returns_with_its_files(cluster: Cluster) -> None:
    lab, run = cluster.lab, ("run", "--rm", "--network", "none", "-v", "letters:/data", "busybox:latest")
    lab.docker("h2", *run, "sh", "-c", "echo dear > /data/first")
    lab.sh(cluster.ask, "docker", "volume", "rm", "h2/letters")
    assert "letters" not in lab.docker("h2", "volume", "ls", "-q").stdout
    assert [ref.partition("@")[0] for ref in deleted(cluster, "letters")] == ["h2/letters"]

    pyswarm(cluster, "volume", "undelete", "letters")
    assert lab.docker("h2", *run, "cat", "/data/first").stdout == "dear\n"
    pyswarm(cluster, "volume", "rm", "--purge", "letters")
    assert deleted(cluster, "letters") == []


@pytest.mark.parametrize("new_host", ["h2", pytest.param("h3", marks=pytest.mark.long)])
def test_a_project_that_has_started_empty_gets_its_deleted_data(
    cluster: Cluster, tmp_path: Path, new_host: str
) -> None:
    require_binary("restic")
    file = tmp_path / "compose.yaml"

    def compose(*argv: str) -> str:
        done = cluster.lab.sh(
            cluster.ask, "pyswarm", "compose", "-p", "oops", "-f", str(file), *argv, timeout_s=120
        )
        return done.stdout + done.stderr

    def up(host: str, text: str) -> None:
        service = {"image": "busybox:latest", "init": True, "command": ["sleep", "1h"], "volumes": ["data:/data"]}
        placement = {"deploy": {"placement": {"constraints": [f"node.hostname=={host}"]}}}
        file.write_text(json.dumps({"services": {"db": service | placement}, "volumes": {"data": {}}}))
        compose("up", "--wait", "--pull", "never")
        compose("exec", "-T", "db", "sh", "-c", f"echo {text} >> /data/rows")

    try:
        up("h2", "old")
        undo = undo_in(compose("down", "-v"))
        up(new_host, "new")
        pyswarm(cluster, *undo_in(refused(cluster, *undo)))
        assert compose("exec", "-T", "db", "cat", "/data/rows") == "old\n"
        assert "stays, because it is the data that a restore has replaced" in compose("down", "-v")
        (kept,) = pyswarm(cluster, "volume", "ls", "-q", "-f", "name=oops_data-replaced").split()
        read = ("run", "--rm", "--network", "none", "-v", f"{kept.partition('/')[2]}:/data", "busybox:latest")
        assert cluster.lab.docker(new_host, *read, "cat", "/data/rows").stdout == "new\n"
        pyswarm(cluster, "volume", "rm", "--deleted", "oops_data")
        assert deleted(cluster, "oops_") == []
    finally:
        compose("down")
        for ref in pyswarm(cluster, "volume", "ls", "-q", "-f", "name=oops_").split():
            pyswarm(cluster, "volume", "rm", "--purge", ref)
        for backup in cluster.get("/pyswarm/backups"):
            if backup["Volume"].startswith("oops_"):
                pyswarm(cluster, "backup", "rm", backup["ID"])


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize("options", [{}, {"size": "512M"}], ids=["plain", "sized"])
def test_postgres_has_its_last_committed_row_after_down_undelete_and_up(
    cluster: Cluster, tmp_path: Path, options: dict[str, str]
) -> None:
    postgres.import_image(cluster, ["h2"])
    project = PostgresProject(cluster, tmp_path, "ledger", "data", ["h2"])
    project.volumes = {"data": {"driver_opts": options}}
    try:
        project.up(release=1)
        project.mark("last")
        undo = undo_in(project.compose("down", "-v"))
        assert pyswarm(cluster, "volume", "ls", "-q", "-f", "name=ledger_") == ""
        pyswarm(cluster, *undo)
        project.up(release=1)
        assert project.query("select name from marks").split() == ["last"]
    finally:
        project.compose("down", "-v")
        pyswarm(cluster, "volume", "rm", "--deleted", "--force", "--all-nodes", "ledger_data")
