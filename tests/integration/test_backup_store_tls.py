"""A real S3 server with TLS."""

import asyncio
from pathlib import Path

import pytest
from support.s3_server import S3Server

from pyswarm.common.errors import FailedPrecondition
from pyswarm.manager.volume_data.backupstores.buckets import Buckets


async def test_a_store_works_once_its_ca_is_trusted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    certificate, key = str(tmp_path / "server.crt"), str(tmp_path / "server.key")
    openssl = await asyncio.create_subprocess_exec(
        "openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=s3",
        "-addext", "subjectAltName=IP:127.0.0.1", "-out", certificate, "-keyout", key,
    )  # fmt: skip
    assert await openssl.wait() == 0
    server, buckets = S3Server(tmp_path / "s3", "127.0.0.1"), Buckets()
    store = server.store(url=server.url.replace("s3+http:", "s3:"))
    try:
        server.start("--cert", certificate, "--key", key)
        with pytest.raises(FailedPrecondition, match="managers need its CA in their trust store"):
            await buckets.run(store, lambda bucket: bucket.put("file", b"content"))
        monkeypatch.setenv("SSL_CERT_FILE", certificate)
        await buckets.run(store, lambda bucket: bucket.put("file", b"content"))
    finally:
        server.stop()
    assert (server.bucket_dir / "file").read_bytes() == b"content"
