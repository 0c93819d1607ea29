"""The absolute paths of a project are backed up, restored and moved like volumes, and never deleted."""

from pathlib import Path

import pytest
from support.cluster import Cluster
from support.env import require_binary
from support.path_project import DIRECTORY, PATHS, PathProject
from support.volume_commands import pyswarm

pytestmark = [pytest.mark.e2e, pytest.mark.usefixtures("without_default_backups")]


def test_paths_move_with_their_project_and_are_restored_from_a_backup(cluster: Cluster, tmp_path: Path) -> None:
    require_binary("restic", "rsync")
    project = PathProject(cluster, tmp_path, "h4")
    try:
        project.compose("up", "--wait")
        assert project.hosts() == {"h4"}
        first = project.contents()
        backup = pyswarm(cluster, "volume", "backup", DIRECTORY).split()[-1]

        pyswarm(cluster, "volume", "move", f"h4:{DIRECTORY}", "h2")
        assert (project.hosts(), project.contents()) == ({"h2"}, first)

        (cluster.lab.srv("h2") / "notes/data/rows").write_text("mistake\n")
        replaced = pyswarm(cluster, "volume", "restore", "--replace", backup, DIRECTORY).split()[-1]
        assert project.contents() == first
    finally:
        project.compose("down", "-v")
    pyswarm(cluster, "volume", "rm", replaced, *PATHS)
    pyswarm(cluster, "backup", "rm", backup)
    kept = [path.read_text() for host in ("h4", "h2") for path in cluster.lab.srv(host).glob("notes/data*/rows")]
    assert sorted(kept) == ["first\n", "first\n", "mistake\n"]
