"""Real managers and agents over loopback that exchange the images of fake engines."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from pyswarm.agent.engine import NoSuchImage
from pyswarm.agent.images.queries import register_image_queries
from pyswarm.agent.images.task_images import TaskImages
from pyswarm.agent.images.transfer import SwarmImages
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types import Service, Task
from pyswarm.manager.tasks.images import LayerCacheLimits
from support.agents import a_task
from support.control import put_task, service_spec
from support.fake_engine import FakeEngine
from support.feed_hosts import FeedHost, all_ready, query_feed
from support.managers import TestCluster, eventually, running_cluster

APP = "app:1"
BASE, TOP, OTHER = (bytes([number]) * 1_500_000 for number in (1, 2, 3))
REFUSED = NoSuchImage(APP, "denied")


class Host(FeedHost):
    """A node whose agent exchanges images."""

    def __init__(self, cluster: TestCluster, identity: TLSIdentity, folder: Path) -> None:
        self.cluster = cluster
        self.engine = FakeEngine()
        self.version = 0
        self.store = self.engine.image_store
        self.managers = [manager.addr for manager in cluster.managers]
        self.images = SwarmImages(
            self.store, SystemClock(), lambda: identity, lambda _name: self.managers, folder / identity.node_id
        )
        self._for_tasks = TaskImages(self.engine, self.images)
        super().__init__(identity, query_feed(lambda each: register_image_queries(each, self.engine, self.images)))
        self.connect(cluster.managers[0].addr)

    async def task(self, service: Service) -> Task:
        """Stores a new task of the service on this host, and returns it."""
        image = service.spec.task_template.container_spec.image
        # Each is of another version, as a node does not ask again at once for what was absent.
        self.version += 1
        made = a_task(self.identity.node_id, image=image)
        task = replace(made, service_id=service.id, spec_version=self.version)
        await put_task(self.cluster, task)
        return task

    async def bring(self, service: Service) -> str:
        """Makes a task of the service on this host, and fetches its image from the swarm as if the registry had
        refused it. Returns the host that supplied the image.
        """
        return (await self.images.bring(await self.task(service), REFUSED)).giver

    async def run(self, service: Service, *, keyed: bool = True, reason: str = "") -> tuple[str, str]:
        """Gets the image for a task of the service. Returns its key, and the last remark for the task's status."""
        key, remarks = service.spec.pyswarm.image_key if keyed else "", [""]
        task = replace(await self.task(service), image_key=key, reason=reason)
        task = replace(task, build_architecture=service.spec.pyswarm.build_architecture)
        image = await self._for_tasks.provide(task, remarks.append)
        return image.content.key if image is not None else "", remarks[-1]


class Hosts:
    """The test hosts by name: the workers w1, w2, ..., and the managers m1, m2, ..."""

    def __init__(self, cluster: TestCluster, hosts: dict[str, Host]) -> None:
        self.cluster = cluster
        self._hosts = hosts

    def __getitem__(self, name: str) -> Host:
        return self._hosts[name]

    def reconnect(self, name: str) -> None:
        """Gives a host a new session with the leader."""
        self[name].connect(self.cluster.managers[0].addr)

    async def service(self, image: str = APP, **changes: Any) -> tuple[Service, list[str]]:
        """Creates a service with this image, and returns it with the manager's warnings."""
        made, warnings = service_spec(**changes), list[str]()
        container = replace(made.task_template.container_spec, image=image)
        spec = replace(made, task_template=replace(made.task_template, container_spec=container))
        await self.cluster.client().create_service(spec, warn=warnings.append)
        service = self.cluster.store.view.services.by_name(spec.name)
        assert service is not None
        return service, warnings


@asynccontextmanager
async def running(
    folder: Path, workers: int = 2, managers: int = 1, limits: LayerCacheLimits | None = None
) -> AsyncIterator[Hosts]:
    async with running_cluster(managers, cache_limits=limits) as cluster, asyncio.timeout(60.0):
        identities = {f"m{number}": manager.identity for number, manager in enumerate(cluster.managers, 1)}
        for number in range(1, workers + 1):
            identities[f"w{number}"] = await cluster.add_worker(f"w{number}")

        await cluster.store.update(all_ready)
        hosts = {name: Host(cluster, identity, folder) for name, identity in identities.items()}
        listening = cluster.managers[0].queries.listening
        await eventually(lambda: len(listening()) == len(hosts), "all hosts listen")
        try:
            yield Hosts(cluster, hosts)
        finally:
            for host in hosts.values():
                host.disconnect()
                await host.images.stop()
