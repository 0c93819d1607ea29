"""Stores with real programs: restic through our REST server, on a disk and on an S3 server."""

import asyncio
import hashlib
import os
import socket
import subprocess
import threading
from collections.abc import Iterator
from contextlib import AbstractAsyncContextManager
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.parse import urlsplit

import aiohttp
import pytest
from support.env import require_binary, require_root
from support.overlay_net import run
from support.s3_server import ACCESS_KEY, SECRET_KEY, S3Server, s3_server

from pyswarm.common.backups.swarm_file import Head, SwarmBackupFile, encode_backup
from pyswarm.common.backupstores import rest, swarm_backups
from pyswarm.common.backupstores.disk import DiskStore
from pyswarm.common.backupstores.keys import new_recovery_key, repository_password
from pyswarm.common.backupstores.objects import ObjectStore
from pyswarm.common.backupstores.requests import StoreRequest, authorize, execute
from pyswarm.common.backupstores.rest import ServedRepository, serve_repository
from pyswarm.common.backupstores.s3 import S3Store
from pyswarm.common.errors import FailedPrecondition, NotFound, PermissionDenied, Unavailable
from pyswarm.common.network.resolver import RESOLVER_SOCKET_PORT
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.security import encrypted_backup
from pyswarm.common.types.backup_store import RepositoryAccess

KEY = new_recovery_key()
VOLUME = "volume1"
NOW = datetime(2030, 1, 1, tzinfo=UTC)


@pytest.fixture
def s3(tmp_path: Path) -> Iterator[S3Server]:
    with s3_server(tmp_path / "s3") as server:
        yield server


def served(store: ObjectStore, access: RepositoryAccess) -> AbstractAsyncContextManager[ServedRepository]:
    async def send(request: StoreRequest, body: bytes) -> bytes:
        authorize(request, access)
        return await asyncio.to_thread(execute, store, VOLUME, access, request, body)

    return serve_repository(send, repository_password(KEY, VOLUME), SystemClock())


