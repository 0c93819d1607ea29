"""What happens to the cluster, as ``pyswarm events`` and ``docker events`` show it on every manager."""

import json
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from support.cluster import Cluster
from support.env import wait_until
from support.lab import LAB

pytestmark = pytest.mark.e2e

SLEEPER = ("busybox:latest", "sh", "-c", "trap 'exit 0' TERM; while :; do sleep 60 & wait $!; done")


class Watcher:
    """A client that watches, its output in a file."""

    def __init__(self, cluster: Cluster, folder: Path, host: str, program: str, *options: str) -> None:
        self._path = folder / f"{program}-{host}"
        self._out = self._path.open("w")
        command = (program, "events", "--format", "{{json .}}", *options)
        self.process = subprocess.Popen(
            [str(LAB), "--name", cluster.lab.prefix, "exec", host, "--", *command],
            stdin=subprocess.DEVNULL,
            stdout=self._out,
            stderr=subprocess.STDOUT,
        )

    @property
    def events(self) -> list[dict[str, Any]]:
        """Everything so far."""
        return [json.loads(line) for line in self._path.read_text().split("\n")[:-1] if line]

    @property
    def of_the_cluster(self) -> list[dict[str, Any]]:
        """Returns the cluster's events. The stream also has those of the host's engine, some without a name."""
        return [event for event in self.events if event["scope"] == "swarm"]

    @property
    def told(self) -> list[str]:
        """Returns the cluster's events as short texts."""
        return [short(event) for event in self.of_the_cluster]

    def end(self) -> None:
        """Stops watching."""
        if self.process.poll() is None:
            self.process.kill()
            self.process.wait()
        self._out.close()


def short(event: dict[str, Any]) -> str:
    attributes = event["Actor"]["Attributes"]
    extra = " ".join(f"{k}={v}" for k, v in sorted(attributes.items()) if k != "name")
    return f"{event['Type']} {event['Action']} {attributes['name']} {extra}".strip()


@contextmanager
def watching(cluster: Cluster, folder: Path) -> Iterator[list[Watcher]]:
    """``pyswarm`` and ``docker`` watch on two managers; a first event shows that both do."""
    watchers = [
        Watcher(cluster, folder, cluster.managers[1], "pyswarm"),
        Watcher(cluster, folder, cluster.managers[2], "docker"),
    ]
    try:
        number = 0
        while not all(watcher.events for watcher in watchers):
            number += 1
            name = f"probe{number}-{time.monotonic_ns()}"
            cluster.lab.sh("h1", "pyswarm", "network", "create", "-d", "overlay", name)
            cluster.lab.sh("h1", "pyswarm", "network", "rm", name)
        yield watchers
    finally:
        for watcher in watchers:
            watcher.end()


def wait_told(watchers: list[Watcher], *expected: str) -> None:
    for watcher in watchers:
        for text in expected:
            wait_until(lambda w=watcher, t=text: t in w.told, 30, f"{watcher.process.args}: {text}")  # type: ignore[misc]


def test_every_manager_sends_the_events_of_the_cluster(cluster: Cluster, tmp_path: Path) -> None:
    sh = cluster.lab.sh
    with watching(cluster, tmp_path) as watchers:
        sh("h1", "pyswarm", "network", "create", "-d", "overlay", "watched")
        create = ("service", "create", "-d", "--name", "web", "--replicas", "2", "--network", "watched")
        sh("h1", "pyswarm", *create, *SLEEPER)
        cluster.wait_running("web", 2)
        sh("h1", "pyswarm", "service", "scale", "-d", "web=3")
        cluster.wait_running("web", 3)
        sh("h1", "docker", "node", "update", "--availability", "pause", "h4")
        sh("h1", "docker", "node", "update", "--availability", "active", "h4")
        for kind in ("secret", "config"):
            file = tmp_path / "payload"
            file.write_text("hush")
            sh("h1", "pyswarm", kind, "create", "item", str(file))
            sh("h1", "pyswarm", kind, "rm", "item")
        sh("h1", "pyswarm", "service", "rm", "web")
        sh("h1", "pyswarm", "network", "rm", "watched")
        wait_told(watchers, "network remove watched")
        for watcher in watchers:
            told = [text for text in watcher.told if "probe" not in text]
            # On a busy machine another manager may be elected, or a node seem to be away.
            told = [text for text in told if not text.startswith("node update") or "availability" in text]
            # The leader goes on copying the backups that earlier tests have left in the shared lab.
            told = [text for text in told if not text.startswith(("operation ", "backup "))]
            assert told == [
                "network create watched",
                "service create web",
                "service update web replicas.new=3 replicas.old=2",
                "node update h4 availability.new=pause availability.old=active",
                "node update h4 availability.new=active availability.old=pause",
                "secret create item",
                "secret remove item",
                "config create item",
                "config remove item",
                "service remove web",
                "network remove watched",
            ]
            assert "hush" not in json.dumps(watcher.events)
            service = next(e for e in watcher.of_the_cluster if short(e) == "service create web")
            assert abs(service["time"] - time.time()) < 300
            assert service["timeNano"] // 10**9 == service["time"]


def test_events_of_the_engine_are_in_the_same_stream(cluster: Cluster, tmp_path: Path) -> None:
    with watching(cluster, tmp_path) as watchers:
        host = cluster.managers[1]
        cluster.lab.sh(host, "docker", "volume", "create", "here")
        wait_until(
            lambda: [e for e in watchers[0].events if e["Actor"]["ID"] == "here"],
            20,
            "the volume, on its host",
        )
        cluster.lab.sh(host, "docker", "volume", "rm", "here")
        assert [e for e in watchers[1].events if e["Actor"]["ID"] == "here"] == []
        # Events of the cluster go on while the engine is away.
        cluster.lab.kill(host, "engine")
        cluster.lab.sh("h1", "pyswarm", "network", "create", "-d", "overlay", "meanwhile")
        wait_told(watchers, "network create meanwhile")
        cluster.lab.start(host, "engine")
        cluster.lab.sh("h1", "pyswarm", "network", "rm", "meanwhile")
        cluster.lab.sh(host, "docker", "volume", "create", "again")
        wait_until(
            lambda: [e for e in watchers[0].events if e["Actor"]["ID"] == "again"], 20, "the engine's are back"
        )
        cluster.lab.sh(host, "docker", "volume", "rm", "again")


@pytest.mark.long
def test_changes_of_nodes_and_of_the_leader_make_events(cluster: Cluster, tmp_path: Path) -> None:
    # The watcher uses a manager that stays alive.
    leader = cluster.leader()
    host = next(h for h in cluster.managers if h != leader)
    watcher = Watcher(cluster, tmp_path, host, "pyswarm", "--filter", "type=node")

    def wait_node(node: str, change: str) -> None:
        wait_until(
            lambda: [t for t in watcher.told if t.startswith(f"node update {node}") and change in t], 60, change
        )

    try:
        cluster.lab.kill("h4", "daemon")
        wait_node("h4", "state.new=down")
        cluster.lab.start("h4", "daemon")
        wait_node("h4", "state.new=ready state.old=down")
        cluster.lab.kill(leader, "manager")
        wait_node(leader, "leader.new=false leader.old=true")
        wait_node("", "leader.new=true leader.old=false")
    finally:
        watcher.end()
