"""On real hosts: a service from ``service create`` keeps its image's volume, or leaves the volume in the trash."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.cluster import Cluster
from support.data_kinds import IMAGE, load_image
from support.env import wait_until
from support.volume_commands import inside, pyswarm

pytestmark = pytest.mark.e2e

_COUNT_STARTS = "echo start >> /image/rows; echo rows: $(wc -l < /image/rows); sleep 1h"


def _deleted(cluster: Cluster) -> set[str]:
    return set(pyswarm(cluster, "volume", "ls", "--deleted", "--quiet").split())


@pytest.fixture
def trash_before(cluster: Cluster, tmp_path: Path) -> Iterator[set[str]]:
    load_image(cluster, tmp_path / "image.tar")
    before = _deleted(cluster)
    yield before
    cluster.request("DELETE", "/services/unnamed")
    wait_until(lambda: len(_deleted(cluster) - before) == 2, 30, "the removed service's volume is in the trash")
    pyswarm(cluster, "volume", "rm", "--deleted", *(_deleted(cluster) - before))


def test_the_volume_outlasts_an_update_and_stays_behind_in_the_trash(
    cluster: Cluster, trash_before: set[str]
) -> None:
    options = ("--quiet", "--name=unnamed", "--init", "--no-resolve-image", "--update-monitor=0s")
    pyswarm(cluster, "service", "create", *options, IMAGE, "sh", "-c", _COUNT_STARTS)
    (first,) = cluster.wait_running("unnamed", 1)
    pyswarm(cluster, "service", "update", "--quiet", "--force", "unnamed")
    assert inside(cluster, "unnamed", "cat /image/rows").split() == ["start", "start"]

    pyswarm(cluster, "service", "update", "--quiet", f"--constraint-add=node.hostname!={first.node}", "unnamed")
    assert inside(cluster, "unnamed", "cat /image/rows").split() == ["start"]
    (left,) = wait_until(lambda: _deleted(cluster) - trash_before, 30, "the volume is in the trash")
    told = pyswarm(cluster, "timeline", "--format={{.Text}}", "unnamed")
    assert f"'pyswarm volume undelete {left.partition('@')[0]}'" in told
    logs = pyswarm(cluster, "service", "logs", "unnamed")
    assert sorted(re.findall(r"rows: (\d)", logs)) == ["1", "1", "2"], "the removed containers' logs are shown"
