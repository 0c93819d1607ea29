"""A node that runs real restic against the REST server, on a backup store whose writes a test can interrupt."""

import asyncio
import hashlib
import json
import os
import shutil
import tempfile
from base64 import b64decode, b64encode
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import msgspec
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.poly1305 import Poly1305

from pyswarm.agent.volumes.backups.checks import CheckJobs
from pyswarm.agent.volumes.backups.copy_job import CopyJob
from pyswarm.agent.volumes.backups.repository import VolumeRepository
from pyswarm.agent.volumes.jobs import Jobs
from pyswarm.agent.volumes.stores import Repositories
from pyswarm.common.backupstores.objects import ObjectStore
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.system.programs import require_program
from pyswarm.common.types.backup import CheckOrder, CopyOrder, CopyResult, Snapshot
from pyswarm.common.types.backup_store import Repository, RepositoryAccess, RepositoryGrant
from pyswarm.common.types.operation import JobOrder
from pyswarm.proto.jobs import CHECK_BACKUPS, COPY_BACKUPS
from support.pki import Pki

PASSWORD = "secret"
STORE_FAILED = "the store has failed"


def _ctr(key: bytes, nonce: bytes, data: bytes) -> bytes:
    return Cipher(algorithms.AES(key), modes.CTR(nonce)).encryptor().update(data)


def sealed(key: bytes, plain: bytes) -> bytes:
    """Encrypts data as restic does, with a key of 64 bytes."""
    nonce = os.urandom(16)
    encrypted = _ctr(key[:32], nonce, plain)
    return nonce + encrypted + Poly1305.generate_tag(key[48:] + _ctr(key[32:48], nonce, bytes(16)), encrypted)


def _key_file(master: bytes, password: str = PASSWORD) -> bytes:
    salt = os.urandom(64)
    data = sealed(hashlib.scrypt(password.encode(), salt=salt, n=2, r=1, p=1), master)
    encoded = {"salt": b64encode(salt).decode(), "data": b64encode(data).decode()}
    return json.dumps(
        {"created": "2030-01-01T00:00:00Z", "kdf": "scrypt", "N": 2, "r": 1, "p": 1, **encoded}
    ).encode()


def key_file(key: bytes, password: str = PASSWORD) -> bytes:
    """Returns a key file of restic for a key of 64 bytes, which takes no time to open."""
    encrypt, k, r = (b64encode(part).decode() for part in (key[:32], key[32:48], key[48:]))
    return _key_file(json.dumps({"encrypt": encrypt, "mac": {"k": k, "r": r}}).encode(), password)


def _cheapened(content: bytes) -> bytes:
    """Returns a key file with the same key as ``content``, which spares each run of restic half a second."""
    file = json.loads(content)
    salt, data = b64decode(file["salt"]), b64decode(file["data"])
    key = hashlib.scrypt(PASSWORD.encode(), salt=salt, n=file["N"], r=file["r"], p=file["p"], maxmem=2**28)
    return _key_file(_ctr(key[:32], data[:16], data[16:-16]))


class BreakingStore:
    """A backup store that fails every write from a chosen one on, and calls ``on_break`` at each of them."""

    def __init__(self, store: ObjectStore) -> None:
        self._store = store
        self.get, self.size, self.sizes = store.get, store.size, store.sizes
        self.has_cheap_keys = True
        self.writes_left: int | None = None
        self.is_broken = False
        self.on_break: Callable[[], object] = lambda: None

    def put(self, key: str, data: bytes, *, use_reserve: bool = False) -> None:
        self._count()
        if "/keys/" in key and self.has_cheap_keys:
            data = _cheapened(data)
            key = key[:-64] + hashlib.sha256(data).hexdigest()
        self._store.put(key, data, use_reserve=use_reserve)

    def delete(self, key: str) -> None:
        self._count()
        self._store.delete(key)

    def _count(self) -> None:
        if self.writes_left == 0:
            self.is_broken = True
            self.on_break()
            raise FailedPrecondition(STORE_FAILED)
        if self.writes_left is not None:
            self.writes_left -= 1


def _no_progress(_done_bytes: int, _total_bytes: int) -> None:
    pass


