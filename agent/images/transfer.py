"""Gets images that no registry has from the swarm's managers, and sends the managers the images that they ask for.

The managers say which content an image's name refers to, and relay its layers. This node never gets an image
directly from another node.
"""

import asyncio
import hashlib
import json
import os
from collections.abc import AsyncGenerator, Callable, Collection, Sequence
from contextlib import AsyncExitStack, aclosing
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType
from typing import Any, NamedTuple, Self

import grpc
import grpc.aio
from msgspec.structs import replace

from pyswarm.agent.engine import ImageStore, LocalImage, NoSuchImage
from pyswarm.agent.engine.archives import ImageLayer, loadable
from pyswarm.agent.images.cleanup import ImageCleanup
from pyswarm.agent.images.owned import OwnedImages
from pyswarm.agent.images.received import ReceivedImages
from pyswarm.agent.images.removal import ImageRemoval
from pyswarm.agent.images.saved import SavedImages
from pyswarm.common.docker.architecture import architecture, can_run
from pyswarm.common.docker.image import name_in_store, with_tag
from pyswarm.common.docker.image_content import content_from_configuration
from pyswarm.common.errors import FailedPrecondition, NotFound, PyswarmError, Unavailable
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types import ImageArrival, ImageOrder, ImageQuery, Task
from pyswarm.common.types.image import COMING, FAILED, THERE, WantedImage
from pyswarm.proto.errors import error_from_rpc
from pyswarm.proto.v1 import images_pb2 as pb
from pyswarm.proto.v1 import images_pb2_grpc

log = get_logger("images")

PIECE_BYTES = 512 * 1024
#: The interval of the keepalive messages to a manager while the engine prepares an image. The manager waits
#: several times as long.
KEEPALIVE_S = 5.0
#: The timeout for asking a manager which content an image's name refers to.
KEY_TIMEOUT_S = 2.0
#: How many pushes, and keys of services' images, a node remembers.
MAX_REMEMBERED = 100
#: For how long a node does not ask again for an image that nobody has. Asking costs the managers much, and many
#: replicas may have the same mistyped image.
NOT_FOUND_CACHE_S = 5.0
#: When all managers are busy with images, they are asked again after this time.
BUSY_RETRY_S = 2.0

#: A function that returns the managers' addresses in the order in which to ask them for the image of a given name.
#: The leader is last.
Managers = Callable[[str], Sequence[str]]


class ReceivedImage(NamedTuple):
    """An image that this host has downloaded from the managers. ``giver`` is the name of the host that provided
    it, or "the swarm" if the image is a copy from an earlier download.
    """

    giver: str
    image: LocalImage


class OtherArchitecture(FailedPrecondition):
    """The image is made for another CPU architecture than this host's."""


