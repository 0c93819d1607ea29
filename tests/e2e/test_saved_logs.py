"""The logs of removed tasks and services, through the commands that show them."""

import pytest
from support.cluster import Cluster
from support.env import wait_until

pytestmark = pytest.mark.e2e

#: Prints its task's ID and fails.
CRASH = ("busybox:latest", "sh", "-c", "echo crash of $ID; exit 3")


def test_the_first_crash_outlives_its_task_and_its_service(cluster: Cluster) -> None:
    def pyswarm(*argv: str) -> str:
        return cluster.lab.sh(cluster.ask, "pyswarm", *argv).stdout

    def task_ids() -> list[str]:
        return pyswarm("service", "ps", "--quiet", "--no-trunc", "night_web").split()

    options = ("--restart-delay=100ms", "--env=ID={{.Task.ID}}", "--label=com.docker.stack.namespace=night")
    pyswarm("service", "create", "--detach", "--name=night_web", *options, *CRASH)
    wait_until(task_ids, 30, "the first task exists")
    first = task_ids()[-1]
    wait_until(lambda: first not in task_ids(), 120, "the first task is forgotten")
    crash = f"crash of {first}\n"

    assert crash not in pyswarm("service", "logs", "night_web")
    assert pyswarm("service", "logs", "--since=1h", "night_web").startswith(f"night_web.1.{first[:12]}@h")
    assert pyswarm("service", "logs", "--raw", first[:12]) == crash

    pyswarm("service", "rm", "night_web")
    assert pyswarm("service", "logs", first).endswith(f"| {crash}")
    assert pyswarm("service", "logs", "--raw", "--since=0", "night_web").startswith(crash)
    assert pyswarm("compose", "-p", "night", "logs", "--since=1h", "web").startswith(f"web-1  | {crash}")
    refused = cluster.lab.sh(cluster.ask, "pyswarm", "service", "logs", "night_web", check=False)
    assert (refused.returncode, refused.stderr.strip()) == (1, "Error: no such task or service: night_web")
