"""Limits the size of the response bodies that aiohttp's client reads whole. aiohttp itself limits only headers and
lines.
"""

import aiohttp

#: An engine's list of 10,000 containers has about 20 MB.
MAX_BODY_BYTES = 64 * 1024**2
#: An engine's error may quote the whole response of a registry.
MAX_ERROR_BYTES = 1024**2


class LimitedClientResponse(aiohttp.ClientResponse):
    """An aiohttp response with a size limit for its body, to use as a session's ``response_class``.

    ``read``, ``text`` and ``json`` raise ClientPayloadError for a body that is too large once it is decompressed.
    """

    async def read(self) -> bytes:
        if self._body is None:
            try:
                self._body = await self._read_at_most(MAX_BODY_BYTES if self.ok else MAX_ERROR_BYTES)
            except BaseException:
                self.close()
                raise
        return await super().read()

    async def _read_at_most(self, max_bytes: int) -> bytes:
        pieces, size = [], 0
        async for piece in self.content.iter_any():
            size += len(piece)
            if size > max_bytes:
                raise aiohttp.ClientPayloadError(f"the response is larger than {max_bytes // 1024**2} MiB")
            pieces.append(piece)
        return b"".join(pieces)
