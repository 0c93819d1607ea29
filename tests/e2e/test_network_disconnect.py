"""A task that is disconnected from a network is replaced, on engines 20.10 and 28. Other tasks are left alone."""

from collections.abc import Iterator

import pytest
from support.cluster import Cluster, RunningTask
from support.env import require_binary, require_root, wait_until
from support.lab import UP_LIMIT_S, Lab

pytestmark = [pytest.mark.e2e, pytest.mark.long]

SERVER = ("--init", "busybox", "httpd", "-f", "-h", "/www")
#: The options of services that have no reason to be replaced.
BYSTANDERS = {
    "on-host": ("--network", "host", "--entrypoint", "sh -c 'exec sleep 9999'"),
    "on-none": ("--network", "none"),
    "on-bridge": (),
    "internal": ("--network", "closed"),
    "published": ("--publish", "8472:80"),
}


@pytest.fixture(scope="module")
def swarm() -> Iterator[Cluster]:
    require_root()
    require_binary("docker", "dockerd", "etcd", "nft")
    with Lab("e2ed") as lab:
        lab.down()
        lab.verb("up", "2", "--engine", "own,28", timeout_s=UP_LIMIT_S)
        cluster = Cluster(lab, hosts=2, managers=1)
        cluster.form()
        for options in (("front",), ("back",), ("--internal", "closed")):
            lab.sh("h1", "docker", "network", "create", "--driver", "overlay", *options)
        yield cluster


def create(swarm: Cluster, name: str, *options: str) -> None:
    """Creates a service with a task on each host."""
    quick = ("--detach", "--no-resolve-image", "--restart-delay", "100ms")
    swarm.lab.sh(
        "h1", "docker", "service", "create", "--name", name, "--mode", "global", *quick, *options, *SERVER
    )


def replacements(swarm: Cluster, service: str, old_tasks: list[RunningTask], network: str) -> list[RunningTask]:
    """Waits until the tasks have failed because of the network, and returns those that have replaced them."""
    old_ids = {task.id for task in old_tasks}

    def errors() -> list[str]:
        return [task.err for task in swarm.tasks(service) if task.id in old_ids and task.state == "failed"]

    wait_until(lambda: len(errors()) == len(old_ids), 60, f"the tasks without {network} have failed")
    assert set(errors()) == {f"it was disconnected from network {network}"}
    return swarm.wait_running(service, 2)


def test_only_a_task_that_has_lost_a_network_is_replaced(swarm: Cluster) -> None:
    for name, options in BYSTANDERS.items():
        create(swarm, name, *options)
    create(swarm, "web", "--network", "front", "--network", "back")
    create(swarm, "plain")
    before = {name: swarm.wait_running(name, 2) for name in BYSTANDERS}

    for service, network in (("web", "back"), ("web", "docker_gwbridge"), ("plain", "bridge")):
        tasks = swarm.wait_running(service, 2)
        for task in tasks:
            swarm.lab.sh(task.node, "docker", "network", "disconnect", network, task.container)
        replacements(swarm, service, tasks, network)

    # Without the daemon, nobody hears the engine's event.
    tasks = [task for task in swarm.wait_running("web", 2) if task.node == "h2"]
    swarm.lab.kill("h2", "daemon", "TERM")
    swarm.lab.docker("h2", "network", "disconnect", "front", tasks[0].container)
    swarm.lab.start("h2", "daemon")
    first, second = replacements(swarm, "web", tasks, "front")

    wait_until(lambda: swarm.fetch(first.node, first.container, second.addr), 30, "the new task is reachable")
    assert {name: swarm.wait_running(name, 2) for name in BYSTANDERS} == before
