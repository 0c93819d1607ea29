"""Checks the passwords of HTTP basic authentication for haproxy, which asks over a Unix socket (see
`overlay.proxy.logins`).

A password-protected domain has a swarm secret with its users' password hashes. One thread computes all hashes. The
checks for different secrets take turns in that thread, and so do the clients of each secret. So a client that
guesses one secret's passwords delays a login from another address by about one hash. The thread has normal
priority: with a lower one, it could starve while it holds the GIL.
"""

import asyncio
import base64
import ctypes
import hmac
import os
from collections import Counter
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path

from pyswarm.common.runtime.threads import ThreadPool
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.proxy.logins import ANSWER_TIMEOUT_S, PASSWORDS_SOCKET, LoginVerdict
from pyswarm.overlay.proxy.state import digest
from pyswarm.overlay.types.proxy import PROXY_UID

#: How many checks of one secret may wait: for one client, and for all clients together.
MAX_OF_CLIENT, MAX_OF_SECRET = 128, 512
#: The longest password that is checked, as the time of SHA-crypt grows with the password's length.
_MAX_PASSWORD_BYTES = 256
#: How many recent results are cached. The requests of a page come at once, all with the same credentials.
_MAX_RECENT = 1024
#: The size of the buffer for ``crypt_r``: more than ``struct crypt_data`` takes in any C library.
_CRYPT_DATA_BYTES = 256 * 1024


@dataclass
class _Queue:
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    length: int = 0


class PasswordChecker:
    """A server on a Unix socket that checks basic-authentication credentials for haproxy. Its attribute
    ``passwords`` has the password hashes by secret and user name, as in ``ProxySettings``.
    """

    def __init__(self, run_dir: Path) -> None:
        self._path = run_dir / PASSWORDS_SOCKET
        self.passwords: Mapping[str, Mapping[str, str]] = {}
        self._thread = ThreadPool(1, "passwords")
        self._queues: dict[tuple[str, ...], _Queue] = {}
        self._waiting: Counter[str] = Counter()
        self._recent: dict[str, bool] = {}
        self._server: asyncio.Server | None = None

    async def serve(self) -> None:
        """Starts listening for haproxy's password checks on the Unix socket, unless it listens already. Raises
        OverlayError.
        """
        if self._server is not None:
            return
        try:
            self._server = await asyncio.start_unix_server(self._answer, self._path, backlog=MAX_OF_SECRET)
            self._path.chmod(0o600)
            os.chown(self._path, PROXY_UID, PROXY_UID)
        except OSError as exc:
            self.close()
            raise OverlayError(f"cannot listen on {self._path}: {exc.strerror or exc}") from exc

    def close(self) -> None:
        """Stops listening for password checks, and removes the socket."""
        if self._server is not None:
            self._server.close()
            self._server = None
            self._path.unlink(missing_ok=True)

    async def check(self, secret_id: str, client: str, authorization: bytes) -> LoginVerdict:
        """Checks the value of a request's ``Authorization`` header against the users and password hashes in the
        swarm secret ``secret_id``, and returns ``RIGHT`` or ``WRONG``.

        Returns ``BUSY`` if too many checks wait for this ``client`` or this secret, or if this check times out.
        Returns ``UNKNOWN`` if this host knows no users of the secret.
        """
        if not (users := self.passwords.get(secret_id)):
            return LoginVerdict.UNKNOWN
        if (credentials := _credentials(authorization)) is None:
            return LoginVerdict.WRONG
        user, password = credentials
        # An unknown user takes as long as a known one.
        hashed = users.get(user) or next(iter(users.values()))
        key = digest(repr((hashed, user, password)))
        client_queue, waiting_for_secret = (
            self._queues.get((secret_id, client), _Queue()),
            self._waiting[secret_id],
        )
        if client_queue.length >= MAX_OF_CLIENT or waiting_for_secret >= MAX_OF_SECRET:
            return LoginVerdict.BUSY
        self._waiting[secret_id] += 1
        try:
            async with asyncio.timeout(ANSWER_TIMEOUT_S), self._turn(secret_id, client):
                if (matches := self._recent.get(key)) is None:
                    matches = await self._compare(secret_id, password, hashed)
                    self._remember(key, matches)
        except TimeoutError:
            return LoginVerdict.BUSY
        finally:
            self._waiting -= Counter([secret_id])  # which drops a count of 0
        return LoginVerdict.RIGHT if matches and user in users else LoginVerdict.WRONG

    async def _compare(self, secret_id: str, password: bytes, hashed: str) -> bool:
        async with self._turn(secret_id):
            return await asyncio.get_running_loop().run_in_executor(self._thread, _matches, password, hashed)

    def _remember(self, key: str, matches: bool) -> None:
        if len(self._recent) >= _MAX_RECENT:
            del self._recent[next(iter(self._recent))]
        self._recent[key] = matches

    @asynccontextmanager
    async def _turn(self, *key: str) -> AsyncIterator[None]:
        queue = self._queues.setdefault(key, _Queue())
        queue.length += 1
        try:
            async with queue.lock:
                yield
        finally:
            queue.length -= 1
            if not queue.length:
                del self._queues[key]

    async def _answer(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        # haproxy closes the connection when its client has left.
        with closing(writer), suppress(OSError, ValueError):
            secret_id, client, encoded = (await reader.readline()).decode().split()
            writer.write(f"{await self.check(secret_id, client, base64.b64decode(encoded))}\n".encode())


def _credentials(authorization: bytes) -> tuple[str, bytes] | None:
    """Returns the user and the password in a Basic ``Authorization`` header, or None if the header is malformed or
    the password is too long or contains a zero byte.
    """
    scheme, _, encoded = authorization.partition(b" ")
    try:
        user, colon, password = base64.b64decode(encoded.strip(), validate=True).partition(b":")
    except ValueError:
        return None
    # The C library would ignore what follows a zero.
    if scheme.lower() != b"basic" or not colon or b"\0" in password or len(password) > _MAX_PASSWORD_BYTES:
        return None
    return user.decode(errors="surrogateescape"), password


def _matches(password: bytes, hashed: str) -> bool:
    computed = _libcrypt().crypt_r(password, hashed.encode(), ctypes.create_string_buffer(_CRYPT_DATA_BYTES))
    return hmac.compare_digest(computed or b"", hashed.encode())


@cache
def _libcrypt() -> ctypes.CDLL:
    """Loads libcrypt, which haproxy and the host's logins also use to hash passwords. Python 3.13 has no module
    for it.
    """
    library = ctypes.CDLL("libcrypt.so.1")
    library.crypt_r.restype = ctypes.c_char_p
    return library
