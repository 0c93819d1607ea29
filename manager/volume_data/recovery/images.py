"""Saves the container images that no registry has to S3 backup stores, and loads them back when no node has them
any more.

The images of a store share one restic repository, which only managers use. Each snapshot is tagged with the key of
its image (a hash of its content), and has the files that ``docker load`` reads.
"""

import json
from collections.abc import Awaitable, Callable, Collection, Mapping
from datetime import datetime
from functools import partial
from pathlib import Path

import msgspec

from pyswarm.common.backupstores.keys import repository_path, swarm_id
from pyswarm.common.backupstores.rest import ServedRepository
from pyswarm.common.backupstores.restic import Restic
from pyswarm.common.backupstores.swarm_backups import kept_since
from pyswarm.common.docker.image import with_tag
from pyswarm.common.docker.image_content import content_from_configuration
from pyswarm.common.errors import FailedPrecondition, NotFound, PyswarmError
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.system.programs import DETACHED, require_program
from pyswarm.common.types import ServiceSpec, timestamp
from pyswarm.common.types.backup_store import BackupStore, Repository, RepositoryAccess
from pyswarm.manager.consensus.state import Store
from pyswarm.manager.tasks.images import ImageSupply, LayerCache
from pyswarm.manager.tasks.images.holders import is_local
from pyswarm.manager.tasks.images.layer_cache import PIECE_BYTES, CachedImage
from pyswarm.manager.volume_data.backupstores.buckets import Buckets
from pyswarm.manager.volume_data.backupstores.choice import stores_of
from pyswarm.manager.volume_data.backupstores.grants import recovery_key_of
from pyswarm.manager.volume_data.backupstores.relay import RepositoryRelay

#: For how long the images that a store was seen to have are not looked for again.
_KNOWN_FOR_S = 3600.0
_CONFIGURATION = "config.json"


class _Snapshot(msgspec.Struct):
    id: str
    time: datetime
    tags: list[str] = []


