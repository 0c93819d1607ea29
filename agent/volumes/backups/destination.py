"""The repository to which a job backs up one volume, and what this node remembers about it.

restic's new snapshots stay in the daemon's memory until the job saves one. So the store never has a snapshot that
is incomplete or unchecked. The node notes each snapshot before it saves it, and names it in later results, so that
the leader can have it deleted if the job's own result is lost.
"""

import asyncio
import hashlib
import time
from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Protocol, TypeVar

import msgspec

from pyswarm.agent.volumes.backups import rereads
from pyswarm.agent.volumes.backups.repository import VolumeRepository
from pyswarm.common.backupstores.requests import Send, StoreRequest, listed_names
from pyswarm.common.system.durable import write_durably
from pyswarm.common.types.backup import MAX_SAVED_SNAPSHOTS, SavedSnapshot
from pyswarm.common.types.backup_store import Repository

T = TypeVar("T")
Work = Callable[[VolumeRepository], Coroutine[Any, Any, T]]

#: For how long the node keeps its files about a repository that gets no backup, as the volume may be gone.
_KEEP_FOR_S = 90 * 24 * 3600


class WithRestic(Protocol):
    """Opens a repository, and runs ``work`` on it. ``wrap`` puts itself between restic and the store."""

    async def __call__(self, work: Work[T], wrap: Callable[[Send], Send] = ...) -> T: ...


class Destination:
    """One job's access to the repository of one volume. ``directory`` has this node's files about all
    repositories.
    """

    def __init__(self, repository: Repository, with_restic: WithRestic, directory: Path) -> None:
        self._with_restic = with_restic
        name = hashlib.sha256(msgspec.msgpack.encode(repository)).hexdigest()
        self.list_path = directory / f"{name}.files"
        self._saved_path = directory / f"{name}.saved"
        self._followed_path = directory / f"{name}.followed"
        #: The notes with the files that this backup must read, although they seem unchanged.
        self.reread_notes: list[Path] = []
        #: By ID, the files of the snapshots that restic sees although the store may lack them.
        self.withheld: dict[str, bytes] = {}
        #: The SHA-256 of the repository's config.
        self.repository_id = ""
        #: The last snapshots that this node has saved: those that the store still has, and the IDs of the others.
        self.earlier: list[SavedSnapshot] = []
        self.deleted_ids: list[str] = []

    async def open(self, volume: str) -> None:
        """Creates the repository unless it exists, and finds out which of this node's snapshots it has, and
        which files of ``volume`` may be stale in them.
        """

        async def inspect(restic: VolumeRepository) -> set[str]:
            self.repository_id = await restic.ensure_created()
            return await restic.snapshot_ids()

        present_ids = await self._with_restic(inspect)
        saved = await asyncio.to_thread(self._load_saved)
        self.reread_notes = await asyncio.to_thread(rereads.pending_notes, self._followed_path, volume)
        self.earlier = [snapshot for snapshot in saved if snapshot.snapshot_id in present_ids]
        self.deleted_ids = [snapshot.snapshot_id for snapshot in saved if snapshot.snapshot_id not in present_ids]

    async def run(self, work: Work[T]) -> T:
        """Runs ``work`` on the repository. The snapshots that restic makes go to ``withheld``."""
        return await self._with_restic(work, lambda send: partial(self._withhold, send))

    async def save(self, snapshot_id: str, operation_id: str) -> None:
        """Writes a withheld snapshot to the store."""
        saved = [*self.earlier, SavedSnapshot(snapshot_id, operation_id)][-MAX_SAVED_SNAPSHOTS:]
        await asyncio.to_thread(write_durably, self._saved_path, msgspec.msgpack.encode(saved))
        await self._with_restic(lambda restic: restic.put_snapshot(snapshot_id, self.withheld[snapshot_id]))
        if self.reread_notes:
            await asyncio.to_thread(rereads.mark_followed, self._followed_path, self.reread_notes)

    def _load_saved(self) -> list[SavedSnapshot]:
        """Returns the snapshots that this node has noted, and deletes its outdated files about other
        repositories.
        """
        directory = self._saved_path.parent
        directory.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        directory.mkdir(mode=0o700, exist_ok=True)
        for path in directory.iterdir():
            with suppress(FileNotFoundError):
                if path.stem != self._saved_path.stem and path.stat().st_mtime < time.time() - _KEEP_FOR_S:
                    path.unlink()
        try:
            return msgspec.msgpack.decode(self._saved_path.read_bytes(), type=list[SavedSnapshot])
        except (FileNotFoundError, msgspec.DecodeError):
            return []

    async def _withhold(self, send: Send, request: StoreRequest, body: bytes) -> bytes:
        if request.type != "snapshots":
            return await send(request, body)
        if request.verb == "put":
            self.withheld[request.name] = bytes(body)
            return b""
        if request.verb == "list":
            return self._with_withheld(await send(request, body))
        content = self.withheld.get(request.name)
        if content is None or request.verb == "delete":
            return await send(request, body)
        if request.verb == "size":
            return str(len(content)).encode()
        return content[request.offset :][: request.length or None]

    def _with_withheld(self, listing: bytes) -> bytes:
        missing = self.withheld.keys() - listed_names(listing)
        added = [{"name": name, "size": len(self.withheld[name])} for name in missing]
        return msgspec.json.encode([*msgspec.json.decode(listing), *added])
