"""Real S3 servers behind links that are slow and break, and their regions and versions."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest
from minio.commonconfig import Filter
from minio.lifecycleconfig import LifecycleConfig, NoncurrentVersionExpiration, Rule
from minio.versioningconfig import VersioningConfig
from support import s3_products
from support.s3_products import BUCKET, REGION, admin, store_at
from support.slow_link import slow_link

from pyswarm.common.backupstores import s3_connections
from pyswarm.common.backupstores.s3 import S3Store
from pyswarm.common.errors import FailedPrecondition, NotFound, Unavailable
from pyswarm.manager.volume_data.backupstores.buckets import Buckets

pytestmark = pytest.mark.long

MIB = 1024**2
PACK = os.urandom(4 * MIB)


@pytest.fixture(scope="module", params=["minio", "garage"])
def server(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with getattr(s3_products, request.param)(tmp_path_factory.mktemp(request.param)) as endpoint:
        yield endpoint


def bucket_at(endpoint: str, query: str = "") -> S3Store:
    return S3Store(store_at(f"s3+http://{endpoint}/{BUCKET}{query}"))


def test_a_transfer_may_take_longer_than_the_timeouts(server: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(s3_connections, "STALL_TIMEOUT_S", 3.0)
    monkeypatch.setattr(s3_connections, "_CONNECT_TIMEOUT_S", 3.0)
    with slow_link(server, 5e6 / 8) as link:
        store = bucket_at(link.endpoint)
        store.put("slow", PACK)
        assert store.get("slow") == PACK
        link.bytes_per_s = 10_000
        with pytest.raises(Unavailable, match="no progress within 3 s"):
            store.get("slow")


def test_an_upload_that_is_reset_is_repeated_and_a_download_goes_on(server: str) -> None:
    with slow_link(server, 1e9) as link:
        store = bucket_at(link.endpoint)
        link.resets_after_bytes = [1, MIB, 3 * MIB]
        store.put("reset", PACK)
        assert not link.resets_after_bytes
        link.resets_after_bytes, link.carried_bytes = [MIB // 2] * 7, 0
        assert store.get("reset", 5, 3 * MIB + 500_000) == PACK[5 : 5 + 3 * MIB + 500_000]
        assert not link.resets_after_bytes
        assert link.carried_bytes < 2 * len(PACK)
        link.resets_after_bytes = [1] * 100
        with pytest.raises(Unavailable, match=r"the connection to the backup store offsite .* broke"):
            store.get("reset")


def test_the_region_is_found_and_a_wrong_one_is_corrected(server: str) -> None:
    with pytest.raises(NotFound):
        bucket_at(server).size("missing")
    with pytest.raises(FailedPrecondition, match=rf"end its URL with \?region={REGION} "):
        bucket_at(server, "?region=other").sizes("volumes")


def test_a_range_beyond_the_end_is_empty(server: str) -> None:
    store = bucket_at(server)
    store.put("empty", b"")
    assert store.get("empty", 0, 100) == b""


async def test_a_bucket_without_versions_gets_no_warning(server: str) -> None:
    assert await warning_after_deleting(f"s3+http://{server}/{BUCKET}") == ""


async def test_a_bucket_that_keeps_versions_gets_a_warning_until_a_rule_expires_them(tmp_path: Path) -> None:
    with s3_products.minio(tmp_path) as endpoint:
        url = f"s3+http://{endpoint}/{BUCKET}/ours"
        admin(endpoint).set_bucket_versioning(BUCKET, VersioningConfig("Enabled"))
        assert "frees no space unless a lifecycle rule" in await warning_after_deleting(url)
        for prefix, is_expired in (("theirs/", False), ("ours/", True), ("", True)):
            expiration = NoncurrentVersionExpiration(noncurrent_days=1)
            rule = Rule("Enabled", rule_filter=Filter(prefix=prefix), noncurrent_version_expiration=expiration)
            admin(endpoint).set_bucket_lifecycle(BUCKET, LifecycleConfig([rule]))
            assert (await warning_after_deleting(url) == "") is is_expired


async def warning_after_deleting(url: str) -> str:
    buckets, store = Buckets(), store_at(url)
    await buckets.run(store, lambda bucket: bucket.put("deleted", b"1"))
    await buckets.run(store, lambda bucket: bucket.delete("deleted"))
    await buckets.check_versioning(store)
    return buckets.warning(store)
