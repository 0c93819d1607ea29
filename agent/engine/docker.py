"""Implements the agent's ``Engine`` protocol with a real Docker Engine."""

import asyncio
import json
import math
import os
import re
import socket
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from http import HTTPStatus
from pathlib import Path
from typing import Any

import aiohttp
from aiodocker.containers import DockerContainer
from aiodocker.exceptions import DockerError
from msgspec.structs import replace

from pyswarm.agent.engine import networks
from pyswarm.agent.engine.api import (
    NO_AUTH,
    NODE_LABEL,
    RELOADED,
    VOLUME_REMOVED,
    Attachment,
    ContainerInfo,
    EngineEvent,
    ExecProcess,
    FileMount,
    LogQuery,
    MountUser,
)
from pyswarm.agent.engine.client import EngineClient, EngineRefusal, Observe
from pyswarm.agent.engine.config import container_config
from pyswarm.agent.engine.container_info import info_of, info_of_listed, without_pause
from pyswarm.agent.engine.discarded import can_be_discarded, discarded
from pyswarm.agent.engine.disk_usage import upper_dir_bytes
from pyswarm.agent.engine.drills import EngineDrills
from pyswarm.agent.engine.endpoints import EGRESS, endpoint, endpoints
from pyswarm.agent.engine.errors import (
    EngineError,
    EngineUnavailable,
    ImageGone,
    NameConflict,
    NativeSwarmActive,
    NoSuchContainer,
    NoSuchImage,
    NoSuchNetwork,
)
from pyswarm.agent.engine.execs import EngineExecs
from pyswarm.agent.engine.firewall import containers_of
from pyswarm.agent.engine.hostconfig import has_net_admin, with_cpus_at_most, with_disk_quota
from pyswarm.agent.engine.images import EngineImages
from pyswarm.agent.engine.imagestore import ImageStore, LocalImage, Otherwise
from pyswarm.agent.engine.interruptions import Interruptions
from pyswarm.agent.engine.keeper import Keeper
from pyswarm.agent.engine.localimages import LocalImages
from pyswarm.agent.engine.log_rotation import LogRotation
from pyswarm.agent.engine.logs import EngineLogs
from pyswarm.agent.engine.pauses import EnginePauses
from pyswarm.agent.engine.processes import watch_process
from pyswarm.agent.engine.pulls import PULL_TIMEOUTS, PullTimeouts
from pyswarm.agent.engine.support import lacking_options
from pyswarm.agent.engine.versions import check_engine
from pyswarm.agent.engine.volumes import EngineVolumes
from pyswarm.common.causes import ErrorCause
from pyswarm.common.docker.image import with_tag
from pyswarm.common.docker.labels import OURS_LABEL, VOLUME_LABEL
from pyswarm.common.docker.ownership import task_of_container
from pyswarm.common.docker.registry_refusals import RegistryRefusal, refusal_in
from pyswarm.common.docker.swarm_mode import SWARM_MODE_ADVICE
from pyswarm.common.nodes.engine_description import description
from pyswarm.common.nodes.engine_support import MEMORY_OPTIONS, unsupported_message, with_lacking
from pyswarm.common.system.data_dirs import engine_dirs
from pyswarm.common.types import NodeDescription, RegistryAuth, Task, VolumeInfo
from pyswarm.common.types.image_checks import LOOKUP_TIMEOUT_S, TagLookup
from pyswarm.overlay.api import EngineView, LocalNetwork

#: How many containers are started, or created, at a time. More would only compete for the host's cores, and each
#: would take longer.
PARALLEL_STARTS = 4
PARALLEL_MEASUREMENTS = 2
PING_TIMEOUT_S = 5.0
START_TIMEOUT_S = 120.0
STOP_EXTRA_S = 30.0
_EVENTS = (
    "create", "rename", "start", "pause", "unpause", "die", "destroy", "oom", "health_status", "connect",
    "disconnect", "attach", RELOADED,
)  # fmt: skip