class SwarmImages:
    """Exchanges images between this node and the swarm's managers, and holds the objects that track and remove the
    node's images.

    ``folder`` is the directory for the files that list which images pyswarm has added to this host, for saved
    images, and for layers while they are read from the engine.
    """

    def __init__(
        self,
        store: ImageStore,
        clock: Clock,
        identity: Callable[[], TLSIdentity],
        managers: Managers,
        folder: Path,
    ) -> None:
        self._store = store
        self.clock = clock
        self._identity = identity
        self._managers = managers
        self._folder = folder
        self.tasks = TaskGroupOwner("images")
        self.owned = OwnedImages(folder / "owned")
        store.on_added = self.owned.add
        self.removal = ImageRemoval(store, self.owned, identity, lambda: managers("")[::-1])
        self.received = ReceivedImages(folder / "brought")
        for image_id, content in self.received.contents().items():
            store.assume(image_id, content)
        self.saved = SavedImages(store, self.owned, self.received, clock, folder / "saved")
        #: The lock that lets one image arrive at a time. A manager lets a node read only two layers at once, and
        #: images often have layers in common.
        self._download_lock = asyncio.Lock()
        self.cleanup = ImageCleanup(store, self.owned, clock, self._download_lock)
        #: The images that the swarm recently lacked, by service ID and spec version: until when that result is
        #: cached, and the error.
        self._absent: dict[tuple[str, int], tuple[float, str]] = {}
        #: The content key that a manager gave for a service's image name, by service ID and spec version.
        self._keys: dict[tuple[str, int], str] = {}
        #: The progress of the images that users push to this node, by push ID, the oldest first.
        self._pushed: dict[str, TransferProgress] = {}

    async def stop(self) -> None:
        """Cancels the background transfers of images to and from this node."""
        await self.tasks.stop()

    async def bring(self, task: Task, refused: NoSuchImage, *, named: bool = True) -> ReceivedImage:
        """Downloads the image of a task from the managers, and loads it into the engine. For a name with a
        registry's digest, a copy from an earlier download is returned if there is one. ``refused`` is the error
        that says why no registry's image is used.

        If ``named`` is false, the image is loaded without a tag, so the host's image of that name keeps the name.
        A PyswarmError that is not retryable is raised as NoSuchImage, with both its own reason and that of
        ``refused``. Other errors are raised unchanged.
        """
        name = task.spec.container_spec.image
        try:
            async with self._download_lock:
                if image := await self.pinned(name):
                    return ReceivedImage("the swarm", image)
                return await self._download_for_task(task, named)
        except PyswarmError as exc:
            if exc.retryable:
                raise
            reason = f"{refused.reason}; and not from the swarm: {exc}"
            raise NoSuchImage(name, reason, refused.engine_status) from exc

    async def key_of(self, task: Task) -> str:
        """Returns the key (content digest) of the image that a task has to run. If the task has no key and its
        image's name has no registry's digest, the managers are asked. The key is empty if such a digest identifies
        the image, if any image of that name will do, or if no manager gives a key.
        """
        name = task.spec.container_spec.image
        if task.image_key or "@" in name:
            return task.image_key
        version = task.service_id, task.spec_version
        if version not in self._keys:
            for addr in self._managers(name):
                async with self._identity().channel(addr) as channel:
                    stub: Any = images_pb2_grpc.ImagesStub(channel)
                    request = pb.DescribeImageRequest(image=name, task_id=task.id)
                    try:
                        key = (await stub.Key(request, timeout=KEY_TIMEOUT_S)).key
                        self._keys = {**dict(list(self._keys.items())[-MAX_REMEMBERED:]), version: key}
                        break
                    except grpc.aio.AioRpcError as exc:
                        log.info(
                            "cannot resolve an image through a manager", reason=str(error_from_rpc(exc, addr))
                        )
        return self._keys.get(version, "")

    async def _download_for_task(self, task: Task, named: bool) -> ReceivedImage:
        """Downloads a task's image from the managers. If no host has the image, further calls for the same version
        of the service raise NotFound for ``NOT_FOUND_CACHE_S`` without asking again.
        """
        version = task.service_id, task.spec_version
        until_s, reason = self._absent.get(version, (0.0, ""))
        if self.clock.monotonic() < until_s:
            raise NotFound(reason)
        name = task.spec.container_spec.image
        try:
            wanted = pb.DescribeImageRequest(image=name, task_id=task.id, key=task.image_key)
            return await self._download(wanted, TransferProgress(), named=named)
        except NotFound as exc:
            now_s = self.clock.monotonic()
            self._absent = {cached: entry for cached, entry in self._absent.items() if now_s < entry[0]}
            self._absent[version] = now_s + NOT_FOUND_CACHE_S, str(exc)
            raise

    async def _download(
        self, wanted: pb.DescribeImageRequest, progress: "TransferProgress", *, named: bool = True
    ) -> ReceivedImage:
        """Downloads an image from the managers, without the layers that the engine can reuse, and loads it into
        the engine. An image that is new on this host is added to the stored list of those that pyswarm has put
        here. Only if ``named`` is set does the image get its name, which is then recorded as received from the
        managers. The caller must hold the lock ``_download_lock``.
        """
        managers = self._managers(wanted.image)
        async with _ImageDownload(self._identity(), managers, wanted, self.clock, progress) as download:
            image = await download.describe()
            require_architecture(image.configuration, os.uname().machine)
            layers = [ImageLayer(layer.digest, layer.size) for layer in image.layers]
            present = await self._store.present([layer.digest for layer in layers])
            progress.total_bytes = sum(layer.size for layer in layers[present:])
            log.info("fetching an image from the swarm", image=wanted.image, layers=len(layers) - present)
            name = name_in_store(wanted.image) if named else ""
            archive = loadable(name, image.configuration, layers, present, download.read)
            before = {present_image.id for present_image in await self._store.every()}
            loaded = await self._store.load(archive, name)
            if loaded.id not in before:
                self.owned.add(loaded.id, wanted.image)
            if loaded.content.key != image.key:
                loaded = replace(loaded, content=content_from_configuration(image.configuration))
                self._store.assume(loaded.id, loaded.content)
                self.received.put_content(loaded.id, loaded.content)
            if named:
                self.received.put(with_tag(wanted.image), image.key)
            elif namesake := await self._store.find(wanted.image):
                self.received.put_nameless(image.key, namesake.content.key)
            return ReceivedImage(image.giver, loaded)

    async def pinned(self, name: str) -> LocalImage | None:
        """Returns this host's copy of an image whose name has a registry's digest (``name@sha256:...``), if that
        copy was downloaded from the managers and not from the registry; otherwise None.
        """
        key = self.received.key(with_tag(name)) if "@" in name else ""
        return await self._store.find(name_in_store(name), key) if key else None

    async def take_copy(self, image: WantedImage, progress: "TransferProgress") -> None:
        """Downloads a spare copy of an image that no task needs here yet from the managers, unless this host has
        it.

        The copy gets the image's name, unless only a service's rollback needs it, or an image that did not come
        from the managers has that name here.
        """
        async with self._download_lock:
            if await self._store.find(image.name, image.key) is None:
                present = await self._store.find(image.name)
                is_name_free = present is None or self.received.is_received(image.name, present)
                request = pb.DescribeImageRequest(image=image.name, key=image.key)
                await self._download(request, progress, named=is_name_free and not image.is_for_rollback)

    # --- what users push ---

    def arrival(self, query: ImageQuery) -> ImageArrival:
        """Returns the progress of this node's download of an image that a user distributes with ``pyswarm image
        push``. The first call for a push starts the download from the managers.
        """
        progress = self._pushed.get(query.push_id)
        if progress is None:
            progress = self._pushed[query.push_id] = TransferProgress()
            for earlier in list(self._pushed)[:-MAX_REMEMBERED]:
                del self._pushed[earlier]
            self.tasks.spawn(self._download_pushed(query, progress), "push")
        return progress.arrival()

    async def _download_pushed(self, query: ImageQuery, progress: "TransferProgress") -> None:
        """Downloads an image that a user distributes with ``pyswarm image push`` from the managers, unless this
        host already has that image under that name. Records the outcome in ``progress``.
        """
        progress.error = "internal error of the agent"
        try:
            image = await self._store.find(query.name)
            if image is None or image.content.key != query.key:
                async with self._download_lock:
                    await self._download(pb.DescribeImageRequest(image=query.name, key=query.key), progress)
            progress.error = ""
        except PyswarmError as exc:
            log.info("an image that was pushed did not arrive", image=query.name, reason=str(exc))
            progress.error = str(exc)
        finally:
            progress.state = FAILED if progress.error else THERE

    # --- giving ---

    def give(self, order: ImageOrder) -> None:
        """Starts to send an image to the manager that ordered it, in the background."""
        self.tasks.spawn(self._give(order), "give")

    async def _give(self, order: ImageOrder) -> None:
        """Sends an image to a manager: first the description of its content, and then the layers that the manager
        says it lacks.
        """
        async with self._identity().channel(order.addr) as channel:
            stub: Any = images_pb2_grpc.ImagesStub(channel)
            call = stub.Give()
            try:
                try:
                    image = await self._store.find(order.name, order.key) or self.saved.images.get(order.key)
                    if image is None:
                        raise NotFound(f"this host has no such image {order.name} any more")
                    await call.write(pb.GivenData(order_id=order.order_id, content=image.content.text))
                    lacking = await call.read()
                    if isinstance(lacking, pb.ReturnedData):
                        await self._send(call, image, frozenset(lacking.digests))
                except PyswarmError as exc:
                    await call.write(pb.GivenData(order_id=order.order_id, failure=str(exc)))
                await call.done_writing()
                await call.read()
            except grpc.aio.AioRpcError as exc:
                log.info("cannot send an image to a manager", image=order.name, reason=str(error_from_rpc(exc)))
            except asyncio.InvalidStateError:
                log.info("cannot send an image to a manager", image=order.name, reason="the call has ended")
            finally:
                call.cancel()

    async def _send(self, call: Any, image: LocalImage, wanted: Collection[str]) -> None:
        """Writes an image's configuration and its ``wanted`` layers to the stream ``call``, with keepalive
        messages while the engine prepares them.
        """
        await asyncio.to_thread(self._folder.mkdir, mode=0o700, parents=True, exist_ok=True)
        key = image.content.key
        if key in self.saved.images and await self._store.find(image.id, key) is None:
            source = self.saved.parts(key, wanted)
        else:
            source = self._store.parts(image, wanted, self._folder)
        async with aclosing(source) as parts:
            while True:
                preparing = asyncio.ensure_future(anext(parts, None))
                try:
                    while not (await asyncio.wait([preparing], timeout=KEEPALIVE_S))[0]:
                        await call.write(pb.GivenData())
                finally:
                    if not preparing.done():
                        preparing.cancel()
                        await asyncio.gather(preparing, return_exceptions=True)
                part = preparing.result()
                if part is None:
                    return
                if isinstance(part, bytes):
                    await call.write(pb.GivenData(configuration=part))
                    continue
                await call.write(pb.GivenData(layer=part.digest))
                while data := await asyncio.to_thread(part.file.read, PIECE_BYTES):
                    await call.write(pb.GivenData(data=data))