class ResticHost:
    """A node that keeps its repositories in ``store``. Each action has the access that the leader grants it."""

    def __init__(self, directory: Path, store: ObjectStore) -> None:
        self._directory, self._identity = directory, Pki().identity("manager")
        self._plain_store, self.store = store, BreakingStore(store)
        self._repositories = Repositories(self.store, lambda: self._identity, lambda _name: (), SystemClock())
        #: The content of the one file in each snapshot, by the snapshot's ID.
        self._contents: dict[str, bytes] = {}

    def _grant(self, name: str, access: RepositoryAccess) -> RepositoryGrant:
        node_id = self._identity.node_id
        repository = Repository(node_id=node_id, volume_id=name)
        return RepositoryGrant(repository=repository, node_id=node_id, access=access, password=PASSWORD)

    @asynccontextmanager
    async def _scratch(self) -> AsyncIterator[Path]:
        scratch = Path(tempfile.mkdtemp(dir=self._directory))
        try:
            yield scratch
        finally:
            shutil.rmtree(scratch)

    async def _with_restic(
        self, name: str, access: RepositoryAccess, work: Callable[[VolumeRepository], Coroutine[Any, Any, Any]]
    ) -> Any:
        async with self._scratch() as scratch, self._repositories.open(self._grant(name, access)) as served:
            return await served.guard(work(VolumeRepository(require_program("restic"), served.env, scratch)))

    async def _run_job(self, action: str, body: msgspec.Struct) -> bytes:
        jobs, sources = Jobs(SystemClock(), lambda: self._identity), SimpleNamespace(scratch=self._scratch)
        for handlers in (CopyJob, CheckJobs):
            handlers(cast(Any, sources), self._repositories).register(jobs)
        order = JobOrder(key="op", sequence=1, action=action, body=msgspec.msgpack.encode(body))
        try:
            while not (status := await jobs.run(order)).ended:
                pass
        finally:
            await jobs.stop()
        assert status.error == ""
        return status.result

    async def create(self, name: str) -> None:
        await self._with_restic(name, RepositoryAccess.APPEND, VolumeRepository.ensure_created)

    async def back_up(self, name: str) -> str:
        """Backs up a file that shares data with all other backups, so that a pruning has to repack."""
        await self.create(name)
        async with self._scratch() as source:
            (source / "shared").write_bytes(b"shared")
            (source / "own").write_bytes(content := os.urandom(50_000))
            snapshot: Snapshot = await self._with_restic(
                name, RepositoryAccess.APPEND, lambda restic: restic.backup(source, "data", [], _no_progress)
            )
        self._contents[snapshot.id] = content
        return snapshot.id

    async def copy(self, source: str, target: str, snapshot_id: str) -> str:
        order = CopyOrder(
            source=self._grant(source, RepositoryAccess.READ),
            target=self._grant(target, RepositoryAccess.APPEND),
            snapshot_ids=(snapshot_id,),
        )
        result = msgspec.msgpack.decode(await self._run_job(COPY_BACKUPS.name, order), type=CopyResult)
        if result.error:
            raise FailedPrecondition(result.error)
        self._contents[result.snapshot_ids[snapshot_id]] = self._contents[snapshot_id]
        return result.snapshot_ids[snapshot_id]

    async def prune(self, name: str, *snapshot_ids: str) -> None:
        await self._with_restic(name, RepositoryAccess.DELETE, lambda restic: restic.forget(snapshot_ids))

    async def assert_intact(self, name: str, *snapshot_ids: str) -> None:
        """Asserts that the routine check finds no damage, and that each snapshot restores its files."""
        order = CheckOrder(grant=self._grant(name, RepositoryAccess.READ))
        assert await self._run_job(CHECK_BACKUPS.name, order) == b""
        for snapshot_id in snapshot_ids:
            await self._assert_restores(name, snapshot_id)

    async def _assert_restores(self, name: str, snapshot_id: str) -> None:
        snapshot = Snapshot(id=snapshot_id)
        async with self._scratch() as target:
            await self._with_restic(
                name, RepositoryAccess.READ, lambda restic: restic.restore(snapshot, target, _no_progress)
            )
            restored = {path.name: path.read_bytes() for path in target.iterdir()}
        assert restored == {"shared": b"shared", "own": self._contents[snapshot_id]}

    async def interrupt(self, work: Coroutine[Any, Any, object], after_writes: int, *, cancels: bool) -> bool:
        """Runs ``work`` until it has written so often to the store, which then takes no further write. With
        ``cancels``, the work is cancelled before it learns of that. Returns False if the work ended earlier.
        """
        task, loop = asyncio.ensure_future(work), asyncio.get_running_loop()
        self.store.writes_left, self.store.is_broken = after_writes, False
        self.store.on_break = lambda: cancels and not task.cancelling() and loop.call_soon_threadsafe(task.cancel)
        await asyncio.wait([task])
        self.store.writes_left = None
        if not self.store.is_broken:
            task.result()
        elif not task.cancelled():
            assert STORE_FAILED in str(task.exception())
        return self.store.is_broken

    def add_stray_keys(self, name: str, count: int) -> None:
        """Adds what interrupted runs of ``restic init`` leave: keys with the right password but no config."""
        for _ in range(count):
            content = key_file(os.urandom(64))
            self._plain_store.put(f"volumes/{name}/keys/{hashlib.sha256(content).hexdigest()}", content)

    def files(self, directory: str) -> dict[str, bytes]:
        return {key: self.store.get(key) for key in self.store.sizes(f"volumes/{directory}")}