async def restic(repository: ServedRepository, *arguments: str, data: bytes = b"") -> bytes:
    require_binary("restic")
    env = {"PATH": os.environ["PATH"], "RESTIC_REPOSITORY": repository.url, "RESTIC_PASSWORD": repository.password}

    async def run() -> bytes:
        process = await asyncio.create_subprocess_exec(
            "restic", "--no-cache", *arguments, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        try:
            output, _ = await process.communicate(data)
        finally:
            if process.returncode is None:
                process.kill()
                await process.wait()
        assert process.returncode == 0
        return output

    return await repository.guard(run())


@pytest.mark.integration_netns
@pytest.mark.usefixtures("machine")
async def test_served_repositories_take_no_port_that_a_service_can_publish() -> None:
    run("ip", "link", "set", "lo", "up")

    async def send(_request: StoreRequest, _body: bytes) -> bytes:
        return b"config"

    async def ports_of_two() -> set[int | None]:
        async with (
            serve_repository(send, "", SystemClock()) as one,
            serve_repository(send, "", SystemClock()) as two,
        ):
            urls = [repository.url.removeprefix("rest:") for repository in (one, two)]
            for url in urls:
                async with aiohttp.request("GET", f"{url}config") as reply:
                    assert await reply.read() == b"config"
            return {urlsplit(url).port for url in urls}

    assert await ports_of_two() == {RESOLVER_SOCKET_PORT}
    with socket.create_server(("", RESOLVER_SOCKET_PORT)):
        assert len(await ports_of_two()) == 2, "backups work even if another program has the port"


@pytest.mark.parametrize("kind", [pytest.param("disk", marks=pytest.mark.long), "s3"])
async def test_plain_restic_reads_what_was_appended_and_could_not_be_deleted(
    kind: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    store: ObjectStore = DiskStore(tmp_path / "disk", "h1", lambda: 2**30)
    location = f"{tmp_path}/disk/volumes/{VOLUME}"
    if kind == "s3":
        server: S3Server = request.getfixturevalue("s3")
        store = S3Store(server.store(url=f"{server.url}/some/prefix"))
        location = f"s3:http://{server.endpoint}/backups/some/prefix/volumes/{VOLUME}"
    data = os.urandom(3 * 1024**2)
    async with served(store, RepositoryAccess.APPEND) as repository:
        await restic(repository, "init")
        await restic(repository, "backup", "--stdin", data=data)
        with pytest.raises(PermissionDenied, match="may not delete"):
            await restic(repository, "forget", "latest")

    # As docs/reference/backup-stores.md shows it.
    script = f"""
        export RESTIC_PASSWORD=$(printf volumes/{VOLUME} | openssl dgst -sha256 -hmac {KEY} -r | cut -c-64)
        restic --no-cache --no-lock -r {location} dump latest stdin"""
    env = {"PATH": os.environ["PATH"], "AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": SECRET_KEY}
    assert await asyncio.to_thread(subprocess.check_output, ["sh", "-c", script], env=env) == data


async def test_other_users_of_the_host_cannot_use_the_port(tmp_path: Path) -> None:
    store = DiskStore(tmp_path, "h1", lambda: 2**30)
    store.put(f"volumes/{VOLUME}/config", b"abcdef")
    async with served(store, RepositoryAccess.READ) as repository, aiohttp.ClientSession() as session:
        url = repository.url.removeprefix("rest:") + "config"
        async with session.get(url, headers={"Range": "bytes=1-2"}) as allowed:
            assert (allowed.status, await allowed.read()) == (206, b"bc")
        async with session.get("http://" + url.partition("@")[2]) as refused:
            assert refused.status == 401


async def test_a_store_that_is_away_ends_restic_with_the_reason(
    s3: S3Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rest, "RETRY_FOR_S", 0.0)
    s3.stop()
    async with served(S3Store(s3.store()), RepositoryAccess.APPEND) as repository:
        with pytest.raises(Unavailable, match=r"cannot reach the backup store offsite .*: Connection refused$"):
            await restic(repository, "init")


def test_a_full_disk_takes_only_what_deleting_backups_needs(tmp_path: Path) -> None:
    store = DiskStore(tmp_path, "h2", lambda: 3)
    request = StoreRequest("put", "index", hashlib.sha256(b"1234").hexdigest())
    with pytest.raises(FailedPrecondition, match=r"the backup store on h2 .* is full"):
        execute(store, VOLUME, RepositoryAccess.APPEND, request, b"1234")
    execute(store, VOLUME, RepositoryAccess.DELETE, request, b"1234")
    assert store.sizes("volumes") == {f"volumes/{VOLUME}/index/{request.name}": 4}


def test_a_full_s3_server_is_named_and_keeps_what_it_has(tmp_path: Path) -> None:
    require_root()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1m", "none", str(tmp_path)], check=True)
    try:
        with s3_server(tmp_path) as server:
            store = S3Store(server.store())
            store.put("good", b"1")
            with pytest.raises(Unavailable, match=r"backup store offsite .* may be full"):
                store.put("large", bytes(1100 * 1024))
            assert store.get("good") == b"1"
    finally:
        subprocess.run(["umount", str(tmp_path)], check=True)


def test_wrong_settings_are_named(s3: S3Server) -> None:
    for store, message in (
        (s3.store(secret_key="wrong"), "refuses the S3 key"),
        (s3.store(url=s3.url + "-typo"), "has no bucket backups-typo"),
        (s3.store(url=s3.url.replace("+http", "")), r"use s3\+http://"),
    ):
        with pytest.raises(FailedPrecondition, match=message):
            S3Store(store).put("a", b"1")


def test_only_the_given_server_and_key_are_used(s3: S3Server, monkeypatch: pytest.MonkeyPatch) -> None:
    """The environment offers a valid key, and another server in every role. A redirect points there too."""
    asked: list[str] = []

    class Other(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            asked.append(self.path)
            self.send_response(307)
            self.send_header("Location", f"{other_url}/redirected")
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Other) as other:
        other_url = f"http://127.0.0.1:{other.server_port}"
        threading.Thread(target=other.serve_forever, kwargs={"poll_interval": 0.01}, daemon=True).start()
        for name in (
            "AWS_ENDPOINT_URL",
            "AWS_EC2_METADATA_SERVICE_ENDPOINT",
            "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        ):
            monkeypatch.setenv(name, other_url)
        monkeypatch.setenv("http_proxy", other_url)
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", ACCESS_KEY)
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", SECRET_KEY)
        try:
            with pytest.raises(FailedPrecondition, match="refuses the S3 key"):
                S3Store(s3.store(secret_key="wrong")).sizes("volumes")
            assert asked == []
            with pytest.raises(Unavailable, match="does not answer as an S3 server"):
                S3Store(s3.store(url=f"s3+{other_url}/backups?region=here")).get("a")
            assert asked == ["/backups/a"]
        finally:
            other.shutdown()


def swarm_backup(state: bytes) -> bytes:
    head = Head(cluster_id="c", release="0", made_at_s=0, index=1, term=1, generation=0, state_bytes=len(state))
    return encode_backup(SwarmBackupFile(head, state))


def test_the_swarms_newest_intact_backup_opens_only_with_its_key(
    s3: S3Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(encrypted_backup, "_SCRYPT_COST", 2)  # the real one takes 0.2 s for each file
    store = S3Store(s3.store())
    with pytest.raises(NotFound, match="has no backup of a swarm"):
        swarm_backups.load_newest(store, KEY)
    swarm_backups.save(store, KEY, swarm_backup(b"older secret"), NOW)
    # From a leader whose clock is behind.
    swarm_backups.save(store, KEY, swarm_backup(b"newer secret"), NOW - timedelta(hours=1))
    older, newer = sorted(s3.bucket_dir.rglob("*.backup"))
    assert b"secret" not in newer.read_bytes()
    assert swarm_backups.load_newest(store, KEY).content == swarm_backup(b"newer secret")
    with pytest.raises(NotFound, match="wrong recovery key"):
        swarm_backups.load_newest(store, new_recovery_key())

    newer.write_bytes(swarm_backup(b"not encrypted, so anybody could have written it"))
    s3.restart()
    found = swarm_backups.load_newest(store, KEY)
    assert found.content == swarm_backup(b"older secret")
    assert found.warnings == [f"{newer.relative_to(s3.bucket_dir)} is damaged, and was skipped"]
    older.write_bytes(older.read_bytes()[:-1])
    s3.restart()
    with pytest.raises(FailedPrecondition, match=r"all 2 backups .* are damaged"):
        swarm_backups.load_newest(store, KEY)
