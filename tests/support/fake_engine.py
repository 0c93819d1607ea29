"""Engines in memory: one that works, one that blocks, and one that fails now and then."""

import asyncio
import socket
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping, Sequence

import msgspec

from pyswarm.agent.engine import (
    RELOADED,
    Attachment,
    ContainerInfo,
    EngineError,
    EngineEvent,
    EngineUnavailable,
    ExecProcess,
    FileMount,
    HealthCheck,
    LogQuery,
    LogsUnreadable,
    MountUser,
    NameConflict,
    NoSuchContainer,
    NoSuchImage,
    NoSuchNetwork,
)
from pyswarm.agent.engine.api import NO_AUTH, VOLUME_REMOVED
from pyswarm.agent.engine.imagestore import LocalImage, Otherwise
from pyswarm.common.docker.image_content import architecture_of
from pyswarm.common.docker.log_frames import STDERR, STDOUT, epoch_text, frame, time_text
from pyswarm.common.errors import NotFound, VolumeInUse
from pyswarm.common.ids import new_id
from pyswarm.common.types import (
    EngineDescription,
    NodeDescription,
    Platform,
    PortConfig,
    RegistryAuth,
    Resources,
    Task,
    VolumeInfo,
)
from pyswarm.common.types.image_checks import TagLookup
from pyswarm.overlay.api import LocalNetwork
from support.fake_images import FakeImageStore