class StoredImages:
    """Saves the services' images that come from no registry to S3 stores, and loads them back. Only the leader
    saves, and any manager may load.
    """

    def __init__(
        self,
        store: Store,
        relay: RepositoryRelay,
        buckets: Buckets,
        supply: ImageSupply,
        layer_cache: LayerCache,
        clock: Clock,
    ) -> None:
        self._store = store
        self._relay = relay
        self._buckets = buckets
        self._supply = supply
        self._layer_cache = layer_cache
        self._clock = clock
        #: Until when a store is known to have an image, by the store and the image's key.
        self._known_until_s: dict[tuple[BackupStore, str], float] = {}

    def known_keys(self) -> frozenset[str]:
        """Returns the keys (content hashes) of the container images that this manager remembers having seen in one
        of the swarm's present backup stores.
        """
        stores = stores_of(self._store.view).stores
        return frozenset(key for store, key in self._known_until_s if store in stores)

    async def save(self, store: BackupStore) -> None:
        """Saves the services' container images that come from no registry and that the S3 backup store lacks, and
        removes old images that no service needs.

        Does nothing if the store was lately seen to have all these images. If an image cannot be saved, the other
        images are still saved, and FailedPrecondition is raised afterwards.
        """
        services = list(self._store.view.services.values())
        wanted = local_images([service.spec for service in services])
        now_s = self._clock.monotonic()
        self._known_until_s = {image: until_s for image, until_s in self._known_until_s.items() if now_s < until_s}
        if all((store, key) in self._known_until_s for key in wanted):
            return
        needed = wanted.keys() | local_images([s.previous_spec for s in services if s.previous_spec is not None])
        async with self._relay.open(self._repository(store), RepositoryAccess.DELETE) as repository:
            if not await self._exists(store):
                await _run(repository, "init")
            await self._update(store, repository, wanted, needed)

    async def _update(
        self, store: BackupStore, repository: ServedRepository, wanted: Mapping[str, str], needed: Collection[str]
    ) -> None:
        snapshots = await _snapshots(repository)
        recovery_key, now = recovery_key_of(self._store.view), timestamp(self._clock.now())
        oldest = await self._buckets.run(store, lambda bucket: kept_since(bucket, recovery_key, now))
        outdated = [found.id for key, found in snapshots.items() if key not in needed and found.time < oldest]
        if outdated or wanted.keys() - snapshots.keys():
            # Only the leader writes to this repository, so any lock was left by a former leader.
            await _run(repository, "unlock", "--remove-all")
        failures = []
        for key, name in wanted.items():
            try:
                if key not in snapshots:
                    await self._save_image(repository, name, key)
                self._known_until_s[store, key] = self._clock.monotonic() + _KNOWN_FOR_S
            except PyswarmError as exc:
                failures.append(f"cannot save the image {name}: {exc}")
        if outdated:
            await _run(repository, "forget", "--prune", *outdated)
        if failures:
            raise FailedPrecondition(failures[0])

    async def _save_image(self, repository: ServedRepository, name: str, key: str) -> None:
        image = await self._supply.image(name, key)
        manifest = {"Config": _CONFIGURATION, "RepoTags": [name], "Layers": list(map(_file_name, image.layers))}
        names = {digest: _file_name(digest) for digest in image.layers}
        files = {_CONFIGURATION: image.configuration, "manifest.json": json.dumps([manifest]).encode()}
        async with self._layer_cache.linked(names, files) as directory:
            await _run(repository, "backup", "--host=pyswarm", f"--tag={key}", f"--tag={name}", ".", cwd=directory)

    async def load(self, key: str) -> CachedImage | None:
        """Loads the container image with the content hash ``key`` from the first backup store that has it into
        this manager's cache of image layers, and returns the cached image.

        Returns None if no store has the image. If the image was not found and a store could not be read, raises
        that store's error.
        """
        failure = None
        for store in stores_of(self._store.view).stores:
            try:
                if await self._exists(store) and (image := await self._load_from(store, key)):
                    return image
            except PyswarmError as exc:
                failure = exc
        if failure is not None:
            raise failure
        return None

    async def _load_from(self, store: BackupStore, key: str) -> CachedImage | None:
        async with self._relay.open(self._repository(store), RepositoryAccess.READ) as repository:
            snapshot = (await _snapshots(repository)).get(key)
            if snapshot is None:
                return None
            configuration = await _run(repository, "dump", "--no-lock", snapshot.id, f"/{_CONFIGURATION}")
            layers = content_from_configuration(configuration).layers
            for digest in self._layer_cache.lacking(layers):
                async with self._layer_cache.adding(digest) as layer:
                    write = partial(self._layer_cache.write, layer, needed=layers)
                    await repository.guard(_dump(repository, snapshot.id, _file_name(digest), write))
        image = CachedImage(key, configuration, layers, f"the backup store {store.name}")
        self._layer_cache.put(image)
        return image

    def _repository(self, store: BackupStore) -> Repository:
        return Repository(store=store.name, volume_id=f"images-{swarm_id(recovery_key_of(self._store.view))}")

    async def _exists(self, store: BackupStore) -> bool:
        config = f"{repository_path(self._repository(store).volume_id)}/config"
        try:
            return await self._buckets.run(store, lambda bucket: bucket.size(config)) > 0
        except NotFound:
            return False


def local_images(specs: Collection[ServiceSpec]) -> dict[str, str]:
    """Returns the names of the service specs' images that came from a node and not from a registry, by image key
    (a hash of the image's content).
    """
    return {spec.pyswarm.image_key: with_tag(spec.image) for spec in filter(is_local, specs)}


def _file_name(digest: str) -> str:
    return digest.partition(":")[2] + ".tar"


async def _snapshots(repository: ServedRepository) -> dict[str, _Snapshot]:
    """Returns the snapshots in a restic repository of container images, by the key (content hash) of the image
    that each has.
    """
    listed = await _run(repository, "snapshots", "--no-lock", "--json")
    return {found.tags[0]: found for found in msgspec.json.decode(listed, type=list[_Snapshot]) if found.tags}


def _restic(repository: ServedRepository) -> Restic:
    # restic gets one thread, as the manager runs beside it.
    return Restic(require_program("restic"), DETACHED, ["--no-cache"], {**repository.env, "GOMAXPROCS": "1"})


async def _run(repository: ServedRepository, *arguments: str, cwd: Path | None = None) -> bytes:
    return await repository.guard(_restic(repository).run(*arguments, cwd=cwd))


async def _dump(
    repository: ServedRepository, snapshot_id: str, file_name: str, write: Callable[[bytes], Awaitable[None]]
) -> None:
    async with _restic(repository).started("dump", "--no-lock", snapshot_id, f"/{file_name}") as restic:
        while piece := await restic.stdout.read(PIECE_BYTES):
            await write(piece)
