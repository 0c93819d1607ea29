"""Gives each host of a cluster things that are not the swarm's, and checks that the swarm leaves them alone.

Their names and labels resemble the swarm's, as they do when a user commits a task's container to an image, or runs
a container of an image that Docker Compose has built.
"""

import stat
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from http import HTTPStatus
from pathlib import Path
from typing import Any

import pytest
from lab import api

from pyswarm.agent.volumes.paths.names import STAGING_PREFIX as STAGING_DIRECTORY_PREFIX
from pyswarm.common.docker.labels import STACK_LABEL, VOLUME_LABEL
from pyswarm.common.types.move import STAGING_PREFIX
from support.cluster import Cluster
from support.container_labels import built_image_labels, compose_labels, task_labels
from support.env import wait_until

#: The label of the bystanders. A test that prunes unused objects spares them with ``--filter`` and
#: ``NOT_BYSTANDERS``.
_LABEL = "bystander"
NOT_BYSTANDERS = f"label!={_LABEL}"
#: A project that an end-to-end test moves in. The image has its label.
_MOVING_PROJECT = "movein"
_IMAGE = "bystander:from-swarm-0123456789ab"
_RUNNING = f"bystander.1.{'r' * 25}"
_STOPPED = f"bystander.2.{'s' * 25}"
_OF_COMPOSE = "bystander-db-1"
_COMPOSE_NETWORK = "bystander_default"
_NETWORK = "docker_gwbridge_old"
_COMPOSE_VOLUME = "bystander_data"
_VOLUME = f"{STAGING_PREFIX}0123456789ab"
_DIRECTORY = f"{STAGING_DIRECTORY_PREFIX}bystander-unsent"
_TIMEOUT_S = 60.0


class HostBystanders:
    """Creates and inspects one host's bystanders: containers, an image, networks, volumes and a directory that the
    swarm must not touch.
    """

    def __init__(self, cluster: Cluster, host: str) -> None:
        self._engine = cluster.lab.engine(host)
        self._directory = cluster.lab.srv(host) / _DIRECTORY
        self._node_id = cluster.get("/info", host)["Swarm"]["NodeID"]

    def create(self) -> None:
        """Creates an image, two networks, two volumes, a directory and three containers."""
        self._create_image()
        of_project = {_LABEL: "", "com.docker.compose.project": "bystander"}
        self._post("/networks/create", {"Name": _COMPOSE_NETWORK, "Labels": of_project})
        self._post("/networks/create", {"Name": _NETWORK, "Labels": {_LABEL: "", STACK_LABEL: "bystander"}})
        for name, labels in ((_COMPOSE_VOLUME, of_project), (_VOLUME, {_LABEL: "", VOLUME_LABEL: ""})):
            volume = self._post("/volumes/create", {"Name": name, "Labels": labels})
            Path(volume["Mountpoint"], "data").write_text(name)
        self._directory.mkdir()
        (self._directory / "data").write_text(_DIRECTORY)
        self._create_container(_STOPPED, _IMAGE, {}, {"NetworkMode": "none"})
        with_data = {"NetworkMode": _COMPOSE_NETWORK, "Binds": [f"{_COMPOSE_VOLUME}:/data"]}
        self._create_container(_OF_COMPOSE, "busybox", compose_labels("bystander", "db"), with_data)
        # Tests cut the power of hosts.
        self._create_container(_RUNNING, _IMAGE, {}, {"NetworkMode": "none", "RestartPolicy": {"Name": "always"}})
        self._post(f"/containers/{_RUNNING}/start")

    def _create_image(self) -> None:
        base = self._post("/containers/create", {"Image": "busybox", "HostConfig": {"NetworkMode": "none"}})["Id"]
        labels = {**task_labels(f"bystander.1.{'t' * 25}", self._node_id), **built_image_labels(_MOVING_PROJECT)}
        repository, _, tag = _IMAGE.partition(":")
        self._post(f"/commit?container={base}&repo={repository}&tag={tag}", {"Labels": {**labels, _LABEL: ""}})
        api.request(self._engine, "DELETE", f"/containers/{base}", timeout_s=_TIMEOUT_S)

    def _create_container(self, name: str, image: str, labels: dict[str, str], host: dict[str, Any]) -> None:
        config = {"Image": image, "Cmd": ["sleep", "999999"], "StopSignal": "KILL", "HostConfig": host}
        self._post(f"/containers/create?name={name}", {**config, "Labels": {**labels, _LABEL: ""}})

    def _post(self, path: str, body: object = None) -> Any:
        status, answer = api.request(self._engine, "POST", path, body, _TIMEOUT_S)
        assert status < HTTPStatus.BAD_REQUEST, answer
        return answer

    def state(self) -> dict[str, Any]:
        """Returns what a user would notice of each bystander, by its name. One that is gone has None."""
        found: dict[str, Any] = {_DIRECTORY: _files(self._directory)}
        for name in (_RUNNING, _STOPPED, _OF_COMPOSE):
            shown = self._inspect(f"/containers/{name}/json")
            found[name] = shown and (
                shown["Id"],
                shown["State"]["Status"],
                shown["HostConfig"]["RestartPolicy"],
                sorted(shown["NetworkSettings"]["Networks"]),
            )
        for name in (_COMPOSE_NETWORK, _NETWORK):
            shown = self._inspect(f"/networks/{name}")
            found[name] = shown and shown["Id"]
        for name in (_COMPOSE_VOLUME, _VOLUME):
            shown = self._inspect(f"/volumes/{name}")
            found[name] = shown and (shown["Labels"], _files(Path(shown["Mountpoint"])))
        shown = self._inspect(f"/images/{_IMAGE}/json")
        found[_IMAGE] = shown and (shown["Id"], shown["RepoTags"])
        return found

    def _inspect(self, path: str) -> Any:
        status, answer = api.request(self._engine, "GET", path, timeout_s=_TIMEOUT_S)
        return answer if status == HTTPStatus.OK else None


def is_bystander_volume(ref: str) -> bool:
    """Returns whether a ``HOST/NAME`` of ``pyswarm volume ls`` is one of the bystander volumes that this module
    creates.
    """
    return ref.rpartition("/")[2] in (_COMPOSE_VOLUME, _VOLUME)


def _files(directory: Path) -> dict[str, tuple[str, int, str]]:
    return {
        path.name: (stat.filemode(path.stat().st_mode), path.stat().st_mtime_ns, path.read_text())
        for path in directory.glob("*")
    }


@contextmanager
def bystanders(cluster: Cluster) -> Iterator[None]:
    """Creates the bystanders of all hosts. Raises AssertionError at the end if any of them has changed."""
    hosts = {name: HostBystanders(cluster, name) for name in cluster.hosts}

    def states() -> dict[tuple[str, str], Any]:
        return {(name, thing): state for name, host in hosts.items() for thing, state in host.state().items()}

    with ThreadPoolExecutor(len(hosts)) as pool:
        list(pool.map(HostBystanders.create, hosts.values()))
    before = states()
    assert all(before.values()), before
    yield
    cluster.lab.mend(cluster.hosts)
    # An engine that has just started may still be starting the running container.
    with suppress(pytest.fail.Exception):
        wait_until(lambda: states() == before, 10, "the bystanders are as they were")
    changed = {key: (before[key], state) for key, state in states().items() if state != before[key]}
    assert not changed, f"things that are not the swarm's have changed: {changed}"