@dataclass
class TransferProgress:
    """The progress of an image's download to this host. The byte counts leave out the layers that the engine can
    reuse, which are not downloaded.
    """

    state: str = COMING
    received_bytes: int = 0
    total_bytes: int = 0
    error: str = ""

    def arrival(self) -> ImageArrival:
        """Returns the progress as a message for the leader. It has the error only once the transfer has failed."""
        return ImageArrival(
            state=self.state,
            received_bytes=self.received_bytes,
            total_bytes=self.total_bytes,
            error=self.error if self.state == FAILED else "",
        )


class _ImageDownload:
    """Downloads one image through the managers. When a manager cannot be reached, or fails while it sends a layer,
    the download continues with another manager.
    """

    def __init__(
        self,
        identity: TLSIdentity,
        managers: Sequence[str],
        wanted: pb.DescribeImageRequest,
        clock: Clock,
        progress: TransferProgress,
    ) -> None:
        self._identity = identity
        self._managers = list(managers)
        self._wanted = wanted
        self._clock = clock
        self._progress = progress
        self._open = AsyncExitStack()
        self._stub: Any = None
        self._addr = ""

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._open.aclose()

    async def describe(self) -> pb.ImageDescription:
        """Returns the image's configuration and list of layers, from the first manager that provides the image. It
        waits while all managers are busy with other images. Later calls ask for the same build, even if the name
        refers to another image by then.

        After a retryable error or FailedPrecondition, the next manager is asked. If none provides the image, one
        of these errors is raised, preferably a retryable one. Any other error, such as NotFound, is raised at
        once.
        """
        while True:
            failures: list[PyswarmError] = []
            for addr in self._managers:
                await self._open.aclose()
                channel = await self._open.enter_async_context(self._identity.channel(addr))
                self._stub = images_pb2_grpc.ImagesStub(channel)
                try:
                    image: pb.ImageDescription = await self._stub.Describe(self._wanted)
                except grpc.aio.AioRpcError as exc:
                    failure = error_from_rpc(exc, addr)
                    failures.append(failure)
                    # Another manager may have room for the image.
                    if not failure.retryable and not isinstance(failure, FailedPrecondition):
                        raise failure from exc
                    continue
                if not image.busy:
                    # The key is fixed, because the name may mean another image by the time that another manager
                    # has to continue.
                    self._addr, self._wanted.key = addr, image.key
                    return image
            if not self._managers:
                raise FailedPrecondition("no manager of the swarm is known")
            if failures:
                raise next((failure for failure in failures if failure.retryable), failures[-1])
            await self._clock.sleep(BUSY_RETRY_S)

    async def read(self, layer: ImageLayer) -> AsyncGenerator[bytes, None]:
        """Yields the bytes of a layer, whose digest the manager has checked and the engine checks again. When a
        call to a manager fails, the download continues at the same offset, through another manager if possible.

        Raises a PyswarmError if no manager provides the image any more, if more calls in a row fail than there are
        managers, or if the layer ends too early.
        """
        offset, failures = 0, 0
        while offset < layer.size:
            request = pb.ReadLayerRequest(key=self._wanted.key, digest=layer.digest, offset=offset)
            try:
                async for message in self._stub.Read(request):
                    offset, failures = offset + len(message.data), 0
                    self._progress.received_bytes += len(message.data)
                    yield message.data
                if offset < layer.size:
                    raise Unavailable("a layer of the image ended too early")
            except grpc.aio.AioRpcError as exc:
                error, failures = error_from_rpc(exc, self._addr), failures + 1
                if failures > len(self._managers):
                    raise error from exc
                log.info("fetching the image through another manager", reason=str(error))
                self._managers.sort(key=lambda addr: addr == self._addr)
                await self.describe()


def require_architecture(configuration: bytes, machine: str) -> None:
    """Raises OtherArchitecture if a host cannot run the image with this JSON ``configuration``. ``machine`` is the
    kernel's name for the host's CPU architecture.
    """
    made_for, host_architecture = json.loads(configuration).get("architecture"), architecture(machine)
    if made_for and not can_run(machine, str(made_for)):
        raise OtherArchitecture(f"the image is made for {made_for}, and this host has {host_architecture}")


def manager_order(managers: Sequence[str], leader: str, name: str) -> list[str]:
    """Returns the managers in the order in which a node asks them for the image ``name``.

    Nodes that know the same managers and leader begin with the same manager for one image, so that the image
    usually has to be read from an engine only once. The order depends on the name, which spreads different images
    over the managers. The leader comes last, because it has other work.
    """
    return sorted(managers, key=lambda addr: (addr == leader, hashlib.sha256(f"{name} {addr}".encode()).digest()))