class FakeEngine:
    """A Docker Engine in memory, with containers, networks, images and volumes. ``calls`` records the calls in
    order.
    """

    def __init__(self) -> None:
        self.images = {"busybox:latest"}
        self.image_store = FakeImageStore()
        #: What registries have.
        self.registry = FakeImageStore()
        self.created_from: dict[str, LocalImage | None] = {}
        self.found: dict[str, ContainerInfo] = {}
        self.networks: dict[str, LocalNetwork] = {}
        #: How often the removal of a network is refused, as if a container were still on it.
        self.busy_networks = 0
        self.node_of: dict[str, str] = {}
        self.attachments: dict[str, Sequence[Attachment]] = {}
        self.egress: dict[str, bool] = {}
        self.mounts: dict[str, Sequence[FileMount]] = {}
        self.bound: list[MountUser] = []
        #: Containers that users made, by network and address.
        self.places: dict[tuple[str, str], str] = {}
        #: What a container gets when it runs: its address on the egress network, and its ports on the host.
        self.egress_addr = ""
        self.lend: tuple[PortConfig, ...] = ()
        #: The TCP ports that every image exposes.
        self.exposed: Sequence[int] = ()
        #: The MAC addresses that containers get, by the names of networks.
        self.macs: dict[str, str] = {}
        #: The health of running containers that have a health check, by service and slot (``web.1``).
        self.health: dict[str, str] = {}
        self.created: dict[str, Task] = {}
        self.shown_to_registry: list[RegistryAuth] = []
        self.calls: list[str] = []
        self.stored: dict[str, VolumeInfo] = {}
        self.sizes: dict[str, int] = {}
        #: The size of every container's writable layer.
        self.layer_bytes = 0
        self.up = True
        #: What users started in containers.
        self.processes: dict[str, ExecProcess | None] = {}
        #: The health check of started containers, and the exit code of every ``exec``; None while it runs.
        self.health_check: HealthCheck | None = None
        self.exec_result: int | None = 0
        #: Where ``connect`` leads.
        self.api_socket = ""
        self.hostname = "h1"
        self.labels: dict[str, str] = {}
        self.start_errors: dict[str, EngineError] = {}
        self.said: dict[str, list[tuple[int, bytes, bytes]]] = {}
        self.unreadable: set[str] = set()
        #: What stopped the containers that did not end by themselves, by name.
        self.interruptions: dict[str, str] = {}
        self.before_removal: Callable[[str], Awaitable[None]] | None = None
        self._tick = 0
        self._log_event = asyncio.Event()
        self._streams: list[asyncio.Queue[EngineEvent | None]] = []
        self.pids = iter(range(1000, 100000))

    async def _asked(self, call: str, about: str = "") -> None:
        self.calls.append(f"{call} {about}".strip())
        await asyncio.sleep(0)
        if not self.up:
            raise EngineUnavailable("cannot connect to the Docker Engine")

    def count(self, call: str) -> int:
        """Returns how often something was called."""
        return Counter(made.partition(" ")[0] for made in self.calls)[call]

    async def connect(self) -> socket.socket:
        await self._asked("connect")
        sock = socket.socket(socket.AF_UNIX)
        sock.setblocking(False)
        await asyncio.get_running_loop().sock_connect(sock, self.api_socket)
        return sock

    async def exec_process(self, exec_id: str) -> ExecProcess | None:
        await self._asked("exec_process", exec_id)
        if exec_id not in self.processes:
            raise NotFound(f"No such exec instance: {exec_id}")
        return self.processes[exec_id]

    async def start_exec(self, container_id: str, command: Sequence[str]) -> str:
        await self._asked("exec", " ".join(command))
        return new_id()

    async def exec_exit_code(self, exec_id: str) -> int | None:
        await self._asked("exec_exit_code", exec_id)
        return self.exec_result

    # --- for tests ---

    def go_down(self) -> None:
        """Stops answering. Containers go on."""
        self.up = False
        self._log_changed()
        for stream in self._streams:
            stream.put_nowait(None)

    def come_back(self) -> None:
        """Makes the engine answer again after ``go_down``."""
        self.up = True

    def reload(self, **labels: str) -> None:
        """Sets the engine's labels, and sends the event of a reloaded configuration."""
        self.labels = labels
        self._happened("", RELOADED)

    def exit(self, name: str, code: int = 0, *, error: str = "", oom_killed: bool = False) -> None:
        """Ends the container's process."""
        info = self.found[name]
        self.found[name] = msgspec.structs.replace(
            info, running=False, started=True, pid=0, exit_code=code, error=error, oom_killed=oom_killed
        )
        self._happened(info.task_id, "die")

    def prune(self, *, containers: bool = True) -> None:
        """Removes the containers that do not run, and the networks on which no container runs."""
        running = {name for name, info in self.found.items() if info.running}
        if containers:
            for name in self.found.keys() - running:
                self._happened(self.found.pop(name).task_id, "destroy")
        used = {attached.network for name in running for attached in self.attachments.get(name, ())}
        self.networks = {network.network_id: network for network in used}

    def pause(self, name: str, *, paused: bool = True) -> None:
        """Pauses or unpauses a container."""
        self.found[name] = msgspec.structs.replace(self.found[name], paused=paused)
        self._happened(self.found[name].task_id, "pause" if paused else "unpause")

    def becomes(self, name: str, health: str, complaint: str = "") -> None:
        """Changes the health that the engine reports for a container, and what its last check complained about."""
        info = self.found[name]
        self.found[name] = msgspec.structs.replace(info, health=health, complaint=complaint)
        self._happened(info.task_id, f"health_status: {health}")

    def lose_network(self, name: str, network: str, *, with_event: bool = True) -> None:
        """Disconnects a running container, as a user may."""
        info = self.found[name]
        assert info.networks is not None
        assert network in info.networks
        self.found[name] = msgspec.structs.replace(info, networks=info.networks - {network})
        if with_event:
            for stream in self._streams:
                stream.put_nowait(EngineEvent("", "disconnect", info.id))

    def add(self, name: str, task_id: str, node_id: str, **state: object) -> None:
        """Adds a container that was made earlier."""
        self.found[name] = ContainerInfo(id=new_id(), name=name, task_id=task_id, **state)  # type: ignore[arg-type]
        self.node_of[name] = node_id

    def say(self, name: str, text: str, stream: int = STDOUT, tick: int | None = None) -> None:
        """Writes a line to the container's log.

        ``tick`` is its time in ms of 2026, by default after all earlier lines.
        """
        self._tick = self._tick + 1 if tick is None else max(self._tick, tick)
        time = time_text(1_767_225_600 + (self._tick if tick is None else tick) / 1000)
        self.said.setdefault(name, []).append((stream, time, f"{text}\n".encode()))
        self._log_changed()

    def _log_changed(self) -> None:
        changed, self._log_event = self._log_event, asyncio.Event()
        changed.set()

    def _happened(self, task_id: str, action: str, volume_name: str = "") -> None:
        self._log_changed()
        for stream in self._streams:
            stream.put_nowait(EngineEvent(task_id, action, volume_name=volume_name))

    def _name(self, reference: str) -> str:
        for name, info in self.found.items():
            if reference in (name, info.id):
                return name
        raise NoSuchContainer(reference)

    # --- the protocol ---

    async def describe(self) -> NodeDescription:
        """Describes a host with two cores."""
        await self._asked("describe")
        return NodeDescription(
            hostname=self.hostname,
            platform=Platform(architecture="x86_64", os="linux"),
            resources=Resources(nano_cpus=2_000_000_000, memory_bytes=1 << 30),
            engine=EngineDescription(engine_version="20.10.24", labels=self.labels),
        )

    async def ensure_image(
        self, image: str, auth: RegistryAuth = NO_AUTH, otherwise: Otherwise | None = None
    ) -> None:
        """Succeeds if the image is in ``images`` or ``image_store``, whatever the credentials. Otherwise calls
        ``otherwise``, or raises NoSuchImage without it.
        """
        await self._asked("image", image)
        self.shown_to_registry.append(auth)
        if image in self.images or image in self.image_store.images:
            return
        refused = NoSuchImage(image, "no route to the registry")
        if otherwise is None:
            raise refused
        await otherwise(refused)

    async def architectures_in_registry(self, image: str, auth: RegistryAuth) -> list[str]:
        await self._asked("distribution", image)
        found = await self.registry.find(image)
        return [architecture_of(found.content)] if found is not None else []

    async def look_up_tag(self, tag: str, auth: RegistryAuth) -> TagLookup:
        await self._asked("distribution", tag)
        return TagLookup(error="no route to the registry")

    async def pull_image(self, image: str, auth: RegistryAuth) -> None:
        await self._asked("pull", image)
        if image not in self.registry.images:
            raise NoSuchImage(image, "no route to the registry")
        self.image_store.put(image, *self.registry.images[image])

    async def ensure_network(self, network: LocalNetwork, stack: str = "") -> None:
        await self._asked("network", network.name)
        self.networks[network.network_id] = network

    async def remove_network(self, network_id: str) -> None:
        await self._asked("network-remove", network_id)
        if self.busy_networks:
            self.busy_networks -= 1
            raise EngineError(f"error while removing network: network {network_id} has active endpoints")
        self.networks.pop(network_id, None)

    async def remove_egress(self) -> None:
        """Does nothing, as there is no egress network."""
        await self._asked("egress-remove")

    async def network_ids(self) -> Sequence[str]:
        await self._asked("networks")
        return list(self.networks)

    async def create(
        self,
        task: Task,
        attachments: Sequence[Attachment],
        *,
        egress: bool,
        mounts: Sequence[FileMount] = (),
        image: LocalImage | None = None,
    ) -> ContainerInfo:
        """Creates a container, or adopts one that exists."""
        name = task.container_name
        await self._asked("create", name)
        if name not in self.found:
            self.add(name, task.id, task.node_id)
        elif self.found[name].task_id != task.id:
            raise NameConflict(f"the container name {name} is taken")
        self.created[name] = task
        self.created_from[name] = image
        self.attachments[name], self.egress[name], self.mounts[name] = attachments, egress, mounts
        return self.found[name]

    async def start(self, name: str) -> None:
        """Starts a container. Raises what ``start_errors`` has for its service and slot."""
        await self._asked("start", name)
        if (error := self.start_errors.get(name.rpartition(".")[0])) is not None:
            raise error
        info = self.found[self._name(name)]
        for attached in self.attachments.get(name, ()):
            if attached.network.network_id not in self.networks:
                self.found[name] = msgspec.structs.replace(info, exit_code=128)
                raise NoSuchNetwork(f"network {attached.network.name} not found")
        self.found[name] = msgspec.structs.replace(
            info,
            running=True,
            started=True,
            pid=next(self.pids),
            egress_addr=self.egress_addr,
            ports=self.lend,
            macs=self.macs,
            networks=self._networks_of(name),
            health=self.health.get(name.rpartition(".")[0], ""),
            health_check=self.health_check,
        )
        self._happened(info.task_id, "start")

    def _networks_of(self, name: str) -> frozenset[str]:
        names = {attachment.network.name for attachment in self.attachments.get(name, ())}
        if names and self.egress[name]:
            names.add("docker_gwbridge")
        return frozenset(names or {"bridge"})

    async def inspect(self, name: str) -> ContainerInfo:
        await self._asked("inspect", name)
        return self.found[self._name(name)]

    async def until_exited(self, container_id: str, pid: int) -> bool:
        """Waits until no container has the process, whether or not the engine is up."""
        while any((info.id, info.pid) == (container_id, pid) for info in self.found.values()):
            await self._log_event.wait()
        return True

    async def reconnect(self, container_id: str) -> None:
        await self._asked("reconnect")

    async def interruption(self, name: str) -> str:
        await self._asked("interruption", name)
        return self.interruptions.get(self._name(name), "")

    async def image_ports(self, name: str) -> Sequence[int]:
        await self._asked("image-ports", name)
        return self.exposed

    async def image_digests(self, image_id: str) -> Sequence[str]:
        return ()

    async def disk_usage(self, name: str) -> int:
        await self._asked("disk-usage", name)
        return self.layer_bytes

    async def cut_off(self, name: str) -> None:
        await self._asked("cut-off", name)
        self.attachments.pop(name, None)

    async def stop(self, name: str, grace_s: float) -> None:
        """Ends the container at once."""
        await self._asked("stop", name)
        try:
            found = self._name(name)
        except NoSuchContainer:
            return
        if self.found[found].running:
            if self.found[found].complaint:
                self.becomes(found, "unhealthy", "it is being stopped")
            self.exit(found, 143)

    async def kill(self, name: str, signal: int) -> None:
        """Ends a running container with the exit code 128 + ``signal``, whatever the signal is."""
        await self._asked("kill", name)
        if self.found[found := self._name(name)].running:
            self.exit(found, 128 + signal)

    async def remove(self, name: str, *, with_volumes: bool = False) -> None:
        if self.before_removal is not None:
            await self.before_removal(name)
        await self._asked("remove", name)
        try:
            found = self._name(name)
        except NoSuchContainer:
            return
        info = self.found.pop(found)
        self._happened(info.task_id, "destroy")

    async def containers(self, node_id: str) -> Sequence[ContainerInfo]:
        """Returns the containers of one node."""
        await self._asked("containers")
        return [info for name, info in self.found.items() if self.node_of[name] == node_id]

    async def attached(self, network: str, addr: str) -> ContainerInfo | None:
        """Returns the container from ``places``."""
        await self._asked("attached")
        name = self.places.get((network, addr))
        return self.found.get(name) if name is not None else None

    async def disconnect(self, network: str, container_id: str) -> None:
        await self._asked("disconnect", network)
        named = self._name(container_id)
        self.places = {
            (at, addr): name for (at, addr), name in self.places.items() if (at, name) != (network, named)
        }

    async def ensure_egress(self) -> str:
        await self._asked("egress")
        return "docker_gwbridge"

    async def logs(self, name: str, query: LogQuery) -> AsyncGenerator[bytes, None]:
        """Sends what was logged. With ``follow`` it goes on until the container ends or the engine goes down."""
        await self._asked("logs", f"{name} tail={query.tail} follow={query.follow}")
        found = self._name(name)
        if found in self.unreadable:
            raise LogsUnreadable("configured logging driver does not support reading")
        said = self.said.setdefault(found, [])
        position = 0 if query.tail < 0 else max(len(said) - query.tail, 0)
        while True:
            event = self._log_event
            if not self.up:
                raise EngineUnavailable("the connection to the engine broke")
            new, position = said[position:], len(said)
            wanted = {s for s, asked in ((STDOUT, query.stdout), (STDERR, query.stderr)) if asked}
            frames = b"".join(
                frame(stream, time + (b"  " if query.details else b" ") + text)
                for stream, time, text in new
                if stream in wanted and (not query.since or epoch_text(time) >= query.since)
            )
            if frames:
                yield frames
                continue
            info = self.found.get(found)
            if not query.follow or info is None or not info.running:
                return
            await event.wait()

    async def events(self, since_s: float) -> AsyncIterator[EngineEvent]:
        """Sends events until the engine goes down."""
        await self._asked("events")
        stream: asyncio.Queue[EngineEvent | None] = asyncio.Queue()
        self._streams.append(stream)
        try:
            while (event := await stream.get()) is not None:
                yield event
        finally:
            self._streams.remove(stream)
        raise EngineUnavailable("the engine's events ended")

    async def volumes(self, name: str = "") -> Sequence[VolumeInfo]:
        """Returns the volumes in ``stored``."""
        await self._asked("volumes", name)
        return [volume for volume in self.stored.values() if name in ("", volume.name)]

    async def create_volume(
        self, name: str, options: Mapping[str, str], labels: Mapping[str, str], *, as_given: bool = False
    ) -> VolumeInfo:
        """Adds a volume to ``stored``."""
        await self._asked("create_volume", name)
        volume = VolumeInfo(name=name, driver="local", options=dict(options), labels=dict(labels))
        return self.stored.setdefault(name, volume)

    async def remove_volume(self, name: str, *, force: bool) -> None:
        """Removes a volume, with the errors of a real engine."""
        await self._asked("remove_volume", name)
        volume = self.stored.get(name)
        if volume is None:
            if force:
                return
            raise NotFound(f"get {name}: no such volume")
        if volume.used_by:
            raise VolumeInUse(f"remove {name}: volume is in use - [{', '.join(volume.used_by)}]")
        del self.stored[name]
        self._happened("", VOLUME_REMOVED, volume_name=name)

    async def mount_users(self) -> Sequence[MountUser]:
        """Returns the users of mounts that the test has put in ``bound``."""
        return self.bound

    async def volume_sizes(self) -> Mapping[str, int]:
        """Returns the sizes of volumes that the test has put in ``sizes``."""
        await self._asked("volume_sizes")
        return self.sizes

    async def close(self) -> None:
        pass


class BlockedEngine(FakeEngine):
    """A fake engine whose calls that are named in ``blocked`` hang until ``release`` is called."""

    def __init__(self, *blocked: str) -> None:
        super().__init__()
        self.blocked = set(blocked)
        self.waiting = asyncio.Event()
        self._released = asyncio.Event()

    def release(self) -> None:
        """Releases all calls."""
        self.blocked.clear()
        self._released.set()

    async def _asked(self, call: str, about: str = "") -> None:
        await super()._asked(call, about)
        if call in self.blocked:
            self.waiting.set()
            await self._released.wait()


class FlakyEngine(FakeEngine):
    """A fake engine on which each call about an object, such as a container, fails ``times`` times with a lost
    connection before it works.
    """

    def __init__(self, times: int) -> None:
        super().__init__()
        self._times = times
        self._failed: Counter[str] = Counter()

    async def _asked(self, call: str, about: str = "") -> None:
        await super()._asked(call, about)
        key = f"{call} {about}"
        if about and self._failed[key] < self._times:
            self._failed[key] += 1
            raise EngineUnavailable("the connection to the engine broke")
