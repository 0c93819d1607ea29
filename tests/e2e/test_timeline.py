"""On real hosts: after a bad night, the timeline tells what has happened, and leads to the first crash's log."""

import os
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.cluster import Cluster
from support.env import wait_until

pytestmark = pytest.mark.e2e

#: Counts its starts in a volume. It crashes once for one reason, then thirty times for another, and then runs.
CRASHING = """
echo >> /data/starts; start=$(wc -l < /data/starts)
if [ $start = 1 ]; then echo "the database refuses the password"; exit 3; fi
if [ $start -le 31 ]; then echo "stale lock file at start $start"; exit 7; fi
exec sleep 9999
"""


@pytest.fixture
def swarm() -> Iterator[Cluster]:
    """A swarm of its own, because the test counts all lines of the timeline, and needs the API over TCP."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYSWARM_LAB_DAEMON", f"pyswarmd --config {os.devnull} --api-addr 0.0.0.0:2376")
        with Cluster.on_a_new_lab("night", hosts=3, managers=3, default_backups=False) as cluster:
            yield cluster


def test_the_timeline_tells_the_night_and_names_the_log_of_the_first_crash(swarm: Cluster, tmp_path: Path) -> None:
    lab = swarm.lab

    def pyswarm(*argv: str) -> str:
        return lab.sh("h1", "pyswarm", *argv).stdout

    def is_told(words: str) -> bool:
        return words in lab.sh("h1", "pyswarm", "timeline", check=False).stdout

    options = ("--name=shop_web", "--label=com.docker.stack.namespace=shop", "--constraint=node.hostname==h2")
    options += ("--restart-delay=100ms", "--stop-grace-period=1s", "--mount=source=shop_data,target=/data")
    pyswarm("service", "create", "-d", *options, "busybox:latest", "sh", "-c", CRASHING)
    wait_until(lambda: is_told("30 times"), 300, "the service has crashed 31 times", 2.0)
    swarm.wait_running("shop_web", 1)

    created = pyswarm("user", "create", "ann", "--role=operator", "--stack=shop", f"--output={tmp_path}/ann")
    (export,) = [line for line in created.splitlines() if "export" in line]

    def as_ann(command: str) -> str:
        return lab.sh("h3", "sh", "-c", f"unset PYSWARM_HOST; {export}; {command}").stdout

    as_ann("docker service update --quiet --env-add PASSWORD=hush shop_web")

    lab.cut("h3")
    wait_until(lambda: is_told("Lost"), 120, "h3 is lost", 1.0)
    lab.heal("h3")
    wait_until(lambda: is_told("returned"), 120, "h3 has returned", 1.0)

    for host in swarm.hosts:
        lab.kill(host, "daemon", "TERM")
    for host in swarm.hosts:
        lab.start(host, "daemon")
    wait_until(lambda: lab.sh("h1", "pyswarm", "status", check=False).returncode == 0, 120, "all is well", 1.0)
    wait_until(lambda: all(map(swarm.has_session, swarm.hosts)), 60, "all nodes have found the leader")

    told = pyswarm("timeline")
    assert len(told.splitlines()) <= 12, told
    story = re.search(
        r"shop_web +root +Created: image busybox:latest; replicas 1\n"
        r".* shop_web +Crashed with exit code 3 \(on h2\)\. Log: (?P<first>.*)\n"
        r".* shop_web +Crashed with exit code 7 \(30 times on h2\)\. First log: (?P<second>.*)\n"
        r".* shop_web +ann +Changed: env \+PASSWORD\n"
        r".* h3 +Lost, and returned\n",
        told,
    )
    assert story is not None, told
    assert "the database refuses the password" in lab.sh("h1", "sh", "-c", story["first"]).stdout
    assert "stale lock file at start 2\n" in as_ann(story["second"])
    assert as_ann("pyswarm timeline --format '{{.Kind}}{{.User}}' shop").split() == [
        *("change", "crash", "crash", "change")
    ]
    trail = pyswarm("events", "--audit", "--filter=who=ann")
    assert "changes=env +PASSWORD," in trail
    assert "hush" not in trail
