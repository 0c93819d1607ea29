"""``pyswarm status`` explains a crash loop. ``test_status_faults.py`` has the other faults."""

import pytest
from support.cluster import Cluster
from support.env import wait_until

pytestmark = pytest.mark.e2e


def test_a_crash_loop_is_shown_with_its_log_until_it_is_fixed(cluster: Cluster) -> None:
    def screen() -> str:
        return cluster.lab.sh("h2", "pyswarm", "status", check=False).stdout

    create = ("pyswarm", "service", "create", "-d", "--name=crashing", "--restart-delay=1s", "busybox:latest")
    cluster.lab.sh("h1", *create, "sh", "-c", '[ -n "$DB" ] && exec sleep 3600; echo DB is not set; exit 3')
    said = ("crashing is in a crash loop", "exit code 3", "DB is not set", "$ pyswarm service logs")
    wait_until(lambda: all(map(screen().__contains__, said)), 30, "the status explains the crash loop")

    cluster.lab.sh("h1", "pyswarm", "service", "update", "--env-add=DB=db", "--stop-grace-period=1s", "crashing")
    assert "crashing" not in screen()
