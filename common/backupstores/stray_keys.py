"""Keeps a repository usable after an interrupted ``restic init``.

``restic init`` writes a key and then the config, so an interruption leaves a *stray key*, which accepts the
password but opens nothing. Since release 0.17, restic creates no repository beside such a key. Earlier releases
do, and all releases then fail if the stray key is listed first.

1. restic sees only the key that opens the config, and no key while there is no config.
2. Stray keys are removed only while the repository has no snapshot.
3. A repository that has snapshots but no config is damaged, and gets no new config.
"""

import asyncio
from contextlib import suppress

import msgspec

from pyswarm.common.backupstores.damage import DamagedFile
from pyswarm.common.backupstores.key_files import opens_config
from pyswarm.common.backupstores.requests import Send, StoreRequest, listed_names
from pyswarm.common.errors import NotFound, PermissionDenied

_GET_CONFIG = StoreRequest("get", "config")


class StrayKeyFilter:
    """Passes restic's requests to ``send``, and leaves the stray keys out of each list of keys. ``password`` is
    restic's password for the repository.
    """

    def __init__(self, send: Send, password: str) -> None:
        self._send = send
        self._password = password
        #: The list with the right key, by the store's list in which that key was found.
        self._filtered: dict[bytes, bytes] = {}

    async def send(self, request: StoreRequest, body: bytes) -> bytes:
        """Carries out one of restic's requests. Raises DamagedFile if restic is about to create a repository in a
        place that has snapshots.
        """
        if request.type != "keys" or request.verb not in ("list", "put"):
            return await self._send(request, body)
        try:
            config = await self._send(_GET_CONFIG, b"")
        except NotFound:
            if await self._has_snapshots():
                raise DamagedFile(_GET_CONFIG, "missing") from None
            return b"[]" if request.verb == "list" else await self._send(request, body)
        result = await self._send(request, body)
        return await self._without_stray_keys(result, config) if request.verb == "list" else result

    async def _without_stray_keys(self, listing: bytes, config: bytes) -> bytes:
        """Returns a list of keys with only the key that opens the config. If no key does, the list is returned as
        it is, so that restic reports the damage.
        """
        names = listed_names(listing)
        if len(names) <= 1:
            return listing
        if listing not in self._filtered and (found := await self._find_key(names, config)) is not None:
            name, size_bytes = found
            if not await self._has_snapshots():
                with suppress(PermissionDenied):  # a reader leaves the removal to the next writer
                    await self._send(StoreRequest("put", "config", only_key=name), config)
            self._filtered[listing] = msgspec.json.encode([{"name": name, "size": size_bytes}])
        return self._filtered.get(listing, listing)

    async def _find_key(self, names: set[str], config: bytes) -> tuple[str, int] | None:
        """Returns the name and the size in bytes of a key file that opens the config."""
        for name in sorted(names):
            with suppress(NotFound, DamagedFile):
                key_file = await self._send(StoreRequest("get", "keys", name), b"")
                if await asyncio.to_thread(opens_config, key_file, self._password, config):
                    return name, len(key_file)
        return None

    async def _has_snapshots(self) -> bool:
        return bool(listed_names(await self._send(StoreRequest("list", "snapshots"), b"")))