class DockerEngine:
    """The adapter for the Docker Engine at ``url``. It connects at the first call, and keeps working after the
    engine has restarted.
    """

    def __init__(self, url: str, *, timeouts: PullTimeouts = PULL_TIMEOUTS) -> None:
        self._client = EngineClient(url)
        self._logs = EngineLogs(self._client)
        self._log_rotation = LogRotation(self._client)
        local = self._local_images = LocalImages(self._client)
        self._images = EngineImages(self._client, timeouts, local)
        self.image_store: ImageStore = local
        self._starting = asyncio.Semaphore(PARALLEL_STARTS)
        self._creating = asyncio.Semaphore(PARALLEL_STARTS)
        self._measuring = asyncio.Semaphore(PARALLEL_MEASUREMENTS)
        self._networks = networks.LocalNetworks(self._client)
        self._volumes = EngineVolumes(self._client)
        self.keeper = Keeper(self._client)
        self.drills = EngineDrills(self._client)
        self._interruptions = Interruptions(self._client)
        self._paused_for_backup: set[str] = set()
        self._execs = EngineExecs(self._client, self._paused_for_backup)
        self._nano_cpus = 0
        self.before_removal: Callable[[str], Awaitable[None]] | None = None
        #: Where the engine keeps images and containers; empty until it has described itself.
        self.root_dir = ""
        #: The directories with all its data, which may include containerd's root.
        self.data_dirs: tuple[str, ...] = ()

    def count_as_free(self, held_bytes: Callable[[Path], int]) -> None:
        """Registers a function that returns how many used bytes of a directory's disk count as room for images."""
        self._local_images.held_bytes = held_bytes

    def set_observer(self, observe: Observe) -> None:
        """Registers ``observe``, which is then called with the name and the duration in seconds of calls to the
        engine. Streams of logs and events are not measured.
        """
        self._client.observe = observe

    async def describe(self) -> NodeDescription:
        """Returns the description of the host and its engine, including the service options that the host does not
        support, such as ``memory-swap``. The hostname is the host's own, as in Docker.
        """
        await self._client.negotiate(timeout_s=PING_TIMEOUT_S)
        info = await self.info()
        self._interruptions.live_restore = bool(info.get("LiveRestoreEnabled"))
        self.root_dir = str(info.get("DockerRootDir", ""))
        self.data_dirs = await asyncio.to_thread(engine_dirs, info)
        api_version = "{}.{}".format(*self._client.api)
        described = description(info, hostname=os.uname().nodename, api_version=api_version)
        self._nano_cpus = described.resources.nano_cpus
        return with_lacking(described, lacking_options(info))

    async def check_usable(self) -> None:
        """Raises an error with a message for the user if this engine does not answer, or is part of Docker's own
        swarm. In both cases the engine cannot serve a pyswarm node.
        """
        await self._client.negotiate(timeout_s=PING_TIMEOUT_S)
        info = await self.info()
        state = (info.get("Swarm") or {}).get("LocalNodeState", "inactive")
        if state not in ("", "inactive"):
            raise NativeSwarmActive(
                f"the engine on this host is part of Docker's own swarm (state {state}); {SWARM_MODE_ADVICE}"
            )

    async def info(self) -> Mapping[str, Any]:
        """Returns the engine's response to ``GET /info``."""
        async with self._client.call("info", timeout_s=PING_TIMEOUT_S):
            return await self._client.docker.system.info()

    # --- images ---

    async def ensure_image(
        self, image: str, auth: RegistryAuth = NO_AUTH, otherwise: Otherwise | None = None
    ) -> None:
        """Pulls the image, unless it is on this host or was when last checked. If the registry does not deliver
        the image, the fallback ``otherwise``, if given, is called to get the image from elsewhere.
        """
        await self._images.ensure(image, auth, otherwise)

    async def architectures_in_registry(self, image: str, auth: RegistryAuth) -> list[str]:
        """Returns the CPU architectures for which the image's registry has it, which are none if the registry
        lacks the image or denies access. Raises EngineError if the registry gives no such answer.
        """
        try:
            found = await self._ask_registry(image, auth)
        except EngineRefusal as exc:
            if exc.status in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND):
                return []
            raise
        return [
            platform["architecture"] for platform in found.get("Platforms") or () if platform.get("architecture")
        ]

    async def look_up_tag(self, tag: str, auth: RegistryAuth) -> TagLookup:
        """Returns the digest that a tag has in its registry, or why the registry has not named it. Downloads no
        layer. Raises EngineUnavailable if the engine or the registry does not answer.
        """
        try:
            found = await self._ask_registry(tag, auth, LOOKUP_TIMEOUT_S)
        except EngineRefusal as exc:
            refusal = refusal_in(str(exc), exc.status)
            return TagLookup(
                error=str(exc),
                is_rate_limited=refusal is RegistryRefusal.RATE_LIMIT,
                is_refused=refusal is RegistryRefusal.ACCESS,
            )
        return TagLookup(digest=found["Descriptor"]["digest"])

    async def _ask_registry(self, image: str, auth: RegistryAuth, timeout_s: float | None = None) -> Any:
        """Returns the registry's description of an image. If the registry refuses the credentials, it is asked
        again with their fallback, within the same timeout.
        """
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        try:
            return await self._distribution(image, auth.value, timeout_s)
        except EngineRefusal as exc:
            if not auth.fallback or refusal_in(str(exc), exc.status) is not RegistryRefusal.ACCESS:
                raise
        left_s = None if timeout_s is None else max(1, int(timeout_s - (loop.time() - began_s)))
        return await self._distribution(image, auth.fallback, left_s)

    async def _distribution(self, image: str, auth: str, timeout_s: float | None) -> Any:
        headers = {"X-Registry-Auth": auth} if auth else {}
        async with self._client.call("distribution", timeout_s=timeout_s):
            return await self._client.docker._query_json(f"distribution/{with_tag(image)}/json", headers=headers)

    async def pull_image(self, image: str, auth: RegistryAuth) -> None:
        """Pulls the image, even if this host has an image of that name."""
        await self._images.pull(image, auth)

    # --- networks ---

    async def ensure_network(self, network: LocalNetwork, stack: str = "") -> None:
        """Makes sure that the engine has the bridge network that represents an overlay network on this host. An
        unused network of the same name that Docker Compose created for the project ``stack`` is replaced.
        """
        await self._networks.ensure(network, stack)

    async def remove_network(self, network_id: str) -> None:
        """Removes the engine's bridge network that represents the overlay network ``network_id`` on this host, if
        there is one.
        """
        await self._networks.remove(network_id)

    async def remove_egress(self) -> None:
        """Removes the egress network (``docker_gwbridge``) if pyswarm created it and no standalone container uses
        it.
        """
        await self._networks.remove_egress()

    async def network_ids(self) -> Sequence[str]:
        """Returns the IDs of the cluster networks that have a bridge network in this engine."""
        return await self._networks.ids()

    # --- containers ---

    async def create(
        self,
        task: Task,
        attachments: Sequence[Attachment],
        *,
        egress: bool,
        mounts: Sequence[FileMount] = (),
        image: LocalImage | None = None,
    ) -> ContainerInfo:
        """Creates the task's container, or reuses the container of an earlier attempt, and connects it to its
        networks without starting it. With ``egress``, a container that has overlay networks is also connected to
        the egress network.

        If the engine has dropped a resource option that the task must not run without, or refuses to connect a
        network, the container is removed again and EngineError is raised. Raises NameConflict when another
        container has the name.
        """
        name = task.container_name
        check_engine(task, self._client.api, self._client.engine_version)
        config = container_config(task, attachments, self._client.api, mounts, egress=egress)
        config = with_cpus_at_most(config, self._nano_cpus)
        async with self._creating:
            if attachments and egress:
                await self._networks.ensure_egress()
            created_id = await self._create_with_quota(name, config, image, task.spec.pyswarm.disk_limit_bytes)
            if created_id and image is None and not can_be_discarded(config["HostConfig"]):
                host = config["HostConfig"]
                info = ContainerInfo(id=created_id, name=name, task_id=task.id, net_admin=has_net_admin(host))
                networks = set(endpoints(attachments, self._client.api, egress=egress))
            else:
                shown = await self._show(name)
                info, host = info_of(shown), shown.get("HostConfig") or {}
                networks = set(shown["NetworkSettings"]["Networks"])
                if image is not None and created_id and shown["Image"] != image.id:
                    # A new build has taken the name since the image was found.
                    await self.remove(name, with_volumes=True)
                    raise ImageGone(config["Image"])
            if info.task_id != task.id:
                raise NameConflict(f"the container name {name} is taken by a container of something else")
            if info.started:
                # An earlier attempt created the container, and connected all networks before it started it.
                return info
            try:
                left_out = discarded(config["HostConfig"], host)
                if left_out and (await self.info()).get("MemoryLimit") is False:
                    left_out = [option for option in left_out if option not in MEMORY_OPTIONS]
                if left_out:
                    raise EngineError(unsupported_message(left_out))
                await self._connect_networks(info.id, networks, attachments, egress)
            except EngineUnavailable:
                raise
            except EngineError as exc:
                await self.remove(name, with_volumes=True)
                raise _container_error(exc, name) from None
            return info

    async def _create_with_quota(
        self, name: str, config: Mapping[str, Any], found: LocalImage | None, limit_bytes: int
    ) -> str:
        """Creates a container with a disk quota of ``limit_bytes``, or without a quota if the limit is 0 or the
        engine refuses it. Returns the container's ID, or an empty string if the name is taken.

        Each storage driver refuses a quota in other words, so any refusal leads to the second attempt. A refusal
        with another cause recurs there.
        """
        if limit_bytes:
            with suppress(EngineRefusal):
                return await self._create(name, with_disk_quota(config, limit_bytes), found)
        return await self._create(name, config, found)

    async def _create(self, name: str, config: Mapping[str, Any], found: LocalImage | None) -> str:
        """Creates a container, and returns its ID, or an empty string if a container of that name exists.

        Raises ImageGone if the image was removed since it was last seen, and NoSuchImage if it is missing
        otherwise.
        """
        image = str(config["Image"])
        if found is None:
            config = {**config, "Image": self._images.name_here(image)}
        elif with_tag(image) not in found.names:
            # The name is preferred, because 'docker ps' shows what the container was created with.
            config = {**config, "Image": found.id}
        try:
            config = await self._log_rotation.applied_to(config)
            async with self._client.call("container_create"):
                return (await self._client.docker.containers.create(config, name=name)).id
        except EngineRefusal as exc:
            if exc.status == 404 and "no such image" in str(exc).lower():
                is_gone = found is not None or await self._images.lost(image)
                if is_gone:
                    raise ImageGone(image) from exc
                raise NoSuchImage(image) from exc
            if exc.status != 409:
                raise _container_error(exc, name) from None
            return ""

    async def _connect_networks(
        self, container_id: str, present: set[str], attachments: Sequence[Attachment], egress: bool
    ) -> None:
        """Connects a container to each network of ``attachments`` whose name is not in ``present``. With
        ``egress``, a container that has attachments is then connected to the egress network too.
        """
        for attachment in attachments:
            if attachment.network.name not in present:
                settings = endpoint(attachment, self._client.api)
                await self._networks.connect(attachment.network.name, container_id, settings)
        if attachments and egress and EGRESS not in present:
            await self._networks.connect(EGRESS, container_id, {})

    def _container(self, name: str) -> DockerContainer:
        return self._client.docker.containers.container(name)

    async def start(self, name: str) -> None:
        """Starts a container; at most a few start at the same time."""
        async with self._starting:
            try:
                async with self._client.call("container_start", timeout_s=START_TIMEOUT_S):
                    await self._container(name).start()
            except EngineRefusal as exc:
                raise _container_error(exc, name) from exc

    async def _show(self, name: str) -> Mapping[str, Any]:
        """Returns the engine's raw inspection of a container. Raises NoSuchContainer if the container does not
        exist.
        """
        try:
            async with self._client.call("container_inspect"):
                return await self._container(name).show()
        except EngineRefusal as exc:
            raise _container_error(exc, name) from exc

    async def inspect(self, name: str) -> ContainerInfo:
        """Returns the current state of a container. A pause that pyswarm makes to copy the container's volumes, as
        for a backup, is not reported as a pause.
        """
        before = set(self._paused_for_backup)
        shown = await self._show(name)
        info = without_pause(info_of(shown), before | self._paused_for_backup)
        if info.oom_killed and not info.running:
            return replace(info, has_outlived_oom=await self._interruptions.has_outlived_oom(shown))
        return info

    async def until_exited(self, container_id: str, pid: int) -> bool:
        """Waits until a container's main process has ended, even while the engine is down, and returns True.
        Returns False if the process cannot be watched. It raises no error.
        """
        try:
            # Without a visible process, only an engine that answers can show that it has other PIDs than we do.
            return await watch_process(container_id, pid) or not (await self.inspect(container_id)).running
        except EngineError:
            return True
        except OSError:
            return False

    async def interruption(self, name: str) -> str:
        """Returns a message that says what stopped an exited container: a signal or the engine's shutdown. The
        message is empty if the engine shows no sign of either, as when the container ended by itself.
        """
        return await self._interruptions.of(await self._show(name))

    async def image_ports(self, name: str) -> Sequence[int]:
        """Returns the TCP ports that a container's image exposes. The image is inspected, because the container's
        own list also has its published ports.
        """
        return await self._images.tcp_ports(str((await self._show(name))["Image"]))

    async def image_digests(self, image_id: str) -> Sequence[str]:
        """Returns the references of the form ``REPOSITORY@DIGEST`` that the engine has for an image."""
        return await self._images.digests(image_id)

    async def disk_usage(self, name: str) -> int:
        """Returns the size of a container's writable layer, in bytes."""
        async with self._measuring:
            used_bytes = await upper_dir_bytes(await self._show(name))
            if used_bytes is not None:
                return used_bytes
            async with self._client.call("container_size"):
                return int((await self._container(name).show(size="1")).get("SizeRw") or 0)

    async def cut_off(self, name: str) -> None:
        """Disconnects a container from all cluster networks, including those that the agent no longer knows. Does
        nothing if the container is gone.
        """
        try:
            attached = (await self._show(name))["NetworkSettings"]["Networks"]
            for network in await self._networks.names():
                if network in attached:
                    await self._networks.disconnect(network, name)
        except NoSuchContainer:
            return

    async def stop(self, name: str, grace_s: float) -> None:
        """Sends the stop signal and, after the grace period, SIGKILL; returns when the container has ended."""
        try:
            async with self._client.call("container_stop", timeout_s=grace_s + STOP_EXTRA_S):
                await self._container(name).stop(t=math.ceil(grace_s))
        except EngineRefusal as exc:
            if exc.status != 404:
                raise

    async def kill(self, name: str, signal: int) -> None:
        """Sends a signal to the container's main process."""
        try:
            async with self._client.call("container_kill"):
                await self._container(name).kill(signal=str(int(signal)))
        except EngineRefusal as exc:
            if exc.status not in (404, 409):
                raise

    async def remove(self, name: str, *, with_volumes: bool = False) -> None:
        """Removes a container, and its anonymous volumes if asked to."""
        if self.before_removal is not None:
            await self.before_removal(name)
        try:
            async with self._client.call("container_remove"):
                await self._container(name).delete(force=True, v=with_volumes)
        except EngineRefusal as exc:
            # Status 409 means that another removal of the container is under way.
            if exc.status not in (404, 409):
                raise

    async def containers(self, node_id: str) -> Sequence[ContainerInfo]:
        """Returns the containers of this node's tasks, found by label. The engine's list has no exit codes."""
        return await self._tasks_with_label(f"{NODE_LABEL}={node_id}")

    async def all_of_ours(self) -> Sequence[ContainerInfo]:
        """Returns the containers that pyswarm created for tasks, under any node ID, except those that were
        renamed. On a host that is in no swarm, these containers are leftovers.
        """
        return await self._tasks_with_label(OURS_LABEL)

    async def _tasks_with_label(self, label: str) -> Sequence[ContainerInfo]:
        filters = {"label": [label]}
        async with self._client.call("container_list"):
            found = await self._client.docker.containers.list(all=True, filters=json.dumps(filters))
        return [
            without_pause(info, self._paused_for_backup) for info in map(info_of_listed, found) if info.task_id
        ]

    async def firewall_view(self) -> EngineView:
        """Returns the engine's version, and the addresses and ports of its running containers, which its iptables
        rules may name.
        """
        if not self._client.engine_version:
            await self._client.negotiate(timeout_s=PING_TIMEOUT_S)
        async with self._client.call("container_list", timeout_s=PING_TIMEOUT_S):
            found = await self._client.docker.containers.list()
        listed = ({key: container[key] for key in ("Names", "Ports", "NetworkSettings")} for container in found)
        return EngineView(self._client.engine_version, containers_of(listed))

    async def attached(self, network: str, addr: str) -> ContainerInfo | None:
        """Returns the container that was given the fixed address ``addr`` on a network, or None. The engine's list
        has that address for stopped containers as well.
        """
        filters = json.dumps({"network": [network]})
        async with self._client.call("container_list"):
            found = await self._client.docker.containers.list(all=True, filters=filters)
        for listed in found:
            settings = (listed["NetworkSettings"].get("Networks") or {}).get(network) or {}
            if (settings.get("IPAMConfig") or {}).get("IPv4Address") == addr:
                try:
                    return await self.inspect(listed.id)
                except NoSuchContainer:
                    return None
        return None

    async def reconnect(self, container_id: str) -> None:
        """Connects a stopped container to those of pyswarm's networks that were made again after a prune."""
        with suppress(NoSuchContainer):
            shown = await self._show(container_id)
            await self._networks.reconnect(container_id, shown["NetworkSettings"]["Networks"] or {})

    async def disconnect(self, network: str, container_id: str) -> None:
        """Disconnects a container, running or not, from a network."""
        await self._networks.disconnect(network, container_id)

    async def ensure_egress(self) -> str:
        """Makes sure that the egress network exists, and returns its name."""
        await self._networks.ensure_egress()
        return EGRESS

    async def events(self, since_s: float) -> AsyncIterator[EngineEvent]:
        """Yields the engine's events that the agent needs, from ``since_s`` (epoch) on: the main events about the
        life cycle, health and networks of containers, the removal of a volume, and a reload of the engine's
        configuration. Raises EngineUnavailable when the stream ends.
        """
        filters = {"type": ["container", "network", "volume", "daemon"], "event": _EVENTS}
        stream = self._client.docker.events
        subscriber: Any = stream.subscribe(create_task=False)  # type: ignore[no-untyped-call]
        running = asyncio.ensure_future(stream.run(filters=json.dumps(filters), since=f"{since_s:.6f}"))
        try:
            while (event := await subscriber.get()) is not None:
                if event.get("Action") == RELOADED:
                    # The engine may stop before it is described again.
                    self._interruptions.live_restore = event["Actor"]["Attributes"].get("live-restore") == "true"
                if (translated := _event_of(event)) is not None:
                    yield translated
            await running
        except DockerError as exc:
            raise EngineUnavailable(f"the engine's events ended: {exc.message}") from exc
        except (aiohttp.ClientError, OSError, ValueError) as exc:
            raise EngineUnavailable("the engine's events broke off; is the engine running?") from exc
        finally:
            self._interruptions.engine_lost()
            self._log_rotation.engine_lost()
            running.cancel()
            await asyncio.gather(running, return_exceptions=True)
        raise EngineUnavailable("the engine's events ended")

    def logs(self, name: str, query: LogQuery) -> AsyncGenerator[bytes, None]:
        """Yields a container's log in Docker's log frames (a header with stream and length, and then the line),
        which are read on a separate connection to the engine.
        """
        return self._logs.read(name, query)

    async def connect(self) -> socket.socket:
        """Opens a connection to the engine's API."""
        return await self._client.connect()

    async def exec_process(self, exec_id: str) -> ExecProcess | None:
        """Returns the process of an ``exec`` instance, or None if the process has ended. Raises NotFound for an
        unknown ID, and Unavailable if the process has not started yet.
        """
        return await self._execs.process(exec_id)

    async def start_exec(self, container_id: str, command: Sequence[str]) -> str:
        """Starts a command in a running container, and returns the ID of the ``exec`` instance."""
        return await self._execs.start(container_id, command)

    async def exec_exit_code(self, exec_id: str) -> int | None:
        """Returns the exit code of an ``exec`` instance, or None if its process has not ended."""
        return await self._execs.exit_code(exec_id)

    async def volumes(self, name: str = "") -> Sequence[VolumeInfo]:
        """Returns all volumes of this host, or only the volume called ``name``, with the containers that use
        them.
        """
        return await self._volumes.all(name)

    async def create_volume(
        self, name: str, options: Mapping[str, str], labels: Mapping[str, str], *, as_given: bool = False
    ) -> VolumeInfo:
        """Creates a volume of the driver ``local``."""
        return await self._volumes.create(name, options, labels if as_given else {**labels, VOLUME_LABEL: ""})

    async def remove_volume(self, name: str, *, force: bool) -> None:
        """Removes a volume with its data."""
        async with self.keeper.released(name):
            await self._volumes.remove(name, force=force)

    def pauses(self, records: Path) -> EnginePauses:
        """Returns an object that pauses this engine's containers while their volumes are copied, for a backup or
        for replication. The object keeps a file in the directory ``records`` for each pause.
        """
        return EnginePauses(self._client, records, self._paused_for_backup, self._execs.starting)

    async def mount_users(self) -> Sequence[MountUser]:
        """Lists the volumes and paths that each container mounts, whether it runs or not."""
        return await self._volumes.mount_users()

    async def volume_sizes(self) -> Mapping[str, int]:
        """Returns the size in bytes of each volume, by name. Volumes that are empty or whose size the engine does
        not know are left out.
        """
        return await self._volumes.sizes()

    async def close(self) -> None:
        """Closes the connections of the engine's client and of the log readers."""
        await self._logs.close()
        await self._client.close()


