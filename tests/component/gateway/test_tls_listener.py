"""The API over TCP, with a test that answers on the socket behind it: who is accepted, and what is passed on."""

import asyncio
import ssl
from asyncio import StreamReader, StreamWriter
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, closing
from pathlib import Path
from typing import cast

import pytest
from support.etcd_lab import free_port
from support.managers import eventually
from support.pki import Pki

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.security.origin import Origin
from pyswarm.common.security.tls import TLSIdentity, manager_name
from pyswarm.gateway.auth import tls_listener
from pyswarm.gateway.auth.tls_listener import Connect, OwnAuthority, TLSFiles, TLSListener, server_context

LIMIT_S = 10.0
OURS = Pki()


def saved(identity: TLSIdentity, folder: Path) -> TLSFiles:
    """Saves the identity, and returns its files."""
    identity.save(folder)
    return TLSFiles(str(folder / "ca.crt"), str(folder / "node.crt"), str(folder / "node.key"))


class Client:
    """A client that can stop sending and go on reading, as ``docker`` does."""

    def __init__(self, reader: StreamReader, writer: StreamWriter, context: ssl.SSLContext) -> None:
        self._reader, self._writer = reader, writer
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        name = manager_name(OURS.cluster_id)
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname=name)

    async def _until_done(self, step: Callable[[], bytes | None]) -> bytes | None:
        while True:
            try:
                return step()
            except ssl.SSLWantReadError:
                self._writer.write(self._outgoing.read())
                if data := await self._reader.read(65536):
                    self._incoming.write(data)
                else:
                    self._incoming.write_eof()
            finally:
                self._writer.write(self._outgoing.read())

    async def greet(self) -> None:
        await self._until_done(self._tls.do_handshake)

    def say(self, data: bytes) -> None:
        self._tls.write(data)
        self._writer.write(self._outgoing.read())

    def stop_saying(self) -> None:
        with pytest.raises(ssl.SSLWantReadError):
            self._tls.unwrap()
        self._writer.write(self._outgoing.read())

    async def hear(self) -> bytes:
        try:
            return await self._until_done(lambda: self._tls.read(65536)) or b""
        except ssl.SSLZeroReturnError:
            return b""  # both have ended


class Api:
    """Answers once the client has sent everything."""

    def __init__(self) -> None:
        self.heard: list[bytes] = []
        self.gone = asyncio.Event()

    async def __call__(self, reader: StreamReader, writer: StreamWriter) -> None:
        writer.write(b"ready")
        said = await reader.read(-1)
        self.heard.append(said)
        writer.write(b"got %d" % len(said))
        writer.close()
        self.gone.set()


class ListenerRig:
    """The listener, and how to connect to it."""

    def __init__(self, port: int, api: Api) -> None:
        self.port, self.api = port, api

    @asynccontextmanager
    async def client(self, identity: TLSIdentity | None, folder: Path) -> AsyncIterator[Client]:
        """A connection before the TLS handshake."""
        context = ssl.create_default_context(cadata=OURS.root_pem.decode())
        if identity is not None:
            files = saved(identity, folder)
            context.load_cert_chain(files.certificate, files.key)
        async with asyncio.timeout(LIMIT_S):
            reader, writer = await asyncio.open_connection("127.0.0.1", self.port)
            with closing(writer):
                yield Client(reader, writer, context)


@asynccontextmanager
async def listening(folder: Path, connect: Connect, api: Api) -> AsyncIterator[ListenerRig]:
    """A listener that connects its clients with ``connect``."""
    port = free_port("127.0.0.1")
    files = saved(OURS.identity("manager"), folder / "server")
    listener = TLSListener("127.0.0.1", port, OwnAuthority(files), connect)
    await listener.start()
    try:
        yield ListenerRig(port, api)
    finally:
        await listener.stop()


@pytest.fixture
async def listener(tmp_path: Path) -> AsyncIterator[ListenerRig]:
    api, path = Api(), tmp_path / "docker.sock"
    server = await asyncio.start_unix_server(api, str(path))
    async with listening(tmp_path, lambda _origin: asyncio.open_unix_connection(str(path)), api) as made:
        yield made
    server.close()


async def test_a_client_that_stops_sending_still_gets_the_whole_answer(
    listener: ListenerRig, tmp_path: Path
) -> None:
    async with listener.client(OURS.identity("worker"), tmp_path / "client") as client:
        await client.greet()
        assert await client.hear() == b"ready"
        client.say(b"x" * 300_000)
        client.stop_saying()
        assert await client.hear() == b"got 300000"
        assert await client.hear() == b""


class Torrent(StreamReader):
    """An answer of 64 MB that is there at once; ``left_bytes`` is what the listener has not taken of it."""

    left_bytes = 64_000_000

    async def read(self, n: int = -1) -> bytes:
        taken = min(n, self.left_bytes)
        self.left_bytes -= taken
        return bytes(taken)


class Busy:
    """The way to an API that takes no data; ``waited_for`` is set while the listener waits for it."""

    def __init__(self) -> None:
        self.waited_for = asyncio.Event()

    def write(self, data: bytes) -> None:
        pass

    async def drain(self) -> None:
        self.waited_for.set()
        await asyncio.Event().wait()

    def close(self) -> None:
        pass


async def test_neither_a_slow_client_nor_a_slow_api_fills_the_gateways_memory(tmp_path: Path) -> None:
    """The kernel keeps a few megabytes for a client that does not read; the rest stays where it comes from."""
    torrent, busy = Torrent(), Busy()

    async def connect(_origin: Origin) -> tuple[StreamReader, StreamWriter]:
        return torrent, cast(StreamWriter, busy)

    async with (
        listening(tmp_path, connect, Api()) as listener,
        listener.client(OURS.identity("worker"), tmp_path / "client") as client,
    ):
        await client.greet()
        assert await client.hear()
        assert torrent.left_bytes > 32_000_000
        client.say(b"a request")
        await busy.waited_for.wait()


async def test_a_client_that_says_nothing_is_let_go(
    listener: ListenerRig, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tls_listener, "HANDSHAKE_LIMIT_S", 0.1)
    async with asyncio.timeout(LIMIT_S):
        reader, writer = await asyncio.open_connection("127.0.0.1", listener.port)
        with closing(writer):
            assert await reader.read() == b""


@pytest.fixture
def one_place(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tls_listener, "MAX_CONNECTIONS", 1)


async def test_a_silent_connection_makes_room_for_a_client(
    one_place: None, listener: ListenerRig, tmp_path: Path
) -> None:
    async with listener.client(None, tmp_path), listener.client(OURS.identity("worker"), tmp_path) as client:
        await client.greet()
        assert await client.hear() == b"ready"


async def test_connections_beyond_the_limit_are_closed_until_others_end(
    one_place: None, listener: ListenerRig, tmp_path: Path
) -> None:
    identity = OURS.identity("worker")

    async def is_served() -> bool:
        async with listener.client(identity, tmp_path / "other") as client:
            try:
                await client.greet()
            except (ssl.SSLError, OSError):
                return False
            return await client.hear() == b"ready"

    async with listener.client(identity, tmp_path / "client") as client:
        await client.greet()
        assert await client.hear() == b"ready"
        assert not await is_served()
    await eventually(is_served, "there is room again")


async def test_a_client_that_disconnects_abruptly_ends_its_request(listener: ListenerRig, tmp_path: Path) -> None:
    async with listener.client(OURS.identity("worker"), tmp_path / "client") as client:
        await client.greet()
        client.say(b"half")
        assert await client.hear() == b"ready"
    async with asyncio.timeout(LIMIT_S):
        await listener.api.gone.wait()
    assert listener.api.heard == [b"half"]


async def test_the_kernel_asks_whether_a_silent_client_is_still_there(
    listener: ListenerRig, tmp_path: Path
) -> None:
    async with listener.client(OURS.identity("worker"), tmp_path / "client") as client:
        await client.greet()
        rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
        (timer,) = [
            row[5] for row in rows if int(row[1].partition(":")[2], 16) == listener.port and row[3] == "01"
        ]
        kind, _, hundredths = timer.partition(":")
        assert (kind, int(hundredths, 16) <= 6000) == ("02", True), "the timer for that, within a minute"


@pytest.mark.parametrize("identity", [None, Pki().identity("manager")], ids=["no certificate", "another CA's"])
async def test_clients_without_a_valid_certificate_do_not_reach_the_api(
    listener: ListenerRig, tmp_path: Path, identity: TLSIdentity | None
) -> None:
    async with listener.client(identity, tmp_path / "client") as client:
        await client.greet()  # with TLS 1.3, a client is refused only after that
        with pytest.raises(ssl.SSLError):
            await client.hear()
    assert listener.api.heard == []


def test_an_unusable_certificate_file_is_named(tmp_path: Path) -> None:
    good = saved(OURS.identity("manager"), tmp_path / "good")
    other = saved(OURS.identity("manager"), tmp_path / "other")
    server_context(good)
    (tmp_path / "empty").touch()
    empty = str(tmp_path / "empty")
    for files, said in (
        (good._replace(key=f"{tmp_path}/none"), f"cannot read {tmp_path}/none: No such file"),
        (good._replace(ca=empty), f"{empty} holds no certificate"),
        (good._replace(certificate=empty), f"cannot use the certificate {empty}"),
        (good._replace(key=other.key), "they do not belong together"),
    ):
        with pytest.raises(InvalidArgument, match=said):
            server_context(files)