def _event_of(event: Mapping[str, Any]) -> EngineEvent | None:
    """Converts a raw event of the engine into an EngineEvent.

    Returns None for events that the agent does not need: the creation of a task's container, a client attaching to
    a standalone container, a network event without a container, and any volume event but a removal.
    """
    actor, action = event.get("Actor") or {}, str(event.get("Action", ""))
    attributes = actor.get("Attributes") or {}
    if event.get("Type") == "daemon":
        return EngineEvent("", action)
    if event.get("Type") == "volume":
        return (
            EngineEvent("", VOLUME_REMOVED, volume_name=str(actor.get("ID", ""))) if action == "destroy" else None
        )
    if event.get("Type") == "network":
        return EngineEvent("", action, str(attributes["container"])) if attributes.get("container") else None
    # The attributes are the container's labels and its name. A rename concerns the task that had the old name.
    task_id = task_of_container(attributes.get("oldName") or attributes.get("name", ""), attributes)
    ignored_action = "create" if task_id else "attach"
    if action == ignored_action:
        return None
    return EngineEvent(task_id, action, str(actor.get("ID", "")))


def _container_error(exc: EngineError, name: str) -> EngineError:
    """Returns an error with the class or the cause that the engine's text implies, or else the error itself."""
    if not isinstance(exc, EngineRefusal):
        return exc
    text = str(exc).lower()
    if (exc.status == 404 and "no such container" in text) or "marked for removal" in text:
        return NoSuchContainer(name)
    if re.search(r"network \S+ not found", text):
        return NoSuchNetwork(str(exc))
    if re.search(r"\bbind\b.*cannot assign requested address", text):
        return EngineError(str(exc), ErrorCause.NO_HOST_ADDRESS)
    return exc
